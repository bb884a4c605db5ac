//! The decoding error type.

use thiserror::Error;

use crate::model::feature_level::FeatureLevel;

/// Error returned when a stored message is corrupt or was written by a newer version. A node cannot
/// continue after such an error.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CodecError {
    /// The message has a variant that this version does not support.
    #[error("found {0} of a kind that this version does not support")]
    UnknownKind(&'static str),
    /// A field that every version writes is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A fixed-length field has the wrong length.
    #[error("invalid length for {field}: {length} bytes")]
    BadLength { field: &'static str, length: usize },
    /// A field has a value that no version writes.
    #[error("invalid value for {field}: {value}")]
    BadValue { field: &'static str, value: u64 },
    /// The cluster's feature level is newer than this version supports. Continuing would silently
    /// drop records.
    #[error(
        "the cluster is at feature level {level}, but this version supports levels up to {newest}: \
         upgrade this node"
    )]
    LevelUnknown {
        /// The cluster's level.
        level: FeatureLevel,
        /// The newest level that this version supports.
        newest: FeatureLevel,
    },
    /// The bytes are not a valid protobuf message of the expected type.
    #[error("invalid record: {0}")]
    NotProtobuf(#[from] prost::DecodeError),
}
