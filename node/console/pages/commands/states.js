// The states of device commands.
import { capitalize, enumName, reasonName } from '../../core/format.js';
import { html } from '../../core/view.js';
import { badge } from '../../ui/layout.js';

/** In the order of a progress bar. @type {CommandState[]} */
export const STATES = ['succeeded', 'failed', 'expired', 'cancelled', 'running', 'sent', 'queued'];

/** The states of a command that has not ended. @type {CommandState[]} */
const OPEN_STATES = ['running', 'sent', 'queued'];

/** @param {Command} command */
export const stateOf = (command) => /** @type {CommandState} */ (enumName(command.state, 'COMMAND_STATE_'));

/** @param {Command} command */
export const isOpen = (command) => OPEN_STATES.includes(stateOf(command));

/** @param {Command} command */
export const stateBadge = (command) =>
  html`<span class="health"><i class="dot ${stateOf(command)}" />${capitalize(stateOf(command))}</span>`;

/** @param {Command | Rollout} subject */
export const senderOf = ({ sender, sender_revoked: isRevoked }) => sender && `${sender}${isRevoked ? ' (revoked)' : ''}`;

/** @param {Command} command */
export const isOutcomeUnknown = ({ failure }) => reasonName(failure?.outcome) === 'UNKNOWN';

/** Badges for the facts that a command's state does not show. @param {Command} command */
export const remarks = (command) =>
  Object.entries({
    'Outcome unknown': isOutcomeUnknown(command),
    'Cancellation requested': command.cancel_requested && isOpen(command),
    'Sender revoked': command.sender_revoked,
    'Reply truncated': command.reply_truncated,
  }).filter(([, applies]) => applies).map(([text]) => html`${badge('warn', text)}${' '}`);

/** @param {CommandCounts} counts */
export function totals(counts) {
  const sum = (/** @type {CommandState[]} */ states) =>
    states.reduce((total, state) => total + Number(counts[state] ?? 0), 0);
  return { all: sum(STATES), open: sum(OPEN_STATES) };
}

/**
 * The parts of a progress bar.
 * @param {CommandCounts} counts
 * @param {(state: string) => string} hrefOf
 * @returns {[string, number, string][]}
 */
export const progressParts = (counts, hrefOf) =>
  STATES.map((state) => [state, Number(counts[state] ?? 0), hrefOf(state)]);
