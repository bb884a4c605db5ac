// Shows a reply as text, JSON, hex or an image, never as HTML.
import { h } from './dom.js';
import { choice } from './ui.js';
import { count } from './words.js';

/** The maximum number of characters to render. */
const SHOWN = 100_000;
const LINE = 16;

/** The selected format. */
let chosen = '';

/** Decodes a reply into every applicable format. @param {Response} response @returns {Promise<Answer>} */
export async function read(response) {
  const payload = new Uint8Array(await response.arrayBuffer());
  const { headers } = response;
  const type = headers.get('content-type') ?? '';
  // Types that can contain scripts are download-only.
  const isImage = /^image\/(?!svg)/.test(type);
  const url = URL.createObjectURL(new Blob([payload], { type: isImage ? type : 'application/octet-stream' }));
  const text = new TextDecoder().decode(payload);
  /** @type {Answer['forms']} */
  const forms = isImage ? { Image: h('img', { src: url, alt: 'Reply' }) } : {};
  try {
    forms.JSON = h('pre', JSON.stringify(JSON.parse(text), null, 2).slice(0, SHOWN));
  } catch {
    // Not JSON.
  }
  if (!text.includes('\uFFFD')) forms.Text = h('pre', text.slice(0, SHOWN));
  forms.Hex = h('pre', hex(payload.subarray(0, SHOWN / 8)));
  return { headers, url, forms, size: payload.length };
}

/** @param {Uint8Array} bytes */
function hex(bytes) {
  const digits = (number = 0, length = 2) => number.toString(16).padStart(length, '0');
  return Array.from({ length: Math.ceil(bytes.length / LINE) }, (_, at) => {
    const line = [...bytes.subarray(at * LINE, (at + 1) * LINE)];
    return `${digits(at * LINE, 6)}  ${line.map((byte) => digits(byte)).join(' ').padEnd(3 * LINE)} ${String.fromCharCode(...line).replace(/[^ -~]/g, '.')}`;
  }).join('\n');
}

/** @param {Answer} answer */
export function show({ forms, url, size }) {
  const current = chosen in forms ? chosen : Object.keys(forms)[0];
  return h('div.answer',
    h('div.bar', choice(Object.keys(forms), current, (name) => (chosen = name)), h('a', { href: url, download: 'reply' }, `Save ${count(size)} bytes`)),
    forms[current]);
}
