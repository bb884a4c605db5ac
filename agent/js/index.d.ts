/** String key-value pairs, such as labels or metadata. */
export type Texts = Record<string, string>;

/** Labels or metadata as an argument. Numbers and booleans are converted to strings. */
export type TextsInput = Readonly<Record<string, string | number | bigint | boolean>> | ReadonlyMap<string, string | number | bigint | boolean>;

/**
 * The address of a node, or a list of addresses. A string may hold several, separated by commas.
 */
export type Addresses = string | URL | Iterable<string | URL>;

/** A WebSocket class, such as the browser's `WebSocket` or the class from the `ws` package. */
export type WebSocketConstructor = new (url: string, protocols: string[]) => {
  readonly readyState: number;
  readonly bufferedAmount: number;
  binaryType: string;
  onopen: ((event: any) => void) | null;
  onmessage: ((event: any) => void) | null;
  onerror: ((event: any) => void) | null;
  onclose: ((event: any) => void) | null;
  send(data: any): void;
  close(code?: number): void;
};

/**
 * A bearer token, or a function that returns one. A device calls the function for each connection
 * and again before the token expires. A client calls it for each request.
 */
export type Token = string | (() => string | Promise<string>);

/** Details of an incoming call, passed to a handler as its second argument. */
export interface CallContext {
  /** The action that was called. Useful if one handler serves several actions. */
  readonly action: string;
  /** The group that was called. */
  readonly group: string;
  /**
   * The caller's identity as verified by the cluster, such as `token:shop` or
   * `device:default/kiosk-1`. It is `anyone` without credentials, and empty if it is unknown.
   */
  readonly caller: string;
  /** The request id of the call. */
  readonly requestId: string;
  /** The media type of the payload. */
  readonly contentType: string;
  /** The caller's metadata. Each item can also be read by its lower-case name. */
  readonly metadata: Texts;
  /**
   * Aborted when the call is cancelled or times out, or when its streamed reply ends early. The call
   * counts against the device's capacity until the handler returns.
   */
  readonly signal: AbortSignal;
}

/**
 * The handler of an action. An exception or rejection fails only this call.
 *
 * @param value The caller's payload: a parsed value for JSON, a string for text, a `Uint8Array` for
 *   other media types, or `undefined` if there is none. An unsafe integer in JSON is a `bigint`.
 * @param call Details of the call.
 * @returns The reply, or a promise of it. Binary data is sent unchanged, a `Blob` with its media
 *   type, and anything else as JSON. A value that JSON cannot represent, such as a `Map` or `NaN`,
 *   fails the call.
 *
 *   A generator, an async iterable or a `ReadableStream` streams the reply. Its binary pieces are
 *   sent unchanged, strings as UTF-8, and other values as one line of JSON each. The first piece
 *   determines the media type; to name another one, begin with a `Blob` of that type.
 */
export type Action = (value: any, call: CallContext) => unknown;

/**
 * Keeps the key of one device somewhere other than in a file or IndexedDB, such as in a keychain.
 * The text contains the private key. If a method fails while the device has no usable key, the
 * device stops.
 */
export interface KeyStore {
  /** Returns the saved text, or `undefined` or `null` if there is none. */
  load(): string | undefined | null | Promise<string | undefined | null>;
  /** Replaces the saved text. It must be stored durably when this returns or resolves. */
  save(text: string): unknown;
  /**
   * Like `save`, but does nothing if a text is already saved. Implement it if several processes may
   * enrol with one store at the same time.
   */
  create?(text: string): unknown;
  /** Returns the text that was last passed to `saveServers`, or `undefined` or `null`. */
  loadServers?(): string | undefined | null | Promise<string | undefined | null>;
  /**
   * Stores the node addresses that the device has learned, separately from the key. Without this
   * method and `loadServers`, a restart forgets them. Failures of both are only logged.
   */
  saveServers?(text: string): unknown;
}

/** How a device enrols, and where it keeps its key. */
export interface EnrolmentOptions {
  /**
   * The enrolment token, or a function that returns one. It is used only if the device has no key,
   * or the cluster rejects its key.
   */
  token?: Token;
  /** A file that contains the enrolment token, instead of `token`. Node.js only. */
  tokenFile?: string | URL;
  /**
   * The directory for key files, which is created if necessary. Node.js only. Defaults to
   * `rollcall` in `$XDG_STATE_HOME` or `~/.local/state`. Browsers keep the key in IndexedDB.
   */
  keyDir?: string | URL;
  /** Replaces the key file or IndexedDB. */
  store?: KeyStore;
  /** Sends the enrolment requests. Needed if the `WebSocket` option sets its own proxy or CA. */
  fetch?: typeof fetch;
}

/** Options of {@link Device.action}. */
export interface ActionOptions {
  /**
   * One line of at most 256 bytes, which the console and `rollcall devices get` show. A device's
   * descriptions may have 16 KiB in total.
   */
  description?: string;
}

/** A handler with its options. */
export interface DescribedAction extends ActionOptions {
  handler: Action;
}

/** Options of a {@link HandlerError}. */
export interface HandlerErrorOptions {
  /**
   * The caller's {@link CallError.errorCode}, such as `OUT_OF_PAPER`: at most 64 ASCII letters,
   * digits, `_`, `-` and `.`.
   */
  code?: string;
  /** The underlying error, which is not sent to the caller. */
  cause?: unknown;
}

/** Thrown by a handler to name its error. The call fails with `DEVICE_ERROR` and `EXECUTED`. */
export class HandlerError extends Error {
  /** @throws {TypeError} If the code is invalid. */
  constructor(message: string, options?: HandlerErrorOptions);
  readonly code: string | undefined;
}

/**
 * Thrown by a handler for an invalid request, before the call has had any effect. The call fails
 * with `REJECTED` and `NOT_EXECUTED`, and the device's health is unaffected. Once a stream has
 * opened, this is an ordinary {@link HandlerError}.
 */
export class Rejected extends HandlerError {}

/** Options of a {@link Device}. */
export interface DeviceOptions {
  /**
   * The device's id, unique in its namespace. A newer session with the same id replaces an older
   * one.
   */
  id: string;
  /** The group or groups through which callers reach the device. */
  group: string | readonly string[];
  /** Handlers by action name, at most 256. The action `*` receives calls for all other names. */
  actions: Readonly<Record<string, Action | DescribedAction>> | ReadonlyMap<string, Action | DescribedAction>;
  /** The device's bearer token. A node that requires authentication needs this or `enrolment`. */
  token?: Token;
  /**
   * Makes the device register a key of its own and authenticate with that, instead of with `token`.
   * In a browser, this requires a secure context.
   */
  enrolment?: EnrolmentOptions;
  /** Up to 32 key-value pairs by which callers can select the device. See {@link Device.setLabel}. */
  labels?: TextsInput;
  /**
   * Maximum concurrent calls. Further calls are refused, and are routed to other devices or queued.
   * Defaults to 16.
   */
  capacity?: number;
  /** The namespace of the device and its groups. Defaults to `default`. */
  namespace?: string;
  /**
   * The heartbeat interval to request, in milliseconds and at least 1,000. A longer one saves
   * battery and traffic, but a dead connection is noticed later. The node limits it to its
   * `max_heartbeat`. Defaults to the node's interval.
   */
  heartbeat?: number;
  /** Compresses large text and JSON replies if the caller accepts that. Defaults to `true`. */
  compression?: boolean;
  /**
   * Called on each state change. If omitted, connection problems are logged with `console.warn`.
   */
  onState?: (state: DeviceState) => void;
  /** Receives the exception of each failed call. If omitted, `console.error` logs the exception. */
  onError?: (error: unknown, call: CallContext) => void;
  /** Replaces the built-in WebSocket client. */
  WebSocket?: WebSocketConstructor;
}

/**
 * The connection state of a device.
 *
 * - `connecting`: the first connection is being opened.
 * - `attached`: the device receives calls through `node`.
 * - `waiting`: the device is disconnected, and retries in `retryIn` milliseconds.
 * - `stopped`: the device was closed or, if `why` is set, it cannot continue. The `code`
 *   `UNAUTHENTICATED` means that its key was revoked.
 */
export type DeviceState =
  | { readonly name: 'connecting' }
  | { readonly name: 'attached'; readonly node: string }
  | { readonly name: 'waiting'; readonly why: string; readonly code?: string; readonly retryIn: number }
  | { readonly name: 'stopped'; readonly why?: string; readonly code?: string };

/** A device that serves actions. It connects immediately and reconnects automatically. */
export class Device {
  /**
   * Creates a device and starts connecting.
   *
   * @param urls The device ports of one or more nodes, such as `wss://rollcall.example.com:7401`.
   * @throws {TypeError} If an address or option is invalid.
   */
  constructor(urls: Addresses, options: DeviceOptions);
  /** The current connection state. */
  readonly state: DeviceState;
  /** Resolves once the device is attached, and rejects if it has stopped permanently. */
  ready(): Promise<void>;
  /**
   * Adds an action to the running device, or replaces its handler. An omitted description is kept,
   * and an empty one is removed.
   *
   * @returns `true` once the cluster has registered the action, or `false` if the device stops
   *   first.
   * @throws {TypeError} If an argument is invalid, or the device already has 256 actions.
   */
  action(name: string, handler: Action, options?: ActionOptions): Promise<boolean>;
  /**
   * Adds or changes a label. The cluster receives it in the background, or when the device next
   * attaches. A closing device no longer sends changes.
   *
   * @param key 1 to 128 bytes. `rollcall.agent` is reserved.
   * @param value At most 128 bytes.
   * @throws {TypeError} If an argument is invalid, or the device already has 32 other labels.
   */
  setLabel(key: string, value: string | number | bigint | boolean): void;
  /** Removes a label if the device has it. The change is sent as for {@link Device.setLabel}. */
  removeLabel(key: string): void;
  /**
   * Publishes an event to subscribers, with at-most-once delivery.
   *
   * An invalid topic or value is logged and rejects the promise, which is safe to ignore.
   *
   * @param topic The topic, of 1 to 128 bytes. The prefix `rollcall.` is reserved.
   * @param value A JSON value, binary data or a `Blob`, at most 64 KiB when encoded. The media type
   *   of a `Blob` is limited to 512 bytes.
   * @returns `false` if the event was dropped because the device is disconnected or the send buffer
   *   is full.
   */
  emit(topic: string, value?: unknown): Promise<boolean>;
  /**
   * Calls a service as this device, with the options, retries and errors of {@link Client.call}.
   *
   * The access rules must grant `call`, and a web page must be in the nodes' `allowed_origins`. The
   * namespace defaults to that of the device. If the device is not attached, the call waits within
   * its timeout.
   */
  call<Value = any>(group: string, action: string, value?: unknown, options?: CallOptions): Promise<Answer<Value>>;
  /**
   * Shuts down gracefully: refuses new calls, lets running ones finish, and disconnects.
   *
   * When called from a handler, it resolves once the other calls have ended, or at the latest after
   * `grace` or 10 s. The device disconnects after that handler's reply.
   *
   * @param options `grace` is how long running handlers may continue, in milliseconds. By default,
   *   each call may run until its deadline, and streams for 10 s after the last call.
   */
  close(options?: { grace?: number }): Promise<void>;
}

/** Options of a {@link Client}. */
export interface ClientOptions {
  /** The caller's bearer token. May be omitted only if the node does not require authentication. */
  token?: Token;
  /** The default timeout of calls, in milliseconds. Defaults to 30,000. */
  timeout?: number;
  /** The default namespace of requests. Defaults to `default`. */
  namespace?: string;
  /**
   * Sends calls over one WebSocket per node, and falls back to HTTP where that is not possible. If
   * `false`, each call is a request of its own. Defaults to `true`, unless `fetch` is set.
   */
  multiplex?: boolean;
  /** Lets devices compress their replies, which the client decompresses. Defaults to `true`. */
  compression?: boolean;
  /** Replaces the global `fetch`. In a browser, `fetch` can silently send a call twice. */
  fetch?: typeof fetch;
}

export interface CallOptions {
  /** The device to call. By default, any device of the group that offers the action. */
  device?: string;
  /** Timeout for the whole call including retries, in milliseconds. Defaults to the client's. */
  timeout?: number;
  /** Cancels the call, including its handler on the device. */
  signal?: AbortSignal;
  /**
   * Declares that the call is safe to run twice, so that it is also retried when its outcome is
   * unknown. Defaults to `false`.
   */
  idempotent?: boolean;
  /** An id for the call, by which a device de-duplicates idempotent calls. Generated by default. */
  requestId?: string;
  /** Selects only devices that have all of these labels. */
  labels?: TextsInput;
  /** Calls with the same key go to the same device while it has free capacity. */
  affinityKey?: string;
  /** How long to wait for a device to connect, in milliseconds. Defaults to no wait. */
  connectWait?: number;
  /** Key-value pairs that the handler receives unchanged. */
  metadata?: TextsInput;
  /** The minimum registry index to route the call with: the `index` of an earlier response. */
  minIndex?: string;
  /** The namespace of the group. Defaults to the client's. */
  namespace?: string;
}

/** A device's reply. */
export interface Answer<Value = any> {
  /**
   * The payload: a parsed value for JSON, a string for text, otherwise a `Uint8Array`. An unsafe
   * integer in JSON is a `bigint`.
   */
  readonly value: Value;
  readonly contentType: string;
  /** The handler's metadata. For a call, each item can also be read by its lower-case name. */
  readonly metadata: Texts;
  /** The device that replied. Empty if a rule of the group's policy produced the reply. */
  readonly deviceId: string;
  /** The node that holds the device's session. */
  readonly node: string;
  readonly requestId: string;
  /** The registry index that was used to route the call. Can be passed as `minIndex`. */
  readonly index: string;
}

/** Options of {@link Client.streamReply}. */
export interface StreamOptions extends Omit<CallOptions, 'idempotent'> {
  /** Timeout for the handler's first output, in milliseconds. Defaults to the client's. */
  timeout?: number;
  /** Closes the stream and stops its handler. Reading then throws with the reason `CANCELLED`. */
  signal?: AbortSignal;
}

/**
 * A reply that arrives while the handler produces it. Read it once, as bytes, lines or JSON values.
 * The pieces of bytes need not match those that the handler produced.
 *
 * Leaving the loop closes the stream. If the stream is cut, the loop throws a {@link CallError}
 * with the outcome `EXECUTED`.
 */
export interface StreamedReply extends Omit<Answer, 'value'>, AsyncIterable<Uint8Array> {
  /** Yields lines of UTF-8 without their line endings. A line is limited to 32 MiB. */
  lines(): AsyncIterableIterator<string>;
  /** Yields the parsed JSON of each line that is not blank. */
  jsonLines<Value = any>(): AsyncIterableIterator<Value>;
  /** Closes the stream and stops its handler. Needed only for a reply that no loop reads. */
  close(): Promise<void>;
}

/** Options of {@link Client.broadcast}. */
export interface BroadcastOptions extends Pick<CallOptions, 'labels' | 'idempotent' | 'requestId' | 'metadata' | 'minIndex' | 'namespace'> {
  /** Timeout for the whole broadcast once a node has accepted it, in milliseconds. Defaults to 600,000. */
  timeout?: number;
  /** Timeout for each device's call, in milliseconds. Defaults to the node's `default_timeout`. */
  deviceTimeout?: number;
  /** Maximum calls per second. Unlimited by default. */
  ratePerSecond?: number;
  /** Maximum concurrent calls. By default, it grows from 256 with the replies. */
  inFlight?: number;
  /** Cancels the calls in flight, and sends no further ones. */
  signal?: AbortSignal;
}

/**
 * A running broadcast, which yields one result for each device. Read it to the end: the node pauses
 * while results are unread, and leaving the loop cancels it.
 *
 * If results are missing, the loop throws a {@link CallError} with the outcome `UNKNOWN`.
 */
export interface Broadcast<Value = any> extends AsyncIterable<BroadcastResult<Value>> {
  /** The number of devices that are called. */
  readonly targets: number;
  /** The matching devices that are skipped. Absent if the node reports none. */
  readonly offline?: OfflineDevices;
  /** The request id of each call. */
  readonly requestId: string;
}

/** The enabled devices that match a broadcast, but were not connected when it started. */
export interface OfflineDevices {
  readonly count: number;
  /** The ids of up to 1,000 of them, sorted. */
  readonly deviceIds: readonly string[];
}

/** One device's reply to a broadcast, or its failure. */
export type BroadcastResult<Value = any> =
  | { readonly deviceId: string; readonly answer: Answer<Value>; readonly error?: undefined }
  | { readonly deviceId: string; readonly answer?: undefined; readonly error: CallError };

/** The filter of {@link Client.devices}. */
export interface DeviceFilter {
  /** Selects only devices in this group. */
  group?: string;
  /** Selects only devices that have all of these labels. */
  labels?: TextsInput;
  /** Selects only devices with a session if `true`, and only those without one if `false`. */
  connected?: boolean;
  /** Asks the devices' nodes for `health` and `lastSeenTime`, which takes longer. */
  withHealth?: boolean;
  /** The minimum registry index to read at: the `index` of an earlier response. */
  minIndex?: string;
  /** The namespace of the devices. Defaults to the client's. */
  namespace?: string;
  signal?: AbortSignal;
}

/** A snapshot of a device's record and session. */
export interface DeviceInfo {
  readonly deviceId: string;
  readonly groups: readonly string[];
  readonly labels: Texts;
  /** False if an administrator has disabled the device. */
  readonly enabled: boolean;
  /** True if the device has a session, which briefly outlives a lost connection. */
  readonly connected: boolean;
  /** True if the device is expected to be online, but is not. */
  readonly missing: boolean;
  /** The node that holds the session, if there is one. */
  readonly node?: string;
  /** The actions and the capacity are those of the session, and are empty or 0 without one. */
  readonly actions: readonly string[];
  readonly capacity: number;
  /**
   * Whether the device can take calls, such as `READY`, `BUSY` or `OFFLINE`. A connected device has
   * this and `lastSeenTime` only with `withHealth`, and if its node has responded.
   */
  readonly health?: string;
  readonly lastSeenTime?: Date;
  /** Why the last session ended, such as `CONNECTION_LOST`, if that is known. */
  readonly disconnectReason?: string;
  /** The agent of the latest session, such as `rollcall-agent/0.4.0`, if that is known. */
  readonly agent?: string;
  /** The most recent end of a session, even if the device has reconnected since. */
  readonly lastDisconnect?: SessionEnd;
}

/** The end of a device's session. The optional fields are absent if they are unknown. */
export interface SessionEnd {
  readonly time?: Date;
  /** Why the session ended, such as `CONNECTION_LOST`. */
  readonly reason?: string;
  /** A human-readable description of the reason. */
  readonly message: string;
  /** The node that held the session. */
  readonly node: string;
  /** When that node last received data from the device. */
  readonly lastSeenTime?: Date;
}

/** Calls devices through one or more nodes, with failover and safe retries. */
export class Client {
  /**
   * Creates a client. Connections are opened on demand.
   *
   * @param urls The API ports of one or more nodes, such as `https://rollcall.example.com:7400`.
   * @throws {TypeError} If an address or option is invalid.
   */
  constructor(urls: Addresses, options?: ClientOptions);
  /**
   * Calls an action on a device and resolves with its reply.
   *
   * Rejects with a {@link CallError} if the call fails, or with a `TypeError` if an argument is
   * invalid.
   *
   * @param group The group of devices to call.
   * @param action The name of the action.
   * @param value The handler's argument. Binary data is sent unchanged, a `Blob` with its media
   *   type, and anything else as JSON.
   */
  call<Value = any>(group: string, action: string, value?: unknown, options?: CallOptions): Promise<Answer<Value>>;
  /**
   * Calls an action, and resolves when the handler has produced its first output. The stream
   * survives reconnects and the loss of nodes. A handler that does not stream yields one piece.
   *
   * The arguments and rejections are those of {@link Client.call}.
   */
  streamReply(group: string, action: string, value?: unknown, options?: StreamOptions): Promise<StreamedReply>;
  /**
   * Calls every matching device that is connected, and resolves once a node has accepted the
   * broadcast. The rejections are those of {@link Client.call}.
   *
   * @param group The group to call, or `undefined` to select by `labels` in the whole namespace.
   */
  broadcast<Value = any>(group: string | undefined, action: string, value?: unknown, options?: BroadcastOptions): Promise<Broadcast<Value>>;
  /**
   * Yields the matching devices, ordered by id, and fetches further pages as the loop proceeds.
   *
   * @throws {TypeError} If an option is invalid.
   */
  devices(filter?: DeviceFilter): AsyncGenerator<DeviceInfo, void, void>;
  /** The API for device commands. */
  readonly commands: Commands;
  /** The API for rollouts, which deliver a device command to a group in waves. */
  readonly rollouts: Rollouts;
  /**
   * Subscribes to device events. The subscription starts with the first iteration or with
   * `ready()`, reconnects automatically, and ends when the loop is left.
   *
   * @throws {TypeError} If an option is invalid.
   */
  events(options?: EventOptions): Events;
  /**
   * Closes the client's streamed replies and WebSockets, and resolves once their calls have ended.
   * This is optional, because idle WebSockets close by themselves and do not keep a process alive.
   * Subscriptions are not affected, and a later call connects again.
   */
  close(): Promise<void>;
}

/**
 * Device commands: calls that the cluster stores until the device replies, even if it is currently
 * disconnected. Failed requests reject with a {@link CallError}.
 */
export interface Commands {
  /**
   * Stores a command for one device or for every device of a group, without waiting for results.
   *
   * @param value The handler's argument, encoded as for a call. At most 64 KiB.
   */
  send(group: string, action: string, value?: unknown, options?: CommandOptions): Promise<StoredCommands>;
  /**
   * Returns a command, including its payload and result.
   *
   * @param options `minIndex` waits until the node has applied that registry index. Pass the
   *   `index` from `send()` to read a command that was just sent.
   */
  get(id: string, options?: { minIndex?: string; signal?: AbortSignal }): Promise<StoredCommand>;
  /** Yields the matching commands, oldest first. */
  list(filter?: CommandFilter & { states?: readonly CommandState[]; minIndex?: string }): AsyncGenerator<Command, void, void>;
  /** Cancels a command that has not ended, stops its handler, and returns it. */
  cancel(id: string, options?: { signal?: AbortSignal }): Promise<Command>;
  /** Counts the matching commands by state, without listing them. */
  count(filter?: CommandFilter & { minIndex?: string }): Promise<CommandCounts>;
  /**
   * Cancels all commands with a key that have not ended, optionally only those of one group. Running
   * handlers finish, unless `force` is set or the key has a single command. Also cancels the rollouts
   * with that key.
   */
  cancelAll(key: string, options?: { group?: string; force?: boolean; signal?: AbortSignal }): Promise<CancelledCommands>;
  /**
   * Yields the matching commands, then each change to them, until the loop is left. After a
   * reconnect, it starts again with all matching commands.
   */
  watch(filter?: CommandFilter): AsyncGenerator<Command, void, void>;
}

export interface CommandOptions {
  /** The target device. Required unless `allDevices` or `labels` is given. */
  device?: string;
  /** Stores a command for every device of the group, connected or not. */
  allDevices?: boolean;
  /** Selects only devices that have all of these labels. Must not be empty. */
  labels?: TextsInput;
  /**
   * An idempotency key. A device that already has a command with this key does not get a second
   * one. Generated by default.
   */
  key?: string;
  /** Total time for waiting and running, in milliseconds. Defaults to one day. */
  ttl?: number;
  /** Lets the handler start again after an unknown outcome. By default, it starts at most once. */
  idempotent?: boolean;
  /** Lets the command overlap with the device's other concurrent commands. */
  concurrent?: boolean;
  /** Maximum number of deliveries. Defaults to 10. */
  maxAttempts?: number;
  /** Timeout for each delivery, in milliseconds. By default, the handler may run for an hour. */
  timeout?: number;
  /** Key-value pairs that the handler receives unchanged. */
  metadata?: TextsInput;
  signal?: AbortSignal;
}

export interface CommandFilter {
  group?: string;
  device?: string;
  key?: string;
  signal?: AbortSignal;
}

export type CommandState = 'QUEUED' | 'SENT' | 'RUNNING' | 'SUCCEEDED' | 'FAILED' | 'EXPIRED' | 'CANCELLED';

/** A snapshot of a device command, which is addressed to one device. */
export interface Command<Value = any> {
  readonly id: string;
  readonly group: string;
  readonly deviceId: string;
  readonly action: string;
  readonly key: string;
  readonly state: CommandState;
  /** The number of deliveries so far. */
  readonly attempts: number;
  readonly maxAttempts: number;
  readonly createTime: Date;
  /** When the command was last sent to the device. */
  readonly sendTime?: Date;
  /**
   * When the device last reported that the handler started. A device that replies immediately does
   * not report this.
   */
  readonly startTime?: Date;
  /** When the command ended. The result of an expired or cancelled command may still arrive. */
  readonly endTime?: Date;
  readonly expireTime: Date;
  /** The device's reply, if there is one. */
  readonly answer?: Answer<Value>;
  /** The failure, if there is one. */
  readonly error?: CallError;
  /** The identity that sent the command, such as `token:shop`. */
  readonly sender: string;
  /** True if the command is not delivered because its sender is revoked. */
  readonly senderRevoked: boolean;
  /** True if the handler may start more than once. */
  readonly idempotent: boolean;
  /** True if `answer` has only the first 64 KiB of the reply, or lacks its oversized metadata. */
  readonly replyTruncated: boolean;
  /** The rollout that the command belongs to, if any. */
  readonly rolloutId?: string;
  /** True if the command was cancelled without `force` after it had been sent, and is left to finish. */
  readonly cancelRequested: boolean;
  /** The policy rule that keeps the command queued, if any. */
  readonly heldBy?: string;
  /**
   * True if the payloads, the metadata and the error's message are empty, because the caller may not
   * send this command.
   */
  readonly redacted: boolean;
}

/** A command together with the handler's input. */
export interface StoredCommand extends Command {
  readonly value: any;
  readonly contentType: string;
  readonly metadata: Texts;
}

/** The result of {@link Commands.send}. */
export interface StoredCommands {
  /** The stored command, if the request named a single device. */
  readonly command?: Command;
  /** The key that all of the commands share. */
  readonly key: string;
  /** The number of commands. */
  readonly count: number;
  /**
   * The number of devices that got no command, because their queue is full or a different command
   * has the same key.
   */
  readonly refused: number;
  /** The registry index at which the commands were stored. Can be passed as `minIndex`. */
  readonly index: string;
}

/** The result of {@link Commands.count}. */
export interface CommandCounts {
  readonly queued: number;
  readonly sent: number;
  readonly running: number;
  readonly succeeded: number;
  readonly failed: number;
  readonly expired: number;
  readonly cancelled: number;
  /** The unfinished commands that are in flight or whose device is connected. */
  readonly active: number;
  /**
   * The commands that may have run but have no reply, plus the expired ones whose device is
   * connected.
   */
  readonly unanswered: number;
  /** The registry index that the counts reflect. */
  readonly index: string;
}

/** The result of {@link Commands.cancelAll}. */
export interface CancelledCommands {
  /**
   * The number of commands that the request cancelled. After a lost response, this counts only what
   * the retry cancelled.
   */
  readonly cancelled: number;
  /** The number of commands with the key that the caller may cancel, including ended ones. */
  readonly count: number;
  /** The number of commands that had been sent, and are left to finish. */
  readonly running: number;
  /** The registry index of the last cancellation. Can be passed as `minIndex`. */
  readonly index: string;
}

/**
 * Rollouts: device commands that the cluster delivers to a group in waves. Failed requests reject with
 * a {@link CallError}. A client's reads include its own changes, whichever node they reach.
 */
export interface Rollouts {
  /**
   * Stores a rollout, which the cluster then runs without this client. It is safe to repeat.
   *
   * @param value The handler's argument, encoded as for a call. At most 64 KiB.
   */
  start(group: string, action: string, value: unknown, options: RolloutOptions): Promise<StartedRollout>;
  /** Returns a rollout's progress. */
  get(id: string, options?: RolloutReadOptions): Promise<Rollout>;
  /** Returns the matching rollouts, newest first. */
  list(filter?: RolloutReadOptions & { group?: string; key?: string }): Promise<Rollout[]>;
  /**
   * Resolves once the rollout has passed, paused or ended, or its sender is revoked. Check its
   * `state`, because a pause is not an error. `signal` ends only the wait, not the rollout.
   *
   * The wait survives restarts of the nodes. It rejects if no node has responded for five minutes, or
   * at first for the client's `timeout`.
   */
  wait(id: string, options?: RolloutReadOptions): Promise<Rollout>;
  /**
   * Yields the rollout and its changes, and ends with the result of {@link Rollouts.wait}. Changes in
   * quick succession are merged.
   */
  watch(id: string, options?: RolloutReadOptions): AsyncGenerator<Rollout, void, void>;
  /**
   * Continues a paused rollout, and accepts its failures so far. After an error whose outcome is not
   * `NOT_EXECUTED`, read the rollout before you repeat this, because it may have paused again.
   *
   * @param options `retryFailed` also runs the failed commands again, including those whose outcome
   *   is unknown.
   */
  resume(id: string, options?: { retryFailed?: boolean; signal?: AbortSignal }): Promise<ResumedRollout>;
  /**
   * Cancels a rollout permanently.
   *
   * @param options `force` also stops the running handlers, which can leave their work half done.
   */
  cancel(id: string, options?: { force?: boolean; signal?: AbortSignal }): Promise<Rollout>;
}

/** The options of {@link Rollouts.start}. Either `allDevices` or `labels` is required. */
export interface RolloutOptions extends Omit<CommandOptions, 'device'> {
  /**
   * The rollout's name in its group. Starting it again adds the devices that match now, and changes
   * the waves, the failure limit and the times that you pass.
   */
  key: string;
  /** Increasing cumulative percentages of the devices, such as `[1, 10, 100]`. Defaults to one wave. */
  waves?: readonly number[];
  /** The rollout pauses if more devices fail or disappear. Defaults to 0. */
  maxFailed?: number;
  /** Replaces `maxFailed` with a percentage of the devices reached so far. */
  maxFailedPercent?: number;
  /**
   * The time after each wave in milliseconds, which its devices must outlive.
   * Defaults to two minutes; 0 disables that check.
   */
  waveWait?: number;
  /** When the first wave begins. Defaults to immediately. */
  startTime?: Date;
  /**
   * Total time for waiting and running, in milliseconds from `startTime`. Defaults to one day plus
   * the waiting times.
   */
  ttl?: number;
}

export interface RolloutReadOptions {
  /**
   * Waits until the node has applied this registry index. Pass a `revision` to read a change that
   * another client has just made.
   */
  minIndex?: string;
  signal?: AbortSignal;
}

/** `PASSED` means that every wave has passed, but some devices have no result yet. */
export type RolloutState = 'STORING' | 'SCHEDULED' | 'RUNNING' | 'PAUSED' | 'PASSED' | 'COMPLETED' | 'EXPIRED' | 'CANCELLED';

/** A snapshot of a rollout. To see its devices, pass `group` and `key` to {@link Commands.list}. */
export interface Rollout {
  readonly id: string;
  readonly group: string;
  readonly action: string;
  /** The key that the rollout's commands share. */
  readonly key: string;
  /** The identity that started the rollout. */
  readonly sender: string;
  /** True if no command is delivered because `sender` is revoked. */
  readonly senderRevoked: boolean;
  readonly state: RolloutState;
  /** False once the rollout has passed, paused or ended, or its sender is revoked. */
  readonly isInProgress: boolean;
  /** Set in the state `PAUSED`. */
  readonly pauseReason?: 'TOO_MANY_FAILURES' | 'DEVICES_LOST' | 'RESTORED';
  /** A human-readable explanation of the state. */
  readonly message: string;
  /** The cumulative percentages of the devices that the waves reach. */
  readonly waves: readonly number[];
  /** The current wave, counted from 1. */
  readonly wave: number;
  /** The failure limit, unless it is `maxFailedPercent`. */
  readonly maxFailed?: number;
  readonly maxFailedPercent?: number;
  /** The time between waves, in milliseconds. */
  readonly waveWait: number;
  readonly createTime: Date;
  /** The requested start of the first wave, if any. */
  readonly startTime?: Date;
  /** When the current wave's `waveWait` ends. Set once the wave has its results. */
  readonly waitEndTime?: Date;
  /** When the commands that have not been sent expire. */
  readonly expireTime: Date;
  /** The number of devices, which is the sum of the next seven counts. */
  readonly devices: number;
  readonly succeeded: number;
  /** Includes the commands whose outcome is unknown. */
  readonly failed: number;
  readonly running: number;
  /** The devices of the current wave that are offline or busy. */
  readonly waiting: number;
  /** The devices that are left for later waves. */
  readonly notSent: number;
  readonly expired: number;
  readonly cancelled: number;
  /** The disconnected devices that caused a pause. They also count as `succeeded` or `running`. */
  readonly lost: number;
  /** The registry index of the last change. Can be passed as `minIndex`. */
  readonly revision: string;
}

/** The result of {@link Rollouts.start}. */
export interface StartedRollout {
  readonly rollout: Rollout;
  /**
   * The number of devices that got no command, because their queue is full or a different command
   * has the same key.
   */
  readonly refused: number;
}

/** The result of {@link Rollouts.resume}. */
export interface ResumedRollout {
  readonly rollout: Rollout;
  /** The number of failed commands that were replaced with new ones. */
  readonly retried: number;
}

export interface EventOptions {
  /** Selects only devices in this group. */
  group?: string;
  /** Selects only devices that have all of these labels. */
  labels?: TextsInput;
  /** Selects one topic, or all topics with a prefix if it ends with `*`. */
  topic?: string;
  /**
   * Subscribers with the same queue, group and topic share the events: each event is delivered to
   * one of them.
   */
  queue?: string;
  /**
   * Timeout for connecting and for each reconnection, in milliseconds. Defaults to the client's.
   */
  timeout?: number;
  signal?: AbortSignal;
  /** The namespace of the devices. Defaults to the client's. */
  namespace?: string;
  /**
   * Called during iteration as soon as events are known to be missing, with their number, or with
   * `undefined` after a gap of unknown size. The loop awaits the result, and throws if this fails.
   * By default, `console.warn` logs the notice unless it arrives with an event.
   */
  onMissed?: (count: number | undefined) => unknown;
}

export interface Events extends AsyncIterable<DeviceEvent> {
  /** Resolves once a node has accepted the subscription, so that later events are not missed. */
  ready(): Promise<void>;
}

/** An event that a device emitted, or a notification that it connected or disconnected. */
export interface DeviceEvent<Value = any> {
  readonly deviceId: string;
  /** The topics `rollcall.connected` and `rollcall.disconnected` are published by nodes. */
  readonly topic: string;
  readonly value: Value;
  readonly contentType: string;
  /** The user properties of an MQTT 5 message, if it has any. */
  readonly metadata?: Readonly<Record<string, string>>;
  /** When the device's node received the event. */
  readonly time: Date;
  readonly node: string;
  readonly epoch: string;
  readonly groups: readonly string[];
  /** For `rollcall.disconnected`, the disconnect reason, such as `CLOSED`. */
  readonly reason?: string;
  /** The number of events dropped before this one, because of a full buffer or a device's rate limit. */
  readonly lost: number;
  /** True if an unknown number of earlier events may be missing, because a connection or a node failed. */
  readonly isAfterGap: boolean;
}

/** Whether the device ran a failed call. Only `NOT_EXECUTED` is always safe to retry. */
export type Outcome = 'NOT_EXECUTED' | 'UNKNOWN' | 'EXECUTED';

/** A failed call or request. Only clients create instances. */
export class CallError extends Error {
  private constructor();
  /**
   * The machine-readable reason, such as `NO_DEVICE` or `DEVICE_ERROR`. Empty if none was reported,
   * as for a connection error.
   */
  readonly reason: string;
  readonly outcome: Outcome;
  /** With `DEVICE_ERROR` or `REJECTED`, the handler's name for the error, if any. */
  readonly errorCode: string | undefined;
  /** The suggested delay before a retry, in milliseconds. */
  readonly retryAfter: number | undefined;
  readonly deviceId: string | undefined;
  /** The node on which the call failed. */
  readonly node: string | undefined;
  /** The stage at which the call timed out: `queue`, `forward`, `write` or `device`. */
  readonly stage: string | undefined;
  /** The bytes of a reply that does not match its media type. */
  readonly payload: Uint8Array | undefined;
}
