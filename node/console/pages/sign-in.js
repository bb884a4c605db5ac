// The sign-in page, and the form that the Access page shares.
import { ApiError, ROOT, rpc, switchToken, token } from '../core/api.js';
import { capitalize, exactTime } from '../core/format.js';
import { displayName, identityError, me } from '../core/identity.js';
import { session } from '../core/session.js';
import { html, redraw } from '../core/view.js';
import { field } from '../ui/forms.js';
import { callout } from '../ui/layout.js';
import { providerButtons, signInFailure } from '../ui/providers.js';

/** The claims of a JWT, without verifying it. @returns {{ exp?: number, iss?: string } | undefined} */
function jwtClaims(text = '') {
  try {
    return JSON.parse(atob(text.split('.')[1].replaceAll('-', '+').replaceAll('_', '/')));
  } catch {
    return undefined;
  }
}

/**
 * The node does not disclose why it rejected a token, so this infers the likely cause from its
 * form.
 */
function explainRejection(text = '') {
  const claims = jwtClaims(text);
  if (typeof claims?.exp === 'number' && claims.exp > 0 && claims.exp * 1_000 < Date.now()) {
    const expiry = exactTime(new Date(claims.exp * 1_000).toISOString());
    return `This JWT expired at ${expiry}. Get a new one from your identity provider.`;
  }
  if (claims) {
    return `The access rules may not list this JWT’s issuer (${claims.iss}) or audience, or its subject is revoked. `
      + 'The node’s audit log has the reason.';
  }
  if (text.startsWith('rollcall_enrol_')) {
    return 'This is an enrolment token, with which a device registers its key. Sign in with an access token.';
  }
  if (/^[0-9a-f]{64}$/i.test(text)) {
    return 'This looks like the sha256 from the access rules. Paste the contents of the token file instead.';
  }
  if (!text.startsWith('rollcall_')) {
    return 'It is not a JWT, and does not start with rollcall_. Paste the whole contents of the token file.';
  }
  return 'It is revoked, incomplete, or not in this cluster’s access rules. The node’s audit log has the reason.';
}

/**
 * A form that offers the identity providers, and verifies a pasted token before it replaces the
 * current one.
 * @param {AbortSignal} signal
 * @param {string} action the label of the token's button
 */
export function signInForm(signal, action) {
  const providers = providerButtons(signal);
  /** @type {View} */
  let failure;
  let isBusy = false;

  async function submit(/** @type {SubmitEvent} */ event) {
    const typed = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget)).get('token');
    const text = String(typed).trim().replace(/^(authorization:\s*)?bearer\s+/i, '');
    isBusy = true;
    try {
      // An HTTP header cannot carry other characters.
      if (!/^[ -~]+$/.test(text)) throw new ApiError({}, 401);
      await rpc('WhoAmI', {}, { bearer: text });
      switchToken(text);
    } catch (error) {
      const { status, message } = /** @type {ApiError} */ (error);
      failure = status === 401
        ? callout('bad', 'The token was rejected', explainRejection(text))
        : callout('bad', capitalize(message));
      isBusy = false;
      redraw();
    }
  }

  /** @param {View} [notice] shown until the user submits a token */
  return (notice) => html`
    <form class="form" onSubmit=${submit}>
      ${failure ?? (signInFailure() || notice)}
      ${providers()}
      ${field(
        'Token', { name: 'token', type: 'password', required: true }, 'Stored in this tab only, until you close it.',
      )}
      <div class="actions">
        <button class=${providers() ? '' : 'primary'} disabled=${isBusy}>${action}</button>
        ${token() && html`
          <button type="button" onClick=${() => switchToken()}>${session() ? 'Sign out' : 'Forget the token'}</button>`}
      </div>
    </form>`;
}

/** Why the user has to sign in, unless this is simply their first visit. */
function notice() {
  if (identityError && identityError.status !== 401) {
    return callout(
      'bad',
      capitalize(identityError.message),
      html`<button type="button" onClick=${() => location.reload()}>Try again</button>`,
    );
  }
  if (session()?.refreshToken) {
    return callout('bad', 'The node rejected your provider’s token', 'The node’s audit log has the reason.');
  }
  if (session()) return callout('info', 'Your sign-in has ended', 'Sign in again to return to this page.');
  if (token()) return callout('bad', 'Your token is no longer accepted', explainRejection(token()));
  return !identityError && callout(
    'bad', 'Your credentials are no longer accepted', `You were signed in as ${displayName}.`,
  );
}

export function signInPage() {
  const form = signInForm(new AbortController().signal, 'Sign in');
  const { host, pathname } = new URL(ROOT);
  const isPlaintext = location.protocol === 'http:' && !/^(localhost|127\.[\d.]+|\[::1\])$/.test(location.hostname);
  return () => html`
    <main class="sign-in">
      <div class="brand"><img src="icon.svg" alt="" />Rollcall</div>
      <section class="card">
        <h1>Sign in</h1>
        <p class="soft">to the cluster at <b>${host + pathname.slice(0, -1)}</b>${me.cluster_id
          && html`, ID <code>${me.cluster_id}</code>`}</p>
        ${isPlaintext && callout(
          'warn', 'This connection is not encrypted', 'Anyone on the network can read your token.',
        )}
        ${form(notice())}
      </section>
      <div class="help">
        <p>No token? An administrator creates one with <code>rollcall token create</code>.</p>
        <p>A client certificate in your browser works too.</p>
      </div>
    </main>`;
}
