// The URL holds the page and all of its filters, as in `#/devices?health=silent&namespace=shop`, so
// that links, reloads and the browser's history work.

function parts() {
  const [path, ...query] = location.hash.slice(2).split('?');
  return { path, query: new URLSearchParams(query.join('?')) };
}

/** The decoded segments of the current path. */
export const path = () =>
  parts().path.split('/').map((segment) => {
    try {
      return decodeURIComponent(segment);
    } catch {
      // A typed URL may contain a bare `%`.
      return segment;
    }
  });

/** @returns {Params} */
export const params = () => Object.fromEntries(parts().query);

export const param = (name = '') => parts().query.get(name) ?? '';

/** The current namespace; empty for the default. */
export const namespace = () => param('namespace');

/**
 * Builds `devices/phone-1?q=site`, omitting empty values.
 * @param {string[]} segments
 * @param {Params} values
 */
export function address(segments, values) {
  const query = new URLSearchParams(/** @type {string[][]} */ (Object.entries(values).filter(([, value]) => value)));
  return segments.map(encodeURIComponent).join('/') + (query.size ? `?${query}` : '');
}

/**
 * Links to a page, in the current namespace unless `values` names one.
 * @param {string[]} segments
 * @param {Params} [values]
 */
export function link(segments, values = {}) {
  const target = values.namespace || namespace();
  return `#/${address(segments, { ...values, namespace: target === 'default' ? '' : target })}`;
}

/**
 * Links to the current page with changed parameters, starting at its first rows.
 * @param {Params} changes
 */
export const withParams = (changes) => link(path(), { ...params(), page: '', offset: '', ...changes });

/** Changes parameters without adding a history entry. @param {Params} changes */
export const setParams = (changes) => location.replace(withParams(changes));
