// Enrolled devices and enrolment tokens, and the cluster's registration mode.
import { rpc, verified } from '../core/api.js';
import { cliCommand, deviceServers, nodes } from '../core/cluster.js';
import { seconds, shellWord, span } from '../core/format.js';
import { can, may, me } from '../core/identity.js';
import { SLOW_INTERVAL_MS, poll } from '../core/poll.js';
import { namespace, param } from '../core/router.js';
import { parseNames } from '../core/search.js';
import { html } from '../core/view.js';
import { readDuration } from '../policy/units.js';
import { openDialog } from '../ui/dialog.js';
import { copyable, field } from '../ui/forms.js';
import { icon } from '../ui/icons.js';
import { badge, callout, card, empty, facts, loaded, moment, pageHeader, prose, tag } from '../ui/layout.js';
import { deviceHref } from '../ui/links.js';
import { groupSuggestions } from '../ui/suggestions.js';
import { pager, table } from '../ui/table.js';

/** @type {Page} */
export function enrolmentPage(signal) {
  const list = poll(signal, 'ListEnrolments', () => ({
    namespace: namespace(),
    page_size: 50,
    page_token: param('page'),
  }));
  const registry = poll(signal, 'GetRegistryPolicy', undefined, SLOW_INTERVAL_MS);
  const suggestions = groupSuggestions(signal, 'administer');

  const invite = () => openDialog({
    title: 'Create an enrolment token',
    body: () => html`
      ${field(
        'Device ID',
        { name: 'device_id', required: true },
        'An exact ID, whose existing key is replaced, or a prefix such as phone-*',
      )}
      ${field(
        'Groups',
        { name: 'groups', required: true, suggestions: suggestions.groups() },
        'The groups that the device may join, separated by spaces',
      )}
      ${field(
        'Number of devices',
        { name: 'max_uses', defaultValue: '1', required: true },
        'How many devices may enrol with this token. More than one requires a prefix',
      )}
      ${field('Valid for', { name: 'ttl', defaultValue: '1day', required: true })}`,
    action: 'Create token',
    async submit(fields) {
      const ttl = readDuration(fields.ttl);
      if (!ttl) throw new Error(`the validity must be a duration such as 1h or 7days, not ${fields.ttl}`);
      if (!/^[1-9]\d{0,8}$/.test(fields.max_uses.trim())) {
        throw new Error(`the number of devices must be a positive whole number, not ${fields.max_uses}`);
      }
      const invitation = rpc('InviteDevice', {
        namespace: namespace(),
        device_id: fields.device_id.trim(),
        groups: parseNames(fields.groups),
        ttl,
        max_uses: Number(fields.max_uses),
      });
      nodes.refresh();
      showToken(await invitation.finally(() => void list.refresh()));
    },
  });

  const revoke = (/** @type {Enrolment} */ { device_id: id, token_id: tokenId, enrol_time: enrolled }) => openDialog({
    title: `Revoke the ${enrolled ? 'key' : 'token'} of ${id}?`,
    body: () => html`<p>${enrolled
      ? 'The device’s session ends, and it needs a new token to enrol again.'
      : html`No device can enrol with the token <code>${tokenId}</code> afterwards. Enrolled devices keep their keys.`}</p>`,
    action: 'Revoke',
    isDestructive: true,
    async submit() {
      const where = namespace();
      // A token that was used up is not revoked. The keys that were enrolled with it have its ID.
      const remains = (/** @type {Enrolment} */ one) =>
        (enrolled ? one.enrol_time && one.device_id === id : one.token_id === tokenId);
      await verified(
        rpc('RevokeEnrolment', { namespace: where, ...(enrolled ? { device_id: id } : { token_id: tokenId }) }),
        async () => !(await isListed(where, remains)),
      ).finally(list.refresh);
      return `Revoked the ${enrolled ? 'key' : 'token'} of ${id}`;
    },
  });

  const rows = (/** @type {Responses['ListEnrolments']} */ { enrolments, next_page_token: next }) =>
    !enrolments ? empty('enrolment', `No enrolled devices or tokens${may('read') ? '' : ' in your groups'}`) : html`
      ${table(enrolments, (one) => `${one.device_id} ${one.token_id}`, [
        {
          title: 'Device',
          class: 'subject id',
          cell: ({ device_id: id, enrol_time: time }) =>
            (time ? html`<a class="row" href=${deviceHref(id)}>${id}</a>` : html`<span>${id}</span>`),
        },
        { title: 'State', cell: stateBadge },
        { title: 'Groups', class: 'wide', cell: (one) => one.groups?.map((group) => tag(group)) },
        { title: 'Token ID', class: 'wide soft', cell: (one) => html`<code>${one.token_id}</code>` },
        {
          title: 'Time',
          class: 'wide soft',
          cell: (one) => html`${one.enrol_time ? 'enrolled' : 'expires'} ${moment(one.enrol_time ?? one.expire_time)}`,
        },
        can('RevokeEnrolment') && {
          title: '',
          class: 'number',
          cell: (one) => may('administer', one.groups)
            && html`<button class="small" onClick=${() => revoke(one)}>Revoke</button>`,
        },
      ])}
      ${pager(list, { shown: enrolments.length, next })}`;

  return () => html`
    ${pageHeader({
      title: 'Enrolment',
      summary: 'A device exchanges a token for a key of its own, so it needs no long-lived secret.',
      actions: can('InviteDevice') && html`<button class="primary" onClick=${invite}>${icon('plus')}New token</button>`,
    })}
    ${me.open && callout('info', 'This node has no access rules', 'Devices can attach without enrolling.')}
    ${card({}, loaded(list, rows))}
    ${can('GetRegistryPolicy') && card({ title: 'Registration', note: 'for the whole cluster' }, loaded(registry, ({ policy }) => facts({
      'May attach': policy.registration === 'REGISTRATION_MODE_KNOWN'
        ? 'Only devices with a record or an enrolled key'
        : 'Any device that the access rules allow',
      'Unused records': policy.registration === 'REGISTRATION_MODE_KNOWN'
        ? 'Never expire'
        : `Expire after ${span(seconds(policy.record_ttl))}`,
      'To change': html`<code>${cliCommand('rollcall devices policy')}</code>`,
    })))}`;
}

/** @param {string} where the namespace @param {(enrolment: Enrolment) => unknown} isWanted */
async function isListed(where, isWanted) {
  let token = '';
  do {
    const page = await rpc('ListEnrolments', { namespace: where, page_size: 1_000, page_token: token });
    if (page.enrolments?.some(isWanted)) return true;
    token = page.next_page_token ?? '';
  } while (token);
  return false;
}

/** @param {Enrolment} enrolment */
function stateBadge({ enrol_time: enrolled, uses = 0, max_uses: maxUses = 1 }) {
  if (enrolled) return badge('good', 'Enrolled');
  return badge('info', maxUses > 1 ? `Token used ${uses} of ${maxUses}` : 'Token unused');
}

/** @param {Responses['InviteDevice']} invitation */
function showToken({ token, enrolment: { device_id: id, groups = [] } }) {
  const example = (pattern = '') => shellWord(pattern.replace(/\*$/, '1'));
  const flags = () => [
    `--server ${shellWord(deviceServers().servers)}`,
    `${namespace() && `--namespace ${shellWord(namespace())} `}--device-id ${example(id)} ${groups.map(
      (group) => `--group ${example(group)}`,
    ).join(' ')}`,
    '--key-dir keys --enrol-token-file enrol.token',
    '--action echo=echo',
  ];
  openDialog({
    title: `Enrolment token for ${id}`,
    body: () => html`
      ${callout('warn', 'Copy the token now', 'It cannot be shown again.')}
      ${copyable(token)}
      <p>
        On the device, this saves the token and starts the agent.
        ${location.protocol === 'https:' && html` With a private CA, add <code>--ca ca.pem</code>.`}
      </p>
      ${copyable(`(umask 077; echo ${shellWord(token)} > enrol.token) &&\nrollcall-agent ${flags().join(' \\\n  ')}`)}
      ${deviceServers().omitted.length > 0 && callout(
        'warn',
        `The command omits ${deviceServers().omitted.join(', ')}`,
        prose('A node without `advertise_device_addr` has no known device address. Unless a load balancer is in '
          + 'front of the nodes, add their addresses to `--server`, so that the device survives a node’s failure.'),
      )}`,
  });
}
