// The table of device commands.
import { link, param, withParams } from '../../core/router.js';
import { html } from '../../core/view.js';
import { moment, tag } from '../../ui/layout.js';
import { deviceHref, groupHref, policyHref } from '../../ui/links.js';
import { failureReason } from '../../ui/statistics.js';
import { table } from '../../ui/table.js';
import { remarks, stateBadge } from './states.js';

export const PAGE_SIZE = 25;
export const INTERVAL_MS = 3_000;

/** @param {{ group: string, action: string }} subject */
export const actionCell = ({ group, action }) =>
  html`<a href=${groupHref(group)}>${group}</a><span class="soft"> / </span>${action}`;

/** @param {Command} command */
function detailCell(command) {
  const { failure, held_by: rule, group } = command;
  return html`${remarks(command)}${rule
    ? tag(`held by rule ${rule}`, policyHref(group, { rule }))
    : failure && html`${failureReason(failure, group)} <span class="soft">${failure.message}</span>`}`;
}

/** @param {Command[]} commands @param {'rollout'} [within] omits the columns that a rollout's commands share */
export const commandTable = (commands, within) =>
  table(commands, (command) => command.command_id, [
    {
      title: 'Command',
      class: 'wide',
      cell: ({ command_id: id }) => html`<a class="row" href=${link(['commands', id])}><code>${id}</code></a>`,
    },
    { title: 'Device', class: 'id', cell: ({ device_id: id }) => html`<a href=${deviceHref(id)}>${id}</a>` },
    !within && { title: 'Action', class: 'wide', cell: (command) => actionCell(command) },
    {
      title: 'State',
      cell: (command) => html`<a href=${link(['commands', command.command_id])}>${stateBadge(command)}</a>`,
    },
    { title: 'Detail', class: within ? 'grow wrap' : 'grow', cell: detailCell },
    !within && !(param('key') && param('group'))
      && { title: 'Key', class: 'wide', cell: ({ key, group }) => tag(key, withParams({ key, group })) },
    !within && { title: 'Sender', class: 'wide soft', cell: (command) => command.sender },
    Boolean(within) && {
      title: 'Attempts',
      class: 'wide number soft',
      cell: (command) => `${command.attempts ?? 0} of ${command.max_attempts}`,
    },
    { title: 'Created', class: 'wide soft', cell: (command) => moment(command.create_time) },
  ]);
