// Shows payloads as text, JSON or hex. They come from devices, so they are never rendered as HTML.
import { bytes as formatBytes } from '../core/format.js';
import { html } from '../core/view.js';

const MAX_CHARACTERS = 100_000;
const HEX_LINE_BYTES = 16;
const PREVIEW_BYTES = 300;

export function fromBase64(text = '') {
  const binary = atob(text);
  // `Uint8Array.from` is too slow for a streamed reply.
  const data = new Uint8Array(binary.length);
  for (let at = 0; at < data.length; at += 1) data[at] = binary.charCodeAt(at);
  return data;
}

export const toBase64 = (text = '') =>
  btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(''));

/** @param {Uint8Array} data */
function hexDump(data) {
  const digits = (value = 0, length = 2) => value.toString(16).padStart(length, '0');
  return Array.from({ length: Math.ceil(data.length / HEX_LINE_BYTES) }, (_, line) => {
    const offset = line * HEX_LINE_BYTES;
    const row = [...data.subarray(offset, offset + HEX_LINE_BYTES)];
    const printable = String.fromCharCode(...row).replace(/[^ -~]/g, '.');
    return `${digits(offset, 6)}  ${row.map((byte) => digits(byte)).join(' ').padEnd(3 * HEX_LINE_BYTES)} ${printable}`;
  }).join('\n');
}

/** Indents JSON, and throws if it is invalid. Numbers keep their digits where the browser allows. */
function indent(text = '') {
  const { rawJSON } = /** @type {{ rawJSON?: (source: string) => unknown }} */ (JSON);
  const keepDigits = (/** @type {string} */ _, /** @type {unknown} */ value, { source = '' } = {}) =>
    typeof value === 'number' && rawJSON && source ? rawJSON(source) : value;
  return JSON.stringify(JSON.parse(text, keepDigits), null, 2);
}

/** The applicable text forms of a payload, best first. @param {Uint8Array} data */
export function textForms(data) {
  const text = new TextDecoder().decode(data);
  const limited = (all = '') => (all.length > MAX_CHARACTERS ? `${all.slice(0, MAX_CHARACTERS)}\n…` : all);
  /** @type {Record<string, string>} */
  const forms = {};
  try {
    forms.JSON = limited(indent(text));
  } catch {
    // Not JSON.
  }
  if (!text.includes('\uFFFD')) forms.Text = limited(text);
  forms.Hex = limited(hexDump(data.subarray(0, MAX_CHARACTERS / 4)));
  return forms;
}

/** The start of a base64 payload on one line. */
export function payloadPreview(base64 = '') {
  const start = fromBase64(base64.slice(0, (PREVIEW_BYTES / 3) * 4));
  // `stream` tolerates a character that was cut in half.
  const text = new TextDecoder().decode(start, { stream: true });
  return text.includes('\uFFFD') ? `${formatBytes(atob(base64).length)} of binary data` : text;
}

/**
 * Decoded payloads, which would otherwise be decoded for every render.
 * @type {WeakMap<Payload, string>}
 */
const decoded = new WeakMap();

/**
 * A payload in its best text form, with its media type and metadata.
 * @param {string} title
 * @param {Payload} message
 */
export function payloadBlock(title, message) {
  if (!decoded.has(message)) decoded.set(message, Object.values(textForms(fromBase64(message.payload)))[0]);
  const details = [message.content_type, ...Object.entries(message.metadata ?? {}).map((entry) => entry.join('='))];
  return html`
    <div class="payload">
      <h3>${title} <span class="soft">${details.filter(Boolean).join(' · ')}</span></h3>
      ${message.payload ? html`<pre>${decoded.get(message)}</pre>` : html`<p class="soft">No payload</p>`}
    </div>`;
}
