// The group pages: devices, actions and policies.
import { ask } from './api.js';
import { h } from './dom.js';
import { live } from './live.js';
import { can, may, readable } from './me.js';
import { link, namespace } from './routes.js';
import { attempt, empty, facts, problem, table } from './ui.js';
import { count } from './words.js';

const INTERVAL = 3_000;
/** The maximum timer delay, used as an interval to disable polling. */
const ONCE = 2 ** 31 - 1;

/** The view for users who may read only some groups. */
export const ownGroups = () =>
  empty('Choose a group', readable().map((name) => h('a.tag', { href: !name.endsWith('*') && link(['groups', name]) }, name)), 'You have read access to these groups.');

/** Returns a policy's editable fields. @param {Partial<Policy>} [policy] */
const rules = (policy = {}) => Object.entries(policy).filter(([name]) => !['namespace', 'group', 'etag'].includes(name));

/** @type {Page} */
export function groupsPage(_, signal) {
  if (!may('read', ['*'])) return () => [ownGroups()];
  const request = { namespace: namespace(), page_size: 500 };
  const groups = live(INTERVAL, signal, 'ListGroups', request);
  const policies = live(INTERVAL, signal, 'ListGroupPolicies', request);
  return () => {
    /** Includes groups with only a policy; `*` is the namespace-wide policy. @type {Map<string, Partial<Group> & { policy?: Policy }>} */
    const all = new Map(groups.value?.groups?.map((group) => [group.name, group]));
    for (const { group = '*', ...policy } of policies.value?.policies ?? []) all.set(group, { ...all.get(group), policy });
    const rows = [...all].map(([name, { connected, devices, actions, policy }]) => [
      h('a.row', { href: link(['groups', name]) }, name), count(connected), count(devices), actions?.join(' '),
      rules(policy).flatMap(([name, value]) => (name === 'rules' ? value.map((/** @type {Policy} */ rule) => rule.name) : `${name}=${name === 'webhook' ? (value.url ?? '') : value}`)).join(' '),
    ]);
    return [
      h('h1', 'Groups'),
      problem(groups),
      rows.length ? table([['group'], ['connected', 'number'], ['known', 'number wide'], ['actions', 'wide'], ['policy']], rows)
        : groups.value && empty('No groups yet', 'Groups appear when their devices attach.', h('a', { href: link(['devices']) }, 'Attach a device')),
      groups.value?.next_page_token && h('footer', 'To see all groups: rollcall groups list'),
    ];
  };
}

/** @type {Page} */
export function groupPage({ path: [, name] }, signal) {
  const key = { namespace: namespace(), group: name === '*' ? '' : name };
  const groups = may('read', ['*']) && live(INTERVAL, signal, 'ListGroups', { namespace: namespace(), page_size: 500 });
  // Not polled, so that edits are not overwritten.
  const policy = live(ONCE, signal, 'GetGroupPolicy', key);
  const save = (text = '') => attempt(async () => {
    await ask('SetGroupPolicy', { policy: { ...JSON.parse(text || '{}'), etag: policy.value?.policy?.etag, ...key }, update_mask: '*' });
    await policy.again();
    return `Saved the policy of ${name}`;
  });
  const isMine = can('SetGroupPolicy') && may('administer', [name]);
  const call = (action = '') => can('Invoke') && may('invoke', [name], action) && link(['call'], { group: name, action });
  return () => {
    const group = groups && groups.value?.groups?.find((group) => group.name === name);
    return [
      h('header.bar', h('h1', name), h('p.acts', call() && h('a.button.main', { href: call() }, 'Call'), h('a.button', { href: link(['devices'], { q: `group:"${name}"` }) }, 'Devices'))),
      group && facts({
        devices: `${count(group.connected)} connected, ${count(group.devices)} known`,
        capacity: count(group.capacity),
        actions: group.actions?.map((action) => h('a.tag', { href: call(action) }, action)),
      }),
      problem(policy),
      policy.value && h('form', { onsubmit: ({ target }) => save(target.policy.value) },
        h('label', 'Call policy',
          h('textarea', { name: 'policy', rows: 8, value: JSON.stringify(Object.fromEntries(rules(policy.value.policy)), null, 2), readonly: !isMine }),
          h('small', 'For example {"default_timeout": "10s", "max_timeout": "60s"}')),
        isMine && h('p.acts', h('button.main', 'Save'))),
    ];
  };
}
