//! API errors. The [`status`] module maps typed errors to a [`Refusal`], which is then sent as
//! either a gRPC status or a JSON object.

pub(super) mod json;
pub(super) mod refusal;
pub mod status;

pub use refusal::{DOMAIN, ErrorKind, Refusal};
