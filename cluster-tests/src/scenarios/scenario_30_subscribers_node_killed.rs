//! Scenario 30: a node with event subscribers is killed while devices emit events. Subscribers on
//! other nodes must receive every event once and in order, and no device may be blocked.

use std::time::Duration;

use futures::FutureExt;
use rollcall_proto::api::Event;
use tokio::time::{Instant, interval};

use super::{RunReport, Scenario, Validity, bystanders::disturbed};
use crate::{
    Subscriber,
    invariants::Violation,
    testbed::{Environment, GROUP, LoadPlan, TestBed},
};

const TOPIC: &str = "scenario-30";
/// Events per device, enough to continue until the other nodes have detected the loss.
const EVENTS: usize = 200;
/// Events per device before the node is killed.
const BEFORE: usize = 20;
/// The interval between events, which keeps each device at half of its rate limit.
const PAUSE: Duration = Duration::from_millis(20);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 30,
    event: "a node with subscribers of events killed while devices emit",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let killed = testbed.follower().await?;
    let others = testbed.others(&killed);
    let emitting = testbed.devices_not_on(&killed.name);
    let mut there = Subscriber::to_topic(&killed, GROUP, TOPIC).await?;
    let mut elsewhere = Vec::new();
    for node in &others {
        elsewhere.push(Subscriber::to_topic(node, GROUP, TOPIC).await?);
    }
    let load = testbed.load(LoadPlan::new(others.clone(), emitting.clone())).await?;

    let (mut violations, mut slowest) = (Vec::new(), Duration::ZERO);
    let (mut killed_at, mut ticks) = (testbed.journal.now(), interval(PAUSE));
    for number in 0..EVENTS {
        ticks.tick().await;
        if number == BEFORE {
            there.take(BEFORE).await?;
            killed_at = testbed.journal.now();
            killed.kill9()?;
        }
        for device in testbed.devices.iter().filter(|device| emitting.contains(&device.device_id)) {
            let begun = Instant::now();
            if let Err(error) = device.emit(TOPIC, number.to_string()) {
                let what = format!("{} could not emit event {number}: {error}", device.device_id);
                violations.push(Violation::of("no_device_is_held_up", what));
            }
            slowest = slowest.max(begun.elapsed());
        }
    }
    for subscriber in &mut elsewhere {
        let events = subscriber.account_for((EVENTS * emitting.len()) as u64).await?;
        violations.extend(missing(&events, &emitting));
        if subscriber.lost() > 0 {
            let what = format!("{subscriber:?} lost {} events", subscriber.lost());
            violations.push(Violation::of("no_event_is_lost_elsewhere", what));
        }
    }
    killed.start()?;

    violations.extend(testbed.check(load).await);
    violations.extend(disturbed(testbed, &emitting, &others, killed_at));
    let validity =
        Validity::when(!emitting.is_empty(), || "no device was attached to a surviving node".to_owned());
    Ok(RunReport::new(validity, violations).measured("emit", [slowest]))
}

/// Returns a violation for each device whose events are missing, duplicated or out of order.
fn missing(events: &[Event], devices: &[String]) -> Vec<Violation> {
    let wanted: Vec<_> = (0..EVENTS).map(|number| number.to_string()).collect();
    let of = |device: &String| {
        let received = events.iter().filter(|event| event.device_id == *device);
        received.map(|event| String::from_utf8_lossy(&event.payload).into_owned()).collect::<Vec<_>>()
    };
    let wrong = devices.iter().filter(|device| of(device) != wanted);
    wrong
        .map(|device| Violation::of("events_come_once_and_in_order", format!("{device}: {:?}", of(device))))
        .collect()
}
