// The dialog that sends a command to a device or a group, or starts a rollout.
import { ApiError, rpc } from '../../core/api.js';
import { plural } from '../../core/format.js';
import { me } from '../../core/identity.js';
import { link, namespace, param } from '../../core/router.js';
import { parseLabels } from '../../core/search.js';
import { html } from '../../core/view.js';
import { readDuration } from '../../policy/units.js';
import { openDialog } from '../../ui/dialog.js';
import { bind, checkbox, choice, field } from '../../ui/forms.js';
import { callout } from '../../ui/layout.js';
import { rolloutHref } from '../../ui/links.js';
import { toBase64 } from '../../ui/payload.js';
import { isUnfinished, rolloutState } from './rollouts.js';

/** Most values are retained for the next command. */
const form = {
  group: '',
  action: '',
  device: '',
  labels: '',
  key: '',
  ttl: '',
  payload: '{}',
  type: 'JSON',
  idempotent: false,
  waves: '1, 10, 100',
  limit: '0',
  wait: '2m',
  start: '',
};

/**
 * The item of `sessionStorage` that holds the form until its request has a definite result. A repeat
 * then has the same key and stores nothing twice, even after the page was reloaded.
 */
const unconfirmedItem = () => `rollcall-unconfirmed ${JSON.stringify([me.name, namespace()])}`;

/**
 * @param {'command' | 'rollout'} kind
 * @param {ReturnType<typeof import('../../ui/suggestions.js').groupSuggestions>} suggestions
 * @param {Polled<Responses['ListRollouts']>} rollouts those of the whole namespace
 * @param {() => unknown} onSent
 */
export function openSendDialog(kind, suggestions, rollouts, onSent) {
  const isRollout = kind === 'rollout';
  const item = unconfirmedItem();
  const saved = sessionStorage.getItem(item);
  const fresh = { key: '', group: param('group') || form.group, device: param('device'), idempotent: false, start: '' };
  Object.assign(form, saved ? JSON.parse(saved) : fresh, isRollout && { device: '' });
  const newKey = `console-${crypto.getRandomValues(new Uint32Array(1))[0].toString(36)}`;
  let isUnconfirmed = Boolean(saved);

  // Without a key, the form continues an unfinished rollout of its action, so that no device runs it twice.
  const continued = () => (form.device ? undefined : rollouts.value?.rollouts?.find((rollout) =>
    rollout.group === form.group && rolloutState(rollout) !== 'cancelled'
      && (form.key ? rollout.key === form.key : rollout.action === form.action && isUnfinished(rollout))));

  async function submit() {
    if (!form.device && !form.key && !rollouts.value && rollouts.error?.status !== 403) {
      throw new Error('cannot check for an unfinished rollout: try again, or enter a key');
    }
    if (!isRollout && continued()) {
      throw new Error(`the rollout ${continued()?.key} has this key: use Start rollout to continue it, or enter another key`);
    }
    const command = { ...readCommand(), key: form.key || continued()?.key || newKey };
    const plan = isRollout && readPlan();
    sessionStorage.setItem(item, JSON.stringify({ ...form, key: command.key }));
    try {
      const message = await (plan ? start({ command, ...plan }) : send(command));
      sessionStorage.removeItem(item);
      return message;
    } catch (error) {
      isUnconfirmed ||= !(error instanceof ApiError && error.isRefusal);
      if (isUnconfirmed) form.key = command.key;
      else sessionStorage.removeItem(item);
      throw error;
    }
  }

  const notice = () => {
    if (isUnconfirmed) return callout(
      'warn', 'The last request may have been stored', 'It is safe to repeat it with the same key. Another key runs it again.',
    );
    if (isRollout && continued()) return callout(
      'warn',
      `This continues the rollout ${continued()?.key}`,
      `It replaces that rollout's plan, and adds all ${form.labels && 'matching '}devices in ${form.group}. `
        + 'No device runs the command twice. For a separate rollout, enter another key.',
    );
    return form.group && !form.device && callout('warn', `This goes to ${isRollout ? 'the' : 'all'} `
      + `${form.labels && 'matching '}devices in ${form.group}${isRollout ? ' in waves' : ''}, connected or not`);
  };

  openDialog({
    title: isRollout ? 'Start a rollout' : 'Send a command',
    body: () => html`
      <div class="fields">
        ${field('Group', { ...bind(form, 'group'), required: true, suggestions: suggestions.groups() })}
        ${field('Action', { ...bind(form, 'action'), required: true, suggestions: suggestions.actions(form.group) })}
        ${!isRollout && field('Device', { ...bind(form, 'device'), placeholder: 'All in the group' })}
        ${field('Labels', { ...bind(form, 'labels'), placeholder: 'site=hz1', disabled: Boolean(form.device) })}
        ${field('Key', { ...bind(form, 'key'), placeholder: continued()?.key ?? newKey })}
        ${isRollout && html`
          ${field('Waves, in %', { ...bind(form, 'waves'), required: true })}
          ${field('Failure limit', { ...bind(form, 'limit'), required: true, placeholder: '3 or 2%' })}
          ${field('Waiting time', { ...bind(form, 'wait'), required: true })}`}
        ${field('Expires after', { ...bind(form, 'ttl'), placeholder: '1day' })}
      </div>
      ${isRollout && field('Start time', { ...bind(form, 'start'), type: 'datetime-local' }, 'In your time zone. Empty starts now.')}
      ${field('Payload', { ...bind(form, 'payload'), rows: 3 })}
      ${choice(['JSON', 'Text'], form.type, (type) => (form.type = type))}
      ${checkbox('Idempotent: may run again if its result is lost', form, 'idempotent')}
      ${notice()}`,
    action: isRollout ? 'Start' : 'Send',
    submit: () => submit().finally(onSent),
  });
}

function duration(name = '', text = '') {
  const value = readDuration(text);
  if (!value) throw new Error(`the ${name} must be a duration such as 10m or 7days, not ${text}`);
  return value;
}

function readCommand() {
  if (form.type === 'JSON') JSON.parse(form.payload);
  return {
    namespace: namespace(),
    group: form.group,
    ...(form.device ? { device_id: form.device } : { all_devices: true, labels: parseLabels(form.labels) }),
    action: form.action,
    payload: toBase64(form.payload),
    content_type: form.type === 'JSON' ? 'application/json' : 'text/plain',
    ttl: form.ttl ? duration('expiry', form.ttl) : undefined,
    idempotent: form.idempotent,
  };
}

function readPlan() {
  const waves = form.waves.split(',').map((wave) => Number(wave.replace(/%\s*$/, '')));
  const [, devices, percent] = /^(?:(\d+)|(\d+(?:\.\d+)?)\s*%)$/.exec(form.limit.trim()) ?? [];
  if (!waves.every((wave) => wave > 0 && wave <= 100)) {
    throw new Error(`the waves must be percentages such as 1, 10, 100, not ${form.waves}`);
  }
  if (!devices && !percent) throw new Error(`the failure limit must be a number or a percentage, not ${form.limit}`);
  if (Date.parse(form.start) < Date.now()) throw new Error('the start time has passed: clear it to start now');
  return {
    waves,
    ...(devices ? { max_failed: devices } : { max_failed_percent: Number(percent) }),
    wave_wait: duration('waiting time', form.wait),
    start_time: form.start ? new Date(form.start).toISOString() : undefined,
  };
}

/** An error that leaves nothing stored. */
const refusal = (message = '') => new ApiError({ message }, 400);

/** @param {string} refused @param {string} [stored] */
const partlyStored = (refused, stored = '0') => new Error(
  `${plural(refused, 'device')} got no command, because their queue is full or another command uses the key; ${stored} did`,
);

/** @param {{ group: string }} request */
async function send(request) {
  const { key, commands, refused } = await rpc('SendCommand', request);
  if (refused) throw partlyStored(refused, commands);
  if (!commands) throw refusal('no device matches');
  location.hash = link(['commands'], { group: request.group, key });
  return `Stored ${plural(commands, 'command')}`;
}

/** @param {object} request */
async function start(request) {
  const { rollout, refused } = await rpc('StartRollout', request);
  const state = rolloutState(rollout);
  if (['cancelled', 'expired'].includes(state)) throw refusal(`the rollout ${rollout.key} is ${state}: enter another key`);
  if (refused) throw partlyStored(refused, rollout.devices);
  location.hash = rolloutHref(rollout.rollout_id);
  return `Stored the rollout ${rollout.key}`;
}
