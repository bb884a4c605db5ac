// Requests to an OpenID Connect provider: the authorization code flow with PKCE, refresh and
// revocation. This module is loaded on demand, because its library is large.
import * as oauth from '../vendor/oauth4webapi/index.js';

/** Generous, because abandoning a renewal that the provider then completes loses the refresh token. */
const TIMEOUT_MS = 20_000;
const TEMPORARY_ERRORS = ['temporarily_unavailable', 'server_error', 'slow_down'];
/** The console's own URL, including the path prefix of any proxy. */
const REDIRECT_URI = new URL('.', document.baseURI).href;

/** @param {Issuer} issuer @returns {[oauth.AuthorizationServer, oauth.Client]} */
const parties = (issuer) => [
  {
    issuer: issuer.issuer,
    token_endpoint: issuer.tokenEndpoint,
    revocation_endpoint: issuer.revocationEndpoint,
    id_token_signing_alg_values_supported: ['EdDSA', 'ES256', 'RS256'],
  },
  // The node checks a token's validity period, so the browser's clock may be wrong.
  { client_id: issuer.clientId, [oauth.clockTolerance]: Number.MAX_SAFE_INTEGER },
];

const isLoopback = (url = '') => /^http:\/\/(localhost|127\.[\d.]+|\[::1\])(:\d+)?$/.test(new URL(url).origin);

const optionsFor = (endpoint = '') =>
  ({ signal: AbortSignal.timeout(TIMEOUT_MS), [oauth.allowInsecureRequests]: isLoopback(endpoint) });

/**
 * Creates the URL of the provider's sign-in page, and the secrets that verify its response.
 * @param {Issuer} issuer
 * @param {string} [prompt]
 * @returns {Promise<{ url: URL, secrets: SignInSecrets }>}
 */
export async function authorizationRequest(issuer, prompt) {
  const url = new URL(issuer.authorizationEndpoint ?? '');
  if (url.protocol !== 'https:' && !isLoopback(url.href)) throw new Error(`${url} must use https://`);
  const secrets = {
    state: oauth.generateRandomState(),
    nonce: oauth.generateRandomNonce(),
    verifier: oauth.generateRandomCodeVerifier(),
  };
  const query = {
    response_type: 'code',
    client_id: issuer.clientId,
    redirect_uri: REDIRECT_URI,
    scope: issuer.scopes.join(' '),
    state: secrets.state,
    nonce: secrets.nonce,
    code_challenge: await oauth.calculatePKCECodeChallenge(secrets.verifier),
    code_challenge_method: 'S256',
    ...(prompt && { prompt }),
  };
  for (const [name, value] of Object.entries(query)) url.searchParams.set(name, value);
  return { url, secrets };
}

/**
 * Exchanges the code in the provider's `callback` for tokens.
 * @param {Issuer} issuer
 * @param {SignInSecrets} secrets
 * @param {URLSearchParams} callback
 */
export async function redeem(issuer, { state, nonce, verifier }, callback) {
  const [server, client] = parties(issuer);
  try {
    const code = oauth.validateAuthResponse(server, client, callback, state);
    const response = await oauth.authorizationCodeGrantRequest(
      server, client, oauth.None(), code, REDIRECT_URI, verifier, optionsFor(issuer.tokenEndpoint),
    );
    return tokensOf(await oauth.processAuthorizationCodeResponse(server, client, response, { expectedNonce: nonce }));
  } catch (error) {
    throw explain(issuer, error);
  }
}

/**
 * Returns new tokens, or nothing if the sign-in has ended. After an error, it may be called again.
 * @param {Issuer} issuer
 * @param {string} refreshToken
 * @param {{ scope: string }} [additionalParameters]
 * @returns {Promise<Tokens | undefined>}
 */
export async function refresh(issuer, refreshToken, additionalParameters) {
  const [server, client] = parties(issuer);
  try {
    const response = await oauth.refreshTokenGrantRequest(
      server, client, oauth.None(), refreshToken, { ...optionsFor(issuer.tokenEndpoint), additionalParameters },
    );
    const result = await oauth.processRefreshTokenResponse(server, client, response);
    // Providers that do not rotate refresh tokens may omit them.
    const next = result.refresh_token ?? refreshToken;
    if (result.id_token) return { ...tokensOf(result), refreshToken: next };
    // Some providers renew the ID token only if the request names its scopes. They are not sent at
    // first, because others refuse a scope that the user has not granted.
    return additionalParameters ? undefined : refresh(issuer, next, { scope: issuer.scopes.join(' ') });
  } catch (error) {
    if (endsSignIn(error)) return undefined;
    throw explain(issuer, error);
  }
}

/**
 * Whether a refresh token is of no further use after `error`. Providers use many codes besides
 * `invalid_grant` for that, such as `interaction_required`, `access_denied` and `invalid_request`.
 * @param {unknown} error
 */
function endsSignIn(error) {
  if (error instanceof oauth.WWWAuthenticateChallengeError) return error.status === 400 || error.status === 401;
  return error instanceof oauth.ResponseBodyError && error.status !== 429 && !TEMPORARY_ERRORS.includes(error.error);
}

/**
 * Sends a revocation request that outlives the page, and does not wait for its response.
 * @param {Issuer} issuer
 * @param {string} refreshToken
 */
export async function revoke(issuer, refreshToken) {
  if (!issuer.revocationEndpoint) return;
  await oauth.revocationRequest(...parties(issuer), oauth.None(), refreshToken, {
    ...optionsFor(issuer.revocationEndpoint),
    [oauth.customFetch]: async (url, request) => {
      fetch(url, { ...request, keepalive: true }).catch(() => {});
      return new Response();
    },
  });
}

/** @param {oauth.TokenEndpointResponse} result a response with an ID token @returns {Tokens} */
function tokensOf(result) {
  const { exp, iat } = /** @type {oauth.IDToken} */ (oauth.getValidatedIdTokenClaims(result));
  // Entra ID backdates `iat` by five minutes, so the lifetime starts now, unless the new token has
  // already expired by the browser's clock, which must then be wrong.
  const now = Date.now() / 1_000;
  const start = now < exp ? Math.max(iat, now) : iat;
  return {
    idToken: String(result.id_token),
    refreshToken: result.refresh_token,
    receivedAt: Date.now(),
    lifetimeMs: (exp - start) * 1_000,
  };
}

/** @param {Issuer} issuer @param {unknown} cause */
function explain(issuer, cause) {
  let problem = `is not responding, or does not allow requests from ${location.origin}`;
  if (cause instanceof oauth.ResponseBodyError || cause instanceof oauth.AuthorizationResponseError) {
    problem = `refused the request: ${[cause.error, cause.error_description].filter(Boolean).join(': ')}`;
  } else if (cause instanceof oauth.WWWAuthenticateChallengeError) {
    problem = `rejected the client ${issuer.clientId}, which must be a public client`;
  } else if (cause instanceof oauth.OperationProcessingError || cause instanceof oauth.UnsupportedOperationError) {
    problem = cause.cause instanceof Response && !cause.cause.ok
      ? `returned HTTP ${cause.cause.status}`
      : `sent an invalid response: ${cause.message}`;
  }
  return new Error(`the identity provider ${issuer.name} ${problem}`, { cause });
}
