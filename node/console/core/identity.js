// The user's identity and permissions. They only decide what the console offers: the node enforces
// the access rules.
import { rpc } from './api.js';
import { namespace } from './router.js';
import { callback, openSession, session } from './session.js';
import { html, mount } from './view.js';

// The identity provider may be slow.
if (callback() || session()) mount(() => html`<p class="signing-in soft" role="status">Signing in…</p>`);
await openSession();

/** Why the user could not be identified. @type {import('./api.js').ApiError | undefined} */
export let identityError;

/** @type {Identity} */
export const me = await rpc('WhoAmI').catch((error) => {
  identityError = error;
  return { name: 'unknown' };
});

/** The value of the issuer's `name_claim`, or else the name that access rules match. */
export const displayName = me.display_name || me.name;

/** @param {string[] | undefined} patterns @param {string} name */
const matches = (patterns = [], name) =>
  patterns.some((pattern) => (pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern));

const rulesFor = (verb = '', inNamespace = namespace() || 'default') =>
  (me.rules ?? []).filter((rule) => rule.may.includes(verb) && matches(rule.namespaces, inNamespace));

/**
 * Whether the user may call an API method, at least for some groups.
 * @param {Method | 'Invoke'} method
 */
export const can = (method) => Boolean(me.open || me.methods?.some((name) => name.endsWith(`/${method}`)));

/**
 * Whether the user has `verb` for all of `groups` in the current namespace. An empty list or name
 * stands for every group.
 * @param {string} verb
 * @param {string[]} [groups]
 * @param {string} [action]
 * @param {string} [device] the device to invoke
 */
export function may(verb, groups = [], action = '', device = '') {
  const rules = rulesFor(verb).filter((rule) => !device || matches(rule.invoke_devices ?? ['*'], device));
  const allows = (group = '') =>
    rules.some((rule) => matches(rule.groups, group) && (!action || matches(rule.actions, action)));
  return Boolean(me.open) || (groups.length ? groups : ['']).every(allows);
}

/** Whether the user has `verb` for every group of every namespace. */
export const mayEverywhere = (verb = '') =>
  Boolean(me.open) || rulesFor(verb, '').some((rule) => matches(rule.groups, ''));

/** The group names and patterns for which the user has `verb` in the current namespace. */
export const groupsWith = (verb = '') => [...new Set(rulesFor(verb).flatMap((rule) => rule.groups ?? []))];

/** The namespaces that the user's rules name exactly. */
export const ownNamespaces = () =>
  [...new Set(me.rules?.flatMap((rule) => rule.namespaces ?? []))].filter((name) => !name.endsWith('*'));

/** Whether any of the user's rules applies to a namespace. */
export const hasNamespace = (name = '') => Boolean(me.open || me.rules?.some((rule) => matches(rule.namespaces, name)));
