//! Tests of event delivery through the hubs of two nodes, with a simulated relay stream between
//! them.

use std::{
    sync::{Arc, Barrier},
    task::{Context, Poll, Wake, Waker},
    thread,
    time::Duration,
};

use bytes::Bytes;
use proptest::prelude::*;
use rollcall_proto::api;
use rollcall_registry::model::{
    ids::{DeviceKey, Epoch, NodeId},
    profile::Profile,
};
use rollcall_router::{DeviceEvent, DroppedEvents, EventSink};

use super::{EventHub, Interest, Loss, NodeOutbox, Relayed, Scope, Subscription};
use crate::limits::SUBSCRIBER_EVENTS;

fn interest(topic: &str, queue: &str) -> Interest {
    let [namespace, group, topic, queue] = ["default", "phones", topic, queue].map(Into::into);
    Interest { namespace, group, topic, queue, ..Interest::default() }
}

fn emit_event(hub: &EventHub, topic: &str) {
    hub.event(DeviceEvent {
        device: DeviceKey::new("", "phone-1"),
        epoch: Epoch(7),
        profile: Arc::new(Profile::new(["phones"], [], [], 1)),
        topic: topic.to_owned(),
        payload: Bytes::from_static(b"open"),
        content_type: "text/plain".to_owned(),
        metadata: Default::default(),
    });
}

/// Returns the events that a subscriber has received so far.
fn received(subscription: &mut Subscription) -> Vec<api::Event> {
    let mut events = Vec::new();
    while let Poll::Ready(delivery) = subscription.poll_next(&Context::from_waker(Waker::noop())) {
        assert_eq!(delivery.lost, 0);
        events.extend(delivery.decode());
    }
    events
}

/// A simulated relay stream from the first node to the second.
struct Relay<'a> {
    from: &'a EventHub,
    to: &'a EventHub,
    outbox: Arc<NodeOutbox>,
}

impl Relay<'_> {
    fn sync_interests(&self) {
        let wanted = self.to.wanted().borrow().claims.clone();
        self.from.node_wants(NodeId(2), &self.outbox, wanted);
    }

    /// Relays the buffered events, and returns their number.
    fn forward(&self) -> usize {
        let relayed = match self.outbox.poll_next(&Context::from_waker(Waker::noop())) {
            Poll::Ready(relayed) => relayed,
            Poll::Pending => Relayed::default(),
        };
        relayed.lost.iter().for_each(|(interest, count)| self.to.lost(*interest, *count));
        for (interests, event) in &relayed.events {
            self.to.relayed(interests.clone(), event.clone());
        }
        relayed.events.len()
    }
}

#[test]
fn event_is_relayed_once_for_all_subscribers_of_node() {
    let (n1, n2) = (EventHub::new("n1", Default::default()), EventHub::new("n2", Default::default()));
    let relay = Relay { from: &n1, to: &n2, outbox: Arc::new(NodeOutbox::new(&Default::default())) };
    let subscribe = |topic| n2.subscribe(interest(topic, ""), None).expect("subscription should be accepted");
    let mut all = [subscribe("door"), subscribe("door"), subscribe("do*")];
    let mut other = subscribe("light");
    relay.sync_interests();
    emit_event(&n1, "door");
    assert_eq!(relay.forward(), 1);
    for subscription in &mut all {
        let events = received(subscription);
        let [event] = &events[..] else { panic!("{events:?}") };
        assert_eq!((event.device_id.as_str(), event.node.as_str(), event.epoch), ("phone-1", "n1", 7));
        assert_eq!((event.topic.as_str(), &event.payload[..]), ("door", &b"open"[..]));
        assert_eq!(event.groups, ["phones"]);
    }
    assert!(received(&mut other).is_empty());
    drop((all, other));
    relay.sync_interests();
    emit_event(&n1, "door");
    assert_eq!(relay.forward(), 0, "event without subscribers should not be relayed");
}

#[test]
fn queue_across_two_nodes_receives_each_event_once() {
    let (n1, n2) = (EventHub::new("n1", Default::default()), EventHub::new("n2", Default::default()));
    let relay = Relay { from: &n1, to: &n2, outbox: Arc::new(NodeOutbox::new(&Default::default())) };
    let mut local = n1.subscribe(interest("door", "alarms"), None).expect("subscription should be accepted");
    let mut there = [(); 2]
        .map(|()| n2.subscribe(interest("door", "alarms"), None).expect("subscription should be accepted"));
    relay.sync_interests();
    for _ in 0..30 {
        emit_event(&n1, "door");
    }
    assert_eq!(relay.forward(), 20);
    assert_eq!(received(&mut local).len(), 10);
    assert_eq!(there.each_mut().map(|subscription| received(subscription).len()), [10, 10]);
}

#[test]
fn ended_subscription_yields_only_buffered_events() {
    let hub = EventHub::new("n1", Default::default());
    let mut subscription =
        hub.subscribe(interest("door", ""), None).expect("subscription should be accepted");
    emit_event(&hub, "door");
    subscription.end();
    emit_event(&hub, "door");
    assert_eq!(received(&mut subscription).len(), 1);
}

/// A waker that suspends the publisher in the middle of an event.
struct StallPublisher(Barrier);

impl Wake for StallPublisher {
    fn wake(self: Arc<Self>) {
        self.0.wait();
        thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn event_for_queue_member_that_leaves_during_publication_is_counted() {
    let hub = EventHub::new("n1", Default::default());
    let subscribe =
        |topic, queue| hub.subscribe(interest(topic, queue), None).expect("subscription should be accepted");
    // Interests are served in sorted order, so `first` is woken before the queue gets the event.
    let mut first = subscribe("", "");
    let leaving = subscribe("door", "work");
    let stall = Arc::new(StallPublisher(Barrier::new(2)));
    assert!(first.poll_next(&Context::from_waker(&Arc::clone(&stall).into())).is_pending());
    let staying = thread::scope(|scope| {
        scope.spawn(|| emit_event(&hub, "door"));
        stall.0.wait();
        let staying = subscribe("door", "work");
        drop(leaving);
        staying
    });
    assert_eq!(
        staying.discard(),
        Loss { events: 1, has_gap: true },
        "the event should be delivered or reported as lost"
    );
}

#[test]
fn gap_of_a_device_reaches_the_subscribers_that_could_have_missed_its_events() {
    let (n1, n2) = (EventHub::new("n1", Default::default()), EventHub::new("n2", Default::default()));
    let relay = Relay { from: &n1, to: &n2, outbox: Arc::new(NodeOutbox::new(&Default::default())) };
    let boards = Interest { group: "boards".into(), ..interest("", "") };
    let subscriptions = [interest("door", ""), interest("", "work"), interest("rollcall.*", ""), boards]
        .map(|interest| n2.subscribe(interest, None).expect("subscription should be accepted"));
    relay.sync_interests();
    n1.dropped(DroppedEvents {
        device: DeviceKey::new("", "phone-1"),
        profile: Arc::new(Profile::new(["phones"], [], [], 1)),
        by_topic: Default::default(),
        other_topics: 0,
        has_gap: true,
    });
    relay.forward();
    assert_eq!(subscriptions.each_ref().map(|it| it.discard().has_gap), [true, true, false, false]);
    n2.report_gap(Scope::Node);
    assert!(subscriptions.iter().all(|it| it.discard().is_empty()));
}

#[test]
fn tap_receives_only_local_events() {
    let (n1, n2) = (EventHub::new("n1", Default::default()), EventHub::new("n2", Default::default()));
    let relay = Relay { from: &n1, to: &n2, outbox: Arc::new(NodeOutbox::new(&Default::default())) };
    let mut taps = [&n1, &n2].map(|hub| {
        let (tap, reader) = hub.new_tap("default");
        hub.set_taps([(interest("", ""), tap)]);
        reader
    });
    relay.sync_interests();
    emit_event(&n1, "door");
    emit_event(&n2, "door");
    assert_eq!(relay.forward(), 0);
    assert_eq!(taps.each_mut().map(|tap| received(tap).len()), [1, 1]);
}

#[test]
fn tap_keeps_buffered_events_when_interest_changes() {
    let hub = EventHub::new("n1", Default::default());
    let (tap, mut reader) = hub.new_tap("default");
    let without_phones =
        Interest { group: "".into(), except_groups: ["phones".into()].into(), ..interest("", "") };
    for interest in [interest("door", ""), interest("light", ""), without_phones] {
        hub.set_taps([(interest, tap.clone())]);
        emit_event(&hub, "door");
        emit_event(&hub, "light");
    }
    let topics: Vec<_> = received(&mut reader).into_iter().map(|event| event.topic).collect();
    assert_eq!(topics, ["door", "light"]);
}

#[test]
fn event_is_converted_to_json_once_for_all_subscribers() {
    let hub = EventHub::new("n1", Default::default());
    let subscriptions = ["door", "do*"]
        .map(|topic| hub.subscribe(interest(topic, ""), None).expect("subscription should be accepted"));
    emit_event(&hub, "door");
    let [first, second] = subscriptions.map(|mut subscription| {
        let Poll::Ready(delivery) = subscription.poll_next(&Context::from_waker(Waker::noop())) else {
            panic!("delivery should be ready")
        };
        delivery.event.expect("delivery should contain an event").json().expect("JSON")
    });
    assert_eq!(first.as_ptr(), second.as_ptr());
}

#[tokio::test(start_paused = true)]
async fn stalled_queue_member_is_skipped_until_it_reads() {
    let (n1, n2) = (EventHub::new("n1", Default::default()), EventHub::new("n2", Default::default()));
    let relay = Relay { from: &n1, to: &n2, outbox: Arc::new(NodeOutbox::new(&Default::default())) };
    let background = n2.clone();
    tokio::spawn(async move { background.run().await });
    let mut stalled = n2.subscribe(interest("door", "work"), None).expect("subscription should be accepted");
    relay.sync_interests();
    let emit = |events| {
        (0..events).for_each(|_| emit_event(&n1, "door"));
        while relay.forward() > 0 {}
    };
    let mut wanted = n2.wanted();
    emit(SUBSCRIBER_EVENTS / 2);
    wanted.changed().await.expect("hub should still be running");
    relay.sync_interests();
    let mut idle = n1.subscribe(interest("door", "work"), None).expect("subscription should be accepted");
    emit(10);
    assert_eq!((received(&mut idle).len(), received(&mut stalled).len()), (10, SUBSCRIBER_EVENTS / 2));
    wanted.changed().await.expect("hub should still be running");
    relay.sync_interests();
    emit(10);
    assert_eq!((received(&mut idle).len(), received(&mut stalled).len()), (5, 5));
}

/// One step of a two-node simulation.
#[derive(Debug, Clone)]
enum Step {
    Emit {
        node: usize,
        topic: &'static str,
    },
    Drop {
        node: usize,
        topic: &'static str,
        events: u64,
    },
    Forward {
        from: usize,
    },
    SyncInterests {
        from: usize,
    },
    Join {
        node: usize,
    },
    /// A member of the queue unsubscribes without reading its buffered events.
    Leave,
}

fn step() -> impl Strategy<Value = Step> {
    let (node, topic) = (|| 0..2_usize, || prop::sample::select(&["door", "light"][..]));
    prop_oneof![
        4 => (node(), topic()).prop_map(|(node, topic)| Step::Emit { node, topic }),
        1 => (node(), topic(), 1..9_u64).prop_map(|(node, topic, events)| Step::Drop { node, topic, events }),
        1 => node().prop_map(|from| Step::Forward { from }),
        1 => node().prop_map(|from| Step::SyncInterests { from }),
        1 => node().prop_map(|node| Step::Join { node }),
        1 => Just(Step::Leave),
    ]
}

proptest! {
    #[test]
    fn emitted_equals_delivered_plus_lost(steps in prop::collection::vec(step(), 0..60)) {
        let hubs = [EventHub::new("n1", Default::default()), EventHub::new("n2", Default::default())];
        let relays = [0, 1].map(|at| Relay { from: &hubs[at], to: &hubs[1 - at], outbox: Arc::new(NodeOutbox::new(&Default::default())) });
        let subscribe = |node: usize, topic, queue| hubs[node].subscribe(interest(topic, queue), None).expect("subscription should be accepted");
        let (doors, all, presence) = (subscribe(0, "door", ""), subscribe(1, "", ""), subscribe(1, "rollcall.*", ""));
        let (staying, mut members) = (subscribe(0, "door", "work"), Vec::new());
        relays.iter().for_each(Relay::sync_interests);
        let mut emitted = Vec::new();
        for step in steps {
            match step {
                Step::Emit { node, topic } => {
                    emit_event(&hubs[node], topic);
                    emitted.push((topic, 1));
                }
                Step::Drop { node, topic, events } => {
                    hubs[node].dropped(DroppedEvents {
                        device: DeviceKey::new("", "phone-1"),
                        profile: Arc::new(Profile::new(["phones"], [], [], 1)),
                        by_topic: [(topic.to_owned(), events)].into(),
                        other_topics: 0,
                        has_gap: false,
                    });
                    emitted.push((topic, events));
                }
                Step::Forward { from } => {
                    relays[from].forward();
                }
                Step::SyncInterests { from } => relays[from].sync_interests(),
                Step::Join { node } => members.push(subscribe(node, "door", "work")),
                Step::Leave => drop(members.pop()),
            }
        }
        relays.iter().for_each(Relay::sync_interests);
        while let Some(relay) = relays.iter().find(|relay| !relay.outbox.is_empty()) {
            relay.forward();
        }
        let count = |prefix| emitted.iter().filter(|(topic, _)| topic.starts_with(prefix)).map(|(_, events)| events).sum::<u64>();
        let queue: u64 = members.iter().chain([&staying]).map(|member| member.discard().events).sum();
        prop_assert_eq!([doors.discard().events, all.discard().events, presence.discard().events, queue], [count("door"), count(""), 0, count("door")]);
    }
}
