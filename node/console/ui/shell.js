// The frame around every page: navigation, the namespace chooser and the connection's state.
import { RenewalError } from '../core/api.js';
import { cluster, namespaces } from '../core/cluster.js';
import { compareNames } from '../core/format.js';
import { can, displayName, me, ownNamespaces } from '../core/identity.js';
import { link, namespace } from '../core/router.js';
import { isDark, toggleTheme } from '../core/theme.js';
import { html } from '../core/view.js';
import { dialog, openDialog } from './dialog.js';
import { field } from './forms.js';
import { icon } from './icons.js';
import { loadError } from './layout.js';
import { problemCount } from './problems.js';
import { toast } from './toast.js';

/** @typedef {[path: import('./icons.js').IconName, title: string, required: Method | 'Invoke']} Entry */

/** @type {Record<string, Entry[]>} */
const NAVIGATION = {
  Monitor: [
    ['overview', 'Overview', 'GetCluster'], ['calls', 'Calls', 'GetCluster'], ['events', 'Events', 'SubscribeEvents'],
  ],
  Fleet: [
    ['devices', 'Devices', 'ListDevices'],
    ['groups', 'Groups', 'ListGroups'],
    ['commands', 'Commands', 'ListCommands'],
    ['call', 'Call a device', 'Invoke'],
  ],
  Cluster: [
    ['nodes', 'Nodes', 'ListNodes'], ['enrolment', 'Enrolment', 'ListEnrolments'], ['access', 'Access', 'WhoAmI'],
  ],
};

/** Whether the navigation is expanded on a phone. */
let isMenuOpen = false;

/**
 * @param {string} section the first path segment
 * @param {string} key identifies the page
 * @param {View} content
 */
export function shell(section, key, content) {
  const active = { labels: 'devices', samples: 'calls', rollouts: 'commands' }[section] ?? section;
  return html`
    <a class="skip" href="#content" onClick=${skipNavigation}>Skip to content</a>
    <aside class="sidebar ${isMenuOpen ? 'open' : ''}">
      <div class="masthead">
        <a class="brand" href=${link([''])}><img src="icon.svg" alt="" />Rollcall</a>
        <button class="menu" aria-label="Menu" aria-expanded=${isMenuOpen} onClick=${() => (isMenuOpen = !isMenuOpen)}>
          ${icon(isMenuOpen ? 'close' : 'menu')}
        </button>
      </div>
      ${namespaceChooser(section)}
      <nav aria-label="Pages" onClick=${() => (isMenuOpen = false)}>
        ${Object.entries(NAVIGATION).map(([title, entries]) => navigationGroup(title, entries, active))}
      </nav>
      <footer>
        ${connection()}
        <div>
          <a href=${link(['access'])} title=${me.name}>
            ${icon('user')}<span>${me.open ? 'No access control' : displayName}</span>
          </a>
          <button aria-label="Switch to the ${isDark() ? 'light' : 'dark'} theme" onClick=${toggleTheme}>
            ${icon(isDark() ? 'light' : 'dark')}
          </button>
        </div>
      </footer>
    </aside>
    <main key=${key} id="content" tabindex="-1">${can('GetCluster') && loadError(cluster)}${content}</main>
    ${dialog()}
    ${toast()}`;
}

/** Following the link would replace the URL's fragment, which names the page. @param {Event} event */
function skipNavigation(event) {
  event.preventDefault();
  document.getElementById('content')?.focus();
}

/** @param {string} title @param {Entry[]} entries @param {string} active */
function navigationGroup(title, entries, active) {
  const allowed = entries.filter(([, , method]) => can(method));
  return allowed.length > 0 && html`
    <h2>${title}</h2>
    ${allowed.map(([name, label]) => html`
      <a href=${link([name])} aria-current=${name === active ? 'page' : undefined}>
        ${icon(name)}${label}${name === 'overview' && problemCount() > 0
          && html`<b title="Current problems in all namespaces">${problemCount()}</b>`}
      </a>`)}`;
}

/** @param {string} section */
function namespaceChooser(section) {
  const current = namespace() || 'default';
  const names = [...new Set([current, ...(namespaces.value?.namespaces ?? []), ...ownNamespaces()])].sort(compareNames);
  const open = (name = '') => void (location.hash = link([section], { namespace: name }));
  const choose = (/** @type {FieldEvent} */ { currentTarget }) => {
    if (currentTarget.value) return open(currentTarget.value);
    currentTarget.value = current;
    openDialog({
      title: 'Open a namespace',
      body: () => field(
        'Namespace',
        { name: 'name', required: true },
        'A namespace needs no setup. It is listed once it has a device or a policy.',
      ),
      action: 'Open',
      submit: async ({ name }) => open(name.trim()),
    });
  };
  return html`
    <label class="namespace">
      <span>Namespace</span>
      <select name="namespace" key=${current} onChange=${choose}>
        ${names.map((name) => html`<option key=${name} value=${name} selected=${name === current}>${name}</option>`)}
        <option value="">Other…</option>
      </select>
    </label>`;
}

function connection() {
  const { value, error } = cluster;
  if (!can('GetCluster') || !(value || error)) return null;
  const [tone, text] = error
    ? ['bad', error instanceof RenewalError ? 'Sign-in not renewed' : 'Node unreachable']
    : value?.has_quorum ? ['good', `Connected to ${value.node}`] : ['bad', 'No quorum'];
  return html`
    <a href=${link(['nodes'])} title=${value && `Cluster ${value.cluster_id}`}>
      <i class="dot ${tone}" /><span>${text}</span>
    </a>`;
}
