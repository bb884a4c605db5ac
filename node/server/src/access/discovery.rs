//! Fetches an issuer's keys and sign-in endpoints: from a URL, through OIDC discovery, or from the
//! Kubernetes API server.

use std::{fmt, path::PathBuf};

use bytes::Bytes;
use http::{HeaderValue, Request, Uri, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use rollcall_transport::{Access, AccessFiles, Connector, HttpProxies};
use serde::{Deserialize, Serialize};
use tokio::{task::spawn_blocking, time::timeout};

use super::{jwt::usable_keys, kubernetes::ApiServer};
use crate::{
    causes::innermost,
    limits::{ACCESS_FILE_BYTES, KEYS_FETCH_TIMEOUT},
};

/// The origin of an issuer's keys or endpoints.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Source {
    /// The URL of a JSON Web Key Set.
    KeySet(String),
    /// The URL of an issuer whose discovery document names its endpoints and key set.
    Discovery(String),
    /// Like `Discovery`, for an issuer whose keys come from elsewhere.
    Endpoints(String),
    Kubernetes,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeySet(url) | Self::Discovery(url) | Self::Endpoints(url) => f.write_str(url),
            Self::Kubernetes => f.write_str("the Kubernetes API server"),
        }
    }
}

/// A source, and the CA file for verifying its server. `None` uses the system trust store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Remote {
    pub(super) source: Source,
    pub(super) ca: Option<PathBuf>,
}

/// The data that verifies an issuer's tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct IssuerKeys {
    /// A JSON Web Key Set. Empty until it has been fetched.
    pub(super) set: Bytes,
    /// The `iss` claim that Kubernetes uses. Empty for other issuers.
    pub(super) issuer: String,
}

/// The result of a fetch.
#[derive(Debug, Clone, Default)]
pub(super) struct Fetched {
    pub(super) keys: IssuerKeys,
    pub(super) endpoints: Endpoints,
    /// Why a later fetch failed, which leaves this result in use although it may be outdated.
    pub(super) failure: Option<String>,
}

/// The sign-in endpoints in a discovery document. The aliases let the key cache read its own output.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(rename_all(serialize = "camelCase"))]
#[allow(clippy::struct_field_names)]
pub(super) struct Endpoints {
    #[serde(alias = "authorizationEndpoint", skip_serializing_if = "Option::is_none")]
    pub(super) authorization_endpoint: Option<String>,
    #[serde(alias = "tokenEndpoint", skip_serializing_if = "Option::is_none")]
    pub(super) token_endpoint: Option<String>,
    #[serde(alias = "deviceAuthorizationEndpoint", skip_serializing_if = "Option::is_none")]
    pub(super) device_authorization_endpoint: Option<String>,
    #[serde(alias = "revocationEndpoint", skip_serializing_if = "Option::is_none")]
    pub(super) revocation_endpoint: Option<String>,
}

#[derive(Deserialize)]
struct Document {
    issuer: String,
    jwks_uri: String,
}

/// Parses a URL that must be HTTPS, or HTTP on loopback, for example to a sidecar proxy.
pub(super) fn check_url(url: &str) -> Result<Uri, &'static str> {
    let uri: Uri = url.parse().map_err(|_| "is malformed")?;
    let is_loopback = matches!(uri.host(), Some("localhost" | "127.0.0.1" | "[::1]"));
    match uri.scheme_str() {
        Some("https") => Ok(uri),
        Some("http") if is_loopback => Ok(uri),
        _ => Err("must use https: over plain HTTP, an attacker could substitute the keys"),
    }
}

/// Checks the URL in `field` of the discovery document of `issuer`, and returns its origin, which is
/// safe to include in a header.
pub(super) fn discovered_origin(issuer: &str, field: &str, url: &str) -> Result<String, String> {
    let origin = check_url(url).ok().and_then(|uri| {
        let scheme = uri.scheme_str().filter(|scheme| *scheme == "https" || issuer.starts_with("http:"))?;
        let authority = uri.authority()?.as_str();
        let is_plain =
            authority.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
        is_plain.then(|| format!("{scheme}://{authority}"))
    });
    origin.ok_or_else(|| format!("`{field}` in the discovery document is not a valid https URL"))
}

impl Remote {
    pub(super) async fn fetch(&self) -> Result<Fetched, String> {
        let proxies = HttpProxies::from_env();
        let result = self.fetch_through(Some(&proxies)).await;
        let is_proxied = |url| check_url(url).is_ok_and(|uri| !matches!(proxies.select(&uri), Ok(None)));
        match (result, &self.source) {
            // A `keys` URL often names an internal host, which `no_proxy` may not list.
            (Err(problem), Source::KeySet(url)) if is_proxied(url) => self
                .fetch_through(None)
                .await
                .map_err(|direct| format!("{problem}; without the proxy: {direct}")),
            (result, _) => result,
        }
    }

    async fn fetch_through(&self, proxies: Option<&HttpProxies>) -> Result<Fetched, String> {
        timeout(KEYS_FETCH_TIMEOUT, self.fetch_parts(proxies))
            .await
            .map_err(|_| "the request timed out".to_owned())?
    }

    async fn fetch_parts(&self, proxies: Option<&HttpProxies>) -> Result<Fetched, String> {
        let mut fetched = Fetched::default();
        match &self.source {
            Source::KeySet(url) => {
                fetched.keys.set = Web::new(self.ca.clone(), proxies).await?.key_set(url).await?
            }
            Source::Discovery(issuer) | Source::Endpoints(issuer) => {
                let web = Web::new(self.ca.clone(), proxies).await?;
                let (document, endpoints) = web.discover(issuer).await?;
                if document.issuer != *issuer {
                    return Err(format!(
                        "the discovery document names the issuer `{:.200}`: `issuer` must be exactly that",
                        document.issuer.escape_debug().to_string()
                    ));
                }
                fetched.endpoints = endpoints;
                if matches!(self.source, Source::Discovery(_)) {
                    discovered_origin(issuer, "jwks_uri", &document.jwks_uri)?;
                    fetched.keys.set = web.key_set(&document.jwks_uri).await?;
                }
            }
            Source::Kubernetes => {
                let server =
                    spawn_blocking(ApiServer::of_this_pod).await.map_err(|error| error.to_string())??;
                let web = Web {
                    authorization: Some(server.authorization),
                    ..Web::new(Some(server.ca), None).await?
                };
                fetched.keys.issuer = web.discover(&server.url).await?.0.issuer;
                // `jwks_uri` may name another host, which must not receive the pod's token.
                fetched.keys.set = web.key_set(&format!("{}/openid/v1/jwks", server.url)).await?;
            }
        }
        Ok(fetched)
    }
}

/// An HTTP client that follows no redirects.
struct Web {
    client: Client<Connector, Empty<Bytes>>,
    authorization: Option<HeaderValue>,
}

impl Web {
    async fn new(ca: Option<PathBuf>, proxies: Option<&HttpProxies>) -> Result<Self, String> {
        let loaded = spawn_blocking(move || Access::load(AccessFiles { ca, ..AccessFiles::default() })).await;
        let mut access = loaded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        if let Some(proxies) = proxies {
            access = access.with_proxies(proxies.clone());
        }
        let client = Client::builder(TokioExecutor::new()).build(access.connector().for_web());
        Ok(Self { client, authorization: None })
    }

    async fn discover(&self, base: &str) -> Result<(Document, Endpoints), String> {
        let url = format!("{}/.well-known/openid-configuration", base.trim_end_matches('/'));
        let body = self.get(&url).await.map_err(|problem| format!("cannot fetch {url}: {problem}"))?;
        let invalid = |error: serde_json::Error| {
            format!("{url} is not an OIDC discovery document: {:.200}", error.to_string())
        };
        Ok((serde_json::from_slice(&body).map_err(invalid)?, serde_json::from_slice(&body).map_err(invalid)?))
    }

    async fn key_set(&self, url: &str) -> Result<Bytes, String> {
        let keys = self.get(url).await.map_err(|problem| format!("cannot fetch the key set: {problem}"))?;
        usable_keys(&keys)?;
        Ok(keys)
    }

    async fn get(&self, url: &str) -> Result<Bytes, String> {
        // Some providers' firewalls refuse requests without a user agent.
        let mut request = Request::get(url).header(header::USER_AGENT, "rollcall");
        if let Some(authorization) = &self.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Empty::new()).map_err(|_| "the URL is malformed".to_owned())?;
        let response = self.client.request(request).await.map_err(|error| innermost(&error))?;
        if !response.status().is_success() {
            return Err(format!("the server responded with {}", response.status()));
        }
        let max_bytes = usize::try_from(ACCESS_FILE_BYTES).unwrap_or(usize::MAX);
        let body = Limited::new(response.into_body(), max_bytes).collect().await;
        Ok(body.map_err(|error| error.to_string())?.to_bytes())
    }
}
