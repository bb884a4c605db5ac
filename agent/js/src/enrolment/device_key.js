// The credentials of a device that enrols and then signs its own tokens.
//
// A new key is stored as `newKey` before it is sent, and becomes `key` once a node has accepted it,
// so an interrupted enrolment is repeated with the same key. Enrolment is a step of opening a
// connection, and so shares the device's server selection and backoff.
//
// If a node rejects the key, the next connection first tries these remedies in order: a newer key
// in the store, a corrected clock, and enrolling again, which repairs a restore from a backup. A
// key with a stored session is enrolled unchanged, so that it still matches every other backup. A
// key without one is replaced, because a node cannot report that such a key was revoked.
//
// A key that a node reports as revoked is marked in the store, and is never enrolled again. It
// stops a running device; a device that is starting may replace it, if it has a token that the
// cluster accepts for that.
/** @import { Fault } from '../device/connection.js' */
/** @import { KeyPair } from './keys.js' */
/** @import { KeyRecord, RecordStore } from './record.js' */
import { toBase64Url } from '../bytes.js';
import { INVALID, UNAUTHENTICATED } from '../device/close_codes.js';
import { describe, logError } from '../errors.js';
import { CLOCK_SKEW, RENEWAL_REPEAT, SIGNED_TOKEN_LIFE } from '../limits.js';
import { EnrolError, EnrolRoute } from './enrol_route.js';
import { generateKey, signToken } from './keys.js';
import { readEnrolmentOptions } from './options.js';
import { checkRecord } from './record.js';

/** Also matched in a node's `GoAway` message, which is all that a browser sees of a rejection. */
const REVOKED = "the device's key was revoked";
/** The names of the errors with which IndexedDB reports a temporary failure. */
const TRANSIENT = ['AbortError', 'UnknownError'];
/** File errors that pass, for example when a file system is resized or remounted at the first boot. */
const TRANSIENT_CODES = ['ENOSPC', 'EDQUOT', 'EROFS', 'EIO', 'EMFILE'];

export class DeviceKey {
  #namespace;
  #id;
  #device;
  #options;
  #route;
  #stopped = new AbortController();
  /** The record whose `key` signs tokens. @type {KeyRecord | undefined} */
  #record;
  /** How the cluster responded to the key. @type {'accepted' | 'rejected' | 'revoked'} */
  #verdict = 'accepted';
  /** Why the latest attempt to repair a rejected key failed. */
  #repairFailure = '';
  /** Settles when a revocation is stored. A concurrent write could overwrite a new key. @type {Promise<unknown> | undefined} */
  #marking;
  #hasAttached = false;
  #hasReadToken = false;
  #renewedAt = -Infinity;

  /**
   * @param {import('../../index.js').EnrolmentOptions} options
   * @param {string} namespace
   * @param {string} id
   * @param {import('../platform.js').EnrolmentPlatform} [platform]
   */
  constructor(options, namespace, id, platform) {
    this.#namespace = namespace || 'default';
    this.#id = id;
    this.#device = `${this.#namespace}/${id}`;
    this.#options = readEnrolmentOptions(options, this.#device, platform);
    this.#route = new EnrolRoute(this.#options.request, this.#stopped.signal);
  }

  /** The store for learned addresses that belongs to the key's store, if it has one. */
  get serverStore() {
    return this.#options.store.servers;
  }

  /**
   * Returns the token for a new connection to `url`, enrolling there first if necessary.
   * @param {string} url
   */
  async token(url) {
    await this.#marking;
    if (!this.#record?.key) this.#record = await this.#update(() => undefined);
    const key = this.#record?.key;
    if (!key) await this.#enrolNewKey(url);
    else if (this.#verdict !== 'accepted' && !(await this.#adoptNewerKey(key))) {
      await (this.#verdict === 'revoked' ? this.#replace(url) : this.#repair(url));
    }
    this.#verdict = 'accepted';
    return this.sign();
  }

  /**
   * Returns a token that extends the connection to `url`.
   * @param {string} url
   */
  async renew(url) {
    // A node repeats its request if it did not accept the previous token, which happens when the
    // local clock has been set since the offset was measured.
    const isRepeated = performance.now() - this.#renewedAt < RENEWAL_REPEAT;
    this.#renewedAt = performance.now();
    if (isRepeated) await this.#route.readClock(url);
    return this.sign();
  }

  /**
   * Records a session. Any session of a cluster serves as proof, so only the first one is stored.
   * @param {string} clusterId
   * @param {bigint} epoch
   * @param {Uint8Array} resumeToken
   */
  attached(clusterId, epoch, resumeToken) {
    const record = /** @type {KeyRecord} */ (this.#record);
    const session = { clusterId, epoch: String(epoch), resumeToken: toBase64Url(resumeToken) };
    this.#record = { ...record, session };
    this.#hasAttached = true;
    this.#repairFailure = '';
    if (record.session?.clusterId === clusterId) return;
    this.#update((stored) => (stored && stored.key?.publicKey === record.key?.publicKey ? { ...stored, session } : undefined))
      .catch((error) => logError("failed to store the device's session", error));
  }

  /**
   * Records that a node has rejected a connection's token, and returns the fault to act on.
   * @param {Fault} fault
   * @param {boolean} hasRevokedHeader
   * @returns {Fault}
   */
  rejected(fault, hasRevokedHeader) {
    if (hasRevokedHeader || fault.message.includes(REVOKED)) {
      this.#verdict = 'revoked';
      this.#markRevoked();
      return this.#hasAttached ? revoked() : { message: REVOKED };
    }
    this.#verdict = 'rejected';
    const detail = this.#repairFailure || fault.message;
    return { ...fault, message: `the cluster rejects the device's key, which may have been revoked or lost in a restore (${detail})` };
  }

  /** Aborts the requests in flight. */
  stop() {
    this.#stopped.abort();
  }

  #markRevoked() {
    const record = this.#record;
    if (!record?.key || record.isRevoked) return;
    this.#record = { ...record, isRevoked: true };
    this.#marking = this.#update((stored) => (stored && stored.key?.publicKey === record.key?.publicKey ? { ...stored, isRevoked: true } : undefined))
      .catch((error) => logError("failed to mark the device's key as revoked", error));
  }

  /** Returns a token that is signed with the enrolled key. */
  sign() {
    const { key, session } = /** @type {KeyRecord & { key: KeyPair }} */ (this.#record);
    return signToken(key, this.#device, Date.now() + this.#route.clockOffset + SIGNED_TOKEN_LIFE, session);
  }

  /**
   * Switches to the stored key if another process or tab has replaced `key`.
   * @param {KeyPair} key
   */
  async #adoptNewerKey(key) {
    const stored = await this.#update(() => undefined).catch(() => undefined);
    const isNewer = !!stored?.key && stored.key.publicKey !== key.publicKey;
    if (isNewer) this.#record = stored;
    return isNewer;
  }

  /**
   * Tries to enrol a rejected key again, or to replace it if it may have been revoked. If this
   * fails, the device connects with the old key, because the rejection may have come from a node
   * that had not applied the enrolment yet.
   * @param {string} url
   */
  async #repair(url) {
    const previousOffset = this.#route.clockOffset;
    await this.#route.readClock(url);
    if (Math.abs(this.#route.clockOffset - previousOffset) > CLOCK_SKEW || !this.#options.readToken) return;
    const { key, session, isRevoked } = /** @type {KeyRecord & { key: KeyPair }} */ (this.#record);
    try {
      if (session && !isRevoked) await this.#enrol(url, await this.#readToken(), key);
      else await this.#enrolNewKey(url);
      this.#repairFailure = '';
    } catch (error) {
      this.#repairFailure = error instanceof EnrolError ? error.message : describe(error);
    }
  }

  /** Replaces a revoked key. @param {string} url */
  async #replace(url) {
    if (!this.#options.readToken) throw revoked();
    await this.#enrolNewKey(url).catch((error) => {
      throw error instanceof EnrolError && error.code ? revoked(error.message) : error;
    });
  }

  /** @param {string} url */
  async #enrolNewKey(url) {
    const token = await this.#readToken();
    const previous = this.#record?.key?.publicKey;
    const generated = await generateKey(this.#options.store.needsStrings);
    // Another process or tab may have stored a key meanwhile, or even enrolled it.
    const isEnrolled = (/** @type {KeyRecord | undefined} */ record) => !!record?.key && record.key.publicKey !== previous;
    const record = await this.#update((stored) => (stored?.newKey || isEnrolled(stored) ? undefined : { device: this.#device, ...stored, newKey: generated }));
    if (isEnrolled(record)) {
      this.#record = record;
      return;
    }
    const key = record?.newKey;
    if (!key) throw this.#storeError(new Error('load() does not return what was saved'));
    await this.#enrol(url, token, key);
    const enrolled = { device: this.#device, key };
    await this.#update((stored) => (isEnrolled(stored) ? undefined : enrolled));
    this.#record = enrolled;
  }

  /**
   * @param {string} url
   * @param {string} token
   * @param {KeyPair} key
   */
  #enrol(url, token, key) {
    return this.#route.enrol(url, { token, namespace: this.#namespace, device_id: this.#id, public_key: key.publicKey });
  }

  async #readToken() {
    const { readToken, isTokenInFile, store } = this.#options;
    if (!readToken) throw new EnrolError(`${store.name} holds no enrolled key for device ${JSON.stringify(this.#device)}, and no enrolment token was given`, INVALID);
    try {
      const token = await readToken();
      this.#hasReadToken = true;
      return token;
    } catch (error) {
      // A function probably failed because of the network, and a file that was readable before may
      // be in the middle of being replaced.
      const isTemporary = !isTokenInFile || this.#hasReadToken;
      throw new EnrolError(`failed to get the enrolment token: ${messageOf(error)}`, isTemporary ? 0 : INVALID);
    }
  }

  /** @type {RecordStore['update']} */
  async #update(change) {
    try {
      const record = await this.#options.store.update(change);
      if (record) await checkRecord(record, this.#device);
      return record;
    } catch (error) {
      throw this.#storeError(error);
    }
  }

  /** @param {any} error */
  #storeError(error) {
    const isTransient = TRANSIENT.includes(error?.name) || TRANSIENT_CODES.includes(error?.code);
    return new EnrolError(`cannot keep the device's key in ${this.#options.store.name}: ${messageOf(error)}`, isTransient ? 0 : INVALID);
  }
}

/** @param {string} [detail] why a new key could not be enrolled */
function revoked(detail) {
  return new EnrolError(`${REVOKED}; start the device with a new enrolment token for its exact id${detail ? ` (${detail})` : ''}`, UNAUTHENTICATED, true);
}

/** @param {unknown} error */
const messageOf = (error) => describe(error).replace(/^(Type)?Error: /, '');
