//! Golden script and property tests for the duplicate ID rules.
//!
//! The script's inputs are `TIME attach DEVICE [SESSION]`, `TIME dead DEVICE` and
//! `TIME taken DEVICE ADDRESS`. Times are in milliseconds.

use proptest::prelude::*;
use rollcall_testkit::{golden, package_path};

use super::*;

fn key(device: &str) -> DeviceKey {
    DeviceKey::new("", device)
}

fn run(duplicate_ids: &mut DuplicateIds, start: Instant, line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [time, ref rest @ ..] = words[..] else { panic!("missing time in {line:?}") };
    let now = start + Duration::from_millis(time.parse().expect("invalid time in script"));
    match *rest {
        ["attach", device] => format!("{:?}", duplicate_ids.attach(&key(device), Epoch(0), now)),
        ["attach", device, holder] => {
            let holder = Epoch(holder.parse().expect("invalid session epoch in script"));
            format!("{:?}", duplicate_ids.attach(&key(device), holder, now))
        }
        ["dead", device] => {
            duplicate_ids.is_dead(&key(device));
            "noted".to_owned()
        }
        ["taken", device, address] => match duplicate_ids.taken_over(&key(device), address, now) {
            None => "in order".to_owned(),
            Some(Flap { takeovers, former_from, log }) => {
                format!("flap {takeovers}, from {former_from} to {address}: {log:?}")
            }
        },
        _ => panic!("unknown input {line:?}"),
    }
}

#[test]
fn duplicate_id_rules_match_golden_script() {
    let start = Instant::now();
    let mut duplicate_ids = DuplicateIds::new(start);
    golden::check_blocks(&package_path!("src/sessions/attach/duplicate_ids/rules/script.txt"), |inputs| {
        inputs.iter().map(|line| run(&mut duplicate_ids, start, line) + "\n").collect()
    });
}

#[test]
fn device_is_contested_only_while_its_latest_takeover_is_confirmed() {
    let (now, device) = (Instant::now(), key("board"));
    let mut duplicate_ids = DuplicateIds::new(now);
    for _ in 0..=limits::TAKEOVERS_FREE {
        duplicate_ids.taken_over(&device, "a", now);
    }
    assert_eq!(duplicate_ids.contested(now), [], "quick reconnects must not look like a clone");
    duplicate_ids.confirm(&device);
    assert_eq!(duplicate_ids.contested(now), [key("board")]);
    duplicate_ids.taken_over(&device, "a", now);
    assert_eq!(duplicate_ids.contested(now), []);
}

#[test]
fn history_table_is_bounded_and_retains_contested_ids() {
    let start = Instant::now();
    let mut duplicate_ids = DuplicateIds::new(start);
    for _ in 0..=limits::TAKEOVERS_FREE {
        duplicate_ids.taken_over(&key("contested"), "a", start);
    }
    for number in 0..2 * limits::TAKEOVER_RECORDS {
        duplicate_ids.taken_over(&key(&number.to_string()), "a", start);
    }
    assert!(duplicate_ids.histories.len() <= limits::TAKEOVER_RECORDS);
    let later = start + limits::TAKEOVER_SWEEP;
    duplicate_ids.taken_over(&key("late"), "a", later);
    assert!(
        duplicate_ids.histories.contains_key(&key("late"))
            && duplicate_ids.histories.contains_key(&key("contested"))
    );
    assert_eq!(duplicate_ids.histories.len(), 2);
}

proptest! {
    /// Covers processes that respect the retry delay as well as ones that retry continuously.
    #[test]
    fn takeovers_back_off_and_waits_are_bounded(
        attempts in prop::collection::vec((0..3u8, 1..20_000u64), 1..600),
    ) {
        let start = Instant::now();
        let (mut duplicate_ids, mut now, mut holder) = (DuplicateIds::new(start), start, 0);
        let mut takeovers = 0_u32;
        for (rival, pause) in attempts {
            now += Duration::from_millis(pause);
            if rival == holder {
                continue;
            }
            match duplicate_ids.attach(&key("d"), Epoch(u64::from(takeovers)), now) {
                TakeoverDecision::Admit => {
                    duplicate_ids.taken_over(&key("d"), "somewhere", now);
                    (holder, takeovers) = (rival, takeovers + 1);
                }
                // The current process is assumed to be responsive.
                TakeoverDecision::Ask(wait) | TakeoverDecision::Wait(wait) => {
                    prop_assert!(wait <= limits::MAX_TAKEOVER_KEEP);
                    prop_assert!(!wait.is_zero());
                }
            }
        }
        let doublings = 9; // Enough for the hold time to grow from 2 s to its maximum.
        let turns = ((now - start).as_secs() / limits::MAX_TAKEOVER_KEEP.as_secs()) as u32;
        prop_assert!(takeovers <= limits::TAKEOVERS_FREE + 1 + doublings + turns, "too many takeovers: {}", takeovers);
    }
}
