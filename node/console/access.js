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
      h('small', 'It stays in this tab until you close it. An administrator makes one: rollcall token make NAME')),
    h('p.acts', h('button.main', 'Use this token'), token() && h('button', { type: 'button', onclick: () => use() }, 'Forget the token')));

/** @type {Page} */
export const accessPage = () => () => [
  h('h1', me.open ? 'Anybody may do anything here' : `You are ${me.name}`),
  me.open && h('p', 'This node has no access rules. It needs them before others can reach it.'),
  facts({ 'known by': !me.open && me.credential, until: me.expire_time && moment(me.expire_time), roles: me.roles?.join(', '), node: me.node }),
  me.rules?.length
    ? table([['you may'], ['in groups'], ['actions'], ['devices', 'wide'], ['namespaces', 'wide']],
      me.rules.map(({ may, ...where }) => [may, where.groups, where.actions, where.devices, where.namespaces].map((names) => names?.join(', '))))
    : !me.open && h('p', 'The access rules allow you nothing here. Ask an administrator for a role.'),
  h('section', tokenForm()),
];
