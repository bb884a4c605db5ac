//! Parses the headers that negotiate gzip, and decompresses request messages for gRPC and Connect.
//!
//! A few kilobytes of gzip can expand to any size, and a crafted stream can take long without
//! producing any output. Decompression therefore runs in small steps. After each step it checks
//! the size limit, charges the output to the connection's memory budget, and yields to other tasks.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::write::MultiGzDecoder;
use http::{HeaderMap, HeaderValue, header::ACCEPT_ENCODING};
use rollcall_router::{Failure, Reason, memory_refusal};
use rollcall_transport::{ConnectionBudget, OverLimit, PartialRequest};
use thiserror::Error;
use tokio::task::yield_now;

use crate::limits::IN_FLIGHT_RETRY_AFTER;

/// The maximum input per step. The decoder also ends a step after 32 KiB of output.
const STEP_BYTES: usize = 2 * 1024;

/// The value of the headers that list the accepted codings.
pub(crate) const ACCEPTED_CODINGS: HeaderValue = HeaderValue::from_static("gzip");

/// Returns whether the `accept-encoding` header allows gzip.
pub(crate) fn is_accepted(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| {
        let (name, quality) = coding.split_once(';').unwrap_or((coding, ""));
        let quality = quality
            .trim()
            .strip_prefix(['q', 'Q'])
            .and_then(|rest| rest.strip_prefix('='))
            .and_then(|quality| quality.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && quality != Some(0.0)
    })
}

/// How the messages of a request are compressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coding {
    Identity,
    Gzip,
}

/// The error for a request that uses an unsupported compression algorithm.
#[derive(Debug, Error)]
#[error("unsupported compression `{0}`: use gzip or identity")]
pub(crate) struct UnsupportedCoding(String);

impl Coding {
    /// Parses a `content-encoding`, `connect-content-encoding` or `grpc-encoding` header.
    pub(crate) fn parse(header: Option<&HeaderValue>) -> Result<Self, UnsupportedCoding> {
        let name = header.map_or(&[][..], |value| value.as_bytes().trim_ascii());
        let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        if name.is_empty() || is("identity") {
            Ok(Self::Identity)
        } else if is("gzip") || is("x-gzip") {
            Ok(Self::Gzip)
        } else {
            Err(UnsupportedCoding(name.escape_ascii().to_string()))
        }
    }

    /// Decompresses a message that its sender has marked as compressed.
    pub(crate) async fn decompress(
        self,
        message: &[u8],
        max_bytes: usize,
        connection: &ConnectionBudget,
    ) -> Result<Bytes, DecompressError> {
        match self {
            Self::Identity => Err(DecompressError::NotAnnounced),
            // Both protocols allow an empty message to have no gzip header.
            Self::Gzip if message.is_empty() => Ok(Bytes::new()),
            Self::Gzip => gunzip(message, max_bytes, connection).await,
        }
    }
}

/// The reason that a message could not be decompressed.
#[derive(Debug, Error)]
pub(crate) enum DecompressError {
    #[error("a message is marked as compressed, but the request headers declare no compression")]
    NotAnnounced,
    #[error("the request is not valid gzip: {0}")]
    Corrupt(#[from] io::Error),
    #[error("the request exceeds the limit of {0} bytes after decompression")]
    TooLarge(usize),
    #[error("the requests that this connection is decompressing exceed `connection_bytes`")]
    OverBudget(OverLimit),
}

impl From<DecompressError> for Failure {
    fn from(error: DecompressError) -> Self {
        let refusal = |reason| Self::not_executed(reason, error.to_string());
        match error {
            DecompressError::NotAnnounced | DecompressError::Corrupt(_) => refusal(Reason::InvalidArgument),
            DecompressError::TooLarge(_) => refusal(Reason::PayloadTooLarge),
            DecompressError::OverBudget(OverLimit::Node) => memory_refusal(),
            DecompressError::OverBudget(OverLimit::Connection) => {
                refusal(Reason::RateLimited).retry_after(IN_FLIGHT_RETRY_AFTER)
            }
        }
    }
}

async fn gunzip(
    mut input: &[u8],
    max_bytes: usize,
    connection: &ConnectionBudget,
) -> Result<Bytes, DecompressError> {
    let mut decoder = MultiGzDecoder::new(Vec::new());
    let mut reservation = PartialRequest::new(connection.clone());
    loop {
        let consumed = decoder.write(&input[..input.len().min(STEP_BYTES)])?;
        if consumed == 0 {
            return Err(io::Error::from(io::ErrorKind::InvalidData).into());
        }
        input = &input[consumed..];
        if input.is_empty() {
            decoder.try_finish()?;
        }
        let output_bytes = decoder.get_ref().len();
        if output_bytes > max_bytes {
            return Err(DecompressError::TooLarge(max_bytes));
        }
        reservation.resize(output_bytes as u64).map_err(DecompressError::OverBudget)?;
        if input.is_empty() {
            return Ok(decoder.finish()?.into());
        }
        yield_now().await;
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use flate2::{Compression, write::GzEncoder};
    use futures::{FutureExt, executor::block_on};
    use proptest::prelude::*;

    use super::*;
    use crate::scaling::assert_linear;

    pub(crate) fn gzip(data: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(data).unwrap();
        encoder.finish().unwrap()
    }

    fn decompress(message: &[u8], max_bytes: usize) -> Result<Bytes, DecompressError> {
        block_on(Coding::Gzip.decompress(message, max_bytes, &ConnectionBudget::UNCOUNTED))
    }

    proptest! {
        #[test]
        fn only_complete_message_within_limit_is_accepted(
            data in prop::collection::vec(any::<u8>(), 1..5_000),
            cut: prop::sample::Index,
        ) {
            let compressed = gzip(&data);
            prop_assert_eq!(decompress(&compressed, data.len()).unwrap(), &data);
            prop_assert!(matches!(decompress(&compressed, data.len() - 1), Err(DecompressError::TooLarge(_))));
            let truncated = &compressed[..1 + cut.index(compressed.len() - 1)];
            prop_assert!(matches!(decompress(truncated, data.len()), Err(DecompressError::Corrupt(_))));
        }
    }

    #[test]
    fn all_members_are_read_and_trailing_bytes_are_refused() {
        assert_eq!(decompress(&[gzip(b"one"), gzip(b"two")].concat(), 9).unwrap(), "onetwo");
        assert!(decompress(&[&gzip(b"one")[..], b"junk"].concat(), 9).is_err());
    }

    #[test]
    fn decompression_bomb_is_refused_without_expanding() {
        let message = gzip(&vec![0; 4 << 20]);
        let memory = allocation_counter::measure(|| {
            assert!(matches!(decompress(&message, 4_096), Err(DecompressError::TooLarge(4_096))));
        });
        // The decoder's internal buffers take about 270 KiB.
        assert!(memory.bytes_max < 512 * 1024, "{memory:?}");

        let budget = ConnectionBudget::new(Some(128 * 1024));
        let refused = block_on(Coding::Gzip.decompress(&message, usize::MAX, &budget));
        assert!(matches!(refused, Err(DecompressError::OverBudget(_))));
    }

    #[test]
    fn input_without_output_takes_linear_work_and_yields() {
        let empty_members = |count| gzip(b"").repeat(count);
        assert_linear("gzip members", 10, empty_members, |message| drop(decompress(message, 9).unwrap()));
        let message = empty_members(1_000);
        assert!(Coding::Gzip.decompress(&message, 9, &ConnectionBudget::UNCOUNTED).now_or_never().is_none());
    }

    #[test]
    fn gzip_support_is_read_from_accept_encoding() {
        let accepts =
            |value: &str| is_accepted(&HeaderMap::from_iter([(ACCEPT_ENCODING, value.parse().unwrap())]));
        assert!(accepts("gzip, deflate") && accepts("br;q=1.0, GZIP;q=0.8"));
        assert!(
            !accepts("gzip;q=0")
                && !accepts("gzip; Q=0.0")
                && !accepts("identity")
                && !is_accepted(&HeaderMap::new())
        );
    }
}
