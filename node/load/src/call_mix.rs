//! Chooses the next call: at random by weight, or in recorded order.

use std::sync::Arc;

use bytes::Bytes;
use rand::RngCore;
use rollcall_proto::api::InvokeRequest;
use rollcall_registry::model::ids::{DEFAULT_NAMESPACE, namespace_or_default};
use rollcall_server::limits::{MAX_PAYLOAD_BYTES, NAME_BYTES};

use super::{distribution::Sizes, limits::IN_FLIGHT_BYTES};

/// A template for calls that differ only in payload size.
#[derive(Debug, Clone)]
pub struct CallKind {
    request: InvokeRequest,
    /// The size distribution of random payloads, or `None` to use the payload of `request`.
    sizes: Option<Sizes>,
    share: f64,
}

/// The set of calls that a test sends.
#[derive(Debug, Clone)]
pub struct CallMix {
    kinds: Arc<[(Arc<str>, CallKind)]>,
    order: Order,
    /// Random bytes from which payloads are sliced.
    filler: Bytes,
    /// The Raft log index that a node must have applied before it routes a call.
    pub min_index: u64,
}

#[derive(Debug, Clone, Copy)]
enum Order {
    /// Weighted random choice. Holds the sum of all shares.
    ByShare(f64),
    /// Round-robin.
    InTurn,
}

impl CallKind {
    /// Creates a template from `request`. `share` is its weight relative to the other kinds.
    ///
    /// # Errors
    /// Fails if a name or the payload size exceeds the nodes' limits, or if `share` is not
    /// positive.
    pub fn new(request: InvokeRequest, sizes: Option<Sizes>, share: f64) -> Result<Self, String> {
        for (what, name) in [("group", &request.group), ("action", &request.action)] {
            if name.is_empty() || name.len() > NAME_BYTES {
                return Err(format!("{what} `{name}` must be 1 to {NAME_BYTES} bytes long"));
            }
        }
        if !share.is_finite() || share <= 0.0 {
            return Err(format!("share must be greater than 0, got {share}"));
        }
        let kind = Self { request, sizes, share };
        match kind.largest() {
            bytes if bytes > MAX_PAYLOAD_BYTES => {
                Err(format!("a payload of {bytes} bytes exceeds the limit of {MAX_PAYLOAD_BYTES}"))
            }
            _ => Ok(kind),
        }
    }

    fn largest(&self) -> usize {
        self.sizes.as_ref().map_or(self.request.payload.len(), Sizes::largest)
    }

    /// Returns `group/action`, prefixed with the namespace unless that is the default one.
    fn target(&self) -> String {
        let InvokeRequest { namespace, group, action, .. } = &self.request;
        match namespace_or_default(namespace) {
            DEFAULT_NAMESPACE => format!("{group}/{action}"),
            namespace => format!("{namespace}/{group}/{action}"),
        }
    }
}

impl CallMix {
    /// Creates a mix that draws from `kinds` at random, weighted by their shares.
    pub fn by_share(kinds: Vec<CallKind>) -> Self {
        let sum = kinds.iter().map(|kind| kind.share).sum();
        Self::new(kinds, Order::ByShare(sum))
    }

    /// Creates a mix that cycles through `kinds` in order.
    pub fn in_turn(kinds: Vec<CallKind>) -> Self {
        Self::new(kinds, Order::InTurn)
    }

    fn new(kinds: Vec<CallKind>, order: Order) -> Self {
        let drawn = kinds.iter().filter_map(|kind| kind.sizes.as_ref());
        let mut filler = vec![0; drawn.map(Sizes::largest).max().unwrap_or_default()];
        rand::rng().fill_bytes(&mut filler);
        let kinds = kinds.into_iter().map(|kind| (kind.target().into(), kind)).collect();
        Self { kinds, order, filler: filler.into(), min_index: 0 }
    }

    /// Returns the distinct targets (`group/action`), sorted.
    pub fn targets(&self) -> Vec<&str> {
        let mut targets: Vec<&str> = self.kinds.iter().map(|(target, _)| &**target).collect();
        targets.sort_unstable();
        targets.dedup();
        targets
    }

    /// Returns whether any call has a payload.
    pub fn has_payloads(&self) -> bool {
        self.kinds.iter().any(|(_, kind)| kind.largest() > 0)
    }

    /// Returns whether every call sets its own timeout.
    pub fn has_own_timeouts(&self) -> bool {
        self.kinds.iter().all(|(_, kind)| kind.request.timeout.is_some())
    }

    /// Returns the distinct actions that the mix calls in a group.
    pub fn actions_of(&self, namespace: &str, group: &str) -> Vec<String> {
        let is_in_group = |request: &&InvokeRequest| {
            request.group == group && namespace_or_default(&request.namespace) == namespace
        };
        let requests = self.kinds.iter().map(|(_, kind)| &kind.request).filter(is_in_group);
        let mut actions: Vec<_> = requests.map(|request| request.action.clone()).collect();
        actions.sort_unstable();
        actions.dedup();
        actions
    }

    /// Returns how many calls can be in flight within the memory budget, assuming replies as large
    /// as the payloads.
    pub fn most_in_flight(&self) -> usize {
        let largest = self.kinds.iter().map(|(_, kind)| kind.largest()).max().unwrap_or_default();
        (IN_FLIGHT_BYTES / largest.max(1)).max(1)
    }

    /// Builds the call with sequence number `number` and returns it with its target
    /// (`group/action`), or `None` if the mix is empty. `random` holds two numbers from 0 to 1,
    /// which select the kind and the payload size.
    pub fn call(&self, number: u64, random: [f64; 2]) -> Option<(Arc<str>, InvokeRequest)> {
        let at = match self.order {
            Order::InTurn => usize::try_from(number % self.kinds.len().max(1) as u64).ok()?,
            Order::ByShare(sum) => {
                let mut left = random[0] * sum;
                let drawn = self.kinds.iter().position(|(_, kind)| {
                    left -= kind.share;
                    left < 0.0
                });
                // Rounding can leave `left` non-negative, in which case the last kind is used.
                drawn.unwrap_or(self.kinds.len().checked_sub(1)?)
            }
        };
        let (target, kind) = self.kinds.get(at)?;
        let mut request = InvokeRequest { min_index: self.min_index, ..kind.request.clone() };
        if let Some(sizes) = &kind.sizes {
            request.payload = self.filler.slice(..sizes.draw(random[1]).min(self.filler.len()));
        }
        Some((Arc::clone(target), request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(group: &str, share: f64, sizes: Option<&str>) -> Result<CallKind, String> {
        let request = InvokeRequest { group: group.into(), action: "x".into(), ..InvokeRequest::default() };
        CallKind::new(request, sizes.map(|sizes| sizes.parse().unwrap()), share)
    }

    fn drawn(mix: &CallMix, randoms: &[f64]) -> Vec<(String, usize)> {
        let calls = (0..).zip(randoms).map(|(number, random)| mix.call(number, [*random; 2]).unwrap());
        calls.map(|(target, request)| (target.to_string(), request.payload.len())).collect()
    }

    #[test]
    fn calls_are_drawn_by_share_and_size_distribution() {
        let mix =
            CallMix::by_share(vec![kind("a", 3.0, Some("0..100")).unwrap(), kind("b", 1.0, None).unwrap()]);
        let expected = [("a/x", 0), ("a/x", 50), ("a/x", 74), ("b/x", 0), ("b/x", 0)];
        let expected = expected.map(|(target, bytes)| (target.to_owned(), bytes));
        assert_eq!(drawn(&mix, &[0.0, 0.5, 0.74, 0.76, 1.0]), expected);
        assert_eq!(
            (mix.targets(), mix.actions_of(DEFAULT_NAMESPACE, "a")),
            (vec!["a/x", "b/x"], vec!["x".to_owned()])
        );
        assert!(mix.actions_of("shop", "a").is_empty());
    }

    #[test]
    fn recorded_calls_repeat_in_order() {
        let mix = CallMix::in_turn(vec![kind("b", 1.0, None).unwrap(), kind("a", 1.0, None).unwrap()]);
        let targets: Vec<_> = drawn(&mix, &[0.9; 3]).into_iter().map(|(target, _)| target).collect();
        assert_eq!(targets, ["b/x", "a/x", "b/x"]);
        assert!(CallMix::in_turn(Vec::new()).call(0, [0.0; 2]).is_none());
        assert!(CallMix::by_share(Vec::new()).call(0, [0.0; 2]).is_none());
    }

    #[test]
    fn invalid_calls_are_rejected() {
        assert!(kind("", 1.0, None).unwrap_err().starts_with("group ``"));
        assert!(kind("a", 0.0, None).unwrap_err().starts_with("share must be greater than 0"));
        assert!(kind("a", 1.0, Some("exp:100MiB")).unwrap_err().starts_with("a payload of"));
        let large = CallMix::by_share(vec![kind("a", 1.0, Some("1MiB")).unwrap()]);
        assert_eq!(large.most_in_flight(), 1_024);
    }
}
