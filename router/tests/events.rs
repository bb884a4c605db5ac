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

#[derive(Debug, Default)]
struct Heard(Mutex<Vec<DeviceEvent>>, Mutex<BTreeMap<String, u64>>);

impl Heard {
    /// Returns the numbers of delivered and dropped events for `topic`.
    fn of(&self, topic: &str) -> (u64, u64) {
        let delivered = self.0.lock().iter().filter(|event| event.topic == topic).count();
        (delivered as u64, self.1.lock().get(topic).copied().unwrap_or_default())
    }
}

impl EventSink for Heard {
    fn event(&self, event: DeviceEvent) {
        self.0.lock().push(event);
    }

    fn dropped(&self, events: DroppedEvents) {
        for (topic, count) in events.by_topic {
            *self.1.lock().entry(topic).or_default() += count;
        }
    }
}

async fn cluster() -> (Cluster, Arc<Heard>) {
    let heard = Arc::<Heard>::default();
    let sink = || Some(Arc::clone(&heard) as Arc<dyn EventSink>);
    let cluster = Cluster::with(1, |config| config.events = sink()).await;
    (cluster, heard)
}

fn event(topic: &str, payload: &'static str) -> Up {
    let payload = Bytes::from_static(payload.as_bytes());
    Up::Event(device::Event { name: topic.into(), payload, content_type: "text/plain".into() })
}

#[tokio::test]
async fn events_come_in_their_order_with_what_is_known_of_the_device() {
    let (cluster, heard) = cluster().await;
    let mut agent = Agent::connect(cluster.router(1)).await;
    let _ = agent.say(1, event("early", "nobody is attached")).await;
    let attached = agent.attach(1, attach("d", 1, 1, profile(4))).await;
    for (topic, payload) in
        [("door", "open"), ("", "nameless"), ("rollcall.connected", "not yours"), ("door", "shut")]
    {
        assert!(agent.say(1, event(topic, payload)).await.is_continue());
    }
    let heard: Vec<_> = heard.0.lock().drain(..).collect();
    let payloads: Vec<_> = heard.iter().map(|event| &event.payload[..]).collect();
    assert_eq!(payloads, [&b"open"[..], b"shut"]);
    let event = &heard[0];
    assert_eq!((event.device.device.as_str(), event.epoch.0), ("d", attached.epoch));
    assert_eq!((event.topic.as_str(), event.content_type.as_str()), ("door", "text/plain"));
    assert!(event.profile.belongs_to("g"));
}

#[tokio::test]
async fn a_device_that_goes_mad_is_heard_at_its_rate_and_still_answers() {
    let (cluster, heard) = cluster().await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    let at_once = EVENTS_PER_SECOND as usize * EVENT_BURST.as_secs() as usize;
    for _ in 0..3 * at_once {
        assert!(agent.say(1, event("door", "open")).await.is_continue());
    }
    let taken = heard.0.lock().len();
    assert!((at_once..2 * at_once).contains(&taken), "{taken}");
    let call = invoke(cluster.router(1), call_to("d"));
    let received = agent.next_call().await;
    agent.answer(1, &received, Bytes::new()).await;
    reply(call).await;
}

#[tokio::test]
async fn a_device_is_told_whether_its_node_passes_events_on() {
    let (with, _) = cluster().await;
    let without = Cluster::start(1).await;
    for (cluster, expected) in [(&with, true), (&without, false)] {
        let mut agent = Agent::silent(cluster.router(1));
        let hello = device::Hello { protocol_min: 1, protocol_max: 1, ..Default::default() };
        let _ = agent.say(0, Up::Hello(hello)).await;
        assert!(matches!(agent.next().await, Down::Welcome(welcome) if welcome.events == expected));
        agent.attach(1, attach("d", 1, 1, profile(4))).await;
        assert!(agent.say(1, event("door", "open")).await.is_continue());
    }
}

#[tokio::test]
async fn every_event_above_the_rate_is_reported_as_dropped_under_its_topic() {
    const EACH: u64 = 1_500;
    for ends_session in [false, true] {
        let (cluster, heard) = cluster().await;
        let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
        for topic in ["door", "light"].repeat(EACH as usize) {
            assert!(agent.say(1, event(topic, "")).await.is_continue());
        }
        if ends_session {
            let _ = agent.say(1, Up::Detach(device::Detach::default())).await;
        }
        for topic in ["door", "light"] {
            let is_complete =
                || matches!(heard.of(topic), (delivered, dropped) if delivered + dropped == EACH);
            wait_until("emitted = delivered + dropped", is_complete).await;
            assert!(heard.of(topic).1 > 0);
        }
    }
}

#[tokio::test]
async fn an_event_that_crosses_a_move_is_delivered() {
    let (cluster, heard) = cluster().await;
    let mut old = Agent::connect(cluster.router(1)).await;
    let first = old.attach(1, attach("d", 1, 1, profile(4))).await;
    let mut new = Agent::connect(cluster.router(1)).await;
    new.attach(1, attach("d", 1, 2, profile(4))).await;
    assert!(matches!(old.next().await, Down::Superseded(notice) if notice.same_instance));
    assert!(old.say(1, event("door", "late")).await.is_continue());
    assert_eq!(heard.of("door"), (1, 0));
    assert_eq!(heard.0.lock()[0].epoch.0, first.epoch);
}

#[tokio::test]
async fn an_event_of_a_device_that_was_just_disabled_is_only_counted() {
    let (cluster, heard) = cluster().await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    cluster.disable("d");
    assert!(matches!(agent.next().await, Down::Closed(_)));
    assert!(agent.say(1, event("door", "late")).await.is_continue());
    agent.finish();
    assert_eq!(heard.of("door"), (0, 1));
}

#[tokio::test]
async fn a_drain_reads_the_last_events_of_a_device_that_has_not_moved() {
    let (cluster, heard) = cluster().await;
    let mut agent = Agent::attached(cluster.router(1), "d", 4).await;
    assert!(agent.say(1, event("door", "first")).await.is_continue());
    let device = async {
        assert!(matches!(agent.next().await, Down::GoAway(_)));
        assert!(matches!(agent.next().await, Down::Closed(_)));
        assert!(agent.say(1, event("door", "in flight")).await.is_continue());
        agent.finish();
    };
    tokio::join!(cluster.router(1).drain(Duration::from_secs(30)), device);
    assert_eq!(heard.of("door"), (2, 0));
}
