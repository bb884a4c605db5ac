// Hash routing, so that links and history work: `#/devices/phone-1?namespace=shop`.

/** @returns {Place} */
export function place() {
  const [path, query] = location.hash.slice(2).split('?');
  return { path: path.split('/').map(decodeURIComponent), params: new URLSearchParams(query) };
}

/** The current namespace; empty for the default. */
export const namespace = () => place().params.get('namespace') ?? '';

/** Builds `devices/phone-1?q=site`, omitting empty values. @param {string[]} path @param {Record<string, string | undefined>} values */
export function address(path, values) {
  const query = new URLSearchParams(/** @type {[string, string][]} */ (Object.entries(values).filter(([, value]) => value)));
  return path.map(encodeURIComponent).join('/') + (query.size ? `?${query}` : '');
}

/** Builds a link within the current namespace. @param {string[]} path @param {Record<string, string | undefined>} [params] */
export const link = (path, params) => `#/${address(path, { namespace: namespace(), ...params })}`;
