//! Runs two operations on one session concurrently, in every order in which their threads
//! can acquire the router's locks and read the registry.

use std::sync::Arc;

use futures::FutureExt;
use rollcall_registry::{
    Registrar,
    commands::ChangeKind,
    model::{ids::Epoch, profile::Profile},
};

use super::node::Node;
use crate::{
    sessions::{live_device::LiveSession, table::transition::Entry},
    sync::model,
};

/// Most concurrency bugs need at most two preemptions (Musuvathi and Qadeer, 2007).
const PREEMPTIONS: usize = 2;
/// Loom's default stack is too small for an unoptimized build.
const STACK_SIZE: usize = 1 << 17;

type Operation = Box<dyn FnOnce() + Send>;

fn spawn(operation: impl FnOnce() + Send + 'static) -> loom::thread::JoinHandle<()> {
    loom::thread::Builder::new().stack_size(STACK_SIZE).spawn(operation).expect("thread should start")
}

/// Runs the operations that `prepare` returns concurrently. Then checks that the table, the
/// connections and the registry agree, and runs `verify`.
fn check(prepare: fn(&Node, &Arc<LiveSession>) -> Vec<Operation>, verify: fn(&Node, Epoch)) {
    let run = move || {
        // The runtime is never driven, so only the operations change the session.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("runtime should start");
        let _entered = runtime.enter();
        let (node, session) = Node::start();
        let threads: Vec<_> = prepare(&node, &session).into_iter().map(spawn).collect();
        threads.into_iter().for_each(|thread| thread.join().expect("operation should not panic"));
        node.registry.flush();
        assert_consistent(&node);
        verify(&node, session.epoch);
        node.sessions.shut_down();
        node.sessions.connections.all().iter().for_each(|connection| connection.transport_lost());
        node.registry.flush();
        let entries = &node.sessions.table.entries;
        assert!(entries.epochs().all(|epoch| entries.session(epoch).is_none()), "a session has leaked");
        assert_eq!(node.registry.epoch(), None, "a registration has leaked");
    };
    model(PREEMPTIONS, move || spawn(run).join().expect("test should not panic"));
}

fn assert_consistent(node: &Node) {
    let entries = &node.sessions.table.entries;
    let mut attached = 0;
    for connection in node.sessions.connections.all() {
        connection.audit();
        attached += connection.devices();
    }
    let mut registered = None;
    for epoch in entries.epochs() {
        let Some(session) = entries.session(epoch) else { continue };
        session.connection.audit_session(&session);
        let is_current = session.incarnation == node.registry.incarnation();
        if is_current && matches!(entries.get(epoch), Some(Entry::Live(_) | Entry::Resumable(_))) {
            assert_eq!(registered.replace(epoch), None, "the device has two sessions");
        }
    }
    assert_eq!(node.router.session_audit().repairs, 0);
    assert_eq!(registered, node.registry.epoch());
    assert_eq!(node.is_callable(), attached > 0);
    assert_eq!(node.router.device_count(), attached);
}

fn resume(node: &Node, session: &LiveSession, attach_number: u64) -> Operation {
    let attaching = node.connect(attach_number, Some(session.epoch));
    Box::new(move || attaching.run())
}

fn lose(session: &LiveSession) -> Operation {
    let connection = Arc::clone(&session.connection);
    Box::new(move || connection.transport_lost())
}

fn leave(session: &LiveSession) -> Operation {
    let connection = Arc::clone(&session.connection);
    Box::new(move || connection.closed_by_agent())
}

fn close_in_registry(node: &Node, session: &LiveSession) -> Operation {
    let (registry, epoch) = (Arc::clone(&node.registry), session.epoch);
    Box::new(move || drop(registry.change(ChangeKind::Close(epoch, Default::default()))))
}

fn announce(node: &Node, session: &Arc<LiveSession>) -> Operation {
    node.registry.register(2);
    let (attaches, session) = (Arc::clone(&node.sessions.attaches), Arc::clone(session));
    Box::new(move || attaches.announce_one(&session).now_or_never().expect("announcement should not wait"))
}

fn update(node: &Node, session: &Arc<LiveSession>) -> Operation {
    let profile = Arc::new(Profile { capacity: 7, ..Profile::clone(&session.own) });
    let updating = Arc::clone(&node.sessions.attaches).update(Arc::clone(session), 1, profile);
    Box::new(move || updating.now_or_never().expect("update should not wait"))
}

fn expect_device_in_group(node: &Node) -> Operation {
    let node = node.clone();
    Box::new(move || assert!(node.group_has_capacity(), "the device was missing from its group"))
}

#[test]
fn resume_against_loss() {
    check(
        |node, session| vec![resume(node, session, 2), lose(session)],
        |node, epoch| assert!(node.is_callable() && node.registry.epoch() == Some(epoch)),
    );
}

#[test]
fn resume_against_close_in_registry() {
    check(
        |node, session| vec![resume(node, session, 2), close_in_registry(node, session)],
        |node, epoch| assert!(node.sessions.table.entries.get(epoch).is_none()),
    );
}

#[test]
fn resume_against_close_by_agent() {
    check(
        |node, session| vec![resume(node, session, 2), leave(session)],
        |node, _| assert!(node.is_callable()),
    );
}

#[test]
fn resume_against_loss_of_both_connections() {
    check(
        |node, session| {
            let attaching = node.connect(2, Some(session.epoch));
            let connection = Arc::clone(&attaching.connection);
            let lose_old = lose(session);
            let lose_both = move || {
                connection.transport_lost();
                lose_old();
            };
            vec![Box::new(move || attaching.run()), Box::new(lose_both)]
        },
        |node, _| assert!(!node.is_callable()),
    );
}

#[test]
fn later_of_two_resumes_wins() {
    check(
        |node, session| vec![resume(node, session, 2), resume(node, session, 3)],
        |node, epoch| {
            let session = node.sessions.table.entries.live(epoch).expect("session should be live");
            assert_eq!(session.attach_number.0, 3);
        },
    );
}

#[test]
fn announce_against_loss() {
    check(
        |node, session| vec![announce(node, session), lose(session)],
        |node, _| assert_eq!(node.sessions.table.entries.resumable_count(), 1),
    );
}

#[test]
fn announce_against_close_by_agent() {
    check(
        |node, session| vec![announce(node, session), leave(session)],
        |node, _| assert_eq!(node.registry.epoch(), None),
    );
}

#[test]
fn takeover_against_close_by_agent() {
    check(
        |node, session| {
            let (registry, profile) = (Arc::clone(&node.registry), Arc::clone(&session.own));
            let take_over = move || {
                registry.open_for(6, &profile);
                registry.epoch().inspect(|epoch| registry.closes.lock().push(*epoch));
            };
            vec![Box::new(take_over), leave(session)]
        },
        |node, epoch| assert!(node.sessions.table.entries.get(epoch).is_none()),
    );
}

#[test]
fn update_against_loss() {
    check(
        |node, session| vec![update(node, session), lose(session)],
        |node, _| assert_eq!(node.sessions.table.entries.resumable_count(), 1),
    );
}

#[test]
fn group_is_never_empty_during_a_resume_update_or_announcement() {
    check(|node, session| vec![resume(node, session, 2), expect_device_in_group(node)], |_, _| {});
    check(|node, session| vec![update(node, session), expect_device_in_group(node)], |_, _| {});
    check(|node, session| vec![announce(node, session), expect_device_in_group(node)], |_, _| {});
}
