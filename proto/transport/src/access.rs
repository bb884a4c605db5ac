//! Client-side credentials and trusted CAs, for callers and devices.

use std::{
    path::PathBuf,
    sync::Arc,
    task::{Context, Poll},
};

use http::{HeaderName, HeaderValue, Request, Response, header::AUTHORIZATION};
use tonic::{
    body::Body,
    transport::{Channel, channel::ResponseFuture},
};
use tower::Service;

use crate::{
    ClientFiles, Connector, DeviceKey, HttpProxies, IdentityFiles, Network, SendTracker, TlsError, Trust,
    token::Token,
};

/// The request header in which a device that makes a call proves its session.
pub const SESSION_HEADER: HeaderName = HeaderName::from_static("rollcall-session");

/// The paths of a client's credential files. Each file is reloaded when it changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessFiles {
    /// The trusted CA certificates. If `None`, the system's CAs are used.
    pub ca: Option<PathBuf>,
    /// The client certificate and its key, if any.
    pub identity: Option<IdentityFiles>,
    /// A file that contains only a bearer token, if any.
    pub token: Option<PathBuf>,
}

/// A client's loaded credentials. The default trusts the system's CAs and has no credentials.
#[derive(Debug, Clone, Default)]
pub struct Access {
    connector: Connector,
    token_source: Option<TokenSource>,
    session: Option<Arc<HeaderValue>>,
}

/// The source of the `authorization` header.
#[derive(Debug, Clone)]
enum TokenSource {
    /// A token from a file.
    Token(Arc<Token>),
    /// Short-lived tokens signed with the device's key.
    Key(Arc<DeviceKey>),
}

impl TokenSource {
    fn header(&self) -> Option<HeaderValue> {
        match self {
            Self::Token(token) => Some(token.header()),
            Self::Key(key) => key.header(),
        }
    }
}

impl Access {
    /// Returns the file of the device key, if that is the credential.
    pub fn key_file(&self) -> Option<&std::path::Path> {
        match self.token_source.as_ref()? {
            TokenSource::Key(key) => Some(&key.path),
            TokenSource::Token(_) => None,
        }
    }

    /// Loads the credentials from `files`.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or invalid.
    pub fn load(files: AccessFiles) -> Result<Self, TlsError> {
        let AccessFiles { ca, identity, token } = files;
        let connector = if ca.is_none() && identity.is_none() {
            Connector::system()
        } else {
            Connector::with_tls(ClientFiles {
                trust: ca.map_or(Trust::System, Trust::Authorities),
                identity,
            })?
        };
        let token = token.map(Token::load).transpose()?;
        Ok(Self { connector, token_source: token.map(Arc::new).map(TokenSource::Token), session: None })
    }

    /// Authenticates with a device key instead of a token.
    #[must_use]
    pub fn with_key(self, key: DeviceKey) -> Self {
        Self { token_source: Some(TokenSource::Key(Arc::new(key))), ..self }
    }

    /// Sends `session` as the [`SESSION_HEADER`] of each request.
    #[must_use]
    pub fn with_session(self, mut session: HeaderValue) -> Self {
        session.set_sensitive(true);
        Self { session: Some(Arc::new(session)), ..self }
    }

    /// Routes connections over a simulated [`Network`] that can fail.
    #[must_use]
    pub fn with_network(self, network: Network) -> Self {
        Self { connector: self.connector.over(network), ..self }
    }

    /// Connects through HTTP proxies. By default, all connections are direct.
    #[must_use]
    pub fn with_proxies(self, proxies: HttpProxies) -> Self {
        Self { connector: self.connector.through(proxies), ..self }
    }

    /// Returns a connector that uses these certificates.
    pub fn connector(&self) -> Connector {
        self.connector.clone()
    }

    /// Wraps `channel` so that each request carries the token.
    pub fn authorize(&self, channel: Channel) -> AuthorizedChannel {
        AuthorizedChannel { channel, token_source: self.token_source.clone(), session: self.session.clone() }
    }

    /// Returns the `authorization` header that an [`AuthorizedChannel`] would send now. Unlike
    /// [`Self::authorization`], it is cheap enough for every request.
    pub fn request_authorization(&self) -> Option<HeaderValue> {
        self.token_source.as_ref()?.header()
    }

    /// Reloads the token or key file and returns the `authorization` header, if there is one.
    pub async fn authorization(&self) -> Option<HeaderValue> {
        match &self.token_source {
            Some(TokenSource::Token(token)) => Some(token.fresh_header().await),
            Some(TokenSource::Key(key)) => {
                let reading = Arc::clone(key);
                // If the file is unreadable, the previous key stays in use.
                let _ = tokio::task::spawn_blocking(move || reading.refresh()).await;
                key.header()
            }
            None => None,
        }
    }

    /// Records that the device has attached. If it uses a device key, its later tokens identify
    /// this session, which lets the cluster report that the key was revoked rather than unknown.
    pub fn attached(&self, cluster_id: &str, epoch: u64, resume_token: &[u8]) {
        let Some(TokenSource::Key(key)) = &self.token_source else { return };
        let (key, cluster_id, resume_token) = (Arc::clone(key), cluster_id.to_owned(), resume_token.to_vec());
        tokio::task::spawn_blocking(move || key.attached(&cluster_id, epoch, &resume_token));
    }

    /// Synchronizes token timestamps with the `date` header of a node that rejected the
    /// credentials.
    ///
    /// Returns true if the client uses a device key and clock skew explains the rejection, so that
    /// a retry may succeed.
    pub fn set_clock(&self, date: &str) -> bool {
        let Some(TokenSource::Key(key)) = &self.token_source else { return false };
        httpdate::parse_http_date(date).is_ok_and(|date| key.set_clock(date))
    }
}

/// A channel that adds the token, if any, to each request, and updates the [`SendTracker`] in the
/// request's extensions.
#[derive(Debug, Clone)]
pub struct AuthorizedChannel {
    channel: Channel,
    token_source: Option<TokenSource>,
    session: Option<Arc<HeaderValue>>,
}

impl Service<Request<Body>> for AuthorizedChannel {
    type Response = Response<Body>;
    type Error = tonic::transport::Error;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Service::poll_ready(&mut self.channel, cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> ResponseFuture {
        let header = self.token_source.as_ref().and_then(TokenSource::header);
        if let Some(header) = header {
            request.headers_mut().insert(AUTHORIZATION, header);
        }
        if let Some(session) = &self.session {
            request.headers_mut().insert(SESSION_HEADER, HeaderValue::clone(session));
        }
        Service::call(&mut self.channel, SendTracker::track(request))
    }
}
