// Keeps each accepted event until a node has acknowledged it.
//
// If a connection is lost, its unacknowledged events are in doubt. A node that resumes the session
// names the first one that is missing, and the rest are sent again. In any other case, sending them
// could duplicate them, so they are replaced by a gap notice. The notice is kept like an event.
/** @import { Event } from '../wire/frames.js' */
/** @import { Connection } from './connection.js' */
import { EVENT_ACK_BYTES, EVENT_OVERHEAD_BYTES, KEPT_EVENT_BYTES } from '../limits.js';

/** @param {Event} event */
const sizeOf = (event) => EVENT_OVERHEAD_BYTES + (event.payload?.length ?? 0);

export class KeptEvents {
  #lastNumber = 0;
  #bytes = 0;
  /**
   * The events in the order of sending. `ack` numbers the `Ack` of their connection that covers them.
   * @type {{ event: Event, connection: Connection, ack: number }[]}
   */
  #sent = [];
  /** The connection of the newest session, which is the only one that can be resumed. @type {Connection | undefined} */
  #newest;
  #hasGap = false;

  /**
   * Sends a new event. Returns false if there is no capacity for it.
   * @param {Connection} connection
   * @param {Event} event
   */
  emit(connection, event) {
    if (this.#bytes + sizeOf(event) > KEPT_EVENT_BYTES || !connection.hasRoomForEvents) return false;
    // The program may reuse its buffer.
    this.#send(connection, { ...event, payload: new Uint8Array(event.payload ?? []) });
    return true;
  }

  /** Requests an acknowledgement if events are waiting for one. @param {Connection} connection */
  heartbeat(connection) {
    if (this.#sent.some((kept) => kept.connection === connection)) connection.acks.request();
  }

  /** Releases the events that an `Ack` has covered. @param {Connection} connection */
  acknowledged(connection) {
    this.#remove((kept) => kept.connection === connection && kept.ack <= connection.acks.received);
    if (this.#bytes > EVENT_ACK_BYTES) this.heartbeat(connection);
  }

  /**
   * Handles the end of a connection.
   * @param {Connection} connection
   * @param {Connection | undefined} remaining the connection that now carries events
   */
  lost(connection, remaining) {
    if (connection === this.#newest) return;
    if (this.#remove((kept) => kept.connection === connection).length) this.#hasGap = true;
    if (remaining) this.#reportGap(remaining);
  }

  /**
   * Handles the first `Attached` of a connection.
   * @param {Connection} connection
   * @param {number} nextEvent
   */
  attached(connection, nextEvent) {
    const inDoubt = this.#remove((kept) => kept.connection.isClosed || (nextEvent > 0 && kept.connection === this.#newest));
    this.#newest = connection;
    this.#hasGap ||= !nextEvent && inDoubt.length > 0;
    this.#reportGap(connection);
    for (const { event } of inDoubt) if (nextEvent && (event.number ?? 0) >= nextEvent) this.#send(connection, event);
  }

  /** @param {Connection} connection */
  #reportGap(connection) {
    if (this.#hasGap) this.#send(connection, { gap: true });
    this.#hasGap = false;
  }

  /**
   * @param {Connection} connection
   * @param {Event} content
   */
  #send(connection, content) {
    const event = { ...content, number: ++this.#lastNumber };
    this.#sent.push({ event, connection, ack: connection.acks.requests + 1 });
    this.#bytes += sizeOf(event);
    // If the write fails, the connection is lost and the event is in doubt.
    connection.emit(event);
    if (this.#bytes > EVENT_ACK_BYTES) connection.acks.request();
  }

  /** @param {(kept: { connection: Connection, ack: number }) => boolean} matches */
  #remove(matches) {
    const removed = this.#sent.filter(matches);
    this.#sent = this.#sent.filter((kept) => !matches(kept));
    for (const { event } of removed) this.#bytes -= sizeOf(event);
    return removed;
  }
}
