//! Tests node settings: sources and their precedence, unknown names, and value validation.

use std::{fs, time::Duration};

use clap::{Args, Command, FromArgMatches};
use proptest::prelude::*;
use rollcall_server::config::{ConfigError, Environment, Layers, SettingFlags, Settings, Source, table};
use tempfile::TempDir;

struct Case {
    directory: TempDir,
    environment: Environment,
    flags: Vec<String>,
}

impl Case {
    fn new() -> Self {
        let environment = Environment { variables: Vec::new(), hostname: "host-1".into() };
        Self {
            directory: TempDir::new().expect("failed to create a temporary directory"),
            environment,
            flags: vec!["serve".into()],
        }
    }

    fn file(mut self, toml: &str) -> Self {
        let path = self.directory.path().join("rollcall.toml");
        fs::write(&path, toml).expect("failed to write the configuration file");
        self.flags.push(format!("--config={}", path.display()));
        self
    }

    fn variable(mut self, name: &str, value: &str) -> Self {
        self.environment.variables.push((name.into(), value.into()));
        self
    }

    fn flag(mut self, flag: &str) -> Self {
        self.flags.push(flag.into());
        self
    }

    fn layers(&self) -> Result<Layers, ConfigError> {
        let command = SettingFlags::augment_args(Command::new("serve"));
        let matches = command.try_get_matches_from(&self.flags).expect("flags should parse");
        let flags = SettingFlags::from_arg_matches(&matches).expect("flags should convert to SettingFlags");
        Layers::gather(&flags, &self.environment)
    }

    fn settings(&self) -> Result<Settings, ConfigError> {
        Settings::from_layers(&self.layers()?)
    }

    fn error(&self) -> String {
        let directory = self.directory.path().display().to_string();
        self.settings().expect_err("settings should be rejected").to_string().replace(&directory, "FOLDER")
    }
}

#[test]
fn default_settings_have_expected_values() {
    let settings = Case::new().settings().expect("default settings should be valid");
    assert_eq!(settings.name, "host-1");
    assert_eq!(settings.listen.api.to_string(), "0.0.0.0:7400");
    assert_eq!(settings.listen.device.to_string(), "0.0.0.0:7401");
    assert_eq!(settings.listen.peer.to_string(), "0.0.0.0:7402");
    assert_eq!(settings.listen.http.to_string(), "0.0.0.0:7403");
    assert_eq!(settings.advertise.peer.to_string(), "host-1:7402");
    assert_eq!(settings.advertise.device, None);
    assert_eq!(settings.calls.default_timeout, Duration::from_secs(30));
    assert_eq!(settings.calls.max_timeout, Duration::from_secs(86_400));
    assert_eq!(settings.calls.drain_overtime, Duration::from_secs(300));
    assert_eq!(settings.calls.max_payload_bytes, 16 * 1024 * 1024);
    assert!(settings.join.is_empty());
}

#[test]
fn precedence_is_flag_then_variable_then_file_then_default() {
    let source = |case: &Case| {
        let effective = case.layers().expect("configuration sources should load").get(&table::DRAIN_GRACE);
        (effective.text, effective.source.kind())
    };
    let case = Case::new();
    assert_eq!(source(&case), ("30s".into(), "default"));
    let case = case.file("drain_grace = \"40s\"");
    assert_eq!(source(&case), ("40s".into(), "file"));
    let case = case.variable("ROLLCALL_DRAIN_GRACE", "50s");
    assert_eq!(source(&case), ("50s".into(), "env"));
    let case = case.flag("--drain-grace=1m");
    assert_eq!(source(&case), ("1m".into(), "flag"));
}

#[test]
fn every_setting_has_the_same_name_as_flag_variable_and_key() {
    for setting in table::ALL {
        let case = Case::new().file(&format!("{} = \"1\"", setting.key));
        assert_eq!(
            case.layers().expect("configuration sources should load").get(setting).source.kind(),
            "file",
            "{}",
            setting.key
        );
        let name = setting.variable();
        let case = Case::new().variable(&name, "2");
        assert_eq!(
            case.layers().expect("configuration sources should load").get(setting).source,
            Source::Variable(name)
        );
        let case = Case::new().flag(&format!("--{}=3", setting.flag()));
        assert_eq!(
            case.layers().expect("configuration sources should load").get(setting).source,
            Source::Flag(setting.flag())
        );
    }
}

#[test]
fn config_variable_selects_the_configuration_file() {
    let case = Case::new();
    let path = case.directory.path().join("other.toml");
    fs::write(&path, "name = \"n7\"").expect("failed to write the configuration file");
    let case = case.variable("ROLLCALL_CONFIG", &path.display().to_string());
    assert_eq!(case.settings().expect("settings should be valid").name, "n7");
}

#[test]
fn join_accepts_toml_array_or_comma_separated_list() {
    let listed =
        Case::new().file("join = [\"a:7402\", \"b:7402\"]").settings().expect("settings should be valid");
    let joined = Case::new().flag("--join=a:7402, b:7402").settings().expect("settings should be valid");
    assert_eq!(listed.join, joined.join);
    assert_eq!(listed.join.len(), 2);
}

#[test]
fn listener_on_specific_ip_advertises_that_ip() {
    let settings =
        Case::new().flag("--peer-addr=127.0.0.1:9000").settings().expect("settings should be valid");
    assert_eq!(settings.advertise.peer.to_string(), "127.0.0.1:9000");
    let settings = Case::new().flag("--peer-addr=[::1]:9000").settings().expect("settings should be valid");
    assert_eq!(settings.advertise.peer.to_string(), "[::1]:9000");
    let settings = Case::new().flag("--peer-addr=[::]:9000").settings().expect("settings should be valid");
    assert_eq!(settings.advertise.peer.to_string(), "host-1:9000");
}

#[test]
fn kubernetes_service_variables_are_ignored() {
    let case = Case::new()
        .variable("ROLLCALL_SERVICE_HOST", "10.0.0.1")
        .variable("ROLLCALL_SERVICE_PORT", "7400")
        .variable("ROLLCALL_SERVICE_PORT_API", "7400")
        .variable("ROLLCALL_PORT", "tcp://10.0.0.1:7400")
        .variable("ROLLCALL_PORT_7400_TCP", "tcp://10.0.0.1:7400")
        .variable("ROLLCALL_PORT_7400_TCP_ADDR", "10.0.0.1")
        .variable("ROLLCALL_DEVICE_PORT_7401_TCP_PROTO", "tcp")
        .variable("ROLLCALL_ADDR", "http://127.0.0.1:7400")
        .variable("HOME", "/root");
    case.settings().expect("Kubernetes service variables should be ignored");
}

#[test]
fn agent_and_handler_variables_are_ignored() {
    let case = Case::new()
        .variable("ROLLCALL_AGENT_SERVER", "http://127.0.0.1:7401")
        .variable("ROLLCALL_AGENT_NEWER", "1")
        .variable("ROLLCALL_ACTION", "ready")
        .variable("ROLLCALL_METADATA_USER", "bob")
        .variable("ROLLCALL_REQUEST_ID", "1")
        .variable("ROLLCALL_DEVICE_ID", "phone-1")
        .variable("ROLLCALL_NAMESPACE", "default")
        .variable("ROLLCALL_GROUP", "sign")
        .variable("ROLLCALL_CONTENT_TYPE", "");
    case.settings().expect("agent and handler variables should be ignored");
}

#[test]
fn empty_variables_and_trailing_newlines_are_ignored() {
    let case = Case::new()
        .file("drain_grace = \"40s\"")
        .variable("ROLLCALL_DRAIN_GRACE", "")
        .variable("ROLLCALL_NAME", "n1\n")
        .variable("ROLLCALL_JOIN", "a:7402,b:7402\r\n")
        .variable("ROLLCALL_CONFIG", "")
        .variable("ROLLCALL_JION", "");
    let settings = case.settings().expect("settings should be valid");
    assert_eq!((settings.drain_grace, settings.name.as_str()), (Duration::from_secs(40), "n1"));
    assert_eq!(settings.join.len(), 2);
}

#[test]
fn errors_name_setting_source_problem_and_allowed_values() {
    let cases = [
        (
            Case::new().file("drain_grase = \"1s\""),
            "unknown setting `drain_grase` in FOLDER/rollcall.toml; did you mean `drain_grace`?",
        ),
        (
            Case::new().file("attach_patience = \"1s\""),
            "unknown setting `attach_patience` in FOLDER/rollcall.toml",
        ),
        (Case::new().file("[api]\naddr = 1"), "unknown setting `api` in FOLDER/rollcall.toml"),
        (
            Case::new().variable("ROLLCALL_JION", "a:1"),
            "unknown setting `ROLLCALL_JION` in the environment; did you mean `ROLLCALL_JOIN`?",
        ),
        (Case::new().variable("ROLLCALL_PORT", "7400"), "unknown setting `ROLLCALL_PORT` in the environment"),
        (
            Case::new().flag("--max-payload=16XiB"),
            "max_payload = `16XiB` from --max-payload: not a size (allowed: 1KiB to 256MiB)",
        ),
        (
            Case::new().flag("--max-payload=1GiB"),
            "max_payload = `1GiB` from --max-payload: out of range (allowed: 1KiB to 256MiB)",
        ),
        (
            Case::new().variable("ROLLCALL_API_ADDR", "localhost:7400"),
            "api_addr = `localhost:7400` from $ROLLCALL_API_ADDR: not an IP address and port \
             (allowed: ip:port, such as 0.0.0.0:7400 or [::]:7400)",
        ),
        (
            Case::new().file("join = [\"a:7402\", 3]"),
            "join = `[\"a:7402\", 3]` from FOLDER/rollcall.toml: `3` is not a string \
             (allowed: a string, a number, true, false, or a list of strings)",
        ),
        (
            Case::new().flag("--join=http://a:7402"),
            "join = `http://a:7402` from --join: `http://a:7402`: expected a host name or IP address, not a URL \
             (allowed: host:port, IPv6 in brackets)",
        ),
        (
            Case::new().flag("--join=a:1,a:1"),
            "join = `a:1,a:1` from --join: `a:1` is listed twice (allowed: each address once)",
        ),
        (
            Case::new().flag("--isolation=none"),
            "isolation = `none` from --isolation: unknown mode (allowed: fence, serve_local, serve_all)",
        ),
        (
            Case::new().flag("--leave-on-stop=voters"),
            "leave_on_stop = `voters` from --leave-on-stop: unknown mode (allowed: never, learners, always)",
        ),
        (
            Case::new().flag("--max-connection-age=10ms"),
            "max_connection_age = `10ms` from --max-connection-age: out of range (allowed: 0s, or 1s to 30 days)",
        ),
        (
            Case::new().file("device_trusted_proxies = [\"10.0.0.0/8\", \"10.0.0.1\"]"),
            "device_trusted_proxies = `10.0.0.0/8,10.0.0.1` from FOLDER/rollcall.toml: `10.0.0.1` is not a network in CIDR notation \
             (allowed: up to 64 networks, separated by commas, such as 10.0.0.0/8,192.0.2.1/32,2001:db8::/32)",
        ),
        (
            Case::new().flag("--api-trusted-proxies=10.0.0.1/8"),
            "api_trusted_proxies = `10.0.0.1/8` from --api-trusted-proxies: `10.0.0.1/8` has host bits set beyond its prefix length \
             (allowed: up to 64 networks, separated by commas, such as 10.0.0.0/8,192.0.2.1/32,2001:db8::/32)",
        ),
        (
            Case::new().flag("--allowed-origins=https://a.test,example.com"),
            "allowed_origins = `https://a.test,example.com` from --allowed-origins: `example.com`: the scheme is missing (allowed: up \
             to 64 origins, separated by commas, such as https://app.example.com,https://*.example.com,http://localhost:*)",
        ),
        (
            Case::new().flag("--log-level=wran"),
            "log_level = `wran` from --log-level: `wran` is neither a level nor the target of any crate \
             (allowed: error, warn, info, debug, trace, off, or a filter such as info,rollcall_router=debug)",
        ),
        (
            Case::new().file("data_dir = \"~/rollcall\""),
            "data_dir = `~/rollcall` from FOLDER/rollcall.toml: `~` is only expanded by shells \
             (allowed: a full path, or ./~ for a directory with that name)",
        ),
        (
            Case::new().flag("--max-feature-level=9"),
            "max_feature_level = `9` from --max-feature-level: this version does not run at that feature \
             level: remove the setting from every node, and let the cluster's level rise before you upgrade \
             (allowed: newest, 10, 11)",
        ),
        (
            Case::new().flag("--log-format=xml"),
            "log_format = `xml` from --log-format: unknown format (allowed: text, json)",
        ),
        (
            Case::new().flag("--name=n 1"),
            "name = `n 1` from --name: not a valid node name (allowed: 1 to 128 letters, digits, `-`, `_` and `.`)",
        ),
        (
            Case::new().flag("--zone=eu 1"),
            "zone = `eu 1` from --zone: not a valid zone name (allowed: up to 64 letters, digits, `-`, `_` and `.`)",
        ),
        (
            Case::new().flag("--default-timeout=10m").flag("--max-timeout=5m"),
            "default_timeout = `10m` from --default-timeout conflicts with max_timeout = `5m` from --max-timeout: \
             `default_timeout` must not exceed `max_timeout`",
        ),
        (
            Case::new().flag("--connection-bytes=20MiB"),
            "connection_bytes = `20MiB` from --connection-bytes conflicts with max_payload = `16MiB` from the default: \
             `connection_bytes` must hold a call and a reply of `max_payload` each",
        ),
        (
            Case::new().flag("--max-headers=4KiB"),
            "max_headers = `4KiB` from --max-headers: out of range (allowed: 8KiB to 1MiB)",
        ),
        (
            Case::new().flag("--never-votes=true").flag("--bootstrap-expect=1"),
            "never_votes = `true` from --never-votes conflicts with bootstrap_expect = `1` from --bootstrap-expect: \
             a node that bootstraps a cluster must be a voter",
        ),
        (
            Case::new().flag("--join=a:1,b:1").flag("--bootstrap-expect=3"),
            "bootstrap_expect = `3` from --bootstrap-expect conflicts with join = `a:1,b:1` from --join: \
             `join` must list exactly the nodes that bootstrap the cluster, including this one; set bootstrap_expect = 0 on nodes that join later",
        ),
        (
            Case::new().flag("--device-addr=0.0.0.0:7400"),
            "device_addr = `0.0.0.0:7400` from --device-addr conflicts with api_addr = `0.0.0.0:7400` from the \
             default: each listener needs a distinct address",
        ),
    ];
    for (case, expected) in cases {
        assert_eq!(case.error(), expected);
    }
}

#[test]
fn zone_defaults_to_pod_zone() {
    let zone = |case: Case| case.settings().expect("settings should be valid").zone;
    let pod = || Case::new().variable("POD_ZONE", "a");
    assert_eq!([zone(Case::new()), zone(pod())], ["", "a"]);
    assert_eq!(zone(pod().variable("ROLLCALL_ZONE", "b")), "b");
    let message = Case::new().variable("POD_ZONE", "dc1/rack4").error();
    assert!(message.starts_with("zone = `dc1/rack4` from $POD_ZONE: "), "{message}");
}

#[test]
fn password_in_url_is_rejected_and_redacted() {
    let case = Case::new().variable("ROLLCALL_OTLP_ENDPOINT", "https://me:secret@collector:4317");
    let message = case.error();
    assert!(message.contains("otlp_endpoint") && !message.contains("secret"), "{message}");
    let shown = case.layers().expect("configuration sources should load").get(&table::OTLP_ENDPOINT).shown();
    assert_eq!(shown, "https://***@collector:4317");
    for file in [
        "otlp_endpoint = 'collector:4317/?key=secret'",
        "otlp_endpoint = { url = 'https://me:secret@collector' }",
        "otlp_endpoint = https://me:secret@collector",
    ] {
        let message = Case::new().file(file).error();
        assert!(message.contains("rollcall.toml") && !message.contains("secret"), "{message}");
    }
}

#[test]
fn error_names_missing_or_invalid_configuration_file() {
    let missing = Case::new().flag("--config=/nowhere/rollcall.toml").error();
    assert!(missing.starts_with("cannot read the configuration file /nowhere/rollcall.toml: "), "{missing}");
    let broken = Case::new().file("name = ").error();
    assert!(
        broken.starts_with("the configuration file FOLDER/rollcall.toml is not valid TOML: "),
        "{broken}"
    );
}

/// Generates a configuration file line from a valid or near-valid setting name and value.
fn line() -> impl Strategy<Value = String> {
    let names: Vec<_> = table::ALL.iter().map(|setting| setting.key).collect();
    let value = prop_oneof![
        "[0-9]{1,25}(ms|s|m|h|d|days|KiB|MiB|%)?",
        "[-a-z0-9.:,/*_]{0,30}",
        "\\[[0-9a-f:]{0,20}\\]:[0-9]{0,6}",
        any::<String>(),
    ];
    let quoted = prop::sample::select(vec!["", "\"", "'", "[", "\"\"\""]);
    (prop::sample::select(names), value, quoted)
        .prop_map(|(name, value, quote)| format!("{name} = {quote}{value}{quote}\n"))
}

proptest! {
    #[test]
    fn arbitrary_configuration_file_does_not_panic(lines in prop::collection::vec(line(), 0..4)) {
        let _ = Case::new().file(&lines.concat()).settings();
    }
}
