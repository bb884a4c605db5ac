//! Tests that the reported result of a change is accurate even if the disk fills up meanwhile.

use rollcall_registry::{
    AdminError, ChangeError, Registrar,
    commands::{Command, Expect, PutDevice},
    model::ids::Etag,
};

use crate::{
    cluster::{Node, TIMEOUT, cluster, device, open_session, setups},
    small_disk::SmallDisk,
};

/// Creates a record or opens a session. Returns `Err(true)` if the change is known not to have been
/// applied, and `Err(false)` if its outcome is unknown.
async fn change(node: &Node, number: usize, name: &str) -> Result<(), bool> {
    if number.is_multiple_of(2) {
        let put = PutDevice {
            device: device(name),
            expect: Expect::NoRecord,
            new_etag: Etag(number as u64 + 1),
            groups: None,
            labels: None,
            enabled: None,
        };
        let made = Box::pin(node.registry.administer(Command::PutDevice(put))).await;
        made.map(drop).map_err(|error| error != AdminError::Unknown)
    } else {
        let opened = node.registry.open(device(name), open_session(1)).await;
        opened.map(drop).map_err(|error| !matches!(error, ChangeError::Unknown { .. }))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_on_full_disk_reports_unknown_or_has_no_effect() {
    let Some(disk) = SmallDisk::mount() else { return };
    let mut unknown = 0;
    for free_pages in 0..4 {
        let setup = &setups(disk.path(), &[&format!("n{free_pages}")])[0];
        let alone = std::slice::from_ref(setup);
        let node = cluster(alone).await.remove(0);
        disk.fill(free_pages);
        let (mut made, mut number) = (Vec::new(), free_pages);
        let is_refused = loop {
            let name = format!("device-{number}");
            match Box::pin(change(&node, number, &name)).await {
                Ok(()) => made.push(name),
                Err(is_refused) => break is_refused,
            }
            number += 1;
        };
        tokio::time::timeout(TIMEOUT, node.registry.fatal())
            .await
            .expect("node should report a fatal error on a full disk");
        node.kill();
        disk.empty();

        let node = cluster(alone).await.remove(0);
        let exists = |name: &str| node.registry.view().device(&device(name)).is_some();
        assert!(
            made.iter().all(|name| exists(name)),
            "acknowledged change was lost with {free_pages} pages free"
        );
        let last = format!("device-{number}");
        assert!(
            !(is_refused && exists(&last)),
            "with {free_pages} pages free, {last} exists although the change was refused"
        );
        unknown += usize::from(!is_refused);
        node.stop().await;
        std::fs::remove_dir_all(&setup.dir).unwrap();
    }
    assert!(unknown > 0, "at least one change should be in flight when the disk fills up");
}
