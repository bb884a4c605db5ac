// Finds rollouts: the commands that share a key. The API has no list of keys, so this reads the
// commands once, oldest first, and afterwards only their last page when their number changes.
import { rpc } from '../../core/api.js';
import { pollWith } from '../../core/poll.js';
import { totals } from './states.js';

const PAGE_SIZE = 1_000;
/** Spreads the reading of a large backlog over several polls. */
const PAGES_PER_POLL = 10;
const MAX_KEYS = 1_000;
const SHOWN = 10;

/** @typedef {{ first: Command, isShared: boolean, latest: number, counts?: CommandCounts }} Rollout */

/**
 * Polls the newest rollouts with their progress.
 * @param {AbortSignal} signal
 * @param {() => { namespace: string, group: string } | false} scope
 */
export function pollRollouts(signal, scope) {
  /** @type {{ scope: string, token: string, total?: number, byKey: Map<string, Rollout> } | undefined} */
  let scan;

  return pollWith(signal, scope, async (request, signal) => {
    if (scan?.scope !== JSON.stringify(request)) scan = { scope: JSON.stringify(request), token: '', byKey: new Map() };
    const current = scan;
    const total = totals(await rpc('CountCommands', request, { signal })).all;
    let isComplete = total === current.total;
    for (let pages = 0; pages < PAGES_PER_POLL && !isComplete; pages++) {
      const page = await rpc(
        'ListCommands', { ...request, page_size: PAGE_SIZE, page_token: current.token }, { signal },
      );
      for (const command of page.commands ?? []) record(current.byKey, command);
      isComplete = !page.next_page_token;
      current.token = page.next_page_token ?? current.token;
    }
    if (isComplete) current.total = total;
    const newest = [...current.byKey.values()].filter(({ isShared }) => isShared).slice(-SHOWN).reverse();
    // The counts of an ended rollout change only if a further wave is sent, which `record` detects.
    for (const rollout of newest.filter(({ counts }) => !counts || totals(counts).open)) {
      rollout.counts = await rpc('CountCommands', { ...request, key: rollout.first.key }, { signal });
    }
    return { rollouts: newest, isComplete };
  });
}

/** @param {Map<string, Rollout>} byKey @param {Command} command */
function record(byKey, command) {
  const rollout = byKey.get(command.key);
  const created = Date.parse(command.create_time);
  if (!rollout) {
    byKey.set(command.key, { first: command, isShared: false, latest: created });
  } else if (rollout.first.command_id !== command.command_id) {
    rollout.isShared = true;
    if (created > rollout.latest) Object.assign(rollout, { latest: created, counts: undefined });
  }
  if (byKey.size <= MAX_KEYS) return;
  // Drop the older half, except for the rollouts that are shown.
  const kept = new Set([...byKey.values()].filter(({ isShared }) => isShared).slice(-SHOWN));
  for (const [key, old] of [...byKey].slice(0, MAX_KEYS / 2)) if (!kept.has(old)) byKey.delete(key);
}
