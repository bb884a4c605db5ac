// The form for calling a device.
import { ApiError, post, rpc, token } from '../../core/api.js';
import { can, may } from '../../core/identity.js';
import { SLOW_INTERVAL_MS, poll } from '../../core/poll.js';
import { namespace, params } from '../../core/router.js';
import { html, redraw } from '../../core/view.js';
import { bind, choice, copyable, field } from '../../ui/forms.js';
import { card, empty, pageHeader } from '../../ui/layout.js';
import { routeSteps } from '../../ui/route.js';
import { groupSuggestions } from '../../ui/suggestions.js';
import { failureCard, readReply, replyCard } from './result.js';
import { LANGUAGES, callPath } from './snippets.js';
import { StreamedReply, streamCard } from './stream.js';

const SHOWN_SUGGESTIONS = 8;

// The form and the last result survive a visit to another page.
/** @type {CallForm} */
const form = {
  namespace: '', group: '', action: '', device: '', timeout: '', payload: '{}', type: 'JSON', isStreamed: false,
};
let language = 'curl';
/** @type {AbortController | undefined} */
let running;
/** @typedef {import('./result.js').Reply} Reply */
/**
 * @type {{
 *   call: CallForm, ms: number, reply?: Reply, streamed?: StreamedReply, failure?: Failure, route?: Route,
 * } | undefined}
 */
let result;

/** @param {AbortSignal} pageSignal */
async function submit(pageSignal) {
  const call = { ...form };
  const startedAt = performance.now();
  const previous = result;
  running = new AbortController();
  // A stream may never end, and would use the device's capacity unnoticed behind another page.
  const signal = call.isStreamed ? AbortSignal.any([running.signal, pageSignal]) : running.signal;
  try {
    if (call.isStreamed) {
      const streamed = new StreamedReply();
      result = { call, ms: 0, streamed };
      await streamed.read(call, signal);
      result = { call, ms: performance.now() - startedAt, streamed };
    } else {
      const type = call.type === 'JSON' ? 'application/json' : 'text/plain';
      const response = await post(callPath(call), { body: call.payload, type, signal });
      result = { call, ms: performance.now() - startedAt, reply: await readReply(response) };
    }
  } catch (error) {
    const message = signal.aborted ? 'You cancelled the call.' : /** @type {Error} */ (error).message;
    result = {
      call,
      ms: performance.now() - startedAt,
      failure: { message, ...(error instanceof ApiError && error.failure) },
    };
  }
  if (previous?.reply) URL.revokeObjectURL(previous.reply.url);
  running = undefined;
  redraw();

  const explained = result;
  const request = { namespace: call.namespace, group: call.group, action: call.action, device_id: call.device };
  // The route only supplements the result, so a failure to explain it is not reported.
  if (may('read')) explained.route = await rpc('ExplainRoute', request).catch(() => undefined);
  redraw();
}

function resultCard() {
  if (result?.reply) return replyCard(result.reply, result.ms);
  if (result?.streamed?.head) return streamCard(result.streamed, result.ms, result.call.group);
  if (result?.failure) return failureCard(result.failure, result.ms, result.call.group);
  return card({}, empty('call', running ? 'Waiting for the reply…' : 'The reply appears here'));
}

function jsonError() {
  try {
    if (form.type === 'JSON') JSON.parse(form.payload);
    return '';
  } catch (error) {
    return /** @type {Error} */ (error).message;
  }
}

/** @type {Page} */
export function callPage(signal) {
  const readUrl = () => Object.assign(form, params().group && { device: '' }, params(), { namespace: namespace() });
  addEventListener('hashchange', readUrl, { signal });
  readUrl();
  if (result?.call.namespace !== namespace()) result = undefined;
  const suggestions = groupSuggestions(signal, 'invoke');
  const devices = poll(signal, 'ListDevices', () => suggestions.groups().includes(form.group)
    && may('read', [form.group])
    && { namespace: namespace(), group: form.group, connected_only: true, page_size: 100 }, SLOW_INTERVAL_MS);
  /** The group whose devices are suggested. */
  let suggestedGroup = '';

  /**
   * Buttons that fill a field with one of the first suggestions.
   * @param {'group' | 'action'} name
   * @param {string[]} values
   */
  const shortcuts = (name, values) => html`
    <div class="examples">
      ${values.slice(0, SHOWN_SUGGESTIONS).map((value) => html`
        <button key=${value} type="button" class="small" aria-pressed=${form[name] === value}
          onClick=${() => (form[name] = value)}>${value}</button>`)}
    </div>`;

  return () => {
    if (!can('Invoke')) return card({}, empty('lock', 'You do not have permission to call devices'));
    const groups = suggestions.groups();
    const knownGroup = groups.includes(form.group) ? form.group : '';
    if (knownGroup !== suggestedGroup) {
      suggestedGroup = knownGroup;
      devices.refresh();
    }
    const connected = devices.value?.devices ?? [];
    const offered = connected.flatMap((device) => device.session?.actions ?? []).filter((action) =>
      action !== '*' && may('invoke', [form.group], action));
    const actions = [...new Set([...suggestions.actions(form.group), ...offered])];
    const invalid = jsonError();
    return html`
      ${pageHeader({ title: 'Call a device', summary: 'The call is real: it runs the action on a device.' })}
      <div class="grid two top">
        <div class="stack">
          ${card({ title: 'Request' }, html`
            <form class="form" onSubmit=${() => submit(signal)}>
              <div class="fields">
                <div>
                  ${field('Group', { ...bind(form, 'group'), required: true, suggestions: groups })}
                  ${shortcuts('group', groups)}
                </div>
                <div>
                  ${field('Action', { ...bind(form, 'action'), required: true, suggestions: actions })}
                  ${shortcuts('action', actions)}
                </div>
                ${field('Device', {
                  ...bind(form, 'device'),
                  placeholder: 'Any in the group',
                  suggestions: connected.map((device) => device.device_id),
                })}
                ${field('Timeout in seconds', {
                  ...bind(form, 'timeout'),
                  inputmode: 'decimal',
                  pattern: '\\d+(\\.\\d+)?',
                  placeholder: 'The group’s default',
                })}
              </div>
              ${field(
                'Payload', { ...bind(form, 'payload'), rows: 7 }, invalid && html`<span class="bad">${invalid}</span>`,
              )}
              <label class="check labelled">
                <input type="checkbox" name="stream" checked=${form.isStreamed}
                  onClick=${(/** @type {FieldEvent} */ event) => (form.isStreamed = event.currentTarget.checked)} />
                Stream the reply
              </label>
              <div class="actions apart">
                ${choice(['JSON', 'Text'], form.type, (type) => (form.type = type))}
                ${running && html`
                  <button type="button" onClick=${() => running?.abort()}>
                    ${result?.streamed?.state === 'streaming' ? 'Stop' : 'Cancel'}
                  </button>`}
                <button class="primary" disabled=${Boolean(invalid || running)}>Call</button>
              </div>
            </form>`)}
          ${!invalid && form.group && form.action && card(
            {
              title: 'As code',
              note: token() && 'reads your token from my.token',
              action: choice(Object.keys(LANGUAGES), language, (name) => (language = name)),
            },
            html`<div class="payload">${copyable(LANGUAGES[language](form))}</div>`)}
        </div>
        <div class="stack" aria-live="polite" aria-busy=${Boolean(running) && result?.streamed?.state !== 'streaming'}>
          ${resultCard()}
          ${result?.route && card({ title: 'Route', note: 'checked after the call' }, routeSteps(result.route))}
        </div>
      </div>`;
  };
}
