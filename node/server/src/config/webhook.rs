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
        "URLs, separated by commas, below which the policies of groups may have a webhook for events, such as \
         `https://hooks.example.com/rollcall`. Empty: nowhere. The same on all nodes",
        "whoever may change a policy must not reach what only this machine reaches";
    Advanced WEBHOOK_SECRET = "webhook_secret", "PATH", Text(""),
        "File with the secret by which webhooks know what comes from this cluster: `whsec_` and 24 to 64 random bytes in base64. While it \
         is replaced, both on a line each. Read again when it changes",
        "only you can make it; `webhook_allow` needs it";
    Advanced WEBHOOK_NAMESPACES = "webhook_namespaces", "PATH", Text(""),
        "TOML file that gives namespaces their own allowed URLs, signing secrets and `Authorization` headers for webhooks. Read again \
         when it changes. The same on all nodes",
        "without it, all namespaces share `webhook_allow` and `webhook_secret`";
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
    pub(super) fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        let file = |text: &str| if text.is_empty() { Ok(None) } else { value::path(text).map(Some) };
        let allowed = layers.parsed(&table::WEBHOOK_ALLOW, addresses)?;
        let secret = layers.parsed(&table::WEBHOOK_SECRET, file)?;
        let namespaces = layers.parsed(&table::WEBHOOK_NAMESPACES, file)?;
        if allowed.is_empty() && namespaces.is_none() {
            return Ok(Self::default());
        }
        if !allowed.is_empty() && secret.is_none() {
            let rule = "webhooks need a secret, by which they know what comes from this cluster";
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
        return Err(BadValue::new("too many", ALLOWED));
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
