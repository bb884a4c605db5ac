// Browsers do not report why a WebSocket failed to connect, so error messages list likely causes.

const LOCAL = /^(localhost|\[.*|127\..*|10\..*|192\.168\..*|172\.(1[6-9]|2\d|3[01])\..*|169\.254\..*|.*\.(local|localhost))$/;

/**
 * Returns the likely causes as a suffix for an error message, or an empty string outside browsers.
 * @param {string} url
 * @param {{ protocol: string, hostname: string }} [page]
 */
export function usualCauses(url, page = globalThis.location) {
  if (!page) return '';
  const { protocol, hostname } = new URL(url);
  const causes = ['the node cannot be reached', "the page's Content-Security-Policy does not allow the address (connect-src)"];
  if (protocol === 'wss:' || protocol === 'https:') causes.push("the node's certificate is not trusted");
  if ((protocol === 'ws:' || protocol === 'http:') && page.protocol === 'https:') causes.push('a page on https: may open only wss: addresses');
  if (LOCAL.test(hostname) && !LOCAL.test(page.hostname)) {
    causes.push('the browser requires permission for a public page to connect to a local address');
  }
  return `. The browser does not report the reason; likely causes: ${causes.join('; ')}`;
}
