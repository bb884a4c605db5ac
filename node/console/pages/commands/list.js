// The rollouts and device commands of a namespace.
import { rpc } from '../../core/api.js';
import { count, plural } from '../../core/format.js';
import { can, may } from '../../core/identity.js';
import { poll } from '../../core/poll.js';
import { namespace, param, withParams } from '../../core/router.js';
import { html } from '../../core/view.js';
import { filterField } from '../../ui/forms.js';
import { distribution } from '../../ui/health.js';
import { icon } from '../../ui/icons.js';
import { card, empty, groupChooser, loadError, loaded, pageHeader, tag } from '../../ui/layout.js';
import { groupSuggestions } from '../../ui/suggestions.js';
import { pager } from '../../ui/table.js';
import { openCancelDialog, rolloutsCard } from './rollouts.js';
import { openSendDialog } from './send.js';
import { STATES, progressParts, totals } from './states.js';
import { INTERVAL_MS, PAGE_SIZE, commandTable } from './table.js';

const chosenState = () => STATES.find((state) => state === param('state'));

/** @type {Page} */
export function commandsPage(signal) {
  const isAllowed = () => may('read', [param('group')]);
  const filters = () =>
    isAllowed() && { namespace: namespace(), group: param('group'), device_id: param('device'), key: param('key') };
  const counts = poll(signal, 'CountCommands', filters, INTERVAL_MS);
  const list = poll(signal, 'ListCommands', () => isAllowed() && {
    ...filters(),
    states: chosenState() ? [`COMMAND_STATE_${param('state').toUpperCase()}`] : [],
    page_size: PAGE_SIZE,
    page_token: param('page'),
  }, INTERVAL_MS);
  const rollouts = poll(signal, 'ListRollouts', () => ({ namespace: namespace() }), INTERVAL_MS);
  const suggestions = groupSuggestions(signal, 'invoke');
  const refresh = () => Promise.all([counts, list, rollouts].map((polled) => polled.refresh()));

  const cancel = (key = '', group = '') => openCancelDialog('commands', { key, group }, (force) =>
    rpc('CancelCommands', { namespace: namespace(), group, key, force }).finally(refresh));
  const send = (/** @type {'command' | 'rollout'} */ kind) => openSendDialog(kind, suggestions, rollouts, refresh);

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
    const [key, group, device] = ['key', 'group', 'device'].map(param);
    const { all, open } = totals(counts.value ?? {});
    const matching = (rollouts.value?.rollouts ?? []).filter((rollout) =>
      !device && (!group || rollout.group === group) && (!key || rollout.key === key));
    // A rollout and a single command are cancelled on their own pages.
    const isCancellable = key && group && !device && !matching.length && all > 1 && open > 0 && can('CancelCommands');
    const isLoading = !rollouts.value && !rollouts.error;
    return html`
      ${pageHeader({
        title: 'Commands',
        summary: all ? `${count(all - open)} of ${plural(all, 'command')} ended` : '\u00a0',
        actions: html`
          ${isCancellable && html`<button onClick=${() => cancel(key, group)}>Cancel commands</button>`}
          ${can('StartRollout')
            && html`<button disabled=${isLoading} onClick=${() => send('rollout')}>Start rollout</button>`}
          ${can('SendCommand') && html`
            <button class="primary" disabled=${isLoading} onClick=${() => send('command')}>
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
        ${matching.length > 0 && rolloutsCard(matching, refresh)}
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
