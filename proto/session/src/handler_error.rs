//! How handlers name their errors.

use crate::{limits::ERROR_CODE_BYTES, messages::HandlerError};

/// The header, user property or line of standard error whose value is an error's code.
pub const ERROR_KEY: &str = "rollcall-error";
/// Like [`ERROR_KEY`], but it also rejects the call. Its value may be empty.
pub const REJECTED_KEY: &str = "rollcall-rejected";

/// Returns whether `code` is valid as `HandlerError.code`.
pub fn is_error_code(code: &str) -> bool {
    (1..=ERROR_CODE_BYTES).contains(&code.len())
        && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}

/// Creates the error of a handler that has no library. `value` looks up [`ERROR_KEY`] and [`REJECTED_KEY`].
pub fn marked_error<'a>(message: String, value: impl Fn(&str) -> Option<&'a str>) -> HandlerError {
    let rejection = value(REJECTED_KEY).map(str::trim);
    let code = rejection.filter(|code| !code.is_empty()).or_else(|| value(ERROR_KEY));
    let code = code.unwrap_or_default().trim().to_owned();
    HandlerError { message, code, rejected: rejection.is_some(), not_started: false }
}
