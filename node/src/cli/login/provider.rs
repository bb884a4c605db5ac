//! Requests to an identity provider: the device flow (RFC 8628), refresh and revocation (RFC 7009).

use std::{fmt::Display, io, path::PathBuf, time::Duration};

use http::{Request, header::CONTENT_TYPE};
use oauth2::{
    Client, ClientId, DeviceAuthorizationUrl, DeviceCodeErrorResponseType, EndpointNotSet, EndpointSet,
    ErrorResponse, ExtraTokenFields, PkceCodeChallenge, RefreshToken, RequestTokenError, Scope,
    StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse, TokenResponse,
    TokenUrl,
    basic::{
        BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
    },
    url::{Host, Url, form_urlencoded},
};
use rollcall_proto::control::escape;
use rollcall_transport::{Access, AccessFiles, HttpProxies};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{issuers::Issuer, refused, web::Web};
use crate::cli::{
    CliError,
    limits::{LOGIN_POLL, LOGIN_TIMEOUT},
};

/// The error codes after which a refresh token may still work. Any other code ends the sign-in,
/// because providers use many besides `invalid_grant`, such as `interaction_required`, `access_denied`
/// and `invalid_request`.
const TEMPORARY_ERRORS: [&str; 3] = ["temporarily_unavailable", "server_error", "slow_down"];

/// The field that OpenID Connect adds to a token response.
#[derive(Debug, Serialize, Deserialize)]
struct OpenIdFields {
    id_token: Option<String>,
}

impl ExtraTokenFields for OpenIdFields {}

type OpenIdResponse = StandardTokenResponse<OpenIdFields, BasicTokenType>;

/// A client with the endpoints for device authorization and for tokens.
type OpenIdClient = Client<
    BasicErrorResponse,
    OpenIdResponse,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointNotSet,
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointSet,
>;

pub(super) struct Tokens {
    pub(super) id: String,
    pub(super) refresh: Option<RefreshToken>,
}

impl Tokens {
    fn of(response: &OpenIdResponse) -> Option<Self> {
        Some(Self {
            id: response.extra_fields().id_token.clone()?,
            refresh: response.refresh_token().cloned(),
        })
    }
}

/// The provider's decision on a refresh token.
pub(super) enum Refreshed {
    Granted(Tokens),
    /// The refresh token is of no further use, for this reason.
    Ended(CliError),
}

/// The settings of a provider. They are saved at sign-in, so a node cannot later direct the refresh
/// token to another server.
#[derive(Serialize, Deserialize)]
pub(super) struct Provider {
    client_id: String,
    scopes: Vec<String>,
    device_endpoint: Url,
    token_endpoint: Url,
    revocation_endpoint: Option<Url>,
    ca: Option<PathBuf>,
}

impl Provider {
    /// # Errors
    /// Fails if an endpoint is missing or unencrypted.
    pub(super) fn new(issuer: Issuer, ca: Option<PathBuf>) -> Result<Self, CliError> {
        let unusable = |why: &str| refused(escape(&format!("cannot sign in with `{}`: {why}", issuer.name)));
        if let Some(error) = &issuer.error {
            return Err(unusable(&format!("the node failed to discover the provider's endpoints: {error}")));
        }
        let (device_endpoint, token_endpoint) =
            issuer.device_authorization_endpoint.zip(issuer.token_endpoint).ok_or_else(|| {
                unusable("the provider does not offer the device authorization grant: enable it, or use the console")
            })?;
        let revocation_endpoint = issuer.revocation_endpoint;
        let exposed = [&device_endpoint, &token_endpoint]
            .into_iter()
            .chain(&revocation_endpoint)
            .find(|url| !is_private(url));
        if let Some(url) = exposed {
            return Err(unusable(&format!("the endpoint {url} must use https://")));
        }
        Ok(Self {
            client_id: issuer.client_id,
            scopes: issuer.scopes,
            device_endpoint,
            token_endpoint,
            revocation_endpoint,
            ca,
        })
    }

    /// Passes a URL and a code to `show`, and waits until the user has approved the code there.
    pub(super) async fn sign_in(&self, show: impl FnOnce(&str, &str)) -> Result<Tokens, CliError> {
        let client = self.client();
        let web = self.web()?;
        // RFC 8628 has no PKCE, but a provider that enforces it for a client may do so in every
        // flow. Others must ignore the parameters.
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let code: StandardDeviceAuthorizationResponse = client
            .exchange_device_code()
            .add_scopes(self.scopes.iter().cloned().map(Scope::new))
            .add_extra_param("code_challenge", challenge.as_str())
            .add_extra_param("code_challenge_method", challenge.method().as_str())
            .request_async(&web)
            .await
            .map_err(|error| self.failure(&error))?;
        let url =
            code.verification_uri_complete().map_or(code.verification_uri().as_str(), |url| url.secret());
        show(url, code.user_code().secret());

        let polled = client
            .exchange_device_access_token(&code)
            .add_extra_param("code_verifier", verifier.secret())
            .request_async(&web, |interval: Duration| sleep(interval.max(LOGIN_POLL)), None)
            .await;
        let response = polled.map_err(|error| match &error {
            RequestTokenError::ServerResponse(it)
                if *it.error() == DeviceCodeErrorResponseType::ExpiredToken =>
            {
                refused("the code expired before the provider confirmed it: run `rollcall login` again")
            }
            _ => self.failure(&error),
        })?;
        Tokens::of(&response)
            .ok_or_else(|| self.error("issued no ID token: allow the scope `openid` for the client"))
    }

    /// Exchanges `token` for new tokens. After an error, the exchange may be tried again.
    pub(super) async fn refresh(&self, token: &RefreshToken) -> Result<Refreshed, CliError> {
        let client = self.client();
        let web = self.web()?;
        let mut token = token.clone();
        let mut result = client.exchange_refresh_token(&token).request_async(&web).await;
        // Some providers renew the ID token only if the request names its scopes. They are not sent at
        // first, because others refuse a scope that the user has not granted.
        if let Ok(response) = &result
            && response.extra_fields().id_token.is_none()
        {
            token = response.refresh_token().cloned().unwrap_or(token);
            let scopes = self.scopes.iter().cloned().map(Scope::new);
            result = client.exchange_refresh_token(&token).add_scopes(scopes).request_async(&web).await;
        }
        match &result {
            Ok(response) => Ok(match Tokens::of(response) {
                // Providers that do not rotate refresh tokens may omit them.
                Some(Tokens { id, refresh }) => {
                    Refreshed::Granted(Tokens { id, refresh: refresh.or(Some(token)) })
                }
                None => Refreshed::Ended(self.error("does not renew ID tokens")),
            }),
            Err(error @ RequestTokenError::ServerResponse(it))
                if !TEMPORARY_ERRORS.contains(&it.error().as_ref()) =>
            {
                Ok(Refreshed::Ended(self.failure(error)))
            }
            Err(error) => Err(self.failure(error)),
        }
    }

    /// Revokes `token`, if the provider supports that. The request is built here, because `oauth2`
    /// refuses a plaintext revocation endpoint even on a loopback address.
    pub(super) async fn revoke(&self, token: &RefreshToken) -> Result<(), CliError> {
        let Some(endpoint) = &self.revocation_endpoint else { return Ok(()) };
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("client_id", &self.client_id)
            .append_pair("token", token.secret())
            .append_pair("token_type_hint", "refresh_token")
            .finish();
        let request = Request::post(endpoint.as_str())
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form.into_bytes())
            .map_err(io::Error::other)?;
        match self.web()?.send(request).await.map_err(|error| self.unavailable(&error))?.status() {
            status if status.is_success() => Ok(()),
            status => Err(self.error(format!("refused the request: HTTP {status}"))),
        }
    }

    fn client(&self) -> OpenIdClient {
        Client::new(ClientId::new(self.client_id.clone()))
            .set_device_authorization_url(DeviceAuthorizationUrl::from_url(self.device_endpoint.clone()))
            .set_token_uri(TokenUrl::from_url(self.token_endpoint.clone()))
    }

    fn web(&self) -> Result<Web, CliError> {
        let access = Access::load(AccessFiles { ca: self.ca.clone(), ..AccessFiles::default() })
            .map_err(|error| CliError::Usage(format!("--issuer-ca: {error}")))?;
        Ok(Web::new(access.with_proxies(HttpProxies::from_env()).connector().within(LOGIN_TIMEOUT / 2)))
    }

    fn failure<T: ErrorResponse>(&self, error: &RequestTokenError<io::Error, T>) -> CliError {
        match error {
            RequestTokenError::ServerResponse(response) => {
                self.error(format!("refused the request: {response}"))
            }
            RequestTokenError::Request(error) => self.unavailable(error),
            RequestTokenError::Parse(error, _) => self.error(format!("sent an invalid response: {error}")),
            RequestTokenError::Other(problem) => self.error(format!("sent an invalid response: {problem}")),
        }
    }

    fn unavailable(&self, error: &io::Error) -> CliError {
        if error.to_string().contains("UnknownIssuer") {
            return self
                .error("has a certificate from an unknown CA: pass that CA to `rollcall login --issuer-ca`");
        }
        self.error(format!("is unavailable: {error}"))
    }

    fn error(&self, predicate: impl Display) -> CliError {
        let origin = self.token_endpoint.origin().ascii_serialization();
        refused(escape(&format!("the identity provider at {origin} {predicate}")))
    }
}

/// Returns whether requests to `url` are encrypted or stay on this machine.
fn is_private(url: &Url) -> bool {
    match (url.scheme(), url.host()) {
        ("https", _) | ("http", Some(Host::Domain("localhost"))) => true,
        ("http", Some(Host::Ipv4(address))) => address.is_loopback(),
        ("http", Some(Host::Ipv6(address))) => address.is_loopback(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plaintext_endpoint_must_be_on_this_machine() {
        for (url, is_accepted) in [
            ("https://login.example.com/token", true),
            ("http://localhost:8080/token", true),
            ("http://[::1]/token", true),
            ("http://192.0.2.1/token", false),
            ("http://127.0.0.1.example.com/token", false),
            ("http://localhost@example.com/token", false),
        ] {
            let issuer = Issuer {
                device_authorization_endpoint: "https://login.example.com/device".parse().ok(),
                token_endpoint: Some(url.parse().unwrap()),
                ..Issuer::default()
            };
            assert_eq!(Provider::new(issuer, None).is_ok(), is_accepted, "{url}");
        }
    }
}
