// The device that `rollcall dev --lan` serves to phones. A page at an http:// address of the local
// network is not a secure context, so it has no Web Crypto for enrolment and uses a token instead.
import { Device } from '../../agent/js/src/device/device.js';

/** @param {string} id */
const element = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * Returns a payload as a string, whichever content type the caller declared.
 *
 * @param {unknown} value
 * @returns {string}
 */
function text(value) {
  if (value instanceof Uint8Array) return new TextDecoder().decode(value);
  return typeof value === 'string' ? value : JSON.stringify(value) ?? '';
}

/** @returns {string} An id that differs between tabs, and survives a reload if storage is allowed. */
function deviceId() {
  const id = `phone-${Math.random().toString(36).slice(2, 6)}`;
  try {
    return sessionStorage.deviceId ??= id;
  } catch {
    return id;
  }
}

/** @param {unknown} value */
function show(value) {
  element('screen').textContent = text(value);
  return 'shown';
}

/** @param {unknown} value */
function colour(value) {
  const name = text(value).trim();
  if (!globalThis.CSS.supports('color', name)) throw new Error('expected a CSS colour, such as orange or #08f');
  document.body.style.backgroundColor = name;
  return name;
}

/**
 * Shows a question until the user answers it or the call is cancelled.
 *
 * @param {unknown} value
 * @param {{ signal: AbortSignal }} call
 * @returns {Promise<string>}
 */
function ask(value, { signal }) {
  const template = /** @type {HTMLTemplateElement} */ (element('question'));
  const question = document.importNode(template.content.children[0], true);
  question.children[0].textContent = text(value);
  element('questions').append(question);
  return new Promise((resolve, reject) => {
    for (const button of question.querySelectorAll('button')) button.onclick = () => resolve(button.value);
    signal.addEventListener('abort', () => reject(signal.reason));
  }).finally(() => question.remove());
}

function info() {
  const { width, height } = globalThis.screen;
  return { browser: navigator.userAgent, language: navigator.language, screen: { width, height } };
}

/**
 * @param {import('../../agent/js/index.js').DeviceState} state
 * @returns {string}
 */
function describe(state) {
  if (state.name === 'attached') return `Connected to ${state.node}`;
  if (state.name === 'connecting') return 'Connecting…';
  if (state.code === 'UNAUTHENTICATED') return 'The token in this link is not valid. Scan the current QR code.';
  return `Not connected: ${state.why}`;
}

async function start() {
  const token = location.hash.slice(1);
  if (!token) throw new Error('This link has no token. Scan the QR code, or copy the whole link.');
  /** @type {number[]} */
  const ports = await (await fetch('ports.json')).json();
  const id = deviceId();
  element('name').textContent = id;
  const device = new Device(ports.map((port) => `ws://${location.hostname}:${port}`), {
    id,
    group: 'phones',
    token,
    actions: { show, colour, ask, info },
    onState(state) {
      element('state').textContent = describe(state);
      element('state').className = state.name;
      element('ring').toggleAttribute('disabled', state.name !== 'attached');
    },
  });
  element('ring').onclick = () => device.emit('ring', 'ding dong');
}

// The link of a later run differs only in its fragment, which does not load the page again.
addEventListener('hashchange', () => location.reload());
start().catch((error) => {
  element('state').textContent = error.message;
});
