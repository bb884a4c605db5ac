//! The error type for certificate, key and token files.

use std::{io, path::PathBuf};

use thiserror::Error;

/// An error loading a certificate, key or token.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file could not be read.
    #[error("cannot read {path}: {cause}")]
    Unreadable { path: PathBuf, cause: io::Error },
    /// A file does not have the expected contents.
    #[error("{path} does not contain a {wanted}: {problem}")]
    Malformed {
        path: PathBuf,
        /// The expected contents, such as "certificate".
        wanted: &'static str,
        problem: String,
    },
    /// The contents are well-formed but unusable, such as an expired certificate or a mismatched
    /// key.
    #[error("{path} cannot be used: {problem}")]
    Unusable {
        /// The affected file, or the first one if there are several.
        path: PathBuf,
        problem: String,
    },
    /// The system has no trusted CA certificates.
    #[error("no trusted CA certificates were found on this system; specify a CA file with --ca")]
    NoSystemAuthorities,
}
