//! Pure rules for detecting the loss of a site, for example because its access point or uplink has
//! failed. A site consists of the devices with the same `site` label.
//!
//! Detecting a single dead connection takes two heartbeat intervals, during which calls to it hang.
//! When at least half of a site's devices are lost within a few seconds, the site is considered
//! lost. Its remaining devices are then pinged immediately and receive no calls until they respond.

use std::time::Duration;

use compact_str::CompactString;
use hashbrown::HashMap;
use tokio::time::Instant;

use crate::limits;

/// Device counts and loss state for each site with local devices.
#[derive(Debug, Default)]
pub(crate) struct Sites {
    sites: HashMap<CompactString, Site>,
    lost: usize,
}

#[derive(Debug)]
struct Site {
    present: u32,
    /// Number of devices lost since `counted`.
    recent: u32,
    counted: Instant,
    loss: Option<Loss>,
}

#[derive(Debug, Clone, Copy)]
struct Loss {
    since: Instant,
    /// Number of devices before the loss.
    before: u32,
    /// The lowest number of devices since the loss.
    left: u32,
}

/// Whether a device's disconnect indicates the loss of its whole site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LossScope {
    /// No change for the site.
    Device,
    /// The site is now considered lost, so its other devices must be checked.
    Site,
}

impl Sites {
    /// Records that a device of `site` has connected.
    pub(crate) fn arrived(&mut self, site: &str, now: Instant) {
        if let Some(known) = self.sites.get_mut(site) {
            known.present += 1;
            self.review(site, now);
        } else if self.sites.len() < limits::SITES {
            self.sites.insert(site.into(), Site { present: 1, recent: 0, counted: now, loss: None });
        }
    }

    /// Records that a device of `site` has disconnected gracefully.
    pub(crate) fn left(&mut self, site: &str, now: Instant) {
        let Some(known) = self.sites.get_mut(site) else { return };
        known.present = known.present.saturating_sub(1);
        self.review(site, now);
    }

    /// Records that a device of `site` has lost its connection.
    pub(crate) fn lost(&mut self, site: &str, now: Instant) -> LossScope {
        let Some(known) = self.sites.get_mut(site) else { return LossScope::Device };
        if now.saturating_duration_since(known.counted) > limits::SITE_LOSS_WINDOW {
            (known.recent, known.counted) = (0, now);
        }
        known.present = known.present.saturating_sub(1);
        known.recent += 1;
        let before = known.present + known.recent;
        let together = known.recent >= limits::MIN_SITE_LOSS && known.recent * 2 >= before;
        if !together || known.loss.is_some() {
            self.review(site, now);
            return LossScope::Device;
        }
        known.loss = Some(Loss { since: now, before, left: known.present });
        self.lost += 1;
        LossScope::Site
    }

    /// Returns `true` if any site is considered lost.
    pub(crate) fn any_lost(&self) -> bool {
        self.lost > 0
    }

    /// Returns the retry delay for calls to `site` if it is considered lost.
    pub(crate) fn retry_after(&mut self, site: &str, now: Instant) -> Option<Duration> {
        self.review(site, now);
        self.sites.get(site)?.loss.map(|_| limits::SITE_RETRY_AFTER)
    }

    /// Stops treating `site` as lost once half of its missing devices have reconnected or
    /// `MAX_SITE_LOSS` has passed. Removes the site if it has no devices and is not lost.
    fn review(&mut self, site: &str, now: Instant) {
        let Some(known) = self.sites.get_mut(site) else { return };
        if let Some(loss) = &mut known.loss {
            loss.left = loss.left.min(known.present);
            let back = known.present * 2 >= loss.before + loss.left;
            if back || now.saturating_duration_since(loss.since) >= limits::MAX_SITE_LOSS {
                known.loss = None;
                known.recent = 0;
                self.lost -= 1;
            }
        }
        if known.present == 0 && known.loss.is_none() {
            self.sites.remove(site);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Runs a script and returns its effects. The inputs are `TIME arrive N`, `TIME lose N`,
    /// `TIME leave N` and `TIME ask`, with times in milliseconds.
    fn run(script: &str) -> String {
        let (start, mut sites, mut output) = (Instant::now(), Sites::default(), String::new());
        for line in script.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            let now = start + Duration::from_millis(words[0].parse().expect("invalid time in script"));
            let count: u32 = words.get(2).map_or(1, |count| count.parse().expect("invalid count in script"));
            for _ in 0..count {
                match words[1] {
                    "arrive" => sites.arrived("hz1", now),
                    "leave" => sites.left("hz1", now),
                    "lose" if sites.lost("hz1", now) == LossScope::Site => {
                        output += &format!("{} lost; ", words[0]);
                    }
                    "lose" => {}
                    "ask" => {
                        let word = if sites.retry_after("hz1", now).is_some() { "shed" } else { "open" };
                        output += &format!("{} {word}; ", words[0]);
                    }
                    _ => panic!("unknown input {line:?}"),
                }
            }
        }
        output
    }

    #[test]
    fn losing_half_of_site_sheds_calls_until_half_return() {
        let script =
            "0 arrive 40\n100000 lose 19\n101000 ask\n102000 lose 1\n102001 ask\n103000 lose 20\n104000 ask
                      110000 arrive 19\n110001 ask\n110002 arrive\n110003 ask";
        assert_eq!(
            run(script),
            "101000 open; 102000 lost; 102001 shed; 104000 shed; 110001 shed; 110003 open; "
        );
    }

    #[test]
    fn gradual_loss_or_clean_detach_is_not_site_loss() {
        assert_eq!(run("0 arrive 40\n1000 leave 39\n1001 ask"), "1001 open; ");
        let slowly: String = (1..=40).map(|at| format!("\n{} lose", at * 2_000)).collect();
        assert_eq!(run(&format!("0 arrive 40{slowly}\n81000 ask")), "81000 open; ");
    }

    #[test]
    fn small_site_is_never_marked_lost() {
        assert_eq!(run("0 arrive 4\n1 lose 4\n2 ask"), "2 open; ");
    }

    #[test]
    fn site_loss_expires_without_reconnects() {
        assert_eq!(run("0 arrive 10\n1 lose 10\n29000 ask\n31000 ask"), "1 lost; 29000 shed; 31000 open; ");
    }

    proptest! {
        #[test]
        fn every_site_loss_ends_and_leaves_table_empty(
            steps in prop::collection::vec((0..2_000u64, 0..3u8, 0..3u8), 0..300),
        ) {
            let (mut sites, mut now) = (Sites::default(), Instant::now());
            let mut present = [0_u32; 3];
            for (pause, site, step) in steps {
                now += Duration::from_millis(pause);
                let (at, name) = (usize::from(site), ["a", "b", "c"][usize::from(site)]);
                match step {
                    0 => { sites.arrived(name, now); present[at] += 1; }
                    1 if present[at] > 0 => { sites.left(name, now); present[at] -= 1; }
                    2 if present[at] > 0 => { sites.lost(name, now); present[at] -= 1; }
                    _ => {}
                }
            }
            now += limits::MAX_SITE_LOSS;
            for (name, count) in ["a", "b", "c"].into_iter().zip(present) {
                (0..count).for_each(|_| sites.left(name, now));
                prop_assert_eq!(sites.retry_after(name, now), None);
            }
            prop_assert!(!sites.any_lost() && sites.sites.is_empty());
        }
    }
}
