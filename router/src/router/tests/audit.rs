//! Damages the session table, and checks that the background audit repairs it.

use std::sync::{Arc, atomic::Ordering};

use rollcall_proto::device::CloseCode;
use rollcall_registry::{commands::ChangeKind, model::profile::Profile};

use super::node::Node;
use crate::{limits, sessions::table::transition::Event};

/// Waits for enough rounds to find and confirm any difference, and returns the number of repairs.
async fn repairs(node: &Node) -> u64 {
    let rounds = node.router.session_audit().rounds;
    while node.router.session_audit().rounds < rounds + 3 {
        tokio::time::sleep(limits::AUDIT_INTERVAL).await;
        node.registry.flush();
    }
    node.router.session_audit().repairs
}

#[tokio::test(start_paused = true)]
async fn attached_device_becomes_callable_again() {
    let damages = [|session| Event::Lost(session, CloseCode::Unspecified), Event::Replaced];
    for damage in damages {
        let (node, session) = Node::start();
        assert_eq!(repairs(&node).await, 0);
        drop(node.sessions.table.apply(session.epoch, damage(Arc::clone(&session))));
        assert!(!node.is_callable());
        assert_eq!(repairs(&node).await, 1);
        assert!(node.is_callable());
    }
}

#[tokio::test(start_paused = true)]
async fn entry_without_a_connection_is_removed() {
    let (node, session) = Node::start();
    session.connection.closed_by_agent();
    node.registry.closes.lock().clear();
    drop(node.sessions.table.apply(session.epoch, Event::Renewed(Arc::clone(&session))));
    assert_eq!(repairs(&node).await, 1);
    assert_eq!((node.sessions.table.entries.epochs().count(), node.registry.epoch()), (0, None));
}

#[tokio::test(start_paused = true)]
async fn missed_registry_changes_are_applied() {
    let (node, session) = Node::start();
    node.registry.drops_events.store(true, Ordering::Relaxed);
    let profile = Arc::new(Profile { capacity: 7, ..Profile::clone(&session.own) });
    node.registry.change(ChangeKind::Update(session.epoch, profile)).expect("update should commit");
    assert_eq!(repairs(&node).await, 1);
    assert_eq!(node.router.session_by_epoch(session.epoch).map(|report| report.capacity), Some(7));

    node.registry.change(ChangeKind::Close(session.epoch, Default::default())).expect("close should commit");
    assert_eq!(repairs(&node).await, 2);
    assert!(!node.is_callable());

    node.registry.open_for(6, &session.own);
    assert_eq!(repairs(&node).await, 3);
    assert_eq!(node.registry.epoch(), None);
}

#[tokio::test(start_paused = true)]
async fn dropped_close_is_repeated_but_not_counted() {
    let (node, session) = Node::start();
    session.connection.closed_by_agent();
    node.registry.closes.lock().clear();
    assert_eq!(repairs(&node).await, 0);
    assert_eq!((node.sessions.table.entries.epochs().count(), node.registry.epoch()), (0, None));
}

#[tokio::test(start_paused = true)]
async fn session_that_awaits_its_announcement_is_not_a_difference() {
    let (node, _) = Node::start();
    node.registry.register(2);
    assert_eq!(repairs(&node).await, 0);
    assert!(node.is_callable());
}
