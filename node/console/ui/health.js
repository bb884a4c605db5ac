// Device health: its badge, and the distribution over a set of devices.
import { capitalize, count, enumName } from '../core/format.js';
import { html } from '../core/view.js';

/** The meaning of each state. @type {Record<string, string>} */
export const HEALTH = {
  ready: 'A call would start immediately',
  busy: 'At capacity: a call would have to wait',
  failing: 'Takes calls, but those to one action keep failing',
  silent: 'Connected, but responds neither to calls nor to pings',
  ejected: 'Receives no calls, because its handlers hang or its site was lost',
  detached: 'Lost its connection, and can still resume its session',
  offline: 'Has no session',
  disabled: 'Disabled by an administrator',
  unsubscribed: 'Connected by MQTT, but has no subscription on which to receive calls',
};

/** The states of a device that has a session, but does not serve calls. */
export const UNHEALTHY = ['failing', 'silent', 'ejected', 'detached'];

export const healthValue = (state = '') => `DEVICE_HEALTH_${state.toUpperCase()}`;

/** A device's state, or `unknown` if its node did not respond. @param {Device} device */
export const healthOf = ({ health, enabled, session }) =>
  enumName(health, 'DEVICE_HEALTH_') || (!enabled ? 'disabled' : session ? 'unknown' : 'offline');

export const healthBadge = (state = '') =>
  html`<span class="health ${state}" title=${HEALTH[state] ?? 'Has a session, but its node did not report its health'}>
    <i class="dot ${state}" />${capitalize(state)}
  </span>`;

/** The number of devices in each state. @param {DeviceList} list */
export const healthCounts = ({ health_counts: counts = [] }) =>
  new Map(counts.map(({ health, devices }) => [enumName(health, 'DEVICE_HEALTH_') || 'unknown', Number(devices)]));

/**
 * A bar whose parts are proportional to their counts.
 * @param {[state: string, count: number, href?: string][]} parts
 */
export const stackedBar = (parts) => html`
  <div class="stacked">
    ${parts.filter(([, amount]) => amount).map(([state, amount, href]) => html`
      <a key=${state} class=${state} href=${href} tabindex="-1"
        title="${count(amount)} ${enumName(state)}" style=${{ flexGrow: amount }} />`)}
  </div>`;

/**
 * A stacked bar with a linked count for each part.
 * @param {[state: string, count: number, href?: string][]} parts
 */
export const distribution = (parts) => html`
  <div class="distribution">
    ${stackedBar(parts)}
    <div class="counts">
      ${parts.map(([state, amount, href]) => html`
        <a key=${state} class=${amount ? '' : 'none'} href=${href} title=${HEALTH[state]}>
          <span><i class="dot ${state}" />${capitalize(enumName(state))}</span><b>${count(amount)}</b>
        </a>`)}
    </div>
  </div>`;

/** @param {DeviceList} list a response with counts @param {(state: string) => string} hrefOf */
export function healthDistribution(list, hrefOf) {
  const counts = healthCounts(list);
  const rare = ['unsubscribed', 'unknown'];
  const states = [...Object.keys(HEALTH), 'unknown'].filter((state) => !rare.includes(state) || counts.has(state));
  // No filter selects the devices whose health is unknown.
  return distribution(states.map((state) => [state, counts.get(state) ?? 0, state === 'unknown' ? undefined : hrefOf(state)]));
}
