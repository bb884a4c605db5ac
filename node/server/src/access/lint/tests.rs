//! Tests which rules are refused, and the meaning that they have if they are already stored.

use sha2::{Digest, Sha256};

use super::{
    super::{
        credential::CredentialRef,
        device_keys::DeviceKeys,
        discovery::IssuerKeys,
        identity::{CallScope, Identity},
        listener::Listener,
        rule_set::RuleSet,
    },
    *,
};

const READ: &str = "{ may = ['read'], groups = ['*'] }";
const SECRET: &str = "rollcall_pM3xQ7vTz0bKc9RwLd2YhN5sGf8JuA1eXo4iVn6BqEk";
/// The secret of the token `legacy`, which has no recognizable form.
const PASSWORD: &str = "hunter2";

fn token(name: &str, secret: &str) -> String {
    format!("[[tokens]]\nname = '{name}'\nsha256 = '{:x}'\n", Sha256::digest(secret))
}

fn text(revoked: &str, members: &str, rule: &str) -> String {
    format!(
        "revoked = [{revoked}]\n\
         issuers = [{{ name = 'corp', issuer = 'https://corp.test', audience = 'a' }}]\n\
         roles = [{{ name = 'r', members = [{members}], allow = [{rule}] }}]\n{}{}",
        token("shop", SECRET),
        token("legacy", PASSWORD)
    )
}

fn stored(text: &str) -> RuleSet {
    file::policy(file::read(text.as_bytes()).unwrap(), &[IssuerKeys::default()]).unwrap()
}

fn is_revoked(rules: &RuleSet, name: &str) -> bool {
    rules.assume(Listener::Native, name).unwrap().is_err()
}

fn with_rule(rule: &str) -> Identity {
    stored(&text("", "'token:shop'", rule)).assume(Listener::Native, "token:shop").unwrap().unwrap()
}

fn calls(identity: &Identity, group: &str, device: &str) -> bool {
    identity.may_invoke(&CallScope { namespace: "default", group, action: "open", device: Some(device) })
}

#[track_caller]
fn assert_refused(text: &str, expected: &str) {
    let error = stored(text).checked().expect_err(text).to_string();
    assert!(error.contains(expected), "{text}: {error}");
}

#[test]
fn misspelt_revocation_is_refused_and_revokes_what_was_meant() {
    let hash = format!("token:{:x}", Sha256::digest(SECRET));
    for (entry, meant) in [
        ("token:Shop", "token:shop"),
        ("token:SH*", "token:shop"),
        ("token: shop", "token:shop"),
        ("token:shop ", "token:shop"),
        ("token:\"shop\"", "token:shop"),
        ("token:sh\u{200b}op", "token:shop"),
        ("token:old, token:Shop", "token:shop"),
        ("token:old shop", "token:shop"),
        ("shop", "token:shop"),
        (&hash, "token:shop"),
        ("certificate:a,b", "certificate:b"),
        ("certificate:Doe, Jane", "certificate:Doe, Jane"),
        ("jwt:crop/bob", "jwt:corp/bob"),
        ("jwt:Corp/*", "jwt:corp/bob"),
        ("jwt:https://corp.test/bob", "jwt:corp/bob"),
    ] {
        let text = text(&format!("'{entry}'"), "'*'", READ);
        assert_refused(&text, "revoked[0]: ");
        let rules = stored(&text);
        assert!(is_revoked(&rules, meant) && !is_revoked(&rules, "token:legacy"), "{entry}");
    }
    assert!(!is_revoked(&stored(&text("'jwt:corp1/*'", "'*'", READ)), "jwt:corp/bob"));
}

#[test]
fn pasted_secret_is_refused_without_being_quoted() {
    let jwt = "eyJhbGciOiJFZERTQSJ9.eyJzdWIiOiJib2IiLCJhdWQiOiJyb2xsY2FsbCJ9.c2lnbmF0dXJl";
    let undeclared = SECRET.replace('3', "4");
    for (secret, name) in [(SECRET, "token:shop"), (PASSWORD, "token:legacy"), (&undeclared, ""), (jwt, "")] {
        for entry in ["", "token:", "Bearer ", "token:a, "].map(|start| format!("'{start}{secret}'")) {
            let revoked = text(&entry, "'token:*'", READ);
            assert!(name.is_empty() || is_revoked(&stored(&revoked), name), "{entry}");
            for text in [revoked, text("", &entry, READ), format!("revoked = {entry}")] {
                let found = lint(&text);
                assert!(matches!(&found[..], [one] if !one.contains(secret)), "{entry}: {found:?}");
            }
        }
    }
}

#[test]
fn rules_that_do_not_mean_what_they_say_are_refused() {
    for (members, expected) in [
        ("'token:sho'", "role `r`, members[0]: `token:sho` matches no entry in [[tokens]]"),
        ("'token:Shop'", "did you mean `token:shop`?"),
        ("'certificate:{name}'", "placeholder"),
        ("''", "is empty"),
        ("'claim:crop/ops'", "[[issuers]]"),
        ("'jwt:other/*'", "[[issuers]]"),
        ("'claim:corp/ops'", "its issuer needs `groups_claim`"),
    ] {
        assert_refused(&text("", members, READ), expected);
    }
    for (rule, expected) in [
        (
            "may = ['invoke'], groups = ['a']",
            "role `r`, allow[0]: the rule matches nothing without `actions`",
        ),
        ("may = ['attach'], groups = ['a']", "without `devices`"),
        ("may = ['watch']", "without `groups`"),
        ("may = ['read'], groups = ['a'], namespaces = []", "without `namespaces`"),
        ("may = [], groups = ['a']", "`may` is empty"),
        ("may = ['read'], groups = ['a'], actions = ['a']", "`actions` limits only `invoke`"),
        ("may = ['call'], groups = ['a']", "without `actions`"),
        ("may = ['read'], groups = ['a'], invoke_devices = ['a']", "`invoke_devices` limits only"),
        (
            "may = ['invoke'], groups = ['a'], actions = ['a'], invoke_devices = []",
            "without `invoke_devices`",
        ),
        ("may = ['invoke'], groups = ['a'], actions = ['a'], devices = ['d']", "use `invoke_devices`"),
        (
            "may = ['invoke', 'attach'], groups = ['a'], actions = ['a'], devices = ['d']",
            "add `invoke_devices`",
        ),
        ("may = ['read'], groups = ['{name}-*']", "`groups`: `{name}-*` has a placeholder"),
        ("may = ['read'], groups = ['a, b']", "several names"),
        ("may = ['read'], groups = ['*-a']", "not at its end"),
        ("may = ['read'], groups = ['*', '!a']", "cannot be excluded"),
    ] {
        assert_refused(&text("", "'*'", &format!("{{ {rule} }}")), expected);
    }
    for (more, expected) in [
        (token("shop", "other"), "tokens[2]: another token is also named `shop`"),
        (token("Shop", "other"), "also named `Shop`"),
        (token("other", SECRET), "has the `sha256` of `other`"),
        (token("other ", "other"), "white space"),
        (token(SECRET, "other"), "`name` is a secret"),
    ] {
        assert_refused(&(text("", "'*'", READ) + &more), expected);
    }
}

#[test]
fn rules_that_mean_what_they_say_are_accepted() {
    let revoked = "'token:old', 'token:shop', 'jwt:corp/bob', 'jwt:corp/CN=a,O=b'";
    let members = "'token:shop', 'token:old', 'token:kiosk-*', 'jwt:corp/bob', 'jwt:co*', 'anyone', 'tok*'";
    for rule in [
        "may = ['invoke', 'attach'], groups = ['a*'], actions = ['*'], devices = ['*']",
        "may = ['invoke', 'attach'], groups = ['a'], actions = ['*'], devices = ['{name}'], invoke_devices = ['*']",
        "may = ['invoke', 'read'], groups = ['Hall 1'], actions = ['*'], invoke_devices = ['{name}']",
        "may = ['read'], groups = ['*'], actions = ['*'], devices = ['*']",
    ] {
        assert_eq!(lint(&text(revoked, members, &format!("{{ {rule} }}"))), [""; 0]);
    }
    assert_eq!(
        lint(&format!("revoked = ['jwt:corp/bob']\nroles = [{{ name = 'r', allow = [{READ}] }}]")),
        [""; 0]
    );
}

#[test]
fn backslash_confirms_an_unusual_name() {
    let rule = r"{ may = ['invoke'], groups = ['\a,b'], actions = ['*'], invoke_devices = ['\{name}'] }";
    let text = text(r"'\certificate:Roe, Jo'", r"'\certificate:Doe, *'", rule);
    let rules = stored(&text).checked().unwrap();
    assert!(is_revoked(&rules, "certificate:Roe, Jo") && !is_revoked(&rules, "certificate:Roe"));
    let jane = rules.assume(Listener::Native, "certificate:Doe, Jane").unwrap().unwrap();
    assert!(
        calls(&jane, "a,b", "{name}") && !calls(&jane, "a", "{name}") && !calls(&jane, "a,b", "Doe, Jane")
    );
}

#[test]
fn stored_grant_allows_no_more_than_it_says() {
    let acme =
        with_rule("{ may = ['invoke', 'read'], groups = ['a'], actions = ['*'], devices = ['acme-*'] }");
    assert!(
        calls(&acme, "a", "acme-1") && !calls(&acme, "a", "other-1") && !acme.may_in_any_scope(Verb::Read)
    );

    let both = with_rule(
        "{ may = ['invoke'], groups = ['a'], actions = ['*'], devices = ['a*', 'b1'], invoke_devices = ['a1', 'b*'] }",
    );
    assert_eq!(["a1", "a2", "b1", "b2"].map(|device| calls(&both, "a", device)), [true, false, true, false]);

    let except = with_rule("{ may = ['invoke'], groups = ['*', '!a', 'b', 'c,d'], actions = ['*'] }");
    assert_eq!(["a", "b", "c", "c,d"].map(|group| calls(&except, group, "1")), [false, true, false, true]);

    let admin = with_rule("{ may = ['administer'], namespaces = ['*'], groups = ['*'], devices = ['a'] }");
    assert!(admin.may_everywhere(Verb::Administer), "the administrator must be able to correct the rules");
}

#[test]
fn stored_revocation_covers_every_name_of_a_secret() {
    let rules = stored(&(text("'token:shop'", "'*'", READ) + &token("alias", SECRET)));
    assert!(rules.evaluate(CredentialRef::Token(SECRET), &DeviceKeys::default()).is_err());
}

#[test]
fn adding_an_issuer_does_not_silently_widen_a_role_for_everybody() {
    let everybody = format!("roles = [{{ name = 'r', members = ['*'], allow = [{READ}] }}]");
    assert_eq!(lint(&everybody), [""; 0]);
    let problems = lint(&text("", "'*'", READ));
    assert!(problems.len() == 1 && problems[0].contains("every user of the [[issuers]]"), "{problems:?}");
    assert_eq!(lint(&text("", "'token:*', 'certificate:*', 'device:*', 'jwt:corp/*'", READ)), [""; 0]);
}
