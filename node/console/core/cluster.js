// The state of the cluster, which all pages share.
import { ROOT, hasSessionEnded } from './api.js';
import { setClockOffset, shellWord } from './format.js';
import { can, identityError, me } from './identity.js';
import { SLOW_INTERVAL_MS, poll } from './poll.js';

const { signal } = new AbortController();
const ifSignedIn = (request = {}) => () => !identityError && request;

export const cluster = poll(signal, 'GetCluster', ifSignedIn());
export const nodes = poll(signal, 'ListNodes', ifSignedIn({ page_size: 1_000 }));
export const problems = poll(signal, 'ListProblems', ifSignedIn({ all_namespaces: true }));
export const namespaces = poll(signal, 'ListNamespaces', ifSignedIn(), SLOW_INTERVAL_MS);

/** Detects a revoked or expired token for users who may not poll the cluster. */
const identity = poll(signal, 'WhoAmI', () => !identityError && !can('GetCluster') && {}, SLOW_INTERVAL_MS);

/** Whether the node has stopped accepting the credentials with which the page was opened. */
export const isSignedOut = () => hasSessionEnded || [cluster, identity].some(({ error }) => error?.status === 401);

/** Makes relative times follow the node's clock, in case the browser's is wrong. */
export function followClock() {
  if (cluster.value) setClockOffset(Date.parse(cluster.value.clock) - cluster.receivedAt);
}

/** The URL at which devices can attach, for examples. */
export function deviceUrl() {
  const advertised = nodes.value?.nodes?.find((node) => node.device_addr)?.device_addr;
  // By convention, the device port follows the API port.
  return `${location.protocol}//${advertised ?? `${location.hostname}:${Number(location.port || 7400) + 1}`}`;
}

/**
 * Directs a `rollcall` command at this cluster. A user who needs credentials has them in a context of
 * the CLI, together with the address.
 */
export function cliCommand(command = '') {
  const isDefault = /^http:\/\/(127\.0\.0\.1|localhost):7400\/$/.test(ROOT);
  const isAnonymous = me.open || me.credential === 'none';
  return isAnonymous && !isDefault ? `${command} --addr ${shellWord(location.origin)}` : command;
}
