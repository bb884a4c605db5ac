// API client for the node that served this page. Streams are JSON lines.

const TOKEN = 'rollcall-token';
const ANSWER_TIMEOUT = 15_000;
export const ROOT = new URL('..', document.baseURI).href;

export const token = () => sessionStorage.getItem(TOKEN) ?? '';

/** Stores the token until the tab is closed. */
export const setToken = (text = '') => sessionStorage.setItem(TOKEN, text);

/** Builds a request error; `status` is 0 without a response. @param {Failure} failure @param {number} status */
const refused = (failure, status) => Object.assign(new Error(failure.message ?? `the node returned HTTP ${status}`), { failure, status });

/** @type {Send} */
export async function send(path, body, type, signal) {
  const headers = { 'content-type': type, ...(token() && { authorization: `Bearer ${token()}` }) };
  const response = await fetch(ROOT + path, { method: 'POST', headers, body, signal }).catch((error) => {
    throw signal.reason?.name === 'AbortError' ? error : refused({ message: 'the node is not responding' }, 0);
  });
  if (response.ok) return response;
  throw refused(await response.json().catch(() => ({})), response.status);
}

/** @type {Post} */
function post(method, request, signal) {
  const service = /Cluster|Node|Activity|WhoAmI/.test(method) ? 'Cluster' : 'Registry';
  return send(`rollcall.v1.${service}Service/${method}`, JSON.stringify(request), 'application/json', signal);
}

/** @type {Ask} */
export const ask = async (method, request = {}) => (await post(method, request, AbortSignal.timeout(ANSWER_TIMEOUT))).json();

/** @type {Stream} */
export async function* stream(method, request, signal) {
  const reader = /** @type {ReadableStream} */ ((await post(method, request, signal)).body).pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ''; ; ) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split('\n');
    rest = lines.pop() ?? '';
    const messages = lines.map((line) => JSON.parse(line));
    yield messages.filter((message) => !message.error);
    const end = messages.at(-1)?.error;
    if (end) throw refused(end, 200);
  }
}

/** Waits `ms`, then until the page is visible. */
export async function pause(ms = 0) {
  await new Promise((resolve) => setTimeout(resolve, ms));
  while (document.hidden) await new Promise((resolve) => document.addEventListener('visibilitychange', resolve, { once: true }));
}
