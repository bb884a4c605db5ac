//! Opens the data directories and backups that each release wrote. The script `released/freeze`
//! creates the archives, and describes their contents.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use rollcall_proto::device::{EnrolRequest, device_service_client::DeviceServiceClient};
use rollcall_registry::{
    AdminError, Registrar, Registry, RegistryConfig, commands::SetPolicy, model::feature_level::FeatureLevel,
};
use rollcall_server::config::table;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Server, server::TcpIncoming};

use super::{
    commands::{ask, code, run},
    support::node::{Place, TestNode},
};

const ARCHIVES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/released");

fn releases() -> Vec<String> {
    let entries = fs::read_dir(ARCHIVES).expect("failed to list the archives");
    let names = entries.map(|entry| entry.expect("failed to list the archives").file_name());
    let releases: Vec<_> =
        names.filter_map(|name| Some(name.to_str()?.strip_suffix(".tar.gz")?.to_owned())).collect();
    assert!(releases.len() >= 5, "archives are missing: {releases:?}");
    releases
}

/// Unpacks a release's archive, so that its data directory is that of the returned place.
fn unpack(release: &str) -> (Place, PathBuf) {
    let mut place = Place::new();
    place.name = "n1".to_owned();
    let directory = place.data_dir().parent().expect("data directory should have a parent").to_owned();
    let mut tar = Command::new("tar");
    tar.arg("-xmzf").arg(format!("{ARCHIVES}/{release}.tar.gz")).arg("-C").arg(&directory);
    assert!(tar.status().expect("failed to run tar").success(), "failed to unpack {release}");
    (place, directory)
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).expect("failed to read a report")).expect("report should be JSON")
}

/// Returns whether a field of a report shows stored data.
fn is_stored(key: &str, value: &Value) -> bool {
    match key {
        "index" | "cluster_id" | "health" => false,
        // Later versions recover these from the log for more kinds of devices.
        "disconnect_time" | "disconnect_reason" | "last_seen_time" => !value.is_null(),
        _ => true,
    }
}

/// Asserts that `actual` equals `expected`, apart from fields that a later version has added.
fn assert_includes(actual: &Value, expected: &Value, path: &str) {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            for (key, expected) in expected.iter().filter(|(key, value)| is_stored(key, value)) {
                let actual = actual.get(key).unwrap_or_else(|| panic!("{path}.{key} is missing"));
                assert_includes(actual, expected, &format!("{path}.{key}"));
            }
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => {
            for (index, (actual, expected)) in actual.iter().zip(expected).enumerate() {
                assert_includes(actual, expected, &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(actual, expected, "{path}"),
    }
}

/// Starts a node, compares its contents with the release's `report`, and writes to it. The
/// release's data is in `namespaces`.
async fn check_node(release: &str, place: Place, directory: &Path, report: &str, namespaces: &[&str]) {
    // This file allows nothing, so every request depends on the stored rules.
    let access = directory.join("access.toml");
    fs::write(&access, "").expect("failed to write the access rules");
    let node = TestNode::ready_at(place, &[(&table::ACCESS, &access.display().to_string())]).await;
    let token = directory.join("admin.token").display().to_string();
    let cli = async |line: &str| -> Value {
        let arguments: Vec<_> = line.split(' ').chain(["--token-file", &token, "--output", "json"]).collect();
        let output = ask(&node, &arguments).await;
        assert_eq!(code(&output), 0, "{release}: {line}: {output:?}");
        serde_json::from_slice(&output.stdout).expect("output should be JSON")
    };

    let mut reported = read_json(&directory.join(report));
    for (line, expected) in reported.as_object_mut().expect("report should be a map") {
        // A restored cluster has none of the previous nodes.
        let devices = expected
            .get_mut("devices")
            .and_then(Value::as_array_mut)
            .filter(|_| report.starts_with("backup"));
        for node in
            devices.into_iter().flatten().filter_map(|device| device.pointer_mut("/last_disconnect/node"))
        {
            *node = "".into();
        }
        assert_includes(&cli(line).await, expected, &format!("{release}: `{line}`"));
    }
    assert_eq!(cli("cluster status").await["feature_level"], FeatureLevel::NEWEST.0, "{release}");
    cli("devices create new --group sign").await;
    cli("commands send sign echo hello --device new").await;

    // No command lists revocations. They show only when a reusable token is refused.
    for namespace in namespaces {
        let Ok(token) = fs::read_to_string(directory.join(format!("{namespace}-fleet.token"))) else {
            continue;
        };
        for (device_id, is_accepted) in [("pi-revoked", false), ("pi-new", true)] {
            let request = EnrolRequest {
                token: token.trim().to_owned(),
                namespace: (*namespace).to_owned(),
                device_id: device_id.to_owned(),
                public_key: vec![1; 32].into(),
            };
            let enrolled = DeviceServiceClient::new(node.devices().await).enrol(request).await;
            assert_eq!(enrolled.is_ok(), is_accepted, "{release}: {namespace}/{device_id}: {enrolled:?}");
        }
    }
    node.stop();
    node.ended().await.expect("node should stop cleanly");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directory_of_every_release_opens_whole() {
    for release in releases() {
        let (place, directory) = unpack(&release);
        check_node(&release, place, &directory, "data.json", &["in-snapshot", "in-log"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_of_every_release_restores_whole() {
    for release in releases() {
        let (place, directory) = unpack(&release);
        fs::remove_dir_all(place.data_dir()).expect("failed to remove the data directory");
        let [backup, data] =
            [directory.join("backup"), place.data_dir()].map(|path| path.display().to_string());
        let restored = run(&["snapshot", "restore", &backup, "--data-dir", &data, "--name", "n1"]).await;
        assert_eq!(code(&restored), 0, "{release}: {restored:?}");
        check_node(&release, place, &directory, "backup.json", &["in-snapshot"]).await;
    }
}

/// A node replaces its own record when it registers, so this reads the snapshot before that.
#[tokio::test(flavor = "multi_thread")]
async fn snapshot_of_every_release_keeps_its_node() {
    for release in releases() {
        let (place, directory) = unpack(&release);
        let registry = Registry::start(place.registry_config()).await.expect("failed to open the registry");
        let expected = &read_json(&directory.join("nodes.json"))["nodes"][0];
        let node = registry.view().nodes().remove(0);
        assert_eq!(expected["peer_addr"], node.addresses.peer, "{release}");
        assert_eq!(expected["feature_level"], node.feature_level.0, "{release}");
        assert_eq!(
            registry.view().zone_of(node.id),
            expected["zone"].as_str().unwrap_or_default(),
            "{release}"
        );
        registry.shutdown().await;
    }
}

/// Emulates a node of 0.3.0 with `max_feature_level = 9`, which this version's settings refuse.
fn pinned(place: &Place) -> RegistryConfig {
    RegistryConfig { max_feature_level: FeatureLevel(9), ..place.registry_config() }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_serves_and_writes_only_once_no_member_keeps_the_level_down() {
    let (place, _) = unpack("0.2.0");
    let old = Registry::start(pinned(&place)).await.expect("failed to open the registry");
    let listener = TcpListener::bind(place.peer_addr()).await.expect("failed to bind the peer port");
    let server = Server::builder().add_routes(old.peer_routes());
    let stop_server = CancellationToken::new();
    let incoming = TcpIncoming::from(listener);
    let server =
        tokio::spawn(server.serve_with_incoming_shutdown(incoming, stop_server.clone().cancelled_owned()));

    let peer = place.peer_addr();
    let settings = [(&table::JOIN, peer.as_str()), (&table::BOOTSTRAP_EXPECT, "0"), (&table::ZONE, "south")];
    let new = TestNode::start_at(Place::new(), &settings);
    let reason = "the cluster is at feature level 9, but this version needs level 10: restart n1 with";
    tokio::select! {
        joined = old.join() => panic!("the pinned node should keep waiting: {joined:?}"),
        () = new.wait_for_page("/readyz", "503 Service Unavailable", reason) => {}
    }
    let write = SetPolicy { registration: None, record_ttl: None };
    let written = Box::pin(old.administer(write.into())).await;
    assert!(matches!(written, Err(AdminError::AboveLevel { .. })), "{written:?}");
    let has_no_zone = old.view().nodes().iter().all(|node| old.view().zone_of(node.id) != "south");
    assert!(has_no_zone, "the waiting node should write nothing but its registration");

    old.shutdown().await;
    drop(old);
    stop_server.cancel();
    place.unlocked().await;
    server.await.expect("server task should not panic").expect("server should stop cleanly");
    let _upgraded = TestNode::ready_at(place, &[]).await;
    new.wait_for_page("/readyz", "200 OK", "ready").await;
    assert_eq!(code(&ask(&new, &["devices", "create", "new"]).await), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_refuses_data_above_its_feature_level() {
    let (place, _) = unpack("0.3.0");
    let refused = Registry::start(pinned(&place)).await.err().expect("registry should not open").to_string();
    assert!(refused.contains("feature level 10") && refused.contains("max_feature_level"), "{refused}");
}
