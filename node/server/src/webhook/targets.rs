//! Resolves where a namespace's webhooks may post, and with which secrets, from the node's
//! configuration alone.

use std::{sync::Arc, time::Duration};

use http::HeaderValue;
use rollcall_proto::api::{GroupPolicy, Webhook};
use rollcall_proto::names;
use rollcall_registry::model::ids::DEFAULT_NAMESPACE;
use rollcall_transport::Reloading;
use tokio::{
    sync::{Mutex, MutexGuard},
    task::spawn_blocking,
    time::sleep,
};

use super::{
    InvalidSecret,
    namespaces::NamespacesFile,
    posts,
    signature::{SecretFile, Secrets},
};
use crate::{
    calls::{InvalidField, validate},
    config::{AllowedAddresses, WebhookSettings, WebhookUrl},
    events::patterns::check_topic,
};

/// How often the files with secrets are read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The webhook URLs and secrets that this node's configuration grants to each namespace. Cheap to
/// clone.
#[derive(Clone)]
pub struct WebhookTargets(Arc<Inner>);

struct Inner {
    allowed: AllowedAddresses,
    secret: Option<Reloading<SecretFile>>,
    namespaces: Option<Reloading<NamespacesFile>>,
    admission: Mutex<()>,
}

/// The URL and credentials of a webhook request.
pub(super) struct Target {
    pub(super) url: WebhookUrl,
    pub(super) secrets: Arc<Secrets>,
    pub(super) authorization: Option<HeaderValue>,
}

impl WebhookTargets {
    /// Loads the files that `settings` names.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid.
    pub fn load(settings: &WebhookSettings) -> Result<Self, InvalidSecret> {
        let secret = settings.secret.clone().map(SecretFile).map(Reloading::load).transpose()?;
        let namespaces = settings.namespaces.clone().map(|path| NamespacesFile {
            path,
            shared_addresses: settings.allowed.clone(),
            has_shared_secret: secret.is_some(),
        });
        let namespaces = namespaces.map(Reloading::load).transpose()?;
        let allowed = settings.allowed.clone();
        Ok(Self(Arc::new(Inner { allowed, secret, namespaces, admission: Mutex::new(()) })))
    }

    /// Reloads the files whenever they change. Returns only if no file is configured.
    pub(super) async fn keep_fresh(&self) {
        while self.0.secret.is_some() || self.0.namespaces.is_some() {
            sleep(RELOAD_INTERVAL).await;
            let inner = Arc::clone(&self.0);
            let refresh = move || {
                [
                    inner.secret.as_ref().map(Reloading::refresh),
                    inner.namespaces.as_ref().map(Reloading::refresh),
                ]
            };
            // The blocking task fails only during runtime shutdown.
            let results = spawn_blocking(refresh).await.unwrap_or_default();
            for error in results.into_iter().flatten().filter_map(Result::err) {
                tracing::warn!(%error, "failed to reload webhook secrets; keeping the previous ones");
            }
        }
    }

    /// Validates a webhook before this node stores it.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub(crate) fn check(&self, namespace: &str, webhook: &Webhook) -> Result<(), InvalidField> {
        // An empty webhook disables the namespace's webhook for this group.
        if *webhook == Webhook::default() {
            return Ok(());
        }
        check_topic("webhook.topic", &webhook.topic)?;
        if let Some(mistake) = names::pattern(&webhook.topic).err().filter(|_| !webhook.topic.is_empty()) {
            return Err(InvalidField::new("webhook.topic", mistake.explain(&webhook.topic)));
        }
        validate::name("webhook.authorization_secret", &webhook.authorization_secret)?;
        if webhook.url.is_empty() {
            let problem = "is missing: set a URL, or use `webhook = {}` to disable the webhook";
            return Err(InvalidField::new("webhook.url", problem));
        }
        self.resolve(namespace, webhook).map(drop)
    }

    /// If any of `policies` has a webhook, takes the lock that serializes webhook changes on this
    /// node. Without the lock, concurrent requests could all pass the quota check before any is
    /// stored.
    pub(crate) async fn admit(&self, policies: &[GroupPolicy]) -> Option<MutexGuard<'_, ()>> {
        let has_webhook = policies.iter().any(|policy| policy.webhook.as_ref().is_some_and(posts));
        if has_webhook { Some(self.0.admission.lock().await) } else { None }
    }

    /// Returns the secrets with which the receivers of `namespace` verify requests. Empty if the
    /// configuration has none for it.
    pub fn signing_secrets(&self, namespace: &str) -> Vec<String> {
        self.secrets(namespace).map(|secrets| secrets.encode()).unwrap_or_default()
    }

    fn secrets(&self, namespace: &str) -> Option<Arc<Secrets>> {
        let namespaces = self.0.namespaces.as_ref().map(Reloading::current);
        namespaces.and_then(|all| all.get(namespace)?.secrets.clone()).or_else(|| {
            let root = self.0.secret.as_ref()?.current();
            Some(if namespace == DEFAULT_NAMESPACE { root } else { Arc::new(root.derive(namespace)) })
        })
    }

    /// Resolves a namespace's webhook under the current configuration.
    ///
    /// # Errors
    /// Fails if the configuration does not grant the URL or the secret to the namespace.
    pub(super) fn resolve(&self, namespace: &str, webhook: &Webhook) -> Result<Target, InvalidField> {
        let url =
            WebhookUrl::parse(&webhook.url).map_err(|problem| InvalidField::new("webhook.url", problem))?;
        let namespaces = self.0.namespaces.as_ref().map(Reloading::current);
        let own = namespaces.as_ref().and_then(|all| all.get(namespace));
        let (allowed, setting) = match own.and_then(|own| own.allowed.as_ref()) {
            Some(allowed) => (allowed, "`webhook_namespaces` lists for this namespace"),
            None => (&self.0.allowed, "`webhook_allow` lists"),
        };
        let Some(secrets) = self.secrets(namespace).filter(|_| allowed.allows(&url)) else {
            let problem = format!(
                "does not start with any URL that {setting} on this node: ask the node's operator to add it"
            );
            return Err(InvalidField::new("webhook.url", problem));
        };
        let name = webhook.authorization_secret.as_str();
        let authorization = own.and_then(|own| own.authorization.get(name)).filter(|_| !name.is_empty());
        if authorization.is_none() && !name.is_empty() {
            let problem = format!(
                "is not defined in `webhook_namespaces` for namespace `{namespace}` on this node: \
                 ask the node's operator to add it"
            );
            return Err(InvalidField::new("webhook.authorization_secret", problem));
        }
        Ok(Target { url, secrets, authorization: authorization.cloned() })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const NAMESPACES: &str = r#"
        [red]
        allow = ["https://hooks.test/red"]
        signing_secrets = ["whsec_BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcH"]
        authorization.crm = "Bearer red"
        [blue]
        authorization.crm = "Bearer blue"
        [mute]
        allow = []
    "#;

    fn targets() -> WebhookTargets {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let file = |name: &str, text: &str| {
            let path = directory.path().join(name);
            fs::write(&path, text).expect("failed to write the file");
            Some(path)
        };
        let settings = WebhookSettings {
            allowed: AllowedAddresses::parse(["https://hooks.test/in"]).expect("a URL"),
            secret: file("secret", "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"),
            namespaces: file("namespaces", NAMESPACES),
        };
        WebhookTargets::load(&settings).expect("webhook files should load")
    }

    fn webhook(url: &str, topic: &str, secret: &str) -> Webhook {
        Webhook { url: url.into(), topic: topic.into(), authorization_secret: secret.into() }
    }

    #[test]
    fn namespace_may_use_only_its_own_urls_and_secrets() {
        let (targets, none) = (
            targets(),
            WebhookTargets::load(&WebhookSettings::default()).expect("default settings should load"),
        );
        let (shared, red) = ("https://hooks.test/in/boards?key=7", "https://hooks.test/red/boards");
        for (targets, namespace, webhook, refused) in [
            (&targets, "default", webhook(shared, "door*", ""), None),
            (&targets, "red", webhook(red, "", "crm"), None),
            (&targets, "blue", webhook(shared, "", "crm"), None),
            (&none, "default", Webhook::default(), None),
            (&none, "default", webhook(shared, "", ""), Some("url")),
            (&targets, "default", webhook("", "door*", ""), Some("url")),
            (&targets, "default", webhook("", "", "crm"), Some("url")),
            (&targets, "default", webhook("hooks.test/in", "", ""), Some("url")),
            (&targets, "default", webhook("https://other.test/in", "", ""), Some("url")),
            (&targets, "default", webhook(red, "", ""), Some("url")),
            (&targets, "blue", webhook(red, "", "crm"), Some("url")),
            (&targets, "red", webhook(shared, "", ""), Some("url")),
            (&targets, "mute", webhook(shared, "", ""), Some("url")),
            (&targets, "default", webhook(shared, "", "crm"), Some("authorization_secret")),
            (&targets, "default", webhook(shared, &"t".repeat(129), ""), Some("topic")),
            (&targets, "default", webhook(shared, "*.open", ""), Some("topic")),
        ] {
            let field = targets.check(namespace, &webhook).err().map(|invalid| invalid.field.into_owned());
            assert_eq!(field, refused.map(|field| format!("webhook.{field}")), "{namespace}: {webhook:?}");
        }
    }

    #[test]
    fn printed_secret_is_stable_and_verifies_the_requests_of_its_namespace() {
        let targets = targets();
        for (namespace, path, secret) in [
            ("default", "in", "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"),
            ("red", "red", "whsec_BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcH"),
            ("blue", "in", "whsec_7FetJVlCxU7fyc2bQBiAmu3ZFcEYJJsUByRJ0RWvQ/U="),
            ("unlisted", "in", "whsec_v5RMyYbmPbfJLic23QhLW4aoY4u9FtXsSiAH4hhbWlI="),
        ] {
            assert_eq!(targets.signing_secrets(namespace), [secret]);
            let target = targets.resolve(namespace, &webhook(&format!("https://hooks.test/{path}"), "", ""));
            let expected = Secrets::read(secret.as_bytes()).unwrap().sign("id", 0, b"body");
            assert_eq!(target.unwrap().secrets.sign("id", 0, b"body"), expected, "{namespace}");
        }
    }

    #[test]
    fn each_namespace_posts_with_its_own_secrets() {
        let targets = targets();
        let [red, blue, shared] = [("red", "red", "crm"), ("blue", "in", "crm"), ("default", "in", "")].map(
            |(namespace, path, secret)| {
                let target =
                    targets.resolve(namespace, &webhook(&format!("https://hooks.test/{path}"), "", secret));
                let Ok(target) = target else { panic!("webhook of {namespace} was refused") };
                (target.secrets.sign("id", 0, b""), target.authorization)
            },
        );
        assert!(red.0 != shared.0 && blue.0 != shared.0 && blue.0 != red.0);
        let header = |text| Some(HeaderValue::from_static(text));
        assert_eq!([red.1, blue.1, shared.1], [header("Bearer red"), header("Bearer blue"), None]);
    }
}
