// The state of the cluster, which all pages share.
import { ROOT, hasSessionEnded } from './api.js';
import { setClockOffset, shellWord } from './format.js';
import { can, identityError, mayEverywhere, me } from './identity.js';
import { SLOW_INTERVAL_MS, poll } from './poll.js';

/** An examination takes seconds, and makes every node sync its disk. */
const EXAMINE_INTERVAL_MS = 60_000;

const { signal } = new AbortController();
const ifSignedIn = (request = {}) => () => !identityError && request;

export const cluster = poll(signal, 'GetCluster', ifSignedIn());
export const nodes = poll(signal, 'ListNodes', ifSignedIn({ page_size: 1_000 }));
export const problems = poll(signal, 'ListProblems', ifSignedIn({ all_namespaces: true }));
/** The problems again, with the findings of `rollcall doctor` about the nodes. */
export const examination = poll(signal, 'ListProblems', () =>
  mayEverywhere('administer') && { all_namespaces: true, examine_nodes: true }, EXAMINE_INTERVAL_MS);
export const namespaces = poll(signal, 'ListNamespaces', ifSignedIn(), SLOW_INTERVAL_MS);

/** Detects a revoked or expired token for users who may not poll the cluster. */
const identity = poll(signal, 'WhoAmI', () => !identityError && !can('GetCluster') && {}, SLOW_INTERVAL_MS);

/** Whether the node has stopped accepting the credentials with which the page was opened. */
export const isSignedOut = () => hasSessionEnded || [cluster, identity].some(({ error }) => error?.status === 401);

/** Makes relative times follow the node's clock, in case the browser's is wrong. */
export function followClock() {
  if (cluster.value) setClockOffset(Date.parse(cluster.value.clock) - cluster.receivedAt);
}

/**
 * The value of an agent's `--server` flag, and the nodes that it omits because their device address
 * is unknown. It names nodes that are down only if all are.
 */
export function deviceServers() {
  const all = nodes.value?.nodes ?? [];
  const running = all.filter(({ state }) => state !== 'NODE_STATE_DOWN');
  const candidates = running.length ? running : all;
  // The browser reaches the node that serves the page. By convention, its device port follows the API port.
  const guessed = `${location.hostname}:${Number(location.port || 7400) + 1}`;
  const addressOf = (/** @type {ClusterNode} */ node) => node.device_addr ?? (node.name === me.node ? guessed : '');
  const addresses = [...new Set(candidates.map(addressOf).filter(Boolean))];
  return {
    servers: (addresses.length ? addresses : [guessed]).map((address) => `${location.protocol}//${address}`).join(),
    omitted: candidates.filter((node) => !addressOf(node)).map(({ name }) => name),
  };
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
