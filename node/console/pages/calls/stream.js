// A streamed reply: reads it, and shows the end of its output while it arrives.
import { ApiError, stream } from '../../core/api.js';
import { bytes, capitalize, count, millis } from '../../core/format.js';
import { html, redraw } from '../../core/view.js';
import { badge, callout, card, facts } from '../../ui/layout.js';
import { deviceHref } from '../../ui/links.js';
import { fromBase64, toBase64 } from '../../ui/payload.js';
import { failureReason } from '../../ui/statistics.js';

const MAX_CHARACTERS = 100_000;
/** Limits rendering during a flood of output. */
const REDRAW_MS = 100;

/** @type {Record<StreamedReply['state'], Tone>} */
const TONES = { streaming: 'info', complete: 'good', stopped: 'neutral', cut: 'bad' };

export class StreamedReply {
  /** @type {'streaming' | 'complete' | 'stopped' | 'cut'} */
  state = 'streaming';
  /** Set once the device has replied. @type {Responses['StreamReply']['head']} */
  head;
  /** The end of the output. */
  text = '';
  isTruncated = false;
  size = 0;
  /** Why the stream was cut. @type {Failure | undefined} */
  failure;
  #decoder = new TextDecoder();
  #redrawTimer = 0;

  /**
   * Makes the call and reads its reply to the end. Throws only if the call fails before any reply.
   * @param {CallForm} call
   * @param {AbortSignal} signal
   */
  async read({ namespace, group, action, device, timeout, payload, type }, signal) {
    const request = {
      namespace,
      group,
      action,
      device_id: device,
      timeout: timeout ? `${timeout}s` : undefined,
      payload: toBase64(payload),
      content_type: type === 'JSON' ? 'application/json' : 'text/plain',
    };
    try {
      for await (const messages of stream('StreamReply', request, signal)) messages.forEach((one) => this.#add(one));
      if (!this.head) throw new Error('The response ended without a reply.');
      this.state = 'complete';
    } catch (error) {
      if (!this.head) throw error;
      this.state = signal.aborted ? 'stopped' : 'cut';
      this.failure = error instanceof ApiError ? error.failure : { message: 'the connection to the node was lost' };
    }
    this.text += this.#decoder.decode();
  }

  /** @param {Responses['StreamReply']} message */
  #add({ head, data }) {
    this.head ??= head;
    const piece = fromBase64(data);
    const text = this.text + this.#decoder.decode(piece, { stream: true });
    this.size += piece.length;
    this.isTruncated ||= text.length > MAX_CHARACTERS;
    this.text = text.slice(-MAX_CHARACTERS);
    if (this.#redrawTimer) return;
    this.#redrawTimer = setTimeout(() => {
      this.#redrawTimer = 0;
      redraw();
    }, REDRAW_MS);
  }
}

/** @param {StreamedReply} reply @param {number} ms the duration, once it has ended @param {string} group */
export function streamCard({ state, head = {}, text, isTruncated, size, failure = {} }, ms, group) {
  const device = head.device_id;
  return card(
    {
      title: device ? html`<a href=${deviceHref(device)}>${device}</a> replied` : 'A fallback rule replied',
      note: isTruncated && `the last ${count(MAX_CHARACTERS)} characters`,
      action: badge(TONES[state], capitalize(state)),
    },
    html`<div class="payload"><pre class="tail" aria-live="off"><span>${text}</span></pre></div>`,
    state === 'cut' && callout('bad', 'The stream was cut, so the output is incomplete', capitalize(failure.message)),
    facts({
      Outcome: device && html`<code>EXECUTED</code>`,
      Reason: failure.reason && html`<span>${failureReason(failure, group)}</span>`,
      Node: head.node,
      'Request ID': html`<code>${head.request_id}</code>`,
      Type: head.content_type,
      Size: bytes(size),
      Took: state !== 'streaming' && millis(ms),
    }));
}
