//! The parameters of a Sekiro call, as one flat JSON object. The caller's order is preserved,
//! because some callers compute request signatures that depend on it.

use std::borrow::Cow;

use indexmap::IndexMap;
use percent_encoding::percent_decode_str;
use thiserror::Error;

use super::{
    json,
    text::{Charset, CharsetError},
};

/// The maximum number of parameters per call, counting repeated names. Each costs about 100 bytes
/// of memory, however short it is. Values nested inside a parameter do not count.
const MAX_PARAMETERS: usize = 100_000;

/// Parameters that the server interprets. They are also forwarded to the device, except for the
/// token and the sequence number.
pub(super) mod name {
    /// The group to call.
    pub(in crate::api::sekiro) const GROUP: &str = "group";
    /// The handler to run.
    pub(in crate::api::sekiro) const ACTION: &str = "action";
    /// The device to call (current and legacy name).
    pub(in crate::api::sekiro) const CLIENT: [&str; 2] = ["bind_client", "bindClient"];
    /// The timeout in milliseconds (current and legacy name).
    pub(in crate::api::sekiro) const TIMEOUT: [&str; 2] = ["invoke_timeout", "invoke_timeOut"];
    /// The affinity key, which routes calls to the same device (current and legacy name).
    pub(in crate::api::sekiro) const KEY: [&str; 2] = ["__sekiro_constant_key", "consistent_key"];
    /// The caller's token.
    pub(in crate::api::sekiro) const TOKEN: &str = "sekiro_token";
    /// The caller's request ID, for logs.
    pub(in crate::api::sekiro) const TRACE: &str = "__invoke_trace_id";
    /// The sequence number of a call in messages to and from a WebSocket device.
    pub(in crate::api::sekiro) const NUMBER: &str = "__sekiro_seq__";
}

/// Why the parameters of a request cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(super) enum ParameterError {
    #[error(transparent)]
    Charset(#[from] CharsetError),
    #[error("the call has more than {MAX_PARAMETERS} parameters: nest the data inside one parameter")]
    TooMany,
    #[error("the body is not valid JSON: {0}")]
    InvalidJson(String),
    #[error("the body must be a JSON object or a form: put other JSON values into a parameter")]
    NotAnObject,
    #[error("the body is neither a JSON object nor a form: check the charset in `content-type`")]
    NotAForm,
}

/// JSON values by name. Names are stored as JSON string literals, which can hold lone surrogates.
#[derive(Debug, Clone, Default)]
pub(super) struct Parameters(IndexMap<String, String>);

impl Parameters {
    /// Parses the query of a URL, which is always UTF-8.
    pub(super) fn of_query(query: &str) -> Result<Self, ParameterError> {
        Self::of_form(query, Charset::utf8())
    }

    /// Parses a JSON object. Returns `None` if `text` is not an object.
    pub(super) fn of_object(text: &str) -> Option<Result<Self, ParameterError>> {
        let members = json::members(text)?;
        Some(Self::collect(members.map(|(key, value)| Ok((json::normalize(key).into(), value.into())))))
    }

    /// Parses a body as a JSON object if it is one, and otherwise as a form.
    pub(super) fn of_body(body: &[u8], charset: Charset) -> Result<Self, ParameterError> {
        let text = charset.decode(body)?;
        Self::of_object(&text).unwrap_or_else(|| Self::of_form(as_form(&text, charset)?, charset))
    }

    fn of_form(form: &str, charset: Charset) -> Result<Self, ParameterError> {
        let charset = charset.for_escapes_in(form);
        let literal = |escaped| unescape(escaped, charset).map(|text| json::string(&text));
        Self::collect(pairs(form).map(|(name, value)| Ok((literal(name)?, literal(value)?))))
    }

    /// Collects parameters. If a name is repeated, its first value is used.
    fn collect(
        entries: impl Iterator<Item = Result<(String, String), CharsetError>>,
    ) -> Result<Self, ParameterError> {
        let mut parameters = IndexMap::new();
        for (count, entry) in entries.enumerate() {
            if count == MAX_PARAMETERS {
                return Err(ParameterError::TooMany);
            }
            let (name, value) = entry?;
            parameters.entry(name).or_insert(value);
        }
        Ok(Self(parameters))
    }

    /// Replaces a parameter's value in place, or appends the parameter.
    pub(super) fn set(&mut self, name: &str, value: String) {
        self.0.insert(json::string(name), value);
    }

    /// Adds `others`, whose values replace those of the same name.
    pub(super) fn merge(&mut self, others: Self) -> Result<(), ParameterError> {
        self.0.extend(others.0);
        if self.0.len() > MAX_PARAMETERS { Err(ParameterError::TooMany) } else { Ok(()) }
    }

    /// Removes a parameter, and keeps the order of the others.
    pub(super) fn remove(&mut self, name: &str) {
        self.0.shift_remove(&json::string(name));
    }

    /// Returns a parameter's value as JSON.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(&json::string(name)).map(String::as_str)
    }

    /// Returns a parameter's value as a string, or `None` if it is absent, empty or null.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        non_empty_text(self.get(name)?)
    }

    /// Returns the first of `names` that has a non-empty value.
    pub(super) fn any_text(&self, names: [&str; 2]) -> Option<String> {
        names.iter().find_map(|name| self.text(name))
    }

    /// Serialises the parameters as a JSON object.
    pub(super) fn to_json(&self) -> String {
        json::object(self.0.iter().map(|(name, value)| (name.as_str(), value.as_str())))
    }
}

/// Finds the token in a UTF-8 body without storing other parameters, for use before authentication.
pub(super) fn find_token(body: &[u8]) -> Result<Option<String>, ParameterError> {
    let charset = Charset::utf8();
    let text = charset.decode(body)?;
    if let Some([token]) = json::pick(&text, [name::TOKEN]) {
        return Ok(token.and_then(non_empty_text));
    }
    for (name, value) in pairs(as_form(&text, charset)?).take(MAX_PARAMETERS) {
        if unescape(name, charset)? == name::TOKEN {
            return Ok(Some(unescape(value, charset)?.into_owned()).filter(|token| !token.is_empty()));
        }
    }
    Ok(None)
}

fn non_empty_text(value: &str) -> Option<String> {
    (!matches!(value, "null" | "\"\"")).then(|| json::to_text(value))
}

/// Returns the URL-encoded form in a body that is not a JSON object. Rejects other JSON and binary
/// data, which would be parsed into meaningless parameter names.
fn as_form(body: &str, charset: Charset) -> Result<&str, ParameterError> {
    let form = body.trim_ascii_start().trim_end_matches(['\r', '\n']);
    if matches!(form.trim_ascii_end(), "" | "null" | "[]" | "\"\"") {
        return Ok("");
    }
    match json::validate(form) {
        Ok(()) => Err(ParameterError::NotAnObject),
        Err(error) if form.starts_with('{') => Err(ParameterError::InvalidJson(error.to_string())),
        Err(_) if !charset.is_ascii_compatible() || form.contains('\0') => Err(ParameterError::NotAForm),
        Err(_) => Ok(form),
    }
}

fn pairs(form: &str) -> impl Iterator<Item = (&str, &str)> {
    form.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Decodes `+` and percent-escapes. Characters outside ASCII are already decoded, and are copied.
fn unescape(escaped: &str, charset: Charset) -> Result<Cow<'_, str>, CharsetError> {
    if !escaped.contains(['%', '+']) {
        return Ok(escaped.into());
    }
    let mut text = String::with_capacity(escaped.len());
    let spaced = escaped.replace('+', " ");
    let mut rest = spaced.as_str();
    while !rest.is_empty() {
        // Decode unescaped ASCII together with the escapes, because it may be the second byte of a
        // multi-byte character.
        let (ascii, others) = rest.split_at(rest.bytes().take_while(u8::is_ascii).count());
        let (decoded, others) = others.split_at(others.bytes().take_while(|byte| !byte.is_ascii()).count());
        text.push_str(&charset.decode_exactly(&Cow::from(percent_decode_str(ascii)))?);
        text.push_str(decoded);
        rest = others;
    }
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scaling::assert_linear;

    fn read(body: impl AsRef<[u8]>, label: &str) -> Result<String, ParameterError> {
        let charset = Charset::of(&format!("; charset={label}"))?;
        Ok(Parameters::of_body(body.as_ref(), charset)?.to_json())
    }

    fn form(count: usize) -> String {
        (0..count).map(|key| format!("k{key:06}=%41&")).collect()
    }

    fn object(count: usize) -> String {
        format!("{{{}\"a\":0}}", (0..count).map(|key| format!("\"k{key:06}\":0,")).collect::<String>())
    }

    #[test]
    fn body_format_is_detected_from_content() {
        let object = r#"{"group":"demo","n":1.50,"list":[1, 2],"\ud83d":"\n\ude00"}"#;
        assert_eq!(read(object, "").unwrap(), object);
        assert_eq!(
            read("group=demo&q=a+b%26%E4%B8%AD文&q=later&flag&rate=5% \r\n", "").unwrap(),
            r#"{"group":"demo","q":"a b&中文","flag":"","rate":"5% "}"#
        );
        for nothing in ["", "[]", "null", " ", "{}"] {
            assert_eq!(read(nothing, "").unwrap(), "{}", "{nothing}");
        }
    }

    #[test]
    fn forms_are_decoded_with_declared_charset() {
        for (body, label, text) in [
            (&b"a=%D6%D0\xce\xc4"[..], "gbk", "中文"),
            (b"a=%D2%BB", "gbk", "一"),
            (b"a=%81A", "gbk", "丄"),
            (b"a=%E4%B8%AD%E6%96%87", "gbk", "中文"),
            (b"a=caf%E9", "iso-8859-1", "café"),
            (b"a=caf%C3%A9", "iso-8859-1", "café"),
            (b"a=%EF%BB%BFx", "", "\u{feff}x"),
        ] {
            assert_eq!(read(body, label).unwrap(), format!(r#"{{"a":"{text}"}}"#));
        }
    }

    #[test]
    fn undecodable_or_non_object_body_is_refused() {
        for (body, label, cause) in [
            (&b"a=%D6%D0"[..], "", "not valid UTF-8"),
            (b"{\"a\":\"\xe9\"}", "", "not valid UTF-8"),
            (b"{'a':1}", "", "not valid JSON"),
            (b"{\0}\0", "", "not valid JSON"),
            (b"[1]", "", "must be a JSON object"),
            (b"a\0=\0b\0", "", "check the charset"),
            (b"a=bc", "utf-16", "check the charset"),
        ] {
            let error = read(body, label).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
        assert!(Parameters::of_query("a=%D6%D0").is_err());
        assert_eq!(read("a&".repeat(MAX_PARAMETERS + 1), ""), Err(ParameterError::TooMany));
    }

    #[test]
    fn body_overrides_query_and_order_is_preserved() {
        let mut parameters = Parameters::of_query("z=1&group=demo&a=2").unwrap();
        let body = Parameters::of_object(r#"{"b":true,"\u0067roup":"other"}"#).unwrap().unwrap();
        parameters.merge(body).unwrap();
        assert_eq!(parameters.to_json(), r#"{"z":"1","group":"other","a":"2","b":true}"#);
        parameters.remove("z");
        assert_eq!(parameters.to_json(), r#"{"group":"other","a":"2","b":true}"#);
    }

    #[test]
    fn values_are_read_as_strings_regardless_of_type() {
        let object = r#"{"a":500,"b":"500","c":"","d":null,"bindClient":"x\ud83d"}"#;
        let parameters = Parameters::of_object(object).unwrap().unwrap();
        let texts = ["a", "b", "c", "d", "e"].map(|name| parameters.text(name));
        assert_eq!(texts, [Some("500".to_owned()), Some("500".to_owned()), None, None, None]);
        // The malformed client ID must be kept. Without it, the call would go to any device.
        assert_eq!(parameters.any_text(name::CLIENT).as_deref(), Some(r"x\ud83d"));
    }

    #[test]
    fn token_lookup_does_not_allocate_for_other_parameters() {
        let in_object = object(5_000).replace(r#""a":0"#, r#""sekiro_token":"t 1""#);
        for body in [in_object, form(5_000) + "sekiro%5Ftoken=t+1"] {
            let find = || assert_eq!(find_token(body.as_bytes()), Ok(Some("t 1".to_owned())));
            assert!(allocation_counter::measure(find).bytes_max < 1024);
        }
        assert_eq!(find_token(br#"{"a":{"sekiro_token":"t"}}"#), Ok(None));
    }

    #[test]
    fn parsing_and_merging_are_linear() {
        let mixed = |count: usize| format!("a={}", "%41中".repeat(count));
        let shapes: [(&str, &dyn Fn(usize) -> String); 3] =
            [("form", &form), ("object", &object), ("escapes", &mixed)];
        for (name, make) in shapes {
            assert_linear(name, 500, make, |body| {
                find_token(body.as_bytes()).unwrap();
                let mut parameters = Parameters::of_body(body.as_bytes(), Charset::utf8()).unwrap();
                parameters.merge(parameters.clone()).unwrap();
                parameters.to_json();
            });
        }
    }

    #[test]
    fn all_escapes_in_form_use_one_charset() {
        let gbk = Charset::of("application/x-www-form-urlencoded; charset=GBK").unwrap();
        let read = |body: &str| Parameters::of_body(body.as_bytes(), gbk).unwrap().to_json();
        assert_eq!(read("a=%E4%B8%AD&b=Jos%C3%A9"), r#"{"a":"中","b":"José"}"#);
        assert_eq!(read("a=%D6%D0&b=%C3%A9"), r#"{"a":"中","b":"茅"}"#);
    }
}
