//! Call tokens, which identify a call across the cluster. The agent retains tens of thousands, so
//! they are stored inline.

use std::ops::Deref;

use bytes::Bytes;

/// The length of the tokens that nodes issue.
const SHORT_BYTES: usize = 24;

/// An opaque call token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Token {
    /// The length and the zero-padded bytes.
    Short(u8, [u8; SHORT_BYTES]),
    /// A heap-allocated fallback, because the protocol does not limit the length.
    Long(Box<[u8]>),
}

impl Default for Token {
    fn default() -> Self {
        Self::Short(0, [0; SHORT_BYTES])
    }
}

impl From<&[u8]> for Token {
    fn from(token: &[u8]) -> Self {
        let mut bytes = [0; SHORT_BYTES];
        let Some(place) = bytes.get_mut(..token.len()) else { return Self::Long(token.into()) };
        place.copy_from_slice(token);
        Self::Short(token.len() as u8, bytes)
    }
}

impl From<&Token> for Bytes {
    fn from(token: &Token) -> Self {
        Self::copy_from_slice(token)
    }
}

impl Deref for Token {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Short(length, bytes) => &bytes[..usize::from(*length)],
            Self::Long(bytes) => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_of_any_length_round_trips() {
        for length in [0, 1, SHORT_BYTES, SHORT_BYTES + 1, 1_000] {
            let bytes = vec![7; length];
            let token = Token::from(&bytes[..]);
            assert_eq!((&token[..], token.is_empty()), (&bytes[..], length == 0));
            assert_eq!(matches!(token, Token::Short(..)), length <= SHORT_BYTES);
            assert_eq!(Bytes::from(&token), bytes);
        }
    }
}
