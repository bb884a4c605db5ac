//! Authentication and authorization.
//!
//! A request carries at most one effective credential: a static bearer token, a JWT from a
//! configured issuer, a JWT that a device signed with its enrolled key, or a client certificate.
//! [`AccessControl`] verifies the credential against the access rules and caches the resulting
//! [`Identity`], which is a name plus the rules of all its roles. Anything that no rule allows is
//! denied.
//!
//! Authorization has two steps. [`Admission`] runs on the request headers and checks that the
//! identity holds the method's [`Verb`] for at least one group. The service then checks the
//! specific namespace, group, action or device once it has decoded the request.
//!
//! Streams can outlive the credential that opened them, so they keep a [`SessionCredential`], which
//! is verified again whenever the rules change. A stream ends when its credential expires, is
//! revoked or loses a permission that it uses. Devices can renew a token without reconnecting.
//!
//! The node's own certificates are managed in `security`. This module does not depend on the call
//! path or on any particular API front end.

mod admission;
pub(crate) mod audit;
mod caller;
mod claims;
mod control;
mod credential;
mod credential_expiry;
mod declared;
mod device_access;
mod device_caller;
mod device_keys;
mod discovery;
mod file;
mod identity;
mod issuer_entry;
mod issuer_status;
mod jwt;
mod jwt_verifier;
mod key_cache;
mod key_fetcher;
mod kubernetes;
mod lint;
mod listener;
mod login;
mod member_names;
mod methods;
mod origins;
mod pattern;
pub(crate) mod recent_refusals;
mod request_limiter;
mod rule_files;
mod rule_set;
mod session_credential;
mod stored;
#[cfg(test)]
mod tests;
mod tokens;
mod who_am_i;

pub use admission::{AccessDenied, Admission, Admitted, Decision, DeniedCalls};
pub use caller::{RuleChanges, StreamCaller};
pub use control::AccessControl;
pub use credential_expiry::CredentialExpiry;
pub use device_access::{DeviceAccess, FrameDecision};
pub(crate) use file::grants_call;
pub use file::{AccessError, check};
pub use identity::{CallScope, Identity, Verb};
pub(crate) use lint::lint;
pub use listener::Listener;
pub(crate) use member_names::{meant as meant_callers, problem as caller_name_problem};
pub use origins::{OriginPattern, Origins};
pub(crate) use origins::{SEC_FETCH_SITE, present_token};
pub(crate) use pattern::check_pattern;
pub use request_limiter::RequestRateLimiter;
pub use session_credential::SessionCredential;
pub(crate) use stored::StoredAccess;
pub use tokens::check_token_name;
pub(crate) use tokens::{TokenChange, TokenError};
pub use who_am_i::{Permission, WhoAmI};
