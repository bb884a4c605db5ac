// Exercises a node with a stock Connect client. Runs both in a browser and in Node.js.
import { createFileRegistry, fromBinary } from '@bufbuild/protobuf';
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';
import { Code, ConnectError, createClient } from '@connectrpc/connect';

/** @param {Uint8Array} bytes */
const text = (bytes) => new TextDecoder().decode(bytes);

/**
 * Calls the device in the group `connect`, covering a reply, an error with details, and a stream.
 *
 * @param {import('@connectrpc/connect').Transport} transport
 * @param {Uint8Array} descriptors of `rollcall.v1` and `google.rpc`
 */
export async function play(transport, descriptors) {
  const protos = createFileRegistry(fromBinary(FileDescriptorSetSchema, descriptors));
  const service = protos.getService('rollcall.v1.InvokeService');
  const errorInfo = protos.getMessage('google.rpc.ErrorInfo');
  if (!service || !errorInfo) throw new Error('a required type is missing from the descriptors');
  // Without generated code, the client's methods are untyped.
  const client = /** @type {Record<string, Function>} */ (createClient(service, transport));
  const call = { group: 'connect', action: 'echo', payload: new TextEncoder().encode('hello') };

  const answer = await client.invoke(call);

  const error = await client.invoke({ ...call, action: 'fail' }).then(() => new ConnectError('expected the call to fail'), ConnectError.from);
  const [info] = error.findDetails(errorInfo);

  const stream = [];
  for await (const { kind } of client.broadcast(call)) {
    stream.push(kind.case === 'result' ? text(kind.value.result.value.payload) : kind.case);
  }
  return {
    answer: text(answer.payload),
    error: { code: Code[error.code], message: error.rawMessage, reason: info?.reason, outcome: info?.metadata.outcome },
    stream,
  };
}
