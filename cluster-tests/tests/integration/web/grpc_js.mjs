// Calls the group `grpc-js` with @grpc/grpc-js, and prints the results as JSON.
// Arguments: the node's address, a descriptor set, and the compression algorithm (0: none, 2:
// gzip).
import { readFileSync } from 'node:fs';
import { Buffer } from 'node:buffer';
import process from 'node:process';
import { create, createFileRegistry, fromBinary, toBinary } from '@bufbuild/protobuf';
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';
import grpc from '@grpc/grpc-js';

const [address, descriptors, compression] = process.argv.slice(-3);
const protos = createFileRegistry(fromBinary(FileDescriptorSetSchema, readFileSync(descriptors)));
const service = protos.getService('rollcall.v1.InvokeService');
const definition = Object.fromEntries(service.methods.map((method) => [method.localName, {
  path: `/${service.typeName}/${method.name}`,
  requestStream: method.methodKind === 'bidi_streaming',
  responseStream: method.methodKind !== 'unary',
  requestSerialize: (request) => Buffer.from(toBinary(method.input, create(method.input, request))),
  responseDeserialize: (bytes) => fromBinary(method.output, bytes),
}]));
const Client = grpc.makeGenericClientConstructor(definition, service.typeName);
const options = { 'grpc.default_compression_algorithm': Number(compression), 'grpc.enable_http_proxy': 0 };
const client = new Client(address, grpc.credentials.createInsecure(), options);

const text = (bytes) => Buffer.from(bytes).toString();
const call = { group: 'grpc-js', action: 'echo', payload: Buffer.from('hello') };
const invoke = (request) => new Promise((resolve) => client.invoke(request, (error, reply) => resolve(error ?? reply)));

const reply = await invoke(call);

const error = await invoke({ ...call, action: 'fail' });
const status = fromBinary(protos.getMessage('google.rpc.Status'), error.metadata.get('grpc-status-details-bin')[0]);
const info = fromBinary(protos.getMessage('google.rpc.ErrorInfo'), status.details[0].value);

const stream = [];
const calls = client.invokeStream();
calls.end({ tag: 1n, kind: { case: 'call', value: call } });
for await (const { result } of calls) stream.push(text(result.value.payload));
for await (const { kind } of client.broadcast(call)) stream.push(kind.case);

console.log(JSON.stringify({
  reply: text(reply.payload),
  error: { code: grpc.status[error.code], reason: info.reason, outcome: info.metadata.outcome },
  stream,
}));
client.close();
