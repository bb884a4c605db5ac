// The result of a call: the reply with its timing, or the failure with advice on retrying.
import { bytes, millis } from '../../core/format.js';
import { html } from '../../core/view.js';
import { choice } from '../../ui/forms.js';
import { callout, card, facts } from '../../ui/layout.js';
import { deviceHref } from '../../ui/links.js';
import { textForms } from '../../ui/payload.js';
import { failureReason } from '../../ui/statistics.js';

/** @typedef {{ headers: Headers, url: string, size: number, forms: Record<string, View> }} Reply */

/** @type {Record<string, string>} */
const RETRY_ADVICE = {
  NOT_EXECUTED: 'The device did not run the call. It is safe to retry.',
  EXECUTED: 'The device ran the call. A retry would run it again.',
  UNKNOWN: 'The device may have run the call. Retry only if it is idempotent.',
};
const REJECTED_ADVICE = 'The device rejected the request, so it had no effect. Correct it before you retry.';

/** The label and the colour of each stage of a call, in order. */
const STAGES = {
  queue: ['queued', 'warn'],
  forward: ['between nodes', 'info'],
  write: ['writing', 'ejected'],
  device: ['on the device', 'good'],
  node: ['in the node', 'accent'],
  browser: ['browser round trip', 'offline'],
};

/** The form that the user chose last. */
let preferredForm = '';

/** Decodes a reply into every applicable form. @param {Response} response @returns {Promise<Reply>} */
export async function readReply(response) {
  const data = new Uint8Array(await response.arrayBuffer());
  const type = response.headers.get('content-type') ?? '';
  // Types that can contain scripts are download-only.
  const isImage = /^image\/(png|jpeg|gif|webp|avif|bmp)\s*(;[^,]*)?$/i.test(type);
  const url = URL.createObjectURL(new Blob([data], { type: isImage ? type : 'application/octet-stream' }));
  const texts = Object.entries(textForms(data)).map(([name, text]) => [name, html`<pre>${text}</pre>`]);
  const forms = { ...(isImage && { Image: html`<img src=${url} alt="Reply" />` }), ...Object.fromEntries(texts) };
  return { headers: response.headers, url, size: data.length, forms };
}

/** @param {Reply} reply @param {number} ms the duration that the browser measured */
export function replyCard({ headers, url, size, forms }, ms) {
  const header = (name = '') => decodeURIComponent(headers.get(`rollcall-${name}`) ?? '');
  const device = header('device-id');
  const shown = preferredForm in forms ? preferredForm : Object.keys(forms)[0];
  return card(
    {
      title: device ? html`<a href=${deviceHref(device)}>${device}</a> replied` : 'A fallback rule replied',
      action: choice(Object.keys(forms), shown, (name) => (preferredForm = name)),
    },
    html`<div class="payload">${forms[shown]}</div>`,
    timing(headers.get('server-timing') ?? '', ms),
    facts({
      Outcome: device && html`<code>EXECUTED</code>`,
      Node: header('node'),
      'Request ID': html`<code>${header('request-id')}</code>`,
      Size: html`${bytes(size)} · <a href=${url} download="reply">Save</a>`,
    }));
}

/** @param {Failure} failure @param {number} ms @param {string} group */
export function failureCard(failure, ms, group) {
  const { reason, message, outcome = 'UNKNOWN', device_id: device, node, stage } = failure;
  return card({
    title: reason ? 'The call failed' : 'No reply',
    action: reason && html`<span>${failureReason(failure, group)}</span>`,
  },
    callout('bad', message, reason === 'REJECTED' ? REJECTED_ADVICE : RETRY_ADVICE[outcome]),
    facts({
      Outcome: html`<code>${outcome}</code>`,
      Device: device && html`<a href=${deviceHref(device)}>${device}</a>`,
      Node: node,
      Stage: stage,
      Took: millis(ms),
    }));
}

/** @param {string} serverTiming the `Server-Timing` header @param {number} ms */
function timing(serverTiming, ms) {
  const entries = [...serverTiming.matchAll(/(\w+);dur=([\d.]+)/g)].map(([, name, time]) => [name, Number(time)]);
  const { total = 0, ...times } = /** @type {Record<string, number>} */ (Object.fromEntries(entries));
  times.node = Math.max(total - Object.values(times).reduce((sum, time) => sum + time, 0), 0);
  times.browser = Math.max(ms - total, 0);
  const stages = Object.entries(STAGES).filter(([name]) => name in times);
  return html`
    <div class="distribution">
      <div class="stacked">${stages.map(([name, [, colour]]) =>
        html`<i class=${colour} style=${{ flexGrow: (100 * times[name]) / ms }} />`)}</div>
      <div class="counts stages">
        ${stages.map(([name, [label, colour]]) =>
          html`<div><span><i class="dot ${colour}" />${label}</span><b>${millis(times[name])}</b></div>`)}
      </div>
    </div>`;
}
