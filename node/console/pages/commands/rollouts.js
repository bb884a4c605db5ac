// The list of rollouts, and the parts that it shares with a rollout's page.
import { rpc } from '../../core/api.js';
import { capitalize, count, enumName } from '../../core/format.js';
import { can, may } from '../../core/identity.js';
import { param, withParams } from '../../core/router.js';
import { html } from '../../core/view.js';
import { openDialog } from '../../ui/dialog.js';
import { checkbox } from '../../ui/forms.js';
import { stackedBar } from '../../ui/health.js';
import { badge, card, moment, moreLink } from '../../ui/layout.js';
import { rolloutHref } from '../../ui/links.js';
import { table } from '../../ui/table.js';
import { actionCell } from './table.js';

/** The list shows this many of the newest rollouts, and the older ones that are unfinished. */
const SHOWN = 10;

/** In the order of a progress bar. @type {RolloutPart[]} */
const PARTS = ['succeeded', 'failed', 'expired', 'cancelled', 'running', 'waiting', 'not_sent'];

/** @type {Record<string, Tone>} */
const TONES = { paused: 'bad', expired: 'warn', cancelled: 'neutral', completed: 'good' };

/** @param {Rollout} rollout */
export const rolloutState = (rollout) => enumName(rollout.state, 'ROLLOUT_STATE_');

/** Whether a rollout may still deliver commands, or has handlers running. @param {Rollout} rollout */
export const isUnfinished = (rollout) =>
  ['storing', 'paused'].includes(rolloutState(rollout)) || Boolean(rollout.running || rollout.waiting || rollout.not_sent);

/** @param {Rollout} rollout */
export function rolloutTone(rollout) {
  const tone = TONES[rolloutState(rollout)] ?? (rollout.sender_revoked ? 'warn' : 'info');
  return tone === 'good' && rollout.succeeded !== rollout.devices ? 'warn' : tone;
}

/** @param {Rollout} rollout */
export const rolloutBadge = (rollout) => badge(rolloutTone(rollout), capitalize(rolloutState(rollout)));

/** @param {Rollout} rollout */
export const waveOf = ({ wave = 0, waves = [] }) => `${wave} of ${waves.length}`;

/**
 * The parts of a progress bar. Like the CLI, it omits the rare ones while they are empty.
 * @param {Rollout} rollout
 * @returns {[string, number, string][]}
 */
export const rolloutParts = (rollout) =>
  PARTS.filter((part) => rollout[part] || !['expired', 'cancelled'].includes(part))
    .map((part) => [part, Number(rollout[part] ?? 0), rolloutHref(rollout.rollout_id, part)]);

/** @param {Rollout} rollout */
export const mayControl = ({ group, action }) => can('CancelRollout') && may('invoke', [group], action);

/**
 * @param {'rollout' | 'commands'} noun
 * @param {{ key: string, group: string }} target
 * @param {(force: boolean) => Promise<unknown>} cancel
 */
export function openCancelDialog(noun, { key, group }, cancel) {
  const form = { force: false };
  openDialog({
    title: `Cancel the ${noun} ${key} in ${group}?`,
    body: () => html`
      <p>No further device gets the command. Running handlers ${form.force ? 'are stopped' : 'finish'}. This cannot be undone.</p>
      ${checkbox('Also stop the running handlers, which can leave their work half done', form, 'force')}`,
    action: `Cancel ${noun}`,
    isDestructive: true,
    submit: () => cancel(form.force).then(() => `Cancelled the ${noun} ${key}`),
  });
}

/** @param {Rollout} rollout @param {() => unknown} onChange */
export const cancelRollout = (rollout, onChange) =>
  openCancelDialog('rollout', rollout, (force) =>
    rpc('CancelRollout', { rollout_id: rollout.rollout_id, force }).finally(onChange));

/** @param {Rollout[]} rollouts @param {() => unknown} onChange */
export function rolloutsCard(rollouts, onChange) {
  const rows = rollouts.filter((rollout, at) => at < SHOWN || isUnfinished(rollout) || param('rollouts'));
  const action = rows.length < rollouts.length && moreLink(withParams({ rollouts: 'all' }));
  return card({ title: 'Rollouts', note: 'newest first', action }, table(rows, (row) => row.rollout_id, [
    { title: 'Key', class: 'id', cell: (row) => html`<a class="row" href=${rolloutHref(row.rollout_id)}>${row.key}</a>` },
    { title: 'Action', class: 'wide', cell: (row) => actionCell(row) },
    { title: 'State', cell: (row) => html`<span title=${capitalize(row.message)}>${rolloutBadge(row)}</span>` },
    { title: 'Wave', class: 'wide soft', cell: (row) => waveOf(row) },
    { title: 'Progress', class: 'grow wide', cell: (row) => stackedBar(rolloutParts(row)) },
    {
      title: 'Succeeded',
      class: 'number',
      cell: ({ rollout_id: id, succeeded, devices }) => html`
        <a href=${rolloutHref(id, 'succeeded')}>${count(succeeded)}</a><span class="soft"> of ${count(devices)}</span>`,
    },
    {
      title: 'Failed',
      class: 'number wide',
      cell: ({ rollout_id: id, failed }) =>
        html`<a class=${failed ? 'bad' : 'soft'} href=${rolloutHref(id, 'failed')}>${count(failed)}</a>`,
    },
    { title: 'Start', class: 'wide soft', cell: (row) => moment(row.start_time ?? row.create_time) },
    can('CancelRollout') && {
      title: '',
      class: 'number wide',
      cell: (row) => isUnfinished(row) && mayControl(row)
        && html`<button class="small" onClick=${() => cancelRollout(row, onChange)}>Cancel</button>`,
    },
  ]));
}
