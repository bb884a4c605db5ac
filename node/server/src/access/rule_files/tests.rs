//! Tests how the file, the stored rules and the stored tokens combine.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use rollcall_proto::storage::{StoredToken, TokenRule};
use rollcall_registry::model::{ids::Etag, policy::AccessRules};
use tempfile::TempDir;

use super::{
    super::{
        TokenChange, TokenError, Verb, credential::CredentialRef, device_keys::DeviceKeys,
        identity::Identity, rule_set::CredentialError,
    },
    *,
};

/// Returns rules with a token for each of `names`, which may read. A token's secret is its name.
fn tokens(names: &[&str]) -> String {
    let token = |name| format!("[[tokens]]\nname = '{name}'\nsha256 = '{:x}'\n", Sha256::digest(name));
    let members: Vec<String> = names.iter().map(|name| format!("token:{name}")).collect();
    let role = format!(
        "[[roles]]\nname = 'readers'\nmembers = {members:?}\nallow = [{{ may = ['read'], groups = ['*'] }}]\n"
    );
    names.iter().map(token).collect::<String>() + &role
}

struct Node {
    rules: RuleFiles,
    stored: StoredAccess,
    _directory: TempDir,
}

impl Node {
    fn new(text: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.toml");
        fs::write(&path, text).unwrap();
        Self { rules: RuleFiles::load(path).unwrap(), stored: StoredAccess::default(), _directory: directory }
    }

    fn edit(&self, text: &str) -> Result<(), AccessError> {
        fs::write(&self.rules.path, text).unwrap();
        self.rules.refresh(&self.stored)
    }

    fn store(&mut self, text: Option<&str>) -> Result<(), AccessError> {
        self.stored.rules = text.map(|text| Arc::new(AccessRules { etag: Etag(1), text: text.into() }));
        self.rules.refresh(&self.stored)
    }

    fn change(&mut self, name: &str, change: TokenChange) -> Result<(), TokenError> {
        let token: StoredToken = self.rules.current().plan_token(name, change, SystemTime::UNIX_EPOCH)?;
        Arc::make_mut(&mut self.stored.tokens).insert(name.to_owned(), Arc::new(token));
        // The file may be broken on purpose.
        let _ = self.rules.refresh(&self.stored);
        Ok(())
    }

    fn identify(&self, secret: &str) -> Result<Identity, CredentialError> {
        self.rules.current().evaluate(CredentialRef::Token(secret), &DeviceKeys::default())
    }

    fn accepts(&self, secret: &str) -> bool {
        self.identify(secret).is_ok()
    }
}

fn rotate(secret: &str, keep_previous_s: u64) -> TokenChange {
    let keep_previous = Duration::from_secs(keep_previous_s);
    TokenChange::Rotate { sha256: Sha256::digest(secret).to_vec().into(), keep_previous }
}

fn create(secret: &str, roles: &[&str], may: &[&str]) -> TokenChange {
    let list = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let rule =
        TokenRule { may: list(may), namespaces: list(&["*"]), groups: list(&["g"]), ..TokenRule::default() };
    let rules = if may.is_empty() { Vec::new() } else { vec![rule] };
    TokenChange::Create { sha256: Sha256::digest(secret).to_vec().into(), roles: list(roles), rules }
}

#[test]
fn invalid_change_keeps_previous_rules_and_is_reported_once() {
    let node = Node::new(&tokens(&["a"]));
    let before = node.rules.current();
    let error = node.edit("[[roles]]\nname = 'a'\nmember = []").unwrap_err();
    assert!(error.to_string().contains("line 3"), "{error}");
    node.rules.refresh(&node.stored).expect("the error should be reported only once");
    assert!(node.edit("[[tokens]]\nname = 'b'\nsha256 = 'short'").is_err());
    assert!(Arc::ptr_eq(&before, &node.rules.current()));
    node.edit(&tokens(&["b"])).unwrap();
    assert!(!node.accepts("a") && node.accepts("b"));
}

#[test]
fn stored_rules_override_the_file_apart_from_its_revocations() {
    let mut node = Node::new(&tokens(&["file"]));
    node.store(Some(&tokens(&["shop", "till"]))).unwrap();
    assert!(!node.accepts("file") && node.accepts("shop"));
    node.edit(&format!("revoked = ['token:shop']\n{}", tokens(&["edited"]))).unwrap();
    assert_eq!(node.identify("shop"), Err(CredentialError::Revoked));
    assert!(node.accepts("till") && !node.accepts("edited"));
    node.edit("").unwrap();
    assert!(!node.accepts("shop"), "a file that is being rewritten should lift no revocation");
    node.edit(&tokens(&["edited"])).unwrap();
    assert!(node.accepts("shop"));
    node.store(None).unwrap();
    assert!(node.accepts("edited") && !node.accepts("shop"));
}

#[test]
fn revocation_applies_although_the_rest_of_the_file_is_refused() {
    let node = Node::new(&tokens(&["shop", "till"]));
    assert!(
        node.edit(&format!("revoked = ['token:shop']\ntypo = 1\n{}", tokens(&["shop", "till"]))).is_err()
    );
    assert!(!node.accepts("shop") && node.accepts("till"));
    assert!(node.edit("not TOML").is_err());
    assert!(!node.accepts("shop"));
}

#[test]
fn deleted_token_is_refused_although_a_role_still_lists_it() {
    let node = Node::new(&tokens(&["shop", "till"]));
    assert!(node.edit(&tokens(&["till"]).replace("members = [", "members = ['token:shop', ")).is_err());
    assert!(!node.accepts("shop") && node.accepts("till"));
}

#[test]
fn mistake_is_refused_in_new_rules_but_loads_from_the_cluster() {
    for (revoked, is_revoked) in
        [("token:Shop", true), ("shop", true), ("sh*", true), ("tokens:shop", true), ("tokens:*", false)]
    {
        let mut node = Node::new(&tokens(&["shop"]));
        let text = format!("revoked = ['{revoked}']\n{}", tokens(&["shop"]));
        assert!(node.rules.check(&text).is_err(), "{revoked}");
        node.store(Some(&text)).unwrap();
        assert_eq!(node.accepts("shop"), !is_revoked, "{revoked}");
        assert!(node.edit(&text).is_err() && RuleFiles::load(node.rules.path.clone()).is_err(), "{revoked}");
    }
}

#[test]
fn new_revocation_must_name_a_token_but_may_outlive_it() {
    let mut node = Node::new(&tokens(&["shop", "till"]));
    let revoking = |name: &str| format!("revoked = ['token:{name}']\n{}", tokens(&["till"]));
    let error = node.rules.check(&revoking("shpo")).unwrap_err().to_string();
    assert!(error.contains("`token:shpo` in `revoked` matches no token"), "{error}");
    node.rules.check(&revoking("shop")).unwrap();
    node.store(Some(&revoking("shop"))).unwrap();
    node.rules.check(&revoking("shop")).unwrap();
}

#[test]
fn renaming_a_revoked_token_does_not_bring_its_secret_back() {
    let [original, renamed] = ["shop", "legacy"].map(|name| tokens(&["secret"]).replace("secret", name));
    let mut node = Node::new(&original);
    let error = node.rules.check(&format!("revoked = ['token:shop']\n{renamed}")).unwrap_err().to_string();
    assert!(error.contains("`legacy` has the secret of the revoked token `shop`"), "{error}");
    node.change("shop", TokenChange::Revoke).unwrap();
    node.store(Some(&renamed)).unwrap();
    assert_eq!(node.identify("secret"), Err(CredentialError::Revoked));
}

#[test]
fn broken_local_files_hold_back_no_change_from_the_cluster() {
    let mut node = Node::new(&tokens(&["shop", "till"]));
    fs::remove_file(&node.rules.path).unwrap();
    node.change("shop", TokenChange::Revoke).unwrap();
    assert!(!node.accepts("shop") && node.accepts("till"));

    node.edit(&tokens(&["till"])).unwrap();
    let issuer = "[[issuers]]\nname = 'a'\nissuer = 'b'\naudience = 'c'\nkeys = 'missing.json'\n";
    let error = node.store(Some(&(tokens(&["new"]) + issuer))).unwrap_err();
    assert!(error.to_string().contains("missing.json"), "{error}");
    assert!(!node.accepts("till") && node.accepts("new"));
}

#[test]
fn token_of_the_file_is_rotated_and_revoked_without_editing_it() {
    let mut node = Node::new(&tokens(&["shop"]));
    node.change("shop", rotate("second", 60)).unwrap();
    let in_a_minute = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
    assert_eq!(node.identify("shop").unwrap().expires, Some(in_a_minute));
    let rotated = node.identify("second").unwrap();
    assert!(
        rotated.name == "token:shop" && rotated.expires.is_none() && rotated.may_in_any_scope(Verb::Read)
    );

    node.change("shop", rotate("third", 0)).unwrap();
    assert_eq!(node.identify("shop"), Err(CredentialError::Revoked));
    assert!(!node.accepts("second") && node.accepts("third"));

    node.change("shop", TokenChange::Revoke).unwrap();
    assert_eq!(node.identify("third"), Err(CredentialError::Revoked));
    node.store(Some(&tokens(&["shop"]))).unwrap();
    assert!(!node.accepts("shop"), "new rules should not bring the token back");
    assert!(matches!(
        node.change("shop", rotate("fourth", 60)),
        Err(TokenError::Invalid("keep_previous", _))
    ));
    node.change("shop", rotate("fourth", 0)).unwrap();
    assert!(node.accepts("fourth") && !node.accepts("third") && !node.accepts("shop"));
}

#[test]
fn created_token_has_its_roles_and_rules_only() {
    let mut node = Node::new(&tokens(&["shop"]));
    node.change("one", create("1", &["readers"], &[])).unwrap();
    node.change("two", create("2", &[], &["watch"])).unwrap();
    let may = |secret, verb| node.identify(secret).unwrap().may(verb, "default", Some("g"));
    assert!(may("1", Verb::Read) && !may("1", Verb::Watch));
    assert!(may("2", Verb::Watch) && !may("2", Verb::Read));

    node.edit(&format!("revoked = ['token:Two']\n{}", tokens(&["shop"]))).unwrap();
    assert!(!node.accepts("2"));

    node.change("one", TokenChange::Revoke).unwrap();
    node.change("one", create("3", &[], &["watch"])).unwrap();
    assert!(!node.accepts("1") && !node.identify("3").unwrap().may_in_any_scope(Verb::Read));
}

#[test]
fn token_change_without_the_intended_effect_is_refused() {
    let mut node = Node::new(&format!("revoked = ['token:old']\n{}", tokens(&["shop", "old"])));
    node.change("one", create("1", &["readers"], &[])).unwrap();
    for (name, change, expected) in [
        ("Shop", TokenChange::Revoke, "no token has this name"),
        ("new", rotate("x", 0), "no token has this name"),
        ("shop", create("x", &["readers"], &[]), "exists"),
        ("Shop", create("x", &["readers"], &[]), "exists"),
        ("one", create("x", &["readers"], &[]), "exists"),
        ("new", create("x", &["raeders"], &[]), "only the roles [\"readers\"]"),
        ("new", create("x", &[], &[]), "would allow nothing"),
        ("new", create("x", &[], &["invoke"]), "`actions`"),
        ("new", create("x", &[], &["write"]), "write"),
        ("a, b", create("x", &["readers"], &[]), "letters"),
        ("new", create("shop", &["readers"], &[]), "no token uses"),
        ("old", rotate("x", 0), "listed under `revoked`"),
    ] {
        let error = node.change(name, change).expect_err(expected).to_string();
        assert!(error.contains(expected), "{name}: {error}");
    }
}

#[test]
fn digest_depends_on_the_meaning_of_the_rules() {
    let text = tokens(&["shop"]);
    let digest = |text: &str| Node::new(text).rules.digest();
    assert_eq!(digest(&text), digest(&format!("# n2\r\nrevoked = []\r\n{}", text.replace('\n', "\r\n"))));
    assert_ne!(digest(&text), digest(&tokens(&["till"])));
    assert_ne!(digest(&text), digest(&format!("revoked = ['token:shop']\n{text}")));
}

#[test]
fn issuer_loads_before_fetch_and_rejects_invalid_key_sources() {
    let issuer =
        |keys: &str| format!("[[issuers]]\nname = 'a'\nissuer = 'b'\naudience = 'c'\nkeys = '{keys}'");
    let node = Node::new(&issuer("https://issuer.test/keys"));
    assert_eq!(node.rules.urls()[0].source, Source::KeySet("https://issuer.test/keys".to_owned()));
    assert!(node.edit(&issuer("http://issuer.test/keys")).is_err(), "plaintext key URL should be rejected");
    assert!(node.edit(&issuer("no-such-file.json")).is_err());
}
