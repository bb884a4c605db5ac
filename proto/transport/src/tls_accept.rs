//! The server's side of a TLS handshake.
//!
//! A health check, such as HAProxy's `ssl check`, resets its connection right after its last handshake
//! message. `tokio_rustls` reports that as a failure if it reads once more, or sends session tickets, before
//! it returns. Here, only the client's messages determine the result.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use rustls::{NamedGroup, ServerConfig, server::Acceptor};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, server::TlsStream};

/// Performs the handshake. It succeeds if the client has completed it, even if the client is gone.
/// `config` returns the configuration for the client's key exchange groups.
pub(crate) async fn accept(
    config: impl FnOnce(&[NamedGroup]) -> Arc<ServerConfig>,
    stream: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    let (config, handshake) = {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), IgnoringReset(stream)).await?;
        let config = config(begun.client_hello().named_groups().unwrap_or_default());
        (Arc::clone(&config), begun.into_stream(config))
    };
    let unwrapped = {
        let (IgnoringReset(stream), session) = handshake.await?.into_inner();
        // This is the only way to create a `TlsStream` from an existing session. It performs no I/O.
        TlsAcceptor::from(config).accept_with(stream, |unused| *unused = session)
    };
    unwrapped.await
}

/// A stream on which a reset ends the input, and discards the output.
struct IgnoringReset(TcpStream);

fn on_reset<T>(polled: Poll<io::Result<T>>, instead: T) -> Poll<io::Result<T>> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset};
    match polled {
        Poll::Ready(Err(error)) if matches!(error.kind(), ConnectionReset | BrokenPipe) => {
            Poll::Ready(Ok(instead))
        }
        other => other,
    }
}

impl AsyncRead for IgnoringReset {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        on_reset(Pin::new(&mut self.0).poll_read(cx, buf), ())
    }
}

impl AsyncWrite for IgnoringReset {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        on_reset(Pin::new(&mut self.0).poll_write_vectored(cx, bufs), bufs.iter().map(|buf| buf.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, HandshakeKind, RootCertStore};
    use rustls_pki_types::{CertificateDer, pem::PemObject};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsConnector;

    use super::*;
    use crate::{
        Alpn,
        files::provider,
        test_files::{TestFiles, server},
    };

    #[tokio::test]
    async fn usual_client_needs_one_round_trip_and_one_with_only_p384_connects() {
        let files = TestFiles::new();
        let identity = files.identity("node", -1, 1);
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(&identity.certificate).unwrap()).unwrap();
        let tls = server(identity).unwrap().current();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (only, expected) in
            [(None, NamedGroup::X25519), (Some(NamedGroup::secp384r1), NamedGroup::secp384r1)]
        {
            let mut provider = provider();
            Arc::make_mut(&mut provider)
                .kx_groups
                .retain(|group| only.is_none_or(|only| group.name() == only));
            let client =
                ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
            let client = TlsConnector::from(Arc::new(
                client.with_root_certificates(roots.clone()).with_no_client_auth(),
            ));
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let accepted =
                accept(|groups| tls.config(Alpn::Http, groups), listener.accept().await.unwrap().0);
            let (accepted, _client) =
                tokio::try_join!(accepted, client.connect("127.0.0.1".try_into().unwrap(), stream)).unwrap();
            let session = accepted.get_ref().1;
            assert_eq!(session.negotiated_key_exchange_group().unwrap().name(), expected);
            assert_eq!(session.handshake_kind(), Some(HandshakeKind::Full));
        }
    }
}
