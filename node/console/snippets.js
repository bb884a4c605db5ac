// Renders a call as curl, Python and JavaScript code.
import { ROOT, token } from './api.js';
import { address } from './routes.js';

const text = JSON.stringify;

/** @param {Call} call */
export const path = ({ group, action, device, timeout, namespace }) =>
  address(['v1', 'groups', group, 'actions', action], { device_id: device, timeout: timeout && `${timeout}s`, namespace });

const shell = (word = '') => `'${word.replaceAll("'", "'\\''")}'`;

/** Converts JSON to a Python literal. */
const literal = (json = '') =>
  json.replace(/"(?:\\.|[^"\\])*"|true|false|null/g, (part) => ({ true: 'True', false: 'False', null: 'None' })[part] ?? text(JSON.parse(part)));

/** @type {Record<string, (call: Call) => string>} */
export const LANGUAGES = {
  curl: (call) => `curl ${shell(ROOT + path(call))} \\
  ${token() && '-H "authorization: Bearer $(cat my.token)" \\\n  '}${call.type === 'JSON' ? '--json' : "-H 'content-type: text/plain' --data-raw"} ${shell(call.payload)}`,

  Python: ({ group, action, payload, type, device, timeout, namespace }) => `from rollcall_gateway import Client

client = Client(${text(ROOT)}${token() && ', token_file="my.token"'})
reply = client.call(${[
    text(group), text(action), type === 'JSON' ? literal(payload) : `${text(payload)}.encode(), content_type="text/plain"`,
    device && `device=${text(device)}`, timeout && `timeout=${timeout}`, namespace && `namespace=${text(namespace)}`,
  ].filter(Boolean).join(', ')})
print(reply.value, reply.device_id)`,

  JavaScript({ group, action, payload, type, device, timeout, namespace }) {
    const list = (/** @type {string[]} */ ...options) => (options.some(Boolean) ? `, { ${options.filter(Boolean).join(', ')} }` : '');
    return `import { Client } from 'rollcall-gateway';

const client = new Client(${text(ROOT)}${list(token() && 'token', namespace && `namespace: ${text(namespace)}`)});
const reply = await client.call(${text(group)}, ${text(action)}, ${type === 'JSON' ? payload : `new Blob([${text(payload)}], { type: 'text/plain' })`}${
  list(device && `device: ${text(device)}`, timeout && `timeout: ${Number(timeout) * 1_000}`)});
console.log(reply.value, reply.deviceId);`;
  },
};
