// The access page: identity, permissions and the token form.
import { setToken, token } from './api.js';
import { h } from './dom.js';
import { me } from './me.js';
import { facts, table } from './ui.js';
import { moment } from './words.js';

/** Switches to a token, and reloads to discard the previous user's data. */
function use(text = '') {
  setToken(text.trim());
  location.reload();
}

export const tokenForm = () =>
  h('form', { onsubmit: ({ target }) => use(target.token.value) },
    h('label', 'Token', h('input', { name: 'token', type: 'password', required: true, autocomplete: 'off' }),
      h('small', 'Kept until you close this tab. To create one: rollcall token make NAME')),
    h('p.acts', h('button.main', 'Use this token'), token() && h('button', { type: 'button', onclick: () => use() }, 'Forget the token')));

/** @type {Page} */
export const accessPage = () => () => [
  h('h1', me.open ? 'Access control is off' : `You are ${me.name}`),
  me.open && h('p', 'This node has no access rules. Add them before exposing it to a network.'),
  facts({ credential: !me.open && me.credential, expires: me.expire_time && moment(me.expire_time), roles: me.roles?.join(', '), node: me.node }),
  me.rules?.length
    ? table([['permissions'], ['groups'], ['actions'], ['devices', 'wide'], ['namespaces', 'wide']],
      me.rules.map(({ may, ...where }) => [may, where.groups, where.actions, where.devices, where.namespaces].map((names) => names?.join(', '))))
    : !me.open && h('p', 'You have no permissions. Ask an administrator for a role.'),
  h('section', tokenForm()),
];
