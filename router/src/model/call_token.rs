//! Cluster-wide call identifiers.

use bytes::Bytes;
use rollcall_registry::model::ids::{Incarnation, NodeId};

/// Identifies a call across the cluster. It includes the caller's node, so any node can route the
/// result to the caller, even after the device has reconnected elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct CallToken {
    /// The node on which the caller is waiting.
    pub(crate) origin: NodeId,
    /// The origin's incarnation when the call was made.
    pub(crate) incarnation: Incarnation,
    /// Unique among the calls that `origin` made in that incarnation.
    pub(crate) call: u64,
}

impl CallToken {
    const BYTES: usize = 24;
    /// The bits of `call` that a mark replaces. The others distinguish calls with the same mark.
    const MARK: u64 = (1 << 53) - 1;

    /// See [`crate::HandlerStart::marked`].
    pub(crate) fn marked(self, mark: u64) -> Self {
        Self { call: (self.call & !Self::MARK) | (mark & Self::MARK), ..self }
    }

    pub(crate) fn has_mark(self, mark: u64) -> bool {
        self.marked(mark) == self
    }

    /// Encodes the token for the device protocol as three big-endian 64-bit integers.
    pub(crate) fn to_array(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let numbers = [self.origin.0, self.incarnation.0, self.call];
        for (part, number) in bytes.chunks_exact_mut(size_of::<u64>()).zip(numbers) {
            part.copy_from_slice(&number.to_be_bytes());
        }
        bytes
    }

    /// Like [`Self::to_array`], but returns `Bytes`.
    pub(crate) fn to_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self.to_array())
    }

    /// Decodes a token. Returns `None` if `bytes` has the wrong length.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let number = |at: usize| {
            let part: [u8; 8] = bytes.get(at..at + 8)?.try_into().ok()?;
            Some(u64::from_be_bytes(part))
        };
        (bytes.len() == Self::BYTES).then_some(())?;
        Some(Self { origin: NodeId(number(0)?), incarnation: Incarnation(number(8)?), call: number(16)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_round_trips_through_bytes() {
        let token = CallToken { origin: NodeId(1), incarnation: Incarnation(2), call: u64::MAX };
        assert_eq!(CallToken::from_bytes(&token.to_bytes()), Some(token));
        assert_eq!(CallToken::from_bytes(&token.to_bytes()[1..]), None);
        assert_eq!(CallToken::from_bytes(b""), None);
    }
}
