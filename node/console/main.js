// The console's entry point. It loads only the sign-in page until the user is identified, which
// matters on a slow link.
//
// `core` has the API client, polling and routing, `ui` the shared components, `policy` the policy
// file format, and `pages` one module for each page.
import { identityError } from './core/identity.js';
import { session, signInError } from './core/session.js';
import { applyTheme, loadFont } from './core/theme.js';
import { html, mount } from './core/view.js';
import { signInPage } from './pages/sign-in.js';

const showStatus = (text = '') => mount(() => html`<p class="signing-in soft" role="status">${text}</p>`);

applyTheme();
// A failed sign-in is shown even where anonymous users have access.
if (identityError || (signInError && !session())) {
  mount(signInPage());
} else {
  showStatus('Loading…');
  await import('./app.js').catch((error) => {
    showStatus('The console failed to load. Reload the page to try again.');
    throw error;
  });
}
loadFont();
