// A minimal virtual DOM. Patching only what changed preserves focus, selection and scrolling.
// Strings are never parsed as HTML, and every handled event triggers a redraw.

const SVG = 'http://www.w3.org/2000/svg';

/** The item that each element was rendered from. @type {WeakMap<Node, Item>} */
const made = new WeakMap();

/** Describes an element: `h('p.hint', { title }, 'text')`. @type {H} */
export const h = (name, /** @type {any[]} */ ...children) => {
  const [tag, ...classes] = name.split('.');
  const hasProps = children[0]?.constructor === Object && !children[0].tag;
  const props = hasProps ? children.shift() : {};
  if (classes[0]) props.class = `${classes.join(' ')} ${props.class || ''}`;
  return { tag, props, children: children.flat(9) };
};

/** Updates the children of `parent` to match `wanted`. @param {Element} parent @param {Child[]} wanted */
function patch(parent, wanted) {
  const former = new Map([...parent.childNodes].map((node, at) => [made.get(node)?.props.key ?? at, node]));
  const nodes = wanted.map((item, at) => {
    const isItem = item instanceof Object;
    const key = (isItem && item.props.key) || at;
    const old = former.get(key);
    const node = isItem ? element(parent, item, old) : text(item, old);
    if (node === old) former.delete(key);
    return node;
  });
  // Remove first, so that the remaining nodes need not move.
  former.forEach((node) => node.remove());
  nodes.forEach((node, at) => node === parent.childNodes[at] || parent.insertBefore(node, parent.childNodes[at]));
}

/** @param {Child} value @param {ChildNode} [old] */
function text(value, old) {
  const data = value || value === 0 ? String(value) : '';
  if (!(old instanceof Text)) return new Text(data);
  if (old.data !== data) old.data = data;
  return old;
}

/** @param {Element} parent @param {Item} item @param {ChildNode} [old] */
function element(parent, item, old) {
  let former = old && made.get(old);
  let node = /** @type {any} */ (old);
  if (former?.tag !== item.tag) {
    former = undefined;
    node = document.createElementNS(item.tag === 'svg' ? SVG : parent.namespaceURI, item.tag);
  }
  made.set(node, item);
  patch(node, item.children);
  for (const name in { ...former?.props, ...item.props }) {
    const value = /** @type {any} */ (item.props[name]);
    if (value === former?.props[name] || name === 'key') continue;
    if (name === 'style') Object.assign(node.style, value);
    // Do not overwrite what the user is typing.
    else if (name === 'value') document.activeElement === node || (node.value = value);
    else if (name.startsWith('on')) node[name] = (/** @type {Event} */ event) => {
        // Prevent forms from navigating.
        if (event.type === 'submit') event.preventDefault();
        value(event);
        redraw();
      };
    else if (value || value === 0) node.setAttribute(name, value === true ? '' : value);
    else node.removeAttribute(name);
  }
  return node;
}

let isWaiting = false;
/** @type {() => Children[]} */
let view = () => [];

/** Schedules at most one render per frame. @param {typeof view} [next] replaces the current view */
export function redraw(next) {
  view = next ?? view;
  if (isWaiting) return;
  isWaiting = true;
  requestAnimationFrame(() => {
    isWaiting = false;
    patch(document.body, /** @type {Child[]} */ (view().flat(9)));
  });
}
