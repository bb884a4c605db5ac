// The frames of the device protocol. proto/rollcall/device/v1/device.proto documents their fields.
/** @import { Message, Table } from './types.js' */
import { table } from './codec.js';
import { Duration } from './duration.js';

const Profile = table({ groups: [1, 'text', 'many'], labels: [2, 'map'], actions: [3, 'text', 'many'], capacity: [4, 'uint'], descriptions: [5, 'map'] });
const Chunk = table({ tag: [1, 'uint'], data: [2, 'view'], last: [3, 'bool'] });
const Credit = table({ tag: [1, 'uint'], bytes: [2, 'uint'], messages: [3, 'uint'] });
const Ack = table({ clockMillis: [1, 'uint'] });
const Heartbeat = table({ number: [1, 'big'] });

/** A frame from a device to a node. */
export const AttachRequest = table({
  slot: [1, 'uint'],
  hello: [2, table({
    protocolMin: [1, 'uint'],
    protocolMax: [2, 'uint'],
    agent: [3, 'text'],
    credit: [4, 'bool'],
    windowBytes: [5, 'uint'],
    heartbeatInterval: [6, Duration],
    streams: [7, 'bool'],
    resends: [8, 'bool'],
    acks: [9, 'bool'],
  })],
  attach: [3, table({
    namespace: [1, 'text'],
    deviceId: [2, 'text'],
    instance: [3, 'big'],
    attachNumber: [4, 'uint'],
    profile: [5, Profile],
    clusterId: [6, 'text'],
    newestEpoch: [7, 'big'],
    resumeToken: [8, 'bytes'],
    running: [9, 'bytes', 'many'],
    finished: [10, 'bytes', 'many'],
    gone: [11, 'bytes', 'many'],
    listsAll: [12, 'bool'],
    stopping: [13, 'bool'],
  })],
  update: [4, table({ updateNumber: [1, 'uint'], profile: [2, Profile] })],
  detach: [5, table({ reason: [1, 'text'] })],
  result: [6, table({
    tag: [1, 'uint'],
    token: [2, 'bytes'],
    epoch: [3, 'big'],
    payload: [4, 'bytes'],
    payloadBytes: [5, 'uint'],
    contentType: [6, 'text'],
    metadata: [7, 'map'],
    error: [8, table({ message: [1, 'text'], code: [2, 'text'], rejected: [3, 'bool'] })],
  })],
  chunk: [7, Chunk],
  credit: [8, Credit],
  cancelled: [9, table({ tag: [1, 'uint'], executed: [2, 'bool'], token: [3, 'bytes'] })],
  refused: [10, table({ tag: [1, 'uint'], reason: [2, 'uint'], message: [3, 'text'] })],
  pong: [11, Heartbeat],
  event: [12, table({ name: [1, 'text'], payload: [2, 'bytes'], contentType: [3, 'text'], number: [4, 'uint'], gap: [5, 'bool'] })],
  credentials: [13, table({ token: [1, 'text'] })],
  started: [14, table({ tag: [1, 'uint'] })],
  streams: [15, table({ open: [1, 'uint'] })],
  ackRequest: [16, table({})],
  stopping: [17, table({})],
  missing: [18, table({ tokens: [1, 'bytes', 'many'], epoch: [2, 'big'] })],
  ack: [19, Ack],
});

/** A frame from a node to a device. */
export const AttachResponse = table({
  slot: [1, 'uint'],
  welcome: [2, table({
    protocol: [1, 'uint'],
    node: [2, 'text'],
    clusterId: [3, 'text'],
    heartbeatInterval: [4, Duration],
    maxPayloadBytes: [5, 'uint'],
    chunkBytes: [6, 'uint'],
    maxSlots: [7, 'uint'],
    deviceAddrs: [8, 'text', 'many'],
    resumeWindow: [9, Duration],
    credit: [10, 'bool'],
    events: [11, 'bool'],
    streams: [12, 'bool'],
    acks: [13, 'bool'],
  })],
  attached: [3, table({
    clusterId: [1, 'text'],
    epoch: [2, 'big'],
    resumeToken: [3, 'bytes'],
    resumed: [4, 'bool'],
    replay: [5, 'bool'],
    nextEvent: [6, 'uint'],
  })],
  attachRefused: [4, table({ code: [1, 'uint'], message: [2, 'text'], retryAfter: [3, Duration], tryAddrs: [4, 'text', 'many'] })],
  call: [5, table({
    tag: [1, 'uint'],
    token: [2, 'bytes'],
    epoch: [3, 'big'],
    action: [4, 'text'],
    requestId: [5, 'text'],
    remaining: [6, Duration],
    payload: [7, 'bytes'],
    payloadBytes: [8, 'uint'],
    contentType: [9, 'text'],
    metadata: [10, 'map'],
    idempotent: [11, 'bool'],
    group: [12, 'text'],
    reportStart: [13, 'bool'],
    acceptGzip: [14, 'bool'],
    caller: [15, 'text'],
  })],
  chunk: [6, Chunk],
  credit: [7, Credit],
  cancel: [8, table({ tag: [1, 'uint'], token: [2, 'bytes'] })],
  ping: [9, Heartbeat],
  superseded: [10, table({ winnerEpoch: [1, 'big'], sameInstance: [2, 'bool'] })],
  reauth: [11, table({ within: [1, Duration] })],
  goAway: [12, table({ code: [1, 'uint'], reconnectAfter: [2, Duration], preferAddrs: [3, 'text', 'many'], message: [4, 'text'] })],
  closed: [13, table({ code: [1, 'uint'], message: [2, 'text'], retryAfter: [3, Duration] })],
  updated: [14, table({ updateNumber: [1, 'uint'] })],
  window: [15, table({ bytes: [1, 'uint'] })],
  ack: [16, Ack],
  resend: [17, table({ tokens: [1, 'bytes', 'many'], epoch: [2, 'big'] })],
  ackRequest: [18, table({})],
});

/** @typedef {NonNullable<typeof AttachRequest.fields>} UpFields */
/** @typedef {NonNullable<typeof AttachResponse.fields>} DownFields */
/** @typedef {import('./types.js').Draft<UpFields>} UpFrame */
/** @typedef {Message<DownFields>} DownFrame */
/** @typedef {NonNullable<DownFrame['call']>} Call */
/** @typedef {NonNullable<UpFrame['result']>} Result */
/** @typedef {NonNullable<UpFrame['event']>} Event */
