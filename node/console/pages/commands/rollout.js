// One rollout, with its plan, its progress and its devices.
import { rpc } from '../../core/api.js';
import { capitalize, count, plural } from '../../core/format.js';
import { poll } from '../../core/poll.js';
import { param, withParams } from '../../core/router.js';
import { html } from '../../core/view.js';
import { writeDuration } from '../../policy/units.js';
import { openDialog } from '../../ui/dialog.js';
import { distribution } from '../../ui/health.js';
import { icon } from '../../ui/icons.js';
import { callout, card, facts, loaded, moment, pageHeader, tag } from '../../ui/layout.js';
import { groupDevicesHref, rolloutHref } from '../../ui/links.js';
import { pager } from '../../ui/table.js';
import {
  cancelRollout, isUnfinished, mayControl, rolloutBadge, rolloutParts, rolloutState, rolloutTone, waveOf,
} from './rollouts.js';
import { senderOf } from './states.js';
import { INTERVAL_MS, PAGE_SIZE, actionCell, commandTable } from './table.js';

/** The states of the commands behind each of a rollout's counts. @type {Record<RolloutPart, CommandState[]>} */
const STATES_OF = {
  succeeded: ['succeeded'],
  failed: ['failed'],
  expired: ['expired'],
  cancelled: ['cancelled'],
  running: ['sent', 'running'],
  waiting: ['queued'],
  not_sent: ['queued'],
};

const chosenStates = () => Object.entries(STATES_OF).find(([part]) => part === param('state'))?.[1] ?? [];

/** @type {Page} */
export function rolloutPage(signal, id) {
  const polled = poll(signal, 'GetRollout', () => ({ rollout_id: id }), INTERVAL_MS);
  const list = poll(signal, 'ListCommands', () => polled.value && {
    namespace: polled.value.rollout.namespace,
    group: polled.value.rollout.group,
    key: polled.value.rollout.key,
    states: chosenStates().map((state) => `COMMAND_STATE_${state.toUpperCase()}`),
    page_size: PAGE_SIZE,
    page_token: param('page'),
  }, INTERVAL_MS);
  const refresh = () => polled.refresh().then(list.refresh);
  // The list needs the rollout's group and key.
  refresh();

  const devices = (/** @type {Rollout} */ rollout) => card(
    {
      title: 'Devices',
      action: chosenStates().length > 0
        && tag(html`${chosenStates().join(' or ')}${icon('close')}`, withParams({ state: '' })),
    },
    distribution(rolloutParts(rollout)),
    chosenStates().includes('queued') && html`<p class="note">
      A wave takes the devices that are connected first, so Waiting and Not sent share this list.
    </p>`,
    chosenStates().includes('running') && html`<p class="note">
      A device that has disconnected without a result is <a href=${rolloutHref(id, 'waiting')}>queued</a> again.
    </p>`,
    loaded(list, ({ commands, next_page_token: next }) => (commands
      ? html`${commandTable(commands, 'rollout')}${pager(list, { shown: commands.length, next })}`
      : html`<p class="note">No matching devices.</p>`)),
  );

  return () => {
    const rollout = polled.value?.rollout;
    return html`
      ${pageHeader({
        title: `Rollout ${rollout?.key ?? ''}`,
        parent: 'commands',
        status: rollout && rolloutBadge(rollout),
        summary: rollout
          && `Wave ${waveOf(rollout)}, ${count(rollout.succeeded)} of ${plural(rollout.devices, 'device')} succeeded`,
        actions: rollout && mayControl(rollout) && actions(rollout, refresh),
      })}
      ${loaded(polled, ({ rollout }) => html`${explanation(rollout)}${devices(rollout)}${plan(rollout)}`)}`;
  };
}

/** @param {Rollout} rollout */
function explanation(rollout) {
  const { lost, group, waves = [] } = rollout;
  const tone = rolloutTone(rollout);
  const advice = lost
    ? html`${plural(lost, 'device')} lost. See the group's <a href=${groupDevicesHref(group)}>devices</a>.`
    : rolloutState(rollout) === 'passed' && rollout.not_sent
      && `The waves end at ${waves.at(-1)}%. To go further, start the rollout again with the same key and more waves.`;
  return callout(tone === 'neutral' ? 'info' : tone, capitalize(rollout.message), advice);
}

/** @param {Rollout} rollout */
const plan = (rollout) => card({ title: 'Details' }, facts({
  Action: actionCell(rollout),
  Sender: senderOf(rollout),
  Waves: rollout.waves?.map((wave) => `${wave}%`).join(', '),
  'Failure limit': rollout.max_failed_percent ? `${rollout.max_failed_percent}%` : plural(rollout.max_failed, 'device'),
  'Waiting time': writeDuration(rollout.wave_wait),
  Start: moment(rollout.start_time ?? rollout.create_time),
  'Wait ends': moment(rollout.wait_end_time),
  Expiry: moment(rollout.expire_time),
}));

/** @param {Rollout} rollout @param {() => unknown} onChange */
function actions(rollout, onChange) {
  const state = rolloutState(rollout);
  return html`
    ${isUnfinished(rollout) && html`<button onClick=${() => cancelRollout(rollout, onChange)}>Cancel rollout</button>`}
    ${rollout.failed && !['cancelled', 'expired'].includes(state)
      && html`<button onClick=${() => resume(rollout, 'Retry', onChange)}>Retry failed</button>`}
    ${state === 'paused' && html`<button onClick=${() => resume(rollout, 'Resume', onChange)}>Resume</button>`}`;
}

/**
 * `ResumeRollout` is not idempotent: a repeat would accept or retry failures that the user has not seen.
 * @param {Rollout} shown
 * @param {'Resume' | 'Retry'} action
 * @param {() => unknown} onChange
 */
function resume(shown, action, onChange) {
  const { rollout_id: id, key, failed, lost } = shown;
  const isRetry = action === 'Retry';
  let wasSent = false;
  async function submit() {
    const { rollout } = await rpc('GetRollout', { rollout_id: id, min_index: shown.revision });
    if (wasSent ? rollout.revision !== shown.revision : rollout.failed !== failed || rollout.lost !== lost) {
      const change = wasSent ? 'the first request may have taken effect' : 'its failures have changed';
      throw new Error(`close this dialog and check the rollout, because ${change}`);
    }
    wasSent = true;
    const { retried } = await rpc('ResumeRollout', { rollout_id: id, retry_failed: isRetry });
    return isRetry ? `Retrying ${plural(retried, 'command')}` : `Resumed the rollout ${key}`;
  }
  openDialog({
    title: isRetry ? `Retry ${plural(failed, 'failed command')}?` : `Resume the rollout ${key}?`,
    body: () => html`<p>${isRetry
      ? 'Their handlers start again, also where the outcome is unknown, and the rollout continues.'
      : 'Further devices get the command. The failures and lost devices so far no longer count against the limit.'}</p>`,
    action,
    submit: () => submit().finally(onChange),
  });
}
