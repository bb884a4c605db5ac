// The user's identity and permissions, recently refused credentials, and third-party licences.
import { problems } from '../core/cluster.js';
import { capitalize, count } from '../core/format.js';
import { displayName, me } from '../core/identity.js';
import { session } from '../core/session.js';
import { html } from '../core/view.js';
import { badge, callout, card, empty, facts, moment, pageHeader, prose, tag } from '../ui/layout.js';
import { areRefusals, partsOf } from '../ui/problems.js';
import { table } from '../ui/table.js';
import { signInForm } from './sign-in.js';

/** The name and the directory in `vendor` of each library. */
const LIBRARIES = {
  Preact: 'preact', htm: 'htm', uPlot: 'uplot', 'smol-toml': 'smol-toml', oauth4webapi: 'oauth4webapi', Inter: 'inter',
};

/** @param {keyof Permission} name @param {string} title @returns {Column<Permission>} */
const column = (name, title) => ({ title, class: 'wrap', cell: (rule) => rule[name]?.map((value) => tag(value)) });

/** The senders whose credentials were refused. Only users who may read the whole cluster get them. */
function refusals() {
  const refused = (problems.value?.problems ?? []).flatMap(partsOf).filter(areRefusals);
  const rows = refused.flatMap(({ detail, count, callers, nodes }) =>
    (callers ?? [{ name: 'Unknown', count }]).map((caller) => ({ ...caller, detail, nodes })));
  return rows.length > 0 && card(
    { title: 'Refused credentials', note: 'last 5 min; the nodes’ audit logs have each request' },
    table(rows, (row) => rows.indexOf(row), [
      { title: 'Sender', class: 'subject', cell: (row) => row.name },
      { title: 'Reason', cell: (row) => badge('bad', capitalize(row.detail)) },
      { title: 'Nodes', class: 'wide', cell: (row) => row.nodes?.map(({ name }) => tag(name)) },
      { title: 'Requests', class: 'number', cell: (row) => count(row.count) },
    ]),
  );
}

/** @type {Page} */
export function accessPage(signal) {
  const form = signInForm(signal, 'Use this token');
  const rules = me.rules ?? [];
  return () => html`
    ${pageHeader({ title: me.open ? 'Access control is off' : `You are ${displayName}` })}
    ${me.open && callout(
      'warn',
      'This node has no access rules',
      'Anyone who can reach it has full access. Add rules before you expose it to a network.',
    )}
    ${me.notes?.map((note) => callout('warn', 'A claim of your token has no effect', prose(capitalize(note))))}
    ${refusals()}
    <div class="grid two">
      ${card({ title: 'Identity' }, facts({
        Name: me.name,
        Credential: me.credential,
        Expires: session()?.refreshToken ? 'Renewed automatically' : moment(me.expire_time),
        Roles: me.roles?.map((role) => tag(role)),
        Node: me.node,
        Cluster: me.cluster_id && html`<code>${me.cluster_id}</code>`,
      }))}
      ${card({ title: 'Use another identity' }, form())}
    </div>
    ${!me.open && card({ title: 'Permissions' }, rules.length
      ? table(rules, (rule) => rules.indexOf(rule), [
        column('may', 'May'),
        column('namespaces', 'Namespaces'),
        column('groups', 'Groups'),
        column('actions', 'Actions'),
        column('devices', 'Attach as'),
        ...(rules.some((rule) => rule.invoke_devices) ? [column('invoke_devices', 'Invoke only on')] : []),
      ])
      : empty('lock', 'You have no permissions', 'Ask an administrator for a role.'))}
    <p class="licences soft">
      Third-party licences:
      ${Object.entries(LIBRARIES).map(([name, directory]) =>
        html`<a href="vendor/${directory}/LICENSE" target="_blank">${name}</a>`)}
    </p>`;
}
