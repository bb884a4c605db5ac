//! Device events reach the event sink unchanged, subject to size and rate limits.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_proto::device::{self, attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_router::{
    DeviceEvent, DroppedEvents, EventSink,
    limits::{EVENT_BURST, EVENTS_PER_SECOND},
};

use crate::testbed::{
    Cluster,
    agent::{Agent, attach, profile},
    call_to,
    pending_call::{invoke, reply},
    wait_until,
};

/// The topic under which [`RecordingSink`] counts gap notices as dropped events.
const GAPS: &str = "rollcall.gaps";

#[derive(Debug, Default)]
struct RecordingSink(Mutex<Vec<DeviceEvent>>, Mutex<BTreeMap<String, u64>>);

impl RecordingSink {
    /// Returns the numbers of delivered and dropped events for `topic`.
    fn of(&self, topic: &str) -> (u64, u64) {
        let delivered = self.0.lock().iter().filter(|event| event.topic == topic).count();
        (delivered as u64, self.1.lock().get(topic).copied().unwrap_or_default())
    }
}

impl EventSink for RecordingSink {
    fn event(&self, event: DeviceEvent) {
        self.0.lock().push(event);
    }

    fn dropped(&self, events: DroppedEvents) {
        *self.1.lock().entry(GAPS.to_owned()).or_default() += u64::from(events.has_gap);
        for (topic, count) in events.by_topic {
            *self.1.lock().entry(topic).or_default() += count;
        }
    }
}

async fn cluster() -> (Cluster, Arc<RecordingSink>) {
    let recorded = Arc::<RecordingSink>::default();
    let sink = || Some(Arc::clone(&recorded) as Arc<dyn EventSink>);
    let cluster = Cluster::with(1, |config| config.events = sink()).await;
    (cluster, recorded)
}

fn event(topic: &str, payload: &'static str) -> Up {
    let payload = Bytes::from_static(payload.as_bytes());
    Up::Event(device::Event {
        name: topic.into(),
        payload,
        content_type: "text/plain".into(),
        ..Default::default()
    })
}

#[tokio::test]
async fn events_are_delivered_in_order_with_device_details() {
    let (cluster, recorded) = cluster().await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    let _ = agent.send(1, event("early", "nobody is attached")).await;
    let attached = agent.attach(1, attach("d", 1, 1, profile(4))).await;
    for (topic, payload) in
        [("door", "open"), ("", "nameless"), ("rollcall.connected", "not yours"), ("door", "shut")]
    {
        assert!(agent.send(1, event(topic, payload)).await.is_continue());
    }
    let recorded: Vec<_> = recorded.0.lock().drain(..).collect();
    let payloads: Vec<_> = recorded.iter().map(|event| &event.payload[..]).collect();
    assert_eq!(payloads, [&b"open"[..], b"shut"]);
    let event = &recorded[0];
    assert_eq!((event.device.device.as_str(), event.epoch.0), ("d", attached.epoch));
    assert_eq!((event.topic.as_str(), event.content_type.as_str()), ("door", "text/plain"));
    assert!(event.profile.belongs_to("g"));
}

#[tokio::test]
async fn flooding_device_is_rate_limited_and_still_serves_calls() {
    let (cluster, recorded) = cluster().await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    let burst = EVENTS_PER_SECOND as usize * EVENT_BURST.as_secs() as usize;
    for _ in 0..3 * burst {
        assert!(agent.send(1, event("door", "open")).await.is_continue());
    }
    let taken = recorded.0.lock().len();
    assert!((burst..2 * burst).contains(&taken), "{taken}");
    let call = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::new()).await;
    reply(call).await;
}

#[tokio::test]
async fn welcome_reports_whether_node_forwards_events() {
    let (with, _) = cluster().await;
    let without = Cluster::start(1).await;
    for (cluster, expected) in [(&with, true), (&without, false)] {
        let mut agent = Agent::silent(cluster.router(1));
        let hello = device::Hello { protocol_min: 1, protocol_max: 1, ..Default::default() };
        let _ = agent.send(0, Up::Hello(hello)).await;
        assert!(matches!(agent.next().await, Down::Welcome(welcome) if welcome.events == expected));
        agent.attach(1, attach("d", 1, 1, profile(4))).await;
        assert!(agent.send(1, event("door", "open")).await.is_continue());
    }
}

#[tokio::test]
async fn rate_limited_events_are_counted_as_dropped_per_topic() {
    const EACH: u64 = 1_500;
    for ends_session in [false, true] {
        let (cluster, recorded) = cluster().await;
        let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
        for topic in ["door", "light"].repeat(EACH as usize) {
            assert!(agent.send(1, event(topic, "")).await.is_continue());
        }
        if ends_session {
            let _ = agent.send(1, Up::Detach(device::Detach::default())).await;
        }
        for topic in ["door", "light"] {
            let is_complete =
                || matches!(recorded.of(topic), (delivered, dropped) if delivered + dropped == EACH);
            wait_until("every event is delivered or counted as dropped", is_complete).await;
            assert!(recorded.of(topic).1 > 0);
        }
    }
}

#[tokio::test]
async fn event_sent_during_move_is_delivered() {
    let (cluster, recorded) = cluster().await;
    let mut old = Agent::connect(cluster.router(1)).await;
    let first = old.attach(1, attach("d", 1, 1, profile(4))).await;
    let mut new = Agent::connect(cluster.router(1)).await;
    new.attach(1, attach("d", 1, 2, profile(4))).await;
    assert!(matches!(old.next().await, Down::Superseded(notice) if notice.same_instance));
    assert!(old.send(1, event("door", "late")).await.is_continue());
    assert_eq!(recorded.of("door"), (1, 0));
    assert_eq!(recorded.0.lock()[0].epoch.0, first.epoch);
}

#[tokio::test]
async fn event_from_disabled_device_is_counted_as_dropped() {
    let (cluster, recorded) = cluster().await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    cluster.disable("d");
    assert!(matches!(agent.next().await, Down::Closed(_)));
    assert!(agent.send(1, event("door", "late")).await.is_continue());
    agent.finish();
    assert_eq!(recorded.of("door"), (0, 1));
}

#[tokio::test]
async fn drain_delivers_final_events_of_remaining_device() {
    let (cluster, recorded) = cluster().await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    assert!(agent.send(1, event("door", "first")).await.is_continue());
    let device = async {
        assert!(matches!(agent.next().await, Down::GoAway(_)));
        assert!(matches!(agent.next().await, Down::Closed(_)));
        assert!(agent.send(1, event("door", "in flight")).await.is_continue());
        agent.finish();
    };
    tokio::join!(cluster.router(1).drain(Duration::from_secs(30)), device);
    assert_eq!(recorded.of("door"), (2, 0));
}

#[tokio::test]
async fn resumed_session_names_its_next_event_or_reports_a_gap() {
    for (number, next_event, gaps) in [(41, 42, 0), (0, 0, 1)] {
        let (cluster, recorded) = cluster().await;
        let mut old = Agent::connect(cluster.router(1)).await;
        let first = old.attach(1, attach("d", 1, 1, profile(4))).await;
        let event = device::Event { name: "door".into(), number, ..Default::default() };
        assert!(old.send(1, Up::Event(event)).await.is_continue());
        drop(old);
        let again = device::Attach {
            cluster_id: first.cluster_id,
            newest_epoch: first.epoch,
            resume_token: first.resume_token,
            lists_all: true,
            ..attach("d", 1, 2, profile(4))
        };
        let mut new = Agent::connect(cluster.router(1)).await;
        let attached = new.attach(1, again).await;
        assert_eq!((attached.resumed, attached.next_event), (true, next_event));
        new.finish();
        assert_eq!(recorded.of(GAPS), (0, gaps));
    }
}

#[tokio::test]
async fn gap_is_reported_for_an_agent_that_reports_one_or_does_not_return() {
    let (cluster, recorded) = cluster().await;
    let mut old = Agent::connect(cluster.router(1)).await;
    old.attach(1, attach("d", 1, 1, profile(4))).await;
    let notice = device::Event { number: 1, gap: true, ..Default::default() };
    assert!(old.send(1, Up::Event(notice)).await.is_continue());
    drop(old);
    assert_eq!(recorded.of(GAPS), (0, 1));
    let mut restarted = Agent::connect(cluster.router(1)).await;
    restarted.attach(1, attach("d", 2, 1, profile(4))).await;
    wait_until("the previous process's gap is reported", || recorded.of(GAPS) == (0, 2)).await;
}
