// The user's identity and permissions, used to hide forbidden actions.
import { ask } from './api.js';
import { namespace } from './routes.js';

/**
 * Older nodes lack `WhoAmI`. The console then shows all actions, and the node may refuse some.
 * @type {WhoAmI & { problem?: string }}
 */
export const me = await ask('WhoAmI').catch(({ status, message }) => ({ name: 'unknown', node: '', open: status === 404, problem: message }));

/** @param {string[]} [patterns] */
const matches = (patterns = [], name = '') =>
  patterns.some((pattern) => (pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern));

const rules = (verb = '') => (me.rules ?? []).filter((rule) => rule.may.includes(verb) && matches(rule.namespaces, namespace() || 'default'));

/** Whether the user may call an API method, at least for some groups. */
export const can = (method = '') => Boolean(me.open || me.methods?.some((name) => name.endsWith(`/${method}`)));

/** Whether the user has `verb` in all `groups`; `*` is every group. @param {string} verb @param {string[]} groups @param {string} [action] */
export const may = (verb, groups, action) =>
  me.open || groups.every((group) => rules(verb).some((rule) => matches(rule.groups, group) && (!action || matches(rule.actions, action))));

/** The group names and patterns that the user may read. */
export const readable = () => [...new Set(rules('read').flatMap((rule) => rule.groups ?? []))];
