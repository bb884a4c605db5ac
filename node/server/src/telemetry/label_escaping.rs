//! Keeps label values with backslashes distinct on the metrics page.
//!
//! The Prometheus exporter treats a backslash in a label value as an existing escape. It renders
//! `a\` and `a\\` identically, and a duplicate series can make a scrape fail. Doubling every
//! backslash beforehand makes the exporter's escaping exact for all metrics.

use std::borrow::Cow;

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Label, Metadata, Recorder, SharedString, Unit};

/// A recorder that escapes backslashes in label values.
pub(super) struct EscapeLabels<R>(pub(super) R);

fn escape(key: &Key) -> Cow<'_, Key> {
    if !key.labels().any(|label| label.value().contains('\\')) {
        return Cow::Borrowed(key);
    }
    let escaped = |label: &Label| Label::new(label.key().to_owned(), label.value().replace('\\', r"\\"));
    Cow::Owned(Key::from_parts(key.name().to_owned(), key.labels().map(escaped).collect::<Vec<_>>()))
}

impl<R: Recorder> Recorder for EscapeLabels<R> {
    fn describe_counter(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_counter(key, unit, description);
    }

    fn describe_gauge(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_gauge(key, unit, description);
    }

    fn describe_histogram(&self, key: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.describe_histogram(key, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.0.register_counter(&escape(key), metadata)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.register_gauge(&escape(key), metadata)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.0.register_histogram(&escape(key), metadata)
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn label_values_are_escaped_per_prometheus_text_format(value in "[\\\\\"\nna]{0,8}") {
            let recorder = EscapeLabels(PrometheusBuilder::new().build_recorder());
            metrics::with_local_recorder(&recorder, || metrics::counter!("calls", "group" => value.clone()).increment(1));
            let escaped = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let page = recorder.0.handle().render();
            prop_assert!(page.contains(&format!("calls{{group=\"{escaped}\"}} 1")), "{}", page);
        }
    }
}
