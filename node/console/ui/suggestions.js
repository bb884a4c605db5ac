// The names of groups and actions, as suggestions for fields.
import { groupsWith, may } from '../core/identity.js';
import { SLOW_INTERVAL_MS, poll } from '../core/poll.js';
import { namespace } from '../core/router.js';

/**
 * Suggests the namespace's groups for which the user has `verb`. Users who may not list groups get
 * the names from their own rules.
 * @param {AbortSignal} signal
 * @param {string} verb
 */
export function groupSuggestions(signal, verb) {
  const list = poll(
    signal, 'ListGroups', () => may('read') && { namespace: namespace(), page_size: 1_000 }, SLOW_INTERVAL_MS,
  );
  const all = () => list.value?.groups ?? [];
  return {
    groups: () =>
      [...new Set([...all().map(({ name }) => name), ...groupsWith(verb).filter((name) => !name.endsWith('*'))])]
        .filter((name) => may(verb, [name])),
    /** The actions of a group that the user may invoke. */
    actions: (group = '') =>
      (all().find(({ name }) => name === group)?.actions ?? []).filter((action) =>
        action !== '*' && may('invoke', [group], action)),
  };
}
