// Tracks a device's state and reports changes to the application.
/** @import { DeviceState } from '../../index.js' */
import { callGuarded } from '../errors.js';

export class States {
  /** @type {DeviceState} */
  current = { name: 'connecting' };
  #onState;
  /**
   * Callbacks that receive each state until they return true.
   * @type {((state: DeviceState) => boolean)[]}
   */
  #watchers = [];

  /** @param {((state: DeviceState) => void) | undefined} onState */
  constructor(onState) {
    this.#onState = onState;
  }

  /** @param {DeviceState} state */
  report(state) {
    const previous = this.current;
    this.current = state;
    this.#watchers = this.#watchers.filter((watcher) => !watcher(state));
    const onState = this.#onState;
    // Deferred, so that the callback cannot re-enter the device in the middle of a transition.
    if (onState) queueMicrotask(() => void callGuarded('onState', () => onState(state)));
    // Without a callback, log why the device is disconnected, but do not repeat the same reason.
    else if ('why' in state && !('why' in previous && previous.why === state.why)) console.warn(`rollcall: ${state.name}: ${state.why}`);
  }

  /**
   * Resolves with the state once it has one of `names`.
   * @param {DeviceState['name'][]} names
   */
  reaches(...names) {
    return new Promise((/** @type {(state: DeviceState) => void} */ resolve) => {
      const watcher = (/** @type {DeviceState} */ state) => {
        const isReached = names.includes(state.name);
        if (isReached) resolve(state);
        return isReached;
      };
      if (!watcher(this.current)) this.#watchers.push(watcher);
    });
  }
}
