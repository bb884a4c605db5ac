// Polls API methods while the page is visible, if the user has permission.
import { ask, pause } from './api.js';
import { redraw } from './dom.js';
import { can } from './me.js';

/** @type {ReadLive} */
export function live(ms, signal, method, request) {
  /** @type {Live<any>} */
  const live = {
    at: 0,
    async again() {
      await ask(method, request).then((value) => Object.assign(live, { value, error: undefined, at: Date.now() }), (error) => (live.error = error));
      redraw();
    },
  };
  (async () => {
    for (; can(method) && !signal?.aborted && live.error?.status !== 401; await pause(ms)) await live.again();
  })();
  return live;
}

/** Shared by all pages. */
export const cluster = live(3_000, undefined, 'GetCluster');
export const nodes = live(3_000, undefined, 'ListNodes', { page_size: 1_000 });
