//! Checks the syntax of identity patterns, as in `revoked` and `members`, and recovers the
//! identities that a mistyped one stands for.
//!
//! People paste tokens into these lists, so messages never quote anything that may be a secret.

use rollcall_proto::names::{self, Mistake};

use super::rule_set::ANYONE;
use crate::limits::SECRET_RUN_CHARS;

pub(super) const TOKEN: &str = "token:";
pub(super) const JWT: &str = "jwt:";

/// The prefix of each credential kind, and the format of the name that follows it.
const KINDS: [(&str, &str); 4] =
    [("certificate:", "NAME"), (TOKEN, "NAME"), (JWT, "ISSUER/SUBJECT"), ("device:", "NAMESPACE/ID")];

/// The form of a role's member that matches a value of a JWT's claim. It is not an identity's name.
pub(super) const CLAIM: (&str, &str) = ("claim:", "ISSUER/VALUE");

pub(super) fn is_claim(member: &str) -> bool {
    names::unescape_pattern(member).starts_with(CLAIM.0)
}

/// Returns an error message if `entry` does not match the identities that it appears to name.
pub(crate) fn problem(field: &str, entry: &str) -> Option<String> {
    if has_secret(entry) {
        return Some(format!(
            "an entry in `{field}` is a secret, not a name: `rollcall whoami` shows the name of a token"
        ));
    }
    let kinds: Vec<_> = KINDS.into_iter().chain((field == "members").then_some(CLAIM)).collect();
    let cause = match mistake(entry, &kinds) {
        Some(mistake) => format!("{mistake}{}", mistake.advice()),
        None if without_cn(entry).is_some() => "has `CN=`: write the common name alone".to_owned(),
        None if can_match(names::unescape_pattern(entry), &kinds) => return None,
        None => {
            let forms: Vec<String> = kinds.iter().map(|(kind, form)| format!("{kind}{form}")).collect();
            format!("matches no identity: use one of {}", forms.join(", "))
        }
    };
    Some(format!("{} in `{field}` {cause}", shown(entry)))
}

/// Returns the common name, if `entry` has it in the form that `openssl` prints.
fn without_cn(entry: &str) -> Option<&str> {
    let subject = entry.strip_prefix("certificate:")?.trim_start_matches('/');
    let (attribute, name) = subject.split([',', '/']).next()?.split_once('=')?;
    attribute.trim().eq_ignore_ascii_case("CN").then(|| name.trim())
}

fn mistake(entry: &str, kinds: &[(&str, &str)]) -> Option<Mistake> {
    if let Err(mistake) = names::pattern(entry) {
        return Some(mistake);
    }
    let (kind, form) = kinds.iter().find(|(kind, _)| entry.starts_with(kind))?;
    let name = &entry[kind.len()..];
    if components(name, form).any(|part| part.trim() != part) {
        return Some(Mistake::Space);
    }
    let is_next_name = |word: &str| *kind == TOKEN || kinds.iter().any(|(kind, _)| word.starts_with(kind));
    name.split_whitespace().skip(1).any(is_next_name).then_some(Mistake::List)
}

fn can_match(entry: &str, kinds: &[(&str, &str)]) -> bool {
    let (prefix, is_prefix) = entry.strip_suffix('*').map_or((entry, false), |prefix| (prefix, true));
    let fits = |(kind, form): &(&str, &str)| match prefix.strip_prefix(kind) {
        Some(_) if is_prefix => true,
        Some(name) => {
            components(name, form).filter(|part| !part.is_empty()).count() == form.split('/').count()
        }
        None => is_prefix && kind.starts_with(prefix) && *kind != CLAIM.0,
    };
    entry == ANYONE || kinds.iter().any(fits)
}

/// Splits `name` into the components of `form`, such as an issuer and a subject.
fn components<'a>(name: &'a str, form: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    name.splitn(form.split('/').count(), '/')
}

/// Returns the entries that a mistyped one probably stands for. In a list, a name without a kind
/// takes that of the name before it.
pub(crate) fn meant(entry: &str) -> Vec<String> {
    if let Some(name) = without_cn(entry) {
        return vec![format!("certificate:{name}")];
    }
    let separate =
        |text: String, (kind, _): (&str, &str)| text.replace(&format!(" {kind}"), &format!(",{kind}"));
    let mut head = String::new();
    let mut meant = Vec::new();
    for part in names::meant(&KINDS.into_iter().fold(entry.to_owned(), separate)) {
        let (written_kind, rest) = part.split_once(':').unwrap_or_default();
        let written_kind = format!("{}:", written_kind.trim().to_lowercase());
        let mut name = part.as_str();
        if let Some((kind, form)) = KINDS.into_iter().find(|(kind, _)| *kind == written_kind) {
            (head, name) = match rest.split_once('/').filter(|_| form.contains('/')) {
                Some((scope, name)) => (format!("{kind}{}/", scope.trim()), name),
                None => (kind.to_owned(), rest),
            };
        }
        let words = name.split(|letter| letter == ' ' && head == TOKEN);
        let words = words.map(|word| word.trim_matches([' ', '"', '\''])).filter(|word| !word.is_empty());
        meant.extend(words.map(|word| format!("{head}{word}")));
    }
    meant
}

/// Returns the bare name that an unmatchable entry was probably meant to refer to, or `None` if
/// that name is empty or `*`.
pub(super) fn without_kind(entry: &str) -> Option<&str> {
    let name = entry.split_once(':').map_or(entry, |(_, name)| name).trim();
    Some(name).filter(|name| !name.is_empty() && *name != "*")
}

fn is_base64(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "-_+".contains(letter)
}

/// Returns whether `text` contains a JWT, or a token or password that Rollcall generated.
pub(super) fn has_secret(text: &str) -> bool {
    let is_random = |rest: &str| {
        let run = rest.split(|letter| !is_base64(letter)).next().unwrap_or_default();
        run.len() >= SECRET_RUN_CHARS && run.contains(char::is_uppercase)
    };
    // The second part of a JWT is a JSON object in base64.
    ["rollcall_", "rollcall.pw_", ".eyJ"].iter().any(|prefix| text.split(prefix).skip(1).any(is_random))
}

/// Replaces each part of `text` that is long enough to be a secret.
pub(super) fn redact(text: &str) -> String {
    let redact = |part: &str| match part.trim_end_matches(|letter| !is_base64(letter)).len() {
        run if run >= SECRET_RUN_CHARS => format!("<redacted>{}", &part[run..]),
        _ => part.to_owned(),
    };
    text.split_inclusive(|letter| !is_base64(letter)).map(redact).collect()
}

/// Formats an entry for a message.
pub(super) fn shown(entry: &str) -> String {
    names::quoted(&redact(entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_must_include_credential_kind() {
        for entry in [
            "certificate:phone-1",
            "certificate:Jane Doe",
            r"\certificate:Doe, Jane",
            "token:*",
            "token:rollcall_backup_job_of_the_second_site",
            "jwt:corp/bob",
            "jwt:corp/auth0|5f7c8ec7c33c6c004bbafe82",
            "jwt:corp*",
            "device:default/phone-1",
            "cert*",
            "*",
            "anyone",
        ] {
            assert_eq!(problem("revoked", entry), None, "{entry}");
        }
        for entry in [
            "phone-1",
            "phone-*",
            "cert:phone-1",
            "Certificate:phone-1",
            "jwt:bob",
            "jwt:corp/",
            "token:",
            "device:phone-1",
            "claim:corp/ops",
        ] {
            let message = problem("revoked", entry).expect(entry);
            assert!(
                message.starts_with(&format!(
                    "`{entry}` in `revoked` matches no identity: use one of certificate:NAME"
                )),
                "{message}"
            );
        }
    }

    #[test]
    fn mistyped_entry_is_refused_and_its_meaning_recovered() {
        for (entry, expected, names) in [
            ("token: a", "white space", &["token:a"][..]),
            ("token:a\u{200b}", "invisible", &["token:a"]),
            ("jwt:corp / Jane Doe", "white space", &["jwt:corp/Jane Doe"]),
            ("token:a b", "several names", &["token:a", "token:b"]),
            ("certificate:a token:b", "several names", &["certificate:a", "token:b"]),
            ("device:shop/a, b*", "several names", &["device:shop/a", "device:shop/b*"]),
            ("Token :a", "matches no identity", &["token:a"]),
        ] {
            let message = problem("revoked", entry).expect(entry);
            assert!(message.contains(expected), "{message}");
            assert_eq!(meant(entry), names);
        }
    }

    #[test]
    fn subject_as_openssl_prints_it_is_refused_and_stands_for_its_common_name() {
        for entry in ["certificate:CN=demo-7", "certificate:/CN=demo-7/O=b", "certificate:CN = demo-7"] {
            assert!(problem("revoked", entry).is_some_and(|problem| problem.contains("`CN=`")), "{entry}");
            assert_eq!(meant(entry), ["certificate:demo-7"]);
        }
        assert_eq!(problem("revoked", "certificate:CNC-7"), None);
    }
}
