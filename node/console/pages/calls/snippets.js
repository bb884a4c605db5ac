// Writes a call as curl, Python and JavaScript code.
import { ROOT, token } from '../../core/api.js';
import { shellWord } from '../../core/format.js';
import { address } from '../../core/router.js';

const string = JSON.stringify;

/** The URL of a call, relative to the API's root. @param {CallForm} call */
export const callPath = ({ group, action, device, timeout, namespace }) =>
  address(['v1', 'groups', group, 'actions', action], {
    device_id: device,
    timeout: timeout && `${timeout}s`,
    namespace,
  });

/** Converts JSON to a Python literal. */
const pythonLiteral = (json = '') =>
  json.replace(/"(?:\\.|[^"\\])*"|true|false|null/g, (part) =>
    ({ true: 'True', false: 'False', null: 'None' })[part] ?? string(JSON.parse(part)));

/** @type {Record<string, (call: CallForm) => string>} */
export const LANGUAGES = {
  curl: (call) => [
    `curl ${shellWord(ROOT + callPath(call))}`,
    token() && '-H "authorization: Bearer $(cat my.token)"',
    `${call.type === 'JSON' ? '--json' : "-H 'content-type: text/plain' --data-raw"} ${shellWord(call.payload)}`,
  ].filter(Boolean).join(' \\\n  '),

  Python({ group, action, payload, type, device, timeout, namespace }) {
    const parameters = [
      string(group),
      string(action),
      type === 'JSON' ? pythonLiteral(payload) : `${string(payload)}.encode(), content_type="text/plain"`,
      device && `device=${string(device)}`,
      timeout && `timeout=${Number(timeout)}`,
      namespace && `namespace=${string(namespace)}`,
    ];
    return `from rollcall_gateway import Client

client = Client(${string(ROOT)}${token() && ', token_file="my.token"'})
reply = client.call(${parameters.filter(Boolean).join(', ')})
print(reply.value, reply.device_id)`;
  },

  JavaScript({ group, action, payload, type, device, timeout, namespace }) {
    const options = (/** @type {string[]} */ ...all) =>
      (all.some(Boolean) ? `, { ${all.filter(Boolean).join(', ')} }` : '');
    const value = type === 'JSON' ? payload : `new Blob([${string(payload)}], { type: 'text/plain' })`;
    const callOptions = options(
      device && `device: ${string(device)}`, timeout && `timeout: ${Number(timeout) * 1_000}`,
    );
    return `import { Client } from 'rollcall-gateway';

const client = new Client(${string(ROOT)}${options(
  token() && 'token', namespace && `namespace: ${string(namespace)}`,
)});
const reply = await client.call(${string(group)}, ${string(action)}, ${value}${callOptions});
console.log(reply.value, reply.deviceId);`;
  },
};
