//! Helpers for error chains.

use std::error::Error;

/// Returns the message of the root cause. The outer errors of HTTP clients are usually generic.
pub fn innermost(error: &dyn Error) -> String {
    let mut deepest = error;
    while let Some(cause) = deepest.source() {
        deepest = cause;
    }
    deepest.to_string()
}
