//! Declares each metric once, with its kind, name, labels and help text.
//!
//! [`declare_metrics!`](crate::declare_metrics) turns a crate's declarations into name constants
//! and a `CATALOG`. The catalog is registered with the recorder at startup, and the table in
//! `docs/reference/metrics.md` is generated from it.

use metrics::{counter, describe_counter, describe_gauge, describe_histogram, histogram};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

#[derive(Debug)]
pub struct Label {
    pub name: &'static str,
    /// The values that are known in advance; empty if they depend on the cluster or its traffic.
    pub values: &'static [&'static str],
}

#[derive(Debug)]
pub struct Metric {
    pub kind: Kind,
    pub name: &'static str,
    pub labels: &'static [Label],
    pub help: &'static str,
}

impl Metric {
    /// Describes the metric to the installed recorder. For a counter or histogram whose label
    /// values are all known, also creates each series at zero. Prometheus would otherwise miss the
    /// first increment.
    pub fn register(&self) {
        match self.kind {
            Kind::Gauge => describe_gauge!(self.name, self.help),
            Kind::Histogram => {
                describe_histogram!(self.name, self.help);
                for labels in self.known_series() {
                    drop(histogram!(self.name, labels));
                }
            }
            Kind::Counter => {
                describe_counter!(self.name, self.help);
                for labels in self.known_series() {
                    counter!(self.name, labels).absolute(0);
                }
            }
        }
    }

    /// Returns every combination of the known label values.
    fn known_series(&self) -> Vec<Vec<metrics::Label>> {
        let mut series = vec![Vec::new()];
        for label in self.labels {
            let extend = |labels: Vec<metrics::Label>| {
                let with = move |value| [&labels[..], &[metrics::Label::new(label.name, value)]].concat();
                label.values.iter().copied().map(with)
            };
            series = series.into_iter().flat_map(extend).collect();
        }
        series
    }
}

/// Declares a constant for the name of each metric, and a `CATALOG` of all of them. The doc comment
/// becomes the help text.
///
/// ```text
/// declare_metrics! {
///     /// HTTP calls, by response status
///     Counter HTTP_CALLS = "rollcall_http_calls_total", status in ["200", "503"];
///     /// Links to each peer that accept calls
///     Gauge LINK_UP = "rollcall_link_up", peer;
/// }
/// ```
#[macro_export]
macro_rules! declare_metrics {
    ($(
        $(#[doc = $help:literal])+
        $kind:ident $constant:ident = $name:literal $(, $label:ident $(in $values:expr)?)*;
    )*) => {
        $(
            $(#[doc = $help])+
            pub const $constant: &str = $name;
        )*

        /// All metrics of this crate.
        pub const CATALOG: &[$crate::metric_catalog::Metric] = &[$(
            $crate::metric_catalog::Metric {
                kind: $crate::metric_catalog::Kind::$kind,
                name: $name,
                labels: &[$($crate::metric_catalog::Label {
                    name: stringify!($label),
                    values: $crate::declare_metrics!(@values $($values)?),
                }),*],
                help: concat!($($help),+).trim_ascii(),
            }
        ),*];
    };
    (@values) => { &[] };
    (@values $values:expr) => { &$values };
}

#[cfg(test)]
#[allow(unreachable_pub, reason = "the macro declares public constants")]
mod tests {
    declare_metrics! {
        /// First line,
        /// second line
        Counter KNOWN = "known_total", a in ["1", "2"], b in ["x"];
        /// Open
        Counter OPEN = "open_total", a in ["1"], peer;
        /// Plain
        Counter PLAIN = "plain_total";
    }

    #[test]
    fn only_series_with_known_labels_are_preregistered() {
        let series = |index: usize| -> Vec<String> {
            let values = |labels: &Vec<metrics::Label>| labels.iter().map(metrics::Label::value).collect();
            CATALOG[index].known_series().iter().map(values).collect()
        };
        assert_eq!(CATALOG.iter().map(|metric| metric.name).collect::<Vec<_>>(), [KNOWN, OPEN, PLAIN]);
        assert_eq!(CATALOG[0].help, "First line, second line");
        assert_eq!(series(0), ["1x", "2x"]);
        assert_eq!(series(1), [""; 0]);
        assert_eq!(series(2), [""]);
    }
}
