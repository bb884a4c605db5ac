//! Parses the `webhook_namespaces` file, which holds per-namespace allowed URLs and secrets.
//!
//! Errors never quote a value from the file, because any of them may be a secret.

use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc};

use http::HeaderValue;
use rollcall_proto::names;
use rollcall_transport::ReloadSource;
use serde::Deserialize;

use super::{InvalidSecret, signature::Secrets};
use crate::{config::AllowedAddresses, limits::WEBHOOK_PREFIXES};

const SETTING: &str = "webhook_namespaces";

/// The path of the file, and the node-wide settings that apply to a namespace by default.
#[derive(Debug)]
pub(super) struct NamespacesFile {
    pub(super) path: PathBuf,
    /// `webhook_allow`.
    pub(super) shared_addresses: AllowedAddresses,
    /// Whether `webhook_secret` is set.
    pub(super) has_shared_secret: bool,
}

/// The settings of each namespace in the file.
pub(super) type Namespaces = BTreeMap<String, Namespace>;

/// The settings of one namespace.
#[derive(Debug)]
pub(super) struct Namespace {
    /// If `None`, `webhook_allow` applies.
    pub(super) allowed: Option<AllowedAddresses>,
    /// If `None`, the secrets come from `webhook_secret`.
    pub(super) secrets: Option<Arc<Secrets>>,
    /// Values of the `Authorization` header, by name.
    pub(super) authorization: BTreeMap<String, HeaderValue>,
}

/// The TOML table of a namespace.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    allow: Option<Vec<String>>,
    signing_secrets: Option<Vec<String>>,
    #[serde(default)]
    authorization: BTreeMap<String, String>,
}

impl NamespacesFile {
    fn read(&self, text: &[u8]) -> Result<Namespaces, String> {
        let text = std::str::from_utf8(text).map_err(|_| "the file is not UTF-8")?;
        let tables: BTreeMap<String, Table> = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            format!(
                "line {} is invalid: expected a table for each namespace, with the lists `allow` and `signing_secrets` and the table \
                 `authorization`",
                1 + before.matches('\n').count()
            )
        })?;
        let mut namespaces = Namespaces::new();
        for (name, table) in tables {
            let namespace = self.namespace(&name, table, &namespaces);
            let namespace = namespace.map_err(|problem| format!("namespace `{name}`: {problem}"))?;
            namespaces.insert(names::unescape(&name).to_owned(), namespace);
        }
        Ok(namespaces)
    }

    fn namespace(&self, name: &str, table: Table, others: &Namespaces) -> Result<Namespace, String> {
        if name.is_empty() || name == "*" {
            return Err("name one namespace, such as `default`".to_owned());
        }
        names::exact(name).map_err(|mistake| mistake.explain(name))?;
        let allowed = table.allow.map(|prefixes| self.addresses(&prefixes, others)).transpose()?;
        let secrets = table.signing_secrets.map(|secrets| Secrets::read(secrets.join("\n").as_bytes()));
        let secrets = secrets.transpose().map_err(|problem| format!("`signing_secrets`: {problem}"))?;
        let may_post = !allowed.as_ref().unwrap_or(&self.shared_addresses).is_empty();
        if !may_post && allowed.is_none() {
            return Err("needs `allow`, because `webhook_allow` is empty".to_owned());
        }
        if may_post && secrets.is_none() && !self.has_shared_secret {
            return Err("needs `signing_secrets`, because `webhook_secret` is not set".to_owned());
        }
        let header = |(name, value): (String, String)| match HeaderValue::from_str(&value) {
            Ok(mut header) if !value.trim().is_empty() => {
                header.set_sensitive(true);
                Ok((name, header))
            }
            _ => Err(format!("`authorization.{name}` must be one line of text, such as `Bearer TOKEN`")),
        };
        let authorization = table.authorization.into_iter().map(header).collect::<Result<_, _>>()?;
        Ok(Namespace { allowed, secrets: secrets.map(Arc::new), authorization })
    }

    /// Parses a namespace's allowed URL prefixes. They must not overlap `webhook_allow` or another
    /// namespace's prefixes. Excluding a path from a broader prefix would be unsafe, because the
    /// path could be spelled differently to evade the exclusion.
    fn addresses(&self, prefixes: &[String], others: &Namespaces) -> Result<AllowedAddresses, String> {
        if prefixes.len() > WEBHOOK_PREFIXES {
            return Err(format!(
                "`allow` has {} URLs, at most {WEBHOOK_PREFIXES} are allowed",
                prefixes.len()
            ));
        }
        let allowed = AllowedAddresses::parse(prefixes.iter().map(String::as_str))
            .map_err(|(at, problem)| format!("`allow[{at}]` {problem}"))?;
        if allowed.overlaps(&self.shared_addresses) {
            return Err(
                "`allow` overlaps `webhook_allow`, so other namespaces could post to its URLs".to_owned()
            );
        }
        let overlaps =
            |other: &Namespace| other.allowed.as_ref().is_some_and(|other| other.overlaps(&allowed));
        if let Some((other, _)) = others.iter().find(|(_, other)| overlaps(other)) {
            return Err(format!(
                "`allow` overlaps that of `{other}`: give each namespace its own host or path"
            ));
        }
        Ok(allowed)
    }
}

impl ReloadSource for NamespacesFile {
    type Value = Namespaces;
    type Error = InvalidSecret;

    fn files(&self) -> Vec<PathBuf> {
        vec![self.path.clone()]
    }

    fn parse(&self, contents: &[Vec<u8>]) -> Result<Namespaces, InvalidSecret> {
        let text = contents.first().map(Vec::as_slice).unwrap_or_default();
        self.read(text).map_err(|problem| InvalidSecret {
            setting: SETTING,
            path: self.path.clone(),
            problem,
        })
    }

    fn unreadable(path: PathBuf, cause: io::Error) -> InvalidSecret {
        InvalidSecret { setting: SETTING, path, problem: cause.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_file_is_refused_without_quoting_values() {
        let shared_addresses = AllowedAddresses::parse(["https://shared.test/in"]).expect("a URL");
        let file = NamespacesFile { path: PathBuf::new(), shared_addresses, has_shared_secret: false };
        let signed = "signing_secrets = ['whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw']";
        for (text, expected) in [
            ("[red]\nsigning_secrets = 'hunter2'".to_owned(), "line 2"),
            ("[red]\n\nalow = ['hunter2']".to_owned(), "line 3"),
            ("[red]\nsigning_secrets = ['hunter2']".to_owned(), "base64"),
            ("[red]\nallow = ['https://red.test']".to_owned(), "needs `signing_secrets`"),
            ("[red]\nallow = ['https://red.test?hunter2']".to_owned(), "`allow[0]`"),
            ("[red]\nallow = ['https://shared.test']".to_owned(), "overlaps `webhook_allow`"),
            ("[red]\nallow = ['https://shared.test/in/red']".to_owned(), "overlaps `webhook_allow`"),
            (
                format!("[a]\n{signed}\nallow = ['https://h.test']\n[b]\nallow = ['https://h.test/b']"),
                "that of `a`",
            ),
            (format!("[red]\n{signed}\nauthorization.crm = \"hunter2\\n\""), "`authorization.crm`"),
            (format!("['*']\n{signed}"), "name one namespace"),
            (format!("['red, blue']\n{signed}"), "several names"),
        ] {
            let problem = file.read(text.as_bytes()).expect_err(&text);
            assert!(problem.contains(expected) && !problem.contains("hunter2"), "{text}: {problem}");
        }
    }
}
