//! Tests untrusted names in CLI output: control characters are escaped, and devices stored under
//! names that are now invalid can still be read and removed.

use rollcall_registry::{
    Registry,
    commands::{Command, Expect, PutDevice},
    model::ids::{DeviceKey, Etag},
};
use serde_json::Value;
use tokio::net::TcpListener;
use tonic::transport::{Server, server::TcpIncoming};

use super::{
    commands::{ask, code, err, out},
    support::node::{Place, TestNode},
};

const HOSTILE: &str = "phone\u{1b}[2K\n\u{9b}1A\u{202e}";

/// Creates a data directory with a device record as an older version could have stored it. Writes
/// directly to the registry because the API rejects such names.
async fn with_stored(id: &str, group: &str) -> Place {
    let place = Place::new();
    let registry = Registry::start(place.registry_config());
    let registry = registry.await.expect("failed to open the registry");
    let listener = TcpListener::bind(place.peer_addr()).await.expect("failed to bind the peer port");
    let server = Server::builder().add_routes(registry.peer_routes());
    let server = tokio::spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
    registry.join().await.expect("failed to form a cluster");
    let put = PutDevice {
        device: DeviceKey::new("default", id),
        expect: Expect::NoRecord,
        new_etag: Etag(7),
        groups: Some(vec![group.into()]),
        labels: None,
        enabled: Some(true),
    };
    Box::pin(registry.administer(Command::PutDevice(put))).await.expect("failed to store the device");
    registry.shutdown().await;
    drop(registry);
    server.abort();
    place.unlocked().await;
    place
}

#[tokio::test(flavor = "multi_thread")]
async fn new_names_with_control_characters_are_rejected() {
    let node = TestNode::ready(&[]).await;
    for line in [
        &["devices", "create", HOSTILE][..],
        &["devices", "create", "phone-1", "--group", HOSTILE],
        &["devices", "create", "phone-1", "--label", "site=h\tz"],
        &["groups", "policy", HOSTILE, "--max-timeout", "1s"],
        &["invoke", "sign", "echo", "--request-id", HOSTILE],
    ] {
        let refused = ask(&node, line).await;
        let stderr = err(&refused);
        assert!(code(&refused) == 1 && stderr.contains("has a control character"), "{line:?}: {stderr}");
        assert!(stderr.lines().all(|line| !line.contains(|letter: char| letter.is_control())), "{stderr:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_names_are_escaped_in_tables_and_preserved_in_json() {
    let node = TestNode::ready_at(with_stored(HOSTILE, HOSTILE).await, &[]).await;
    let shown = r"phone\u{1b}[2K\n\u{9b}1A\u{202e}";
    let listed = out(&ask(&node, &["devices", "list"]).await);
    assert_eq!(listed.lines().count(), 2, "{listed:?}");
    assert!(listed.lines().nth(1).expect("table should have a row").starts_with(shown), "{listed:?}");
    let listed = out(&ask(&node, &["devices", "list", "-o", "json"]).await);
    assert!(!listed.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{listed:?}");
    let listed: Value = serde_json::from_str(&listed).expect("JSON");
    assert_eq!(listed["devices"][0]["device_id"], HOSTILE);

    // The existing device can still be updated, called and removed.
    let disabled = out(&ask(&node, &["devices", "disable", HOSTILE]).await);
    assert!(
        disabled.starts_with(&format!("{shown}: disabled")) && disabled.lines().count() == 1,
        "{disabled:?}"
    );
    let grouped = ask(&node, &["devices", "update", HOSTILE, "--group", HOSTILE, "--group", "sign"]).await;
    assert_eq!(code(&grouped), 0, "{}", err(&grouped));
    let called = err(&ask(&node, &["invoke", HOSTILE, "echo"]).await);
    assert!(called.contains("NO_DEVICE") && !called.contains('\u{1b}'), "{called:?}");
    assert_eq!(code(&ask(&node, &["devices", "enable", HOSTILE]).await), 0);
    let deleted = out(&ask(&node, &["devices", "delete", HOSTILE]).await);
    assert_eq!(deleted, format!("{shown}: deleted\n"));
}
