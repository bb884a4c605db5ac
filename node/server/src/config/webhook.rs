//! Settings for webhooks: the allowed URLs and the signing secrets.

use std::path::PathBuf;

use super::{
    AllowedAddresses, BadValue, ConfigError, Layers,
    settings::conflict,
    table::{self, settings},
    value,
};
use crate::limits::WEBHOOK_PREFIXES;

settings! {
    Advanced WEBHOOK_ALLOW = "webhook_allow", "URL,...", Text(""),
        "Comma-separated URL prefixes that group policies may use for event webhooks, such as \
         `https://hooks.example.com/rollcall`. Empty allows none. Must be the same on all nodes",
        "Permission to edit a policy must not grant access to everything that the node can reach";

    Advanced WEBHOOK_SECRET = "webhook_secret", "PATH", Text(""),
        "File with the secret that signs webhook requests: `whsec_` followed by 24 to 64 random bytes in \
         base64. Each namespace other than `default` has a secret that is derived from it. To rotate it, \
         list the old and new secrets on separate lines. Reloaded when it changes",
        "You must generate the secret. Required if `webhook_allow` is set";

    Advanced WEBHOOK_NAMESPACES = "webhook_namespaces", "PATH", Text(""),
        "TOML file with per-namespace webhook settings: allowed URLs, signing secrets and `Authorization` \
         headers. Reloaded when it changes. Must be the same on all nodes",
        "Without it, all namespaces share `webhook_allow`";
}

/// The allowed webhook URLs and the files with their secrets. By default, no URL is allowed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WebhookSettings {
    /// The allowed URL prefixes for namespaces without their own list.
    pub allowed: AllowedAddresses,
    /// The signing secret file for namespaces without their own secret.
    pub secret: Option<PathBuf>,
    /// The file with per-namespace overrides.
    pub namespaces: Option<PathBuf>,
}

impl WebhookSettings {
    /// Parses the webhook settings.
    ///
    /// # Errors
    /// Fails if one of them is invalid.
    pub fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        let file = |text: &str| if text.is_empty() { Ok(None) } else { value::path(text).map(Some) };
        let allowed = layers.parsed(&table::WEBHOOK_ALLOW, addresses)?;
        let secret = layers.parsed(&table::WEBHOOK_SECRET, file)?;
        let namespaces = layers.parsed(&table::WEBHOOK_NAMESPACES, file)?;
        if allowed.is_empty() && namespaces.is_none() {
            return Ok(Self::default());
        }
        if !allowed.is_empty() && secret.is_none() {
            let rule = "`webhook_allow` requires `webhook_secret` to sign the requests";
            return Err(conflict(layers, &table::WEBHOOK_ALLOW, &table::WEBHOOK_SECRET, rule));
        }
        Ok(Self { allowed, secret, namespaces })
    }

    /// Returns the configured files that contain secrets.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        self.secret.iter().chain(&self.namespaces)
    }
}

fn addresses(text: &str) -> Result<AllowedAddresses, BadValue> {
    const ALLOWED: &str = "up to 64 URLs, separated by commas, such as https://hooks.example.com/rollcall";
    let items: Vec<_> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    if items.len() > WEBHOOK_PREFIXES {
        return Err(BadValue::new("too many entries", ALLOWED));
    }
    AllowedAddresses::parse(items.iter().copied())
        .map_err(|(at, problem)| BadValue::new(format!("`{}` {problem}", items[at]), ALLOWED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::WebhookUrl;

    #[test]
    fn addresses_are_urls_without_a_query() {
        assert_eq!(addresses(""), Ok(AllowedAddresses::default()));
        let allowed = addresses("https://a.test, http://b.test:8080/in").unwrap();
        assert!(allowed.allows(&WebhookUrl::parse("http://b.test:8080/in/1?key=2").unwrap()));
        for text in ["a.test", "https://a.test?in", "https://a.test https://b.test"] {
            assert!(addresses(text).is_err(), "{text}");
        }
        assert!(addresses(&"https://a.test,".repeat(WEBHOOK_PREFIXES + 1)).is_err());
    }
}
