//! Reports node exits, leader changes and device state changes while the cluster runs, and
//! restarts killed nodes. A node that was stopped, drained or removed stays down.

use std::{collections::BTreeMap, os::unix::process::ExitStatusExt};

use futures::StreamExt;
use rustix::process::Signal;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::time::DelayQueue;

use super::{
    children::Children, demo_devices::DemoDevices, layout::Layout, limits, overview, terminal::Terminal,
};

/// Prints events until the future is dropped.
pub(super) async fn forever(
    layout: &Layout,
    children: &mut Children,
    devices: &DemoDevices,
    terminal: &Terminal,
) {
    let mut seen = Seen { leader: leader(layout).await, devices: devices.states().into_iter().collect() };
    let mut ticks = interval(limits::POLL_INTERVAL * 3);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut restarts = DelayQueue::<String>::new();
    loop {
        tokio::select! {
            (name, pid, status) = children.one_ended() => {
                let exited = format!("{name} (pid {pid}) has exited ({status})");
                if status.signal() == Some(Signal::KILL.as_raw()) {
                    terminal.print_line(format!("{exited}; restarting it in {:?}", limits::RESTART_DELAY));
                    restarts.insert(name, limits::RESTART_DELAY);
                } else {
                    terminal.print_line(format!("{exited}. To restart it:"));
                    terminal.show(&format!("    {}\n", children.command(&name).unwrap_or_default()));
                }
            }
            Some(due) = restarts.next() => {
                let name = due.into_inner();
                terminal.print_line(match children.restart(&name) {
                    Ok(pid) => format!("restarted {name} (pid {pid})"),
                    Err(error) => format!("cannot restart {name}: {error:#}"),
                });
            }
            _ = ticks.tick() => seen.refresh(layout, devices, terminal).await,
        }
    }
}

/// The most recently printed state.
struct Seen {
    leader: Option<String>,
    devices: BTreeMap<String, String>,
}

impl Seen {
    async fn refresh(&mut self, layout: &Layout, devices: &DemoDevices, terminal: &Terminal) {
        for (name, state) in devices.states() {
            if self.devices.get(&name) != Some(&state) {
                terminal.print_line(format!("{name} {state}"));
                self.devices.insert(name, state);
            }
        }
        let leader = leader(layout).await;
        if leader != self.leader {
            terminal.print_line(match &leader {
                Some(name) => format!("{name} is the leader"),
                None => "the cluster has no leader".to_owned(),
            });
            self.leader = leader;
        }
    }
}

/// Returns the leader according to the first node that responds, if it has a quorum.
async fn leader(layout: &Layout) -> Option<String> {
    let overview = overview::fetch(layout).await.ok()?;
    Some(overview.cluster.leader).filter(|name| !name.is_empty() && overview.cluster.has_quorum)
}
