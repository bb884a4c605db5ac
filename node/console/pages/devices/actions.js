// The changes that an administrator can make to devices, and the dialog that applies one to any
// number of devices.
import { ApiError, isInDoubt, rpc, verified } from '../../core/api.js';
import { count, plural } from '../../core/format.js';
import { namespace } from '../../core/router.js';
import { parseKeys, parseLabels } from '../../core/search.js';
import { html } from '../../core/view.js';
import { openDialog } from '../../ui/dialog.js';
import { field } from '../../ui/forms.js';
import { callout } from '../../ui/layout.js';

/** Leaves two of the browser's six connections to a host for polling. */
const CONCURRENCY = 4;
const RATE_LIMIT_RETRIES = 5;
const SHOWN_NAMES = 500;
/** The result of an action on a device that is already in the wanted state. */
const UNCHANGED = 'unchanged';

/**
 * @typedef {object} Action
 * @property {string} done the past tense
 * @property {string} effect
 * @property {boolean} [isDestructive]
 * @property {() => View} [fields]
 * @property {(fields: Record<string, string>) => (key: Key) => Promise<unknown>} prepare
 *   Validates the fields before any device is changed. The change may resolve to `UNCHANGED`.
 *
 * @typedef {{ namespace?: string, device_id: string }} Key
 * @typedef {Pick<Device, 'device_id'>} Target
 */

/** @param {Key} key */
const latest = async ({ namespace, device_id }) =>
  (await rpc('GetDevice', { namespace, device_id, consistency: 'CONSISTENCY_LINEARIZABLE' })).device;

/** @param {Labels} [one] @param {Labels} [other] */
const areEqual = (one = {}, other = {}) =>
  Object.keys(one).length === Object.keys(other).length && Object.keys(one).every((name) => one[name] === other[name]);

/** Whether the record has the values that `update` assigns. @param {Device} device @param {DeviceUpdate} update */
function hasValues({ assigned = {}, enabled = false }, update) {
  /** @type {Record<string, boolean>} */
  const matches = {
    enabled: enabled === (update.enabled ?? false),
    labels: areEqual(assigned.labels, update.labels),
    groups: JSON.stringify(assigned.groups?.toSorted() ?? []) === JSON.stringify(update.groups?.toSorted() ?? []),
  };
  return update.update_mask.split(',').every((path) => matches[path]);
}

/** @param {DeviceUpdate} update */
async function isStored(update) {
  const device = await latest(update);
  return Boolean(device.registered) && hasValues(device, update);
}

/** @param {DeviceUpdate} update */
export const updateDevice = (update) => verified(rpc('UpdateDevice', update), () => isStored(update));

/** @param {DeviceCreation} request */
export const createDevice = (request) => verified(rpc('CreateDevice', request), () =>
  isStored({ ...request, enabled: !request.disabled, update_mask: 'groups,labels,enabled' }));

/** Skips an update that changes no value, because it would still register the device. */
const updateIfDifferent = (/** @type {Device} */ device, /** @type {DeviceUpdate} */ update) =>
  (hasValues(device, update) ? UNCHANGED : updateDevice(update));

const setEnabled = (enabled = false) => () => async (/** @type {Key} */ key) =>
  updateIfDifferent(await latest(key), { ...key, enabled, update_mask: 'enabled' });

/** @param {Key} key */
const isDeleted = (key) => latest(key).then(() => false, (error) => {
  if (error.status !== 404) throw error;
  return true;
});

/** @satisfies {Record<string, Action>} */
export const ACTIONS = {
  Disconnect: {
    done: 'Disconnected',
    effect: 'The session ends, and calls in flight fail. A running agent reconnects.',
    // The device may have reconnected since it was selected.
    prepare: () => async (key) => {
      const epoch = (await latest(key)).session?.epoch;
      if (!epoch) return UNCHANGED;
      return verified(rpc('DisconnectDevice', { ...key, epoch }), async () => {
        const { session, last_disconnect: end } = await latest(key);
        return session?.epoch !== epoch && end?.reason === 'DISCONNECT_REASON_OPERATOR';
      });
    },
  },
  Label: {
    done: 'Labelled',
    effect: 'Assigned labels override the labels that a device reports. Only assigned labels can be removed.',
    fields: () => html`
      ${field('Set', { name: 'set', placeholder: 'site=hz1 floor=2' })}
      ${field('Remove', { name: 'remove', placeholder: 'canary' })}`,
    prepare(fields) {
      const added = parseLabels(fields.set);
      const removed = parseKeys(fields.remove);
      if (!Object.keys(added).length && !removed.length) throw new Error('enter a label to set or to remove');
      const both = removed.find((name) => name in added);
      if (both) throw new Error(`the label ${both} cannot be both set and removed`);
      return async (key) => {
        const device = await latest(key);
        const assigned = device.assigned?.labels ?? {};
        const reported = removed.find((name) =>
          Object.hasOwn(device.labels ?? {}, name) && !Object.hasOwn(assigned, name));
        if (reported) throw new Error(`the device itself reports the label ${reported}, so it can only be overridden`);
        const kept = Object.fromEntries(Object.entries(assigned).filter(([name]) => !removed.includes(name)));
        return updateIfDifferent(device, { ...key, etag: device.etag, labels: { ...kept, ...added }, update_mask: 'labels' });
      };
    },
  },
  Enable: {
    done: 'Enabled',
    effect: 'An enabled device may attach again. A running agent does so within a minute.',
    prepare: setEnabled(true),
  },
  Disable: {
    done: 'Disabled',
    effect: 'A disabled device is disconnected, and can neither attach nor be called until you enable it.',
    isDestructive: true,
    prepare: setEnabled(false),
  },
  Dismiss: {
    done: 'Dismissed',
    effect: 'An offline device is no longer reported as a problem, until it has connected again.',
    prepare: () => (key) => rpc('DismissDevice', key),
  },
  Delete: {
    done: 'Deleted',
    effect: 'The record is deleted and the session ends. '
      + 'This does not block a device: if it may attach again, it gets a new record. '
      + 'A disabled device cannot be deleted, because only its record keeps it out.',
    isDestructive: true,
    prepare: () => (key) => verified(rpc('DeleteDevice', key), () => isDeleted(key)),
  },
};

/**
 * Repeats a request that the node refused because of a rate limit.
 * @param {() => Promise<unknown>} request
 */
async function patiently(request) {
  for (let retries = 0; ; retries++) {
    try {
      return await request();
    } catch (error) {
      if (!(error instanceof ApiError) || error.status !== 429 || retries === RATE_LIMIT_RETRIES) throw error;
      await new Promise((resolve) => setTimeout(resolve, 1_000));
    }
  }
}

/** @typedef {{ id: string, error: Error }} FailedChange */
/** @template T @typedef {{ changed: T[], unchanged: T[], failures: FailedChange[] }} Outcomes */

/**
 * Changes devices concurrently, until all are done or `signal` is aborted.
 * @template {Target} T
 * @param {T[]} devices
 * @param {(device: T) => Promise<unknown>} apply
 * @param {AbortSignal} signal
 * @param {(finished: number) => unknown} onProgress
 */
export async function applyToEach(devices, apply, signal, onProgress) {
  /** @type {Outcomes<T>} */
  const outcomes = { changed: [], unchanged: [], failures: [] };
  const queue = devices.values();
  let finished = 0;
  onProgress(finished);
  await Promise.all(Array.from({ length: CONCURRENCY }, async () => {
    for (const device of queue) {
      if (signal.aborted) return;
      await patiently(() => apply(device)).then(
        (result) => outcomes[result === UNCHANGED ? 'unchanged' : 'changed'].push(device),
        (error) => outcomes.failures.push({ id: device.device_id, error }),
      );
      onProgress(++finished);
    }
  }));
  return outcomes;
}

/** One line for each of the first devices, so that no ID is cut or mistaken for two. @param {string[]} lines */
const deviceLines = (lines) => html`
  <pre class="names" tabindex="0" role="region" aria-label="Devices">${lines.slice(0, SHOWN_NAMES).join('\n')}</pre>
  ${lines.length > SHOWN_NAMES && html`<p class="soft">and ${count(lines.length - SHOWN_NAMES)} more</p>`}`;

/**
 * Lists the devices whose change was refused, apart from those whose change may have taken effect.
 * @param {string} title
 * @param {FailedChange[]} failures
 * @param {string} advice
 */
export function showFailures(title, failures, advice) {
  const section = (/** @type {FailedChange[]} */ part, heading = '') =>
    part.length > 0 && [callout('bad', heading, advice), deviceLines(part.map(({ id, error }) => `${id}: ${error.message}`))];
  const unknown = failures.filter(({ error }) => isInDoubt(error));
  const refused = failures.filter(({ error }) => !isInDoubt(error));
  openDialog({
    title: unknown.length ? `${title}, and possibly ${count(unknown.length)} more` : title,
    body: () => [
      section(unknown, `The outcome is unknown for ${plural(unknown.length, 'device')}`),
      section(refused, `${plural(refused.length, 'device')} failed`),
    ],
  });
}

/**
 * Asks for confirmation, and then applies an action to each device, showing the progress.
 * @param {keyof typeof ACTIONS} name
 * @param {Target[]} devices
 * @param {(finished: Target[]) => unknown} onEnd also called if some devices failed or the user stopped
 */
export function confirmAction(name, devices, onEnd) {
  /** @type {Action} */
  const { done, effect, isDestructive, fields, prepare } = ACTIONS[name];
  // The URL may change while requests are still being sent.
  const where = namespace();
  const subject = devices.length === 1 ? devices[0].device_id : plural(devices.length, 'device');
  const names = devices.map((device) => device.device_id);
  /** @type {number | undefined} */
  let finished;

  /** @param {Record<string, string>} values @param {AbortSignal} signal */
  async function submit(values, signal) {
    const apply = prepare(values);
    const { changed, unchanged, failures } = await applyToEach(
      devices, ({ device_id }) => apply({ namespace: where, device_id }), signal, (total) => (finished = total),
    );
    finished = undefined;
    if (devices.length === 1 && failures.length) throw failures[0].error;
    await onEnd([...changed, ...unchanged]);
    if (changed.length === devices.length) return `${done} ${subject}`;
    if (unchanged.length === devices.length) return `No change was needed for ${subject}`;
    const partial = `${done} ${count(changed.length)} of ${subject}`;
    if (!failures.length) {
      const isComplete = changed.length + unchanged.length === devices.length;
      return isComplete ? `${partial}; the rest needed no change` : `Stopped. ${partial}`;
    }
    showFailures(partial, failures, 'They remain selected, so that you can try again.');
    return '';
  }

  openDialog({
    title: `${name} ${subject}?`,
    body: () => html`
      <p>${effect}</p>
      ${fields?.()}
      ${devices.length > 1 && deviceLines(names)}
      ${devices.length > 1 && finished !== undefined && html`
        <label class="field">
          <progress max=${devices.length} value=${finished} />
          <small>${count(finished)} of ${subject}</small>
        </label>`}`,
    action: name,
    isDestructive,
    submit,
  });
}
