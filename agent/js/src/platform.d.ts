// The parts of the package that differ between browsers and Node.js.
import type { WebSocketConstructor } from '../index.js';
import type { RecordStore } from './enrolment/record.js';

/** A WebSocket. Only the package's own client for Node.js has the optional members. */
export interface Socket extends InstanceType<WebSocketConstructor> {
  /** The number of bytes received so far, including parts of incomplete messages. */
  readonly bytesReceived?: number;
  /**
   * The `performance.now()` at which the incomplete incoming message started to arrive, or
   * `Infinity` between messages.
   */
  readonly incompleteSince?: number;
  /** The step that the handshake has reached, such as `the DNS lookup`, if it is known. */
  readonly step?: string;
  /** The headers of the handshake response, with lower-case names. */
  readonly responseHeaders?: Record<string, unknown>;
  /** Called when a full send buffer has emptied. */
  ondrain?: (() => void) | null;
  /** Called after a read that leaves a message incomplete, with the time at which that message began. */
  onpartial?: ((since: number) => void) | null;
  /** Writes the messages that were sent in this tick immediately. */
  flush?(): void;
  /** Replaces the timeout of the closing handshake, after `close()`. */
  destroyAfter?(ms: number): void;
  /** Sets whether the open socket prevents the process from exiting. */
  keepProcessAlive?(isKept: boolean): void;
}

/** Compresses with gzip, off the event loop if the input is large. */
export type Gzip = (data: Uint8Array) => Promise<Uint8Array>;

/** Decompresses gzip. Rejects if the data is corrupt or expands beyond `maxBytes`. */
export type Gunzip = (data: Uint8Array, maxBytes: number) => Promise<Uint8Array>;

/** Sends a POST request with `body`, or a GET request without one. */
export type HttpRequest = (url: string, body: string | undefined, signal: AbortSignal) => Promise<{ status: number; date: string; text: string }>;

export interface EnrolmentPlatform {
  /** Returns the store for the key of `device` in `directory`, or in the default directory. */
  fileStore: (directory: string | URL | undefined, device: string) => RecordStore;
  /** Returns a function that reads an enrolment token from `file`. */
  tokenReader: (file: string | URL) => () => Promise<string>;
  request: HttpRequest;
}

export interface ClientPlatform {
  /** Opens the WebSocket of a call stream. Absent if the runtime has no WebSocket. */
  openSocket?: (url: string, protocol: string, token: string) => Socket;
  /**
   * Runs `flush` at the end of this event loop iteration, or as early as possible if `isUrgent`.
   */
  schedule: (flush: () => void, isUrgent: boolean) => void;
  /** True if `fetch` may silently send a request again after its connection has broken. */
  resendsRequests?: boolean;
  /** Returns a promise if the event loop must read its sockets before a request is written. */
  catchUp?: () => Promise<void> | undefined;
  /** Returns the `dispatcher` option for the built-in `fetch`, if the default is unsuitable. */
  dispatcher?: (url: string) => object | undefined;
  gunzip?: Gunzip;
  /** The `fetch` implementation for streaming responses and long calls. */
  endlessFetch?: typeof fetch;
}
