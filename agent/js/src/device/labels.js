// The labels of a device, which are sent in `Attach` and `Update` frames.
/** @import { Texts } from '../../index.js' */
import { labelsOf, name } from '../arguments.js';
import { LABELS, NAME_BYTES } from '../limits.js';
import { byteLength, isPrintable } from '../text.js';

/** The key with which selectors match the agent's name and version. */
const AGENT_LABEL = 'rollcall.agent';

export class Labels {
  /** Replaced on each change, so that a queued frame keeps the labels it was built with. @type {Readonly<Texts>} */
  current;

  /** @param {unknown} source the value of the `labels` option */
  constructor(source) {
    this.current = withinLimits(labelsOf(source) ?? {});
  }

  /**
   * Throws if the label is invalid, because a node would otherwise reject the whole device.
   * @param {unknown} key
   * @param {unknown} value
   */
  set(key, value) {
    const checked = name('the key of a label', key);
    if (checked === AGENT_LABEL) throw new TypeError(`the label "${AGENT_LABEL}" is reserved for the agent's version; use another key`);
    const labels = withinLimits({ ...this.current, ...labelsOf({ [checked]: value }) });
    // The constructor leaves this check to the node, which accepts a label that it has already stored.
    if (!isPrintable(checked + labels[checked])) throw new TypeError(`the label ${JSON.stringify(checked)} has a control character in its key or value`);
    this.current = labels;
  }

  /** @param {unknown} key */
  remove(key) {
    const checked = name('the key of a label', key);
    this.current = Object.fromEntries(Object.entries(this.current).filter(([other]) => other !== checked));
  }

  /** @param {Readonly<Texts>} labels */
  equals(labels) {
    const entries = Object.entries(this.current);
    return entries.length === Object.keys(labels).length && entries.every(([key, value]) => labels[key] === value);
  }
}

/** @param {Texts} labels */
function withinLimits(labels) {
  const entries = Object.entries(labels);
  if (entries.length > LABELS) throw new TypeError(`a device can have at most ${LABELS} labels`);
  for (const [key, value] of entries) {
    const bytes = Math.max(byteLength(key), byteLength(value));
    if (bytes > NAME_BYTES) throw new TypeError(`the key and the value of the label ${JSON.stringify(key)} must each be at most ${NAME_BYTES} bytes, not ${bytes}`);
  }
  return labels;
}
