// Writes a call as curl, Python and JavaScript code.
import { ROOT, token } from '../../core/api.js';
import { shellWord } from '../../core/format.js';
import { address } from '../../core/router.js';

const string = JSON.stringify;

/** The URL of a call, relative to the API's root. @param {CallForm} call */
export const callPath = ({ group, action, device, timeout, namespace, isStreamed }) =>
  address(['v1', 'groups', group, 'actions', action], {
    device_id: device,
    timeout: timeout && `${timeout}s`,
    namespace,
    stream: isStreamed ? 'true' : '',
  });

/** Converts JSON to a Python literal. */
const pythonLiteral = (json = '') =>
  json.replace(/"(?:\\.|[^"\\])*"|true|false|null/g, (part) =>
    ({ true: 'True', false: 'False', null: 'None' })[part] ?? string(JSON.parse(part)));

/** @type {Record<string, (call: CallForm) => string>} */
export const LANGUAGES = {
  curl: (call) => [
    `curl ${call.isStreamed ? '-N --fail-with-body ' : ''}${shellWord(ROOT + callPath(call))}`,
    token() && '-H "authorization: Bearer $(cat my.token)"',
    `${call.type === 'JSON' ? '--json' : "-H 'content-type: text/plain' --data-raw"} ${shellWord(call.payload)}`,
  ].filter(Boolean).join(' \\\n  '),

  Python({ group, action, payload, type, device, timeout, namespace, isStreamed }) {
    const parameters = [
      string(group),
      string(action),
      type === 'JSON' ? pythonLiteral(payload) : `${string(payload)}.encode(), content_type="text/plain"`,
      device && `device=${string(device)}`,
      timeout && `timeout=${Number(timeout)}`,
      namespace && `namespace=${string(namespace)}`,
    ].filter(Boolean).join(', ');
    const use = isStreamed
      ? `with client.stream_reply(${parameters}) as reply:\n    for line in reply.lines():\n        print(line)`
      : `reply = client.call(${parameters})\nprint(reply.value, reply.device_id)`;
    return `from rollcall_gateway import Client

client = Client(${string(ROOT)}${token() && ', token_file="my.token"'})
${use}`;
  },

  JavaScript({ group, action, payload, type, device, timeout, namespace, isStreamed }) {
    const options = (/** @type {string[]} */ ...all) =>
      (all.some(Boolean) ? `, { ${all.filter(Boolean).join(', ')} }` : '');
    const value = type === 'JSON' ? payload : `new Blob([${string(payload)}], { type: 'text/plain' })`;
    const callOptions = options(
      device && `device: ${string(device)}`, timeout && `timeout: ${Number(timeout) * 1_000}`,
    );
    const [method, print] = isStreamed
      ? ['streamReply', 'for await (const line of reply.lines()) console.log(line);']
      : ['call', 'console.log(reply.value, reply.deviceId);'];
    return `${token() && "import { readFileSync } from 'node:fs';\n"}import { Client } from 'rollcall-gateway';

const client = new Client(${string(ROOT)}${options(
  token() && "token: readFileSync('my.token', 'utf8').trim()", namespace && `namespace: ${string(namespace)}`,
)});
const reply = await client.${method}(${string(group)}, ${string(action)}, ${value}${callOptions});
${print}`;
  },
};
