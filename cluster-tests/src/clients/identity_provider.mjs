// Runs `oidc-provider` with the public client `rollcall`, and prints its URL. Tests control it by
// posting JSON to /control/COMMAND. The pages are replaced, because the defaults load remote fonts.
//
// Usage: node identity_provider.mjs NODE_MODULES
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const library = `${process.argv[2]}/oidc-provider/lib`;
const { default: Provider } = await import(`${library}/index.js`);
const { createMemoryAdapter } = await import(`${library}/adapters/memory_adapter.js`);

const settings = {
  redirect_uri: 'http://127.0.0.1/console/',
  lifetime_s: 3_600,
  // Nodes accept a token for 30 s after its expiry. A late clock shortens the wait for a rejection.
  clock_lag_s: 0,
  // If set, every refresh fails with this error code.
  refresh_error: '',
  // Whether a refresh yields an ID token only if it names its scopes.
  needs_scope: false,
  // `down` drops connections, `failing` returns 503, and `slow` holds requests until the mode changes.
  mode: 'up',
};
const counts = { refreshed: 0, refused: 0, revoked: 0, disturbed: 0 };
const realNow = Date.now;
Date.now = () => realNow() - settings.clock_lag_s * 1_000;

const server = createServer((request, response) => serve(request, response).catch((error) => {
  response.writeHead(500).end(error.stack);
}));
await once(server.listen(0, '127.0.0.1'), 'listening');
const issuer = `http://127.0.0.1:${server.address().port}`;

const newKey = () => generateKeyPairSync('ec', { namedCurve: 'P-256' }).privateKey.export({ format: 'jwk' });
const cookies = { keys: [randomUUID()] };
let adapter = createMemoryAdapter();
let key = newKey();
let provider = createProvider();
console.log(`listening on ${issuer}`);

function createProvider() {
  const page = (context, form = '') => void (context.body = `<!doctype html><main>${form}</main>`);
  const created = new Provider(issuer, {
    adapter,
    cookies,
    jwks: { keys: [key] },
    clients: [{
      client_id: 'rollcall',
      token_endpoint_auth_method: 'none',
      id_token_signed_response_alg: 'ES256',
      grant_types: ['authorization_code', 'refresh_token', 'urn:ietf:params:oauth:grant-type:device_code'],
      redirect_uris: [settings.redirect_uri],
    }],
    claims: { email: ['email'] },
    conformIdTokenClaims: false,
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, email: `${sub}@example.com` }) }),
    clientBasedCORS: (_, origin) => origin === new URL(settings.redirect_uri).origin,
    renderError: (context, error) => void (context.body = error),
    ttl: { IdToken: settings.lifetime_s },
    features: {
      devInteractions: { enabled: false },
      revocation: { enabled: true },
      deviceFlow: { enabled: true, userCodeInputSource: page, userCodeConfirmSource: page, successSource: page },
    },
  });
  const isRefresh = (context) => Number(context.oidc.params?.grant_type === 'refresh_token');
  created.on('grant.success', (context) => (counts.refreshed += isRefresh(context)));
  created.on('grant.error', (context) => (counts.refused += isRefresh(context)));
  created.on('grant.revoked', () => counts.revoked++);
  created.on('server_error', (_, error) => console.error(error));
  created.use(async (context, next) => {
    await next();
    // Clients would otherwise poll every 5 s.
    if (context.body?.device_code) context.body.interval = 1;
    const { grant_type: grant, scope } = context.oidc?.params ?? {};
    if (settings.needs_scope && grant === 'refresh_token' && !scope) delete context.body.id_token;
    if (settings.refresh_error && grant === 'refresh_token') {
      Object.assign(context, { status: 400, body: { error: settings.refresh_error } });
    }
  });
  return created;
}

/** Asks who the user is, and then consents to all scopes. */
async function interact(request, response, user) {
  const { params, session } = await provider.interactionDetails(request, response);
  const accountId = user ?? session?.accountId;
  if (accountId === undefined) {
    const form = '<form><button name="user" value="operator">Approve</button><button name="user">Deny</button></form>';
    return response.setHeader('content-type', 'text/html').end(`<!doctype html><main>${form}</main>`);
  }
  if (!accountId) return provider.interactionFinished(request, response, { error: 'access_denied' });
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

/** Follows the pages of the device flow from `url`, as a browser would. */
async function decide({ url, user }) {
  const jar = new Map();
  for (let body; ;) {
    const headers = { cookie: [...jar.values()].join('; ') };
    const response = await fetch(url, { method: body ? 'POST' : 'GET', body, headers, redirect: 'manual' });
    for (const cookie of response.headers.getSetCookie()) jar.set(cookie.split('=')[0], cookie.split(';')[0]);
    const text = await response.text();
    const fields = [...text.matchAll(/name="(\w+)" value="([^"]*)"/g)].map(([, name, value]) => [name, value]);
    body = fields.length ? new URLSearchParams(fields) : undefined;
    if (response.headers.has('location')) url = new URL(`${response.headers.get('location')}?user=${user}`, issuer);
    else if (!body?.has('user_code')) return;
  }
}

const commands = {
  decide,
  counts: () => {},
  set(changes) {
    Object.assign(settings, changes);
    provider = createProvider();
  },
  replace_key() {
    key = newKey();
    provider = createProvider();
  },
  end_sessions() {
    adapter = createMemoryAdapter();
    provider = createProvider();
  },
};

async function serve(request, response) {
  const { pathname, searchParams } = new URL(request.url, issuer);
  const [, section, command] = pathname.split('/');
  if (section === 'control') {
    await commands[command](await json(request));
    return response.end(JSON.stringify(counts));
  }
  if (settings.mode !== 'up' && request.method === 'POST') counts.disturbed++;
  while (settings.mode === 'slow') await sleep(20);
  if (settings.mode === 'down') return request.socket.destroy();
  if (settings.mode === 'failing') return response.writeHead(503).end();
  if (section === 'interaction') return interact(request, response, searchParams.get('user'));
  return provider.callback()(request, response);
}
