// Selects the node to dial next. Nodes are tried in rounds: addresses that a node recommended, then
// the node of the last successful attach, then the others from a random offset. Only the first
// round keeps the configured order.
import { ATTACH_PATH, baseUrls, parseUrl } from '../addresses.js';
import { DIAL_TIMEOUT, DIAL_TIMEOUT_MAX, LEARNED_SERVERS, SUSPECT_DIAL_EXTENSION, SUSPECT_DIAL_TIMEOUT } from '../limits.js';

/** The configured and learned device ports, as WebSocket URLs. */
export class Servers {
  /** @type {string[]} */
  #own;
  /** @type {string[]} */
  #learned = [];
  #canLearn;
  #hasLearned = false;
  /** The servers that have not been tried in this round. @type {string[]} */
  #round = [];
  #rounds = 0;
  #good = '';
  #avoided = '';
  #silent = '';
  /** The number of dials that have timed out since the last attach. */
  #timeouts = 0;
  #dialDuration = 0;

  /**
   * @param {unknown} urls
   * @param {boolean} canLearn whether to use addresses that nodes advertise; false in a web page,
   *   whose Content-Security-Policy and local network permissions cover only the configured
   *   addresses
   */
  constructor(urls, canLearn) {
    this.#own = baseUrls(urls, ['wss', 'ws', 'https', 'http']).map((url) => url.replace(/^http/, 'ws') + ATTACH_PATH);
    this.#canLearn = canLearn;
  }

  get configured() {
    return this.#own;
  }

  /** The number of configured and learned servers. */
  get size() {
    return this.#own.length + this.#learned.length;
  }

  /** Returns the next server to dial. */
  next(random = Math.random()) {
    if (!this.#round.length) this.#fill(random);
    return /** @type {string} */ (this.#round.shift());
  }

  /**
   * Records an attach. `url` is dialled first after a disconnect, because it may still hold the
   * session.
   * @param {string} url
   */
  good(url) {
    this.#good = url;
    this.#timeouts = 0;
    this.#avoided = this.#silent = '';
    this.#round = [];
  }

  /**
   * Records a heartbeat timeout. `url` keeps its position, because only the network may have
   * failed.
   * @param {string} url
   */
  heartbeatTimedOut(url) {
    this.#silent = url;
  }

  /** Records how long a successful dial took. @param {number} duration */
  dialled(duration) {
    this.#dialDuration = Math.min(duration, SUSPECT_DIAL_EXTENSION);
  }

  /** Records a dial that timed out. */
  dialTimedOut() {
    this.#timeouts += 1;
  }

  /**
   * Returns the timeout for the next dial, which is short if `url` may be down and there are
   * alternatives. It is short only once per heartbeat timeout, because `url` may be the only
   * reachable server, over a slow network.
   * @param {string} url
   */
  timeout(url) {
    // The network is to blame only once every server has timed out.
    if (url !== this.#silent) return Math.min(DIAL_TIMEOUT * 2 ** Math.floor(this.#timeouts / this.size), DIAL_TIMEOUT_MAX);
    this.#silent = '';
    return this.size > 1 ? SUSPECT_DIAL_TIMEOUT + this.#dialDuration : DIAL_TIMEOUT;
  }

  /**
   * Moves a server that is not accepting connections to the end of the next round.
   * @param {string} url
   */
  avoid(url) {
    this.#avoided = url;
    this.#round = [];
  }

  /**
   * Puts addresses that a node recommended, best first, at the front of the current round.
   * @param {readonly string[]} addrs
   */
  prefer(addrs, random = Math.random()) {
    const urls = this.#urls(addrs);
    if (!urls.length) return;
    this.#fill(random);
    this.#round = [...new Set([...urls, ...this.#round])];
  }

  /**
   * Replaces the learned addresses with those that a node advertised.
   * @param {readonly string[]} addrs
   */
  learn(addrs) {
    this.#learned = this.#urls(addrs).filter((url) => !this.#own.includes(url));
    this.#hasLearned = true;
  }

  /**
   * Adds the addresses that an earlier process learned to the end of the current round, unless a
   * node has advertised newer ones. A random offset spreads the devices over them.
   * @param {readonly string[]} addrs
   */
  restore(addrs, random = Math.random()) {
    if (this.#hasLearned) return;
    const start = Math.floor(random * addrs.length);
    this.learn([...addrs.slice(start), ...addrs.slice(0, start)]);
    if (this.#rounds) this.#round.push(...this.#learned);
  }

  /**
   * Converts advertised addresses to URLs. They use the configured scheme, so a node cannot
   * downgrade TLS.
   * @param {readonly string[]} addrs
   */
  #urls(addrs) {
    const { protocol } = new URL(this.#own[0]);
    const known = new Map(this.#own.map((url) => [new URL(url).host, url]));
    return addrs.slice(0, LEARNED_SERVERS).flatMap((addr) => {
      const host = addr.trim().replace(/^https?:\/\//, '');
      const url = known.get(host) ?? (this.#canLearn && parseUrl(`${protocol}//${host}`) && `${protocol}//${host}${ATTACH_PATH}`);
      return url ? [url] : [];
    });
  }

  /** Starts a new round. @param {number} random */
  #fill(random) {
    const all = [...this.#own, ...this.#learned];
    const start = this.#rounds++ ? Math.floor(random * all.length) % all.length : 0;
    const rank = (/** @type {string} */ url) => (url === this.#avoided ? 2 : url === this.#good ? 0 : 1);
    this.#round = [...all.slice(start), ...all.slice(0, start)].sort((one, other) => rank(one) - rank(other));
  }
}
