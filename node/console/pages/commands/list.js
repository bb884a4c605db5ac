// Device commands and rollouts. With the `key` parameter, the page shows one rollout.
import { rpc } from '../../core/api.js';
import { count, percent, plural } from '../../core/format.js';
import { can, may } from '../../core/identity.js';
import { poll } from '../../core/poll.js';
import { link, namespace, param, withParams } from '../../core/router.js';
import { html } from '../../core/view.js';
import { openDialog } from '../../ui/dialog.js';
import { filterField } from '../../ui/forms.js';
import { distribution, stackedBar } from '../../ui/health.js';
import { icon } from '../../ui/icons.js';
import { badge, card, empty, groupChooser, loadError, loaded, moment, pageHeader, tag } from '../../ui/layout.js';
import { deviceHref, groupHref, policyHref } from '../../ui/links.js';
import { failureReason } from '../../ui/statistics.js';
import { groupSuggestions } from '../../ui/suggestions.js';
import { pager, table } from '../../ui/table.js';
import { pollRollouts } from './rollouts.js';
import { openSendDialog } from './send.js';
import { STATES, progressParts, stateBadge, totals } from './states.js';

const PAGE_SIZE = 25;
const INTERVAL_MS = 3_000;

const chosenState = () => STATES.find((state) => state === param('state'));

/** @type {Page} */
export function commandsPage(signal) {
  const isAllowed = () => may('read', [param('group')]);
  const scope = () => ({ namespace: namespace(), group: param('group') });
  const filters = () => isAllowed() && { ...scope(), device_id: param('device'), key: param('key') };
  const counts = poll(signal, 'CountCommands', filters, INTERVAL_MS);
  const list = poll(signal, 'ListCommands', () => isAllowed() && {
    ...filters(),
    states: chosenState() ? [`COMMAND_STATE_${param('state').toUpperCase()}`] : [],
    page_size: PAGE_SIZE,
    page_token: param('page'),
  }, INTERVAL_MS);
  const rollouts = pollRollouts(signal, () => isAllowed() && !param('key') && !param('device') && scope());
  const suggestions = groupSuggestions(signal, 'invoke');
  const refresh = () => Promise.all([counts, list, rollouts].map((polled) => polled.refresh()));

  const cancel = (key = '', group = param('group')) => openDialog({
    title: `Cancel the rollout ${key}?`,
    body: () => html`
      <p>Queued commands are never sent. Running handlers finish, unless the key has a single command.</p>
      <p>This applies to all devices${group && ` of ${group}`}, and cannot be undone.</p>`,
    action: 'Cancel commands',
    isDestructive: true,
    async submit() {
      const { cancelled } = await rpc('CancelCommands', { ...scope(), group, key });
      await refresh();
      return `Cancelled ${plural(cancelled, 'command')}`;
    },
  });

  const commands = (/** @type {Responses['ListCommands']} */ { commands: rows, next_page_token: next }) => {
    if (!rows) return empty(
      'commands',
      'No matching commands',
      'A command waits until its device is connected. Ended commands are kept for a day.',
    );
    const state = chosenState();
    const total = counts.value && (state ? Number(counts.value[state] ?? 0) : totals(counts.value).all);
    return html`${commandTable(rows)}${pager(list, { shown: rows.length, next, total })}`;
  };

  return () => {
    const key = param('key');
    const { all, open } = totals(counts.value ?? {});
    return html`
      ${pageHeader({
        title: key ? `Rollout ${key}` : 'Commands',
        parent: key && 'commands',
        status: key && counts.value && all > 0 && rolloutBadge(counts.value),
        summary: all
          ? `${count(all - open)} of ${plural(all, 'command')} ended (${percent(all - open, all)})`
          : '\u00a0',
        actions: html`
          ${key && open > 0 && can('CancelCommands')
            && html`<button onClick=${() => cancel(key)}>Cancel rollout</button>`}
          ${can('SendCommand') && html`
            <button class="primary" onClick=${() => openSendDialog(suggestions, refresh)}>
              ${icon('plus')}Send command
            </button>`}`,
      })}
      <div class="toolbar">
        ${filterField('key', { label: 'Key', isSearch: true })}
        ${filterField('group', { label: 'Group', suggestions: suggestions.groups() })}
        ${filterField('device', { label: 'Device ID' })}
      </div>
      ${!isAllowed() ? card({}, groupChooser('read', (group) => withParams({ group }))) : html`
        ${!list.error && loadError(rollouts)}
        ${rollouts.value && rollouts.value.rollouts.length > 0 && card(
          { title: 'Rollouts', note: rollouts.value.isComplete ? 'newest first' : 'still searching for newer ones…' },
          rolloutTable(rollouts.value.rollouts, cancel))}
        ${card(
          {
            title: 'Commands',
            note: 'oldest first',
            action: chosenState() && tag(html`${chosenState()}${icon('close')}`, withParams({ state: '' })),
          },
          counts.value && all > 0 && distribution(progressParts(counts.value, (state) => withParams({ state }))),
          loaded(list, commands))}`}`;
  };
}

/** @param {CommandCounts} counts */
function rolloutBadge(counts) {
  if (totals(counts).open) return badge('info', 'In progress');
  if (counts.cancelled) return badge('neutral', 'Cancelled');
  return counts.failed || counts.expired ? badge('bad', 'Ended with failures') : badge('good', 'Succeeded');
}

/** @param {import('./rollouts.js').Rollout[]} rollouts @param {(key: string, group: string) => void} cancel */
function rolloutTable(rollouts, cancel) {
  const rows = rollouts.map(({ first, counts = {} }) => ({
    ...first,
    counts,
    href: (state = '') => withParams({ key: first.key, state }),
  }));
  return table(rows, ({ key }) => key, [
    { title: 'Key', cell: ({ key, href }) => html`<a class="row" href=${href()}>${key}</a>` },
    { title: 'Action', class: 'wide', cell: (row) => actionCell(row) },
    { title: 'State', class: 'wide', cell: ({ counts }) => rolloutBadge(counts) },
    { title: 'Progress', class: 'grow', cell: ({ counts, href }) => stackedBar(progressParts(counts, href)) },
    {
      title: 'Succeeded',
      class: 'number',
      cell: ({ counts, href }) =>
        html`
          <a href=${href('succeeded')}>${count(counts.succeeded)}</a>
          <a class="soft" href=${href()}> of ${count(totals(counts).all)}</a>`,
    },
    {
      title: 'Failed',
      class: 'number wide',
      cell: ({ counts, href }) =>
        html`<a class=${counts.failed ? 'bad' : 'soft'} href=${href('failed')}>${count(counts.failed)}</a>`,
    },
    { title: 'Started', class: 'wide soft', cell: (row) => moment(row.create_time) },
    can('CancelCommands') && {
      title: '',
      class: 'number wide',
      cell: ({ key, counts, group, action }) =>
        totals(counts).open > 0 && may('invoke', [group], action)
          && html`<button class="small" onClick=${() => cancel(key, group)}>Cancel</button>`,
    },
  ]);
}

/** @param {Command} command */
const actionCell = ({ group, action }) =>
  html`<a href=${groupHref(group)}>${group}</a><span class="soft"> / </span>${action}`;

/** @param {Command[]} commands */
const commandTable = (commands) =>
  table(commands, (command) => command.command_id, [
    {
      title: 'Command',
      class: 'wide',
      cell: ({ command_id: id }) => html`<a class="row" href=${link(['commands', id])}><code>${id}</code></a>`,
    },
    { title: 'Device', cell: ({ device_id: id }) => html`<a href=${deviceHref(id)}>${id}</a>` },
    { title: 'Action', class: 'wide', cell: actionCell },
    {
      title: 'State',
      cell: (command) => html`<a href=${link(['commands', command.command_id])}>${stateBadge(command)}</a>`,
    },
    {
      title: 'Detail',
      class: 'grow',
      cell: ({ failure, held_by: rule, group }) =>
        (rule
          ? tag(`held by rule ${rule}`, policyHref(group, { rule }))
          : failure && html`${failureReason(failure, group)} <span class="soft">${failure.message}</span>`),
    },
    !param('key') && { title: 'Key', class: 'wide', cell: ({ key }) => tag(key, withParams({ key })) },
    {
      title: 'Attempts',
      class: 'wide number soft',
      cell: (command) => `${command.attempts ?? 0} of ${command.max_attempts}`,
    },
    { title: 'Created', class: 'wide soft', cell: (command) => moment(command.create_time) },
  ]);
