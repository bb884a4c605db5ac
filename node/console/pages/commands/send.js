// The dialog that sends a command to one device, or rolls it out to a group.
import { rpc } from '../../core/api.js';
import { plural } from '../../core/format.js';
import { link, namespace, param } from '../../core/router.js';
import { parseLabels } from '../../core/search.js';
import { html } from '../../core/view.js';
import { readDuration } from '../../policy/units.js';
import { openDialog } from '../../ui/dialog.js';
import { bind, choice, field } from '../../ui/forms.js';
import { callout } from '../../ui/layout.js';
import { toBase64 } from '../../ui/payload.js';

/** The values are retained, so that the next wave of a rollout needs only a larger percentage. */
const form = {
  group: '',
  action: '',
  device: '',
  labels: '',
  percent: '100',
  key: '',
  ttl: '1day',
  payload: '{}',
  type: 'JSON',
};

/** A key is always sent, so that repeating a request whose response was lost stores nothing twice. */
const newKey = () => `console-${crypto.getRandomValues(new Uint32Array(1))[0].toString(36)}`;

/**
 * @param {ReturnType<typeof import('../../ui/suggestions.js').groupSuggestions>} suggestions
 * @param {() => unknown} onSent
 */
export function openSendDialog(suggestions, onSent) {
  const isNextWave = Boolean(form.key) && form.key === param('key') && Number(form.percent) < 100;
  if (!isNextWave) Object.assign(form, { key: newKey(), group: param('group') || form.group, device: param('device') });
  openDialog({
    title: 'Send a command',
    body: () => html`
      <div class="fields">
        ${field('Group', { ...bind(form, 'group'), required: true, suggestions: suggestions.groups() })}
        ${field('Action', { ...bind(form, 'action'), required: true, suggestions: suggestions.actions(form.group) })}
        ${field('Device', { ...bind(form, 'device'), placeholder: 'All in the group' })}
        ${field('Labels', { ...bind(form, 'labels'), placeholder: 'site=hz1', disabled: Boolean(form.device) })}
        ${field('Key', { ...bind(form, 'key'), required: true })}
        ${field('Expires after', { ...bind(form, 'ttl'), required: true })}
      </div>
      ${!form.device && field('Percentage of devices', {
        ...bind(form, 'percent'),
        inputmode: 'decimal',
        required: true,
      },
        'For the next wave, send the same command and key with a larger percentage.')}
      ${field('Payload', { ...bind(form, 'payload'), rows: 3 })}
      ${choice(['JSON', 'Text'], form.type, (type) => (form.type = type))}
      ${param('key') && form.key !== param('key') && callout(
        'info',
        'This starts a new rollout',
        `For the next wave of ${param('key')}, enter that key and the same command. Otherwise, devices run it again.`,
      )}
      ${form.group && !form.device && callout(
        'warn',
        `This goes to ${form.percent}% of the ${form.labels ? 'matching ' : ''}devices in ${form.group}, connected or not`,
      )}`,
    action: 'Send',
    submit: () => send().finally(onSent),
  });
}

async function send() {
  const ttl = readDuration(form.ttl);
  const percent = form.device ? 100 : Number(form.percent);
  if (!ttl) throw new Error(`the expiry must be a duration such as 1h or 7days, not ${form.ttl}`);
  if (!(percent > 0 && percent <= 100)) {
    throw new Error(`the percentage must be above 0 and at most 100, not ${form.percent}`);
  }
  if (form.type === 'JSON') JSON.parse(form.payload);
  const { key, commands, refused } = await rpc('SendCommand', {
    namespace: namespace(),
    group: form.group,
    key: form.key,
    ...(form.device
      ? { device_id: form.device }
      : { all_devices: true, labels: parseLabels(form.labels), percent: percent < 100 ? percent : undefined }),
    action: form.action,
    payload: toBase64(form.payload),
    content_type: form.type === 'JSON' ? 'application/json' : 'text/plain',
    ttl,
  });
  if (refused) throw new Error(
    `${plural(refused, 'device')} got no command, because their queue is full or another command uses the key; `
      + `${commands ?? 0} did`,
  );
  if (!commands) throw new Error('no device matches, so nothing was stored');
  location.hash = link(['commands'], { group: form.group, key });
  return `Stored ${plural(commands, 'command')}`;
}
