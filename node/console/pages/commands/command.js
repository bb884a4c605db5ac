// One device command, with its payload and its result.
import { rpc } from '../../core/api.js';
import { can, may } from '../../core/identity.js';
import { poll } from '../../core/poll.js';
import { link } from '../../core/router.js';
import { html } from '../../core/view.js';
import { openDialog } from '../../ui/dialog.js';
import { callout, card, facts, loaded, moment, pageHeader, tag } from '../../ui/layout.js';
import { deviceHref, groupHref, policyHref, rolloutHref } from '../../ui/links.js';
import { payloadBlock } from '../../ui/payload.js';
import { failureReason } from '../../ui/statistics.js';
import { isOpen, isOutcomeUnknown, remarks, senderOf, stateBadge, stateOf } from './states.js';

/** @type {Page} */
export function commandPage(signal, id) {
  const polled = poll(signal, 'GetCommand', () => ({ command_id: id }));
  const cancel = () => openDialog({
    title: 'Cancel this command?',
    body: () => html`
      <p>It is never sent to <b>${polled.value?.command.device_id}</b> again. If it is running, its handler is stopped.</p>`,
    action: 'Cancel command',
    isDestructive: true,
    async submit() {
      const { command } = await rpc('CancelCommand', { command_id: id }).finally(polled.refresh);
      return stateOf(command) === 'cancelled' ? 'Cancelled the command' : 'The command had already ended';
    },
  });

  return () => {
    const command = polled.value?.command;
    const isCancellable = command && isOpen(command) && can('CancelCommand')
      && may('invoke', [command.group], command.action, command.device_id);
    return html`
      ${pageHeader({
        title: `Command ${id}`,
        parent: 'commands',
        status: command && html`${stateBadge(command)}${remarks(command)}`,
        actions: isCancellable && html`<button onClick=${cancel}>Cancel</button>`,
      })}
      ${loaded(polled, details)}`;
  };
}

/** @param {Responses['GetCommand']} response */
function details(response) {
  const { command } = response;
  const { group, failure, held_by: rule } = command;
  return html`
    <div class="grid two top">
      ${card({ title: 'Details' }, facts({
        Device: html`<a href=${deviceHref(command.device_id)}>${command.device_id}</a>`,
        Group: tag(group, groupHref(group)),
        Action: command.action,
        Sender: senderOf(command),
        Rollout: command.rollout_id && html`<a href=${rolloutHref(command.rollout_id)}>${command.key}</a>`,
        Key: tag(command.key, link(['commands'], { group, key: command.key })),
        'Held by': rule && tag(`rule ${rule}`, policyHref(group, { rule })),
        Attempts: `${command.attempts ?? 0} of ${command.max_attempts}`,
        Runs: command.idempotent ? 'Possibly more than once (idempotent)' : 'At most once',
        Created: moment(command.create_time),
        Sent: moment(command.send_time),
        Started: moment(command.start_time),
        Ended: moment(command.end_time),
        Expires: isOpen(command) && moment(command.expire_time),
      }))}
      ${card({ title: 'Payload and result' },
        command.redacted
          ? html`<p class="soft">Only users who may send this command can see its payload and result.</p>`
          : payloadBlock('Payload', response),
        command.response && !command.redacted
          && payloadBlock(command.reply_truncated ? 'Reply (truncated)' : 'Reply', command.response),
        failure && callout('bad', failureReason(failure, group), failure.message),
        isOutcomeUnknown(command) && html`<p class="note">The handler may have run. Check the device before you repeat it.</p>`)}
    </div>`;
}
