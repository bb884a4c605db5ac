//! Golden script and property tests for receive credit.

use proptest::prelude::*;

use super::*;
use crate::script;

#[test]
fn credit_grants_match_golden_script() {
    let mut credit = ReceiveCredit::new(10);
    let key = |name: &str| name.chars().next().expect("name should not be empty");
    script::check("receive_credit.txt", |input| {
        let mut effects = Vec::new();
        match input.split_whitespace().collect::<Vec<_>>()[..] {
            ["begin", name, bytes] => {
                assert_eq!(credit.begin(key(name), script::number(bytes), Flow::OnCredit), Ok(()));
            }
            ["take", name, bytes] => {
                if credit.begin(key(name), script::number(bytes), Flow::Free).is_err() {
                    effects.push(format!("{name} is refused"));
                }
            }
            ["pass", name, bytes] => credit.grant_for_discard(key(name), script::number(bytes)),
            ["end", name] => credit.end(key(name)),
            _ => panic!("unknown input {input:?}"),
        }
        effects.extend(
            std::iter::from_fn(|| credit.next_credit()).map(|(name, bytes)| format!("{name} {bytes}")),
        );
        effects.join("\n")
    });
    assert!(credit.arriving.is_none(), "idle connection should hold no credit state");
}

#[test]
fn unsent_credit_outlives_its_payload() {
    let mut credit = ReceiveCredit::new(10);
    assert_eq!(credit.begin('a', 5, Flow::OnCredit), Ok(()));
    credit.end('a');
    assert_eq!((credit.next_credit(), credit.next_credit()), (Some(('a', 5)), None));
    assert!(credit.arriving.is_none());
}

proptest! {
    #[test]
    fn payloads_get_credit_in_order_unless_abandoned(
        steps in prop::collection::vec((0..9u64, 1..30u64, any::<bool>()), 1..60),
    ) {
        let mut credit = ReceiveCredit::new(20);
        // The model: waiting payloads in arrival order, and admitted payloads.
        let (mut waiting, mut admitted) = (Vec::new(), Vec::new());
        let take_credit = |credit: &mut ReceiveCredit<u64>, waiting: &mut Vec<u64>, admitted: &mut Vec<u64>| {
            while let Some((key, _)) = credit.next_credit() {
                assert_eq!(waiting.remove(0), key, "credit was granted out of order");
                admitted.push(key);
            }
            let bytes: u64 = credit.arriving.iter().flat_map(|arriving| arriving.admitted.values()).sum();
            assert!(bytes <= 20 || admitted.len() == 1, "admitted {bytes} bytes, which exceeds the limit");
            assert!(waiting.is_empty() || !admitted.is_empty(), "payload is waiting although none is admitted");
        };
        for (key, bytes, ends) in steps {
            if ends {
                waiting.retain(|known| *known != key);
                admitted.retain(|known| *known != key);
                credit.end(key);
            } else if !waiting.contains(&key) && !admitted.contains(&key) {
                waiting.push(key);
                prop_assert_eq!(credit.begin(key, bytes, Flow::OnCredit), Ok(()));
            }
            take_credit(&mut credit, &mut waiting, &mut admitted);
        }
        while let Some(key) = admitted.pop() {
            credit.end(key);
            take_credit(&mut credit, &mut waiting, &mut admitted);
        }
        prop_assert!(waiting.is_empty() && credit.arriving.is_none(), "leaked credit state, waiting payloads: {waiting:?}");
    }
}
