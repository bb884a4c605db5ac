// The calls that `sample` rules recorded on this node, with their payloads.
import { rpc } from '../../core/api.js';
import { cliCommand } from '../../core/cluster.js';
import { exactTime, millis, seconds, shellWord } from '../../core/format.js';
import { may } from '../../core/identity.js';
import { ON_DEMAND, pollWith } from '../../core/poll.js';
import { namespace, param, withParams } from '../../core/router.js';
import { html } from '../../core/view.js';
import { openDialog } from '../../ui/dialog.js';
import { filterField } from '../../ui/forms.js';
import { badge, callout, card, empty, facts, groupChooser, loaded, moment, pageHeader } from '../../ui/layout.js';
import { deviceHref, groupHref, policyHref } from '../../ui/links.js';
import { payloadBlock, payloadPreview } from '../../ui/payload.js';
import { failureReason } from '../../ui/statistics.js';
import { groupSuggestions } from '../../ui/suggestions.js';
import { table } from '../../ui/table.js';
import { callTabs } from './statistics.js';

/** A node retains this many samples for each namespace. */
const RETAINED = 1_000;
const SHOWN = 200;

const tailCommand = () =>
  cliCommand(`rollcall calls tail ${shellWord(param('group') || '*')}${namespace() && ` -n ${shellWord(namespace())}`}`);

/**
 * Reads to the end of the node's samples, which it lists oldest first.
 * @param {object} request
 * @param {AbortSignal} signal
 */
async function newestSamples(request, signal) {
  let page = await rpc('ListSampledCalls', request, { signal });
  const { node } = page;
  const calls = [];
  // Sequence numbers are specific to a node, and a load balancer may switch nodes between pages.
  while (page.calls && page.node === node) {
    calls.push(...page.calls);
    if (calls.length >= RETAINED) break;
    page = await rpc('ListSampledCalls', { ...request, after: page.last }, { signal });
  }
  return { node, calls: calls.slice(-SHOWN).reverse() };
}

/** @type {Page} */
export function samplesPage(signal) {
  const isAllowed = () => may('administer', [param('group')]);
  // Not polled, because each request is written to the audit log.
  const samples = pollWith(
    signal, () => isAllowed() && { namespace: namespace(), group: param('group') }, newestSamples, ON_DEMAND,
  );
  const suggestions = groupSuggestions(signal, 'administer');

  const content = (/** @type {{ node: string, calls: SampledCall[] }} */ { node, calls }) => html`
    ${calls.length ? sampleTable(calls) : empty('calls', 'No sampled calls',
      html`Add a <code>sample</code> rule to <a href=${policyHref(param('group'))}>the policy</a> to record calls.`)}
    <footer class="pager">
      <span>Up to ${SHOWN} of the latest calls through ${node}. For all nodes, run <code>${tailCommand()}</code>.</span>
    </footer>`;

  return () => html`
    ${pageHeader({ title: 'Calls', actions: isAllowed() && html`<button onClick=${samples.refresh}>Refresh</button>` })}
    ${callTabs('samples')}
    <div class="toolbar">${filterField('group', {
      label: 'Group',
      suggestions: suggestions.groups(),
      isSearch: true,
    })}</div>
    ${card({}, isAllowed() ? loaded(samples, content) : groupChooser('administer', (group) => withParams({ group })))}`;
}

const deviceOf = (/** @type {SampledCall} */ call) =>
  call.response?.device_id ?? call.failure?.device_id ?? call.request.device_id;

/** @param {SampledCall[]} calls */
const sampleTable = (calls) =>
  table(calls, (call) => calls.indexOf(call), [
    { title: 'When', class: 'soft', cell: (call) => moment(call.time) },
    {
      title: 'Result',
      cell: ({ failure, request }) => (failure ? failureReason(failure, request.group) : badge('good', 'Replied')),
    },
    {
      title: 'Action',
      class: 'wide',
      cell: ({ request }) =>
        html`<a href=${groupHref(request.group)}>${request.group}</a><span class="soft"> / </span>${request.action}`,
    },
    { title: 'Caller', class: 'wide', cell: (call) => call.caller },
    {
      title: 'Device',
      class: 'wide',
      cell: (call) => html`<a href=${deviceHref(deviceOf(call) ?? '')}>${deviceOf(call)}</a>`,
    },
    {
      title: 'Payload',
      class: 'grow soft',
      cell: (call) => html`<code>${payloadPreview(call.request.payload)}</code>`,
    },
    { title: 'Took', class: 'wide number soft', cell: (call) => millis(seconds(call.elapsed) * 1_000) },
    {
      title: '',
      class: 'number',
      cell: (call) => html`<button class="small" onClick=${() => showSample(call)}>Inspect</button>`,
    },
  ]);

/** @param {SampledCall} call */
const showSample = (call) =>
  openDialog({
    title: `${call.request.group} / ${call.request.action}`,
    body: () => html`
      ${call.failure && callout('bad', failureReason(call.failure, call.request.group), call.failure.message)}
      ${facts({
        Time: exactTime(call.time),
        Caller: `${call.caller} from ${call.address}`,
        Device: deviceOf(call),
        'Request ID': call.request.request_id,
        'Sampled by': call.rule,
      })}
      ${payloadBlock('Request', call.request)}
      ${call.response && payloadBlock('Reply', call.response)}`,
  });
