//! The state of a sign-in, and the rule for when its ID token needs renewal.

use std::time::{Duration, SystemTime};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use oauth2::RefreshToken;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    provider::{Provider, Tokens},
    refused,
};
use crate::cli::CliError;

#[derive(Serialize, Deserialize)]
pub(super) struct Session {
    pub(super) provider: Provider,
    /// `None` if the provider issued none, or has ended the sign-in.
    pub(super) refresh_token: Option<RefreshToken>,
    /// When the ID token arrived. Its age is measured from here, so the local clock may differ from
    /// the provider's.
    pub(super) received_at: SystemTime,
    pub(super) lifetime: Duration,
}

/// The stages in the life of an ID token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Age {
    Fresh,
    /// Half of the lifetime has passed. The other half allows for an outage of the provider.
    Due,
    Expired,
}

impl Session {
    pub(super) fn new(provider: Provider, tokens: &Tokens) -> Result<Self, CliError> {
        let received_at = SystemTime::now();
        let lifetime = lifetime(&tokens.id, received_at).ok_or_else(|| {
            refused("the identity provider's ID token is not a JWT with valid `iat` and `exp` claims")
        })?;
        Ok(Self { provider, refresh_token: tokens.refresh.clone(), received_at, lifetime })
    }

    pub(super) fn age(&self, now: SystemTime) -> Age {
        match now.duration_since(self.received_at) {
            Ok(age) if age < self.lifetime / 2 => Age::Fresh,
            Ok(age) if age < self.lifetime => Age::Due,
            // If the clock was set back, the age is unknown.
            Ok(_) | Err(_) => Age::Expired,
        }
    }
}

/// Returns the remaining lifetime of a JWT that has arrived at `now`. Verifying the token is left to
/// the nodes.
///
/// `exp - iat` is only an upper bound, because Entra ID backdates `iat` by five minutes. The local clock
/// shortens it, unless the new token has already expired by that clock, which must then be wrong.
fn lifetime(token: &str, now: SystemTime) -> Option<Duration> {
    let claims: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
    let (issued, expires) = (claims["iat"].as_f64()?, claims["exp"].as_f64()?);
    let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs() as f64;
    let start = if now < expires { issued.max(now) } else { issued };
    Duration::try_from_secs_f64(expires - start).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::login::issuers::Issuer;

    #[test]
    fn lifetime_excludes_the_time_by_which_a_token_is_backdated() {
        let token = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(r#"{"iat":1000,"exp":4900}"#));
        let at = |now| lifetime(&token, SystemTime::UNIX_EPOCH + Duration::from_secs(now)).unwrap().as_secs();
        assert_eq!(at(1300), 3600);
        assert_eq!([at(0), at(9000)], [3900, 3900], "a wrong clock should not extend or end the lifetime");
    }

    #[test]
    fn age_does_not_depend_on_the_providers_clock() {
        let url = || "https://login.example.com".parse().ok();
        let issuer =
            Issuer { device_authorization_endpoint: url(), token_endpoint: url(), ..Issuer::default() };
        let id = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(r#"{"iat":1000,"exp":1300}"#));
        let session =
            Session::new(Provider::new(issuer, None).unwrap(), &Tokens { id, refresh: None }).unwrap();
        let ages = [149, 150, 299, 300]
            .map(|seconds| session.age(session.received_at + Duration::from_secs(seconds)));
        assert_eq!(ages, [Age::Fresh, Age::Due, Age::Due, Age::Expired]);
        assert_eq!(session.age(session.received_at - Duration::from_secs(1)), Age::Expired);
    }
}
