//! The `sample` rule, which stores recent calls in memory for debugging.

use std::{
    collections::{HashMap, VecDeque},
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_proto::api;
use rollcall_router::{Call, Failure, Reply};

use super::{secrets::masked, shares::Shares};
use crate::{
    calls::Headers,
    limits::{SAMPLE_PAYLOAD_BYTES, SAMPLES, SAMPLES_BYTES},
};

/// A compiled `sample` rule: whether to include successful calls, and payloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sampling {
    answered: bool,
    payloads: bool,
}

impl Sampling {
    pub(super) fn read(rule: &api::SampleRule) -> Self {
        Self { answered: rule.answered, payloads: rule.payloads }
    }

    /// Returns whether a call with `result` is sampled.
    pub(super) fn keeps(&self, result: &Result<Reply, Failure>) -> bool {
        self.answered || result.is_err()
    }

    /// Prepares a call for storage. Secrets are masked, and payloads are either dropped or copied
    /// so that a sample never pins a connection's buffer.
    pub(super) fn strip(&self, call: &mut Call, result: &mut Result<Reply, Failure>) {
        call.headers = masked(&call.headers);
        call.payload = self.payload(&call.payload);
        if let Ok(reply) = result {
            reply.headers = masked(&reply.headers);
            reply.payload = self.payload(&reply.payload);
        }
    }

    fn payload(&self, payload: &Bytes) -> Bytes {
        let is_kept = self.payloads && payload.len() <= SAMPLE_PAYLOAD_BYTES;
        if is_kept { Bytes::copy_from_slice(payload) } else { Bytes::new() }
    }
}

/// A call stored by a `sample` rule.
#[derive(Debug)]
pub struct Sample {
    /// A sequence number that increases with each sample on this node.
    pub number: u64,
    /// When the call ended.
    pub at: SystemTime,
    /// The name of the `sample` rule.
    pub rule: Arc<str>,
    /// The caller's identity name.
    pub caller: String,
    pub address: Option<IpAddr>,
    pub elapsed: Duration,
    pub call: Call,
    pub result: Result<Reply, Failure>,
}

impl Sample {
    /// Estimates the sample's memory use in bytes.
    fn bytes(&self) -> u64 {
        let of_headers = |headers: &Headers| -> usize {
            headers.metadata().map(|(key, value)| key.len() + value.len() + 64).sum()
        };
        let of_reply = match &self.result {
            Ok(reply) => reply.payload.len() + of_headers(&reply.headers),
            Err(failure) => failure.message.len(),
        };
        let Call { payload, headers, labels, affinity_key, .. } = &self.call;
        let of_labels: usize = labels.iter().map(|(key, value)| key.len() + value.len() + 48).sum();
        let of_call =
            payload.len() + of_headers(headers) + of_labels + affinity_key.as_ref().map_or(0, String::len);
        (size_of::<Self>() + self.caller.len() + of_call + of_reply) as u64
    }
}

/// The most recent samples of this node.
///
/// Each namespace keeps up to [`SAMPLES`] of them, within its share of [`SAMPLES_BYTES`]. A new
/// sample only evicts older ones of its own namespace.
#[derive(Debug)]
pub(super) struct Samples(Mutex<Store>);

#[derive(Debug)]
struct Store {
    /// Oldest first.
    namespaces: HashMap<CompactString, VecDeque<Arc<Sample>>>,
    bytes: Shares,
    quotas: HashMap<CompactString, u64>,
    last_number: u64,
}

impl Default for Samples {
    fn default() -> Self {
        let bytes = Shares::new(SAMPLES_BYTES);
        Self(Mutex::new(Store { namespaces: HashMap::new(), bytes, quotas: HashMap::new(), last_number: 0 }))
    }
}

impl Samples {
    /// Numbers and stores a sample. Returns false if it is larger than its namespace's whole share.
    pub(super) fn keep(&self, mut sample: Sample) -> bool {
        let (namespace, bytes) = (sample.call.namespace.clone(), sample.bytes());
        let store = &mut *self.0.lock();
        if bytes > store.limit(&namespace) {
            return false;
        }
        // Deriving the number from the clock keeps it increasing across restarts.
        let now = sample.at.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        sample.number = u64::try_from(now).unwrap_or_default().max(store.last_number + 1);
        store.last_number = sample.number;
        store.bytes.take(&namespace, bytes);
        store.namespaces.entry(namespace.clone()).or_default().push_back(Arc::new(sample));
        store.trim(&namespace, store.limit(&namespace));
        true
    }

    /// Replaces the explicit quotas, in bytes, and evicts the samples that exceed them.
    pub(super) fn set_quotas(&self, quotas: HashMap<CompactString, u64>) {
        let store = &mut *self.0.lock();
        quotas.iter().for_each(|(namespace, quota)| store.trim(namespace, *quota));
        store.quotas = quotas;
    }

    /// Returns a namespace's samples with a sequence number above `number`, oldest first.
    pub(super) fn after(&self, namespace: &str, number: u64) -> Vec<Arc<Sample>> {
        let store = self.0.lock();
        let samples = store.namespaces.get(namespace).into_iter().flatten();
        samples.filter(|sample| sample.number > number).cloned().collect()
    }

    /// Returns the bytes used by each namespace.
    pub(super) fn usage(&self) -> Vec<(CompactString, u64)> {
        self.0.lock().bytes.usage()
    }
}

impl Store {
    fn limit(&self, namespace: &str) -> u64 {
        self.bytes.of(namespace, self.quotas.get(namespace).copied()).limit()
    }

    /// Evicts the oldest samples of a namespace until it is within `limit` bytes and [`SAMPLES`].
    fn trim(&mut self, namespace: &str, limit: u64) {
        let Some(samples) = self.namespaces.get_mut(namespace) else { return };
        while (samples.len() > SAMPLES || self.bytes.of(namespace, None).used > limit)
            && let Some(oldest) = samples.pop_front()
        {
            self.bytes.release(namespace, oldest.bytes());
        }
        if samples.is_empty() {
            self.namespaces.remove(namespace);
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_router::Reason;

    use super::*;

    fn sample(payload: usize) -> Sample {
        let mut call = Call::new("sign", "echo", "r");
        call.payload = vec![7; payload].into();
        Sample {
            number: 0,
            at: UNIX_EPOCH,
            rule: "all".into(),
            caller: "anyone".to_owned(),
            address: None,
            elapsed: Duration::ZERO,
            call,
            result: Err(Failure::not_executed(Reason::NoDevice, "")),
        }
    }

    fn fill(samples: &Samples, namespace: &str, count: usize, payload: usize) {
        for _ in 0..count {
            let mut sample = sample(payload);
            sample.call.namespace = namespace.into();
            assert!(samples.keep(sample));
        }
    }

    #[test]
    fn oldest_samples_are_evicted_first() {
        let samples = Samples::default();
        fill(&samples, "default", SAMPLES + 5, 0);
        let kept = samples.after("default", 0);
        assert_eq!((kept.len(), kept[0].number), (SAMPLES, 6));
        assert_eq!(samples.after("default", kept[SAMPLES - 2].number).len(), 1);
        fill(&samples, "default", SAMPLES, SAMPLE_PAYLOAD_BYTES * 2);
        let bytes: u64 = samples.after("default", 0).iter().map(|sample| sample.bytes()).sum();
        assert!((SAMPLES_BYTES / 2..=SAMPLES_BYTES).contains(&(bytes as usize)), "{bytes}");
        assert_eq!(samples.usage(), [("default".into(), bytes)]);
    }

    #[test]
    fn namespace_neither_evicts_nor_locks_out_another() {
        let samples = Samples::default();
        fill(&samples, "early", 10, SAMPLE_PAYLOAD_BYTES);
        fill(&samples, "greedy", 2 * SAMPLES, SAMPLE_PAYLOAD_BYTES);
        fill(&samples, "late", 10, SAMPLE_PAYLOAD_BYTES);
        assert_eq!(["early", "late"].map(|namespace| samples.after(namespace, 0).len()), [10, 10]);
        assert!(samples.usage().iter().map(|(_, bytes)| bytes).sum::<u64>() <= SAMPLES_BYTES as u64);
    }

    #[test]
    fn quota_applies_to_stored_and_new_samples() {
        let samples = Samples::default();
        fill(&samples, "default", 10, 100);
        samples.set_quotas([("default".into(), 3 * sample(100).bytes())].into());
        assert_eq!(samples.after("default", 0).len(), 3);
        assert!(samples.keep(sample(100)) && !samples.keep(sample(SAMPLE_PAYLOAD_BYTES)));
        assert_eq!(samples.after("default", 0).len(), 3);
        samples.set_quotas([("default".into(), 0)].into());
        assert_eq!(samples.usage(), []);
    }

    #[test]
    fn secrets_and_long_payloads_are_stripped() {
        let metadata =
            [("X-Auth", "s3cret"), ("user", "zoe"), ("Set-Cookie", "s3cret"), ("api_token", "s3cret")];
        let metadata = metadata.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let Sample { mut call, mut result, .. } = sample(SAMPLE_PAYLOAD_BYTES + 1);
        call.headers = Headers::new("text/plain".to_owned(), metadata.into());
        let with_payloads = Sampling { answered: false, payloads: true };
        with_payloads.strip(&mut call, &mut result);
        assert!(call.payload.is_empty() && !format!("{call:?}").contains("s3cret"));
        assert_eq!((call.headers.get("user"), call.headers.content_type()), (Some("zoe"), "text/plain"));
        call.payload = "short".into();
        with_payloads.strip(&mut call, &mut result);
        assert_eq!(call.payload, "short");
        Sampling { payloads: false, ..with_payloads }.strip(&mut call, &mut result);
        assert!(call.payload.is_empty());
    }
}
