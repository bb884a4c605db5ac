//! Thresholds that a report must meet, such as `p99<50ms` or `failed<0.1%`.

use std::{str::FromStr, time::Duration};

use serde::Serialize;

use super::report::Report;

/// An upper or lower bound on one metric of a report.
#[derive(Debug, Clone, PartialEq)]
pub struct Expectation {
    text: String,
    figure: Figure,
    is_below: bool,
    /// The threshold, in the metric's unit: seconds, a fraction from 0 to 1, a count or a rate.
    bound: f64,
}

/// The metric that an expectation checks.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Figure {
    /// The latency of successful calls at this quantile.
    Percentile(f64),
    /// The mean latency of successful calls.
    Mean,
    /// The fraction of calls that failed.
    FailedPart,
    /// The number of calls that failed.
    Failed,
    /// The fraction of calls that got a fallback reply.
    FallbackPart,
    /// The number of calls that got a fallback reply.
    Fallbacks,
    /// Successful calls per second.
    Rate,
}

/// The result of checking an expectation.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Verdict {
    /// The expectation as the user wrote it.
    pub expected: String,
    /// The measured value, formatted for display.
    pub found: String,
    pub is_met: bool,
}

impl Expectation {
    /// Checks `report` against the expectation. A latency expectation fails if no call succeeded.
    pub fn judge(&self, report: &Report) -> Verdict {
        let latencies = &report.calls.latencies;
        let time = |time: Option<Duration>| time.map(|time| (time.as_secs_f64(), in_words(time)));
        let part = |part: f64| Some((part, format!("{:.3}%", part * 100.0)));
        let count = |count: u64| Some((count as f64, count.to_string()));
        let found = match self.figure {
            Figure::Percentile(part) => time(latencies.percentile(part)),
            Figure::Mean => time(latencies.mean()),
            Figure::FailedPart => part(report.failed_part()),
            Figure::Failed => count(report.calls.failed()),
            Figure::FallbackPart => part(report.fallback_part()),
            Figure::Fallbacks => count(report.calls.fallbacks),
            Figure::Rate => Some((report.rate(), format!("{:.1}", report.rate()))),
        };
        // A test without any completed call meets no expectation.
        let found = found.filter(|_| report.calls.ended() > 0);
        let is_met = found
            .as_ref()
            .is_some_and(|(value, _)| if self.is_below { *value < self.bound } else { *value > self.bound });
        let found = found.map_or_else(|| "no call was answered".to_owned(), |(_, formatted)| formatted);
        Verdict { expected: self.text.clone(), found, is_met }
    }
}

impl FromStr for Expectation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let at = text.find(['<', '>']).ok_or_else(|| {
            format!(
                "`{text}` is not of the form p99<50ms, mean<5ms, max<1s, failed<0.1%, failed<1 or rate>4900"
            )
        })?;
        let (name, bound) = (text[..at].trim(), text[at + 1..].trim());
        let (figure, bound) = match name {
            "failed" => match bound.strip_suffix('%') {
                Some(percent) => (Figure::FailedPart, number(percent)? / 100.0),
                None => (Figure::Failed, number(bound)?),
            },
            "fallbacks" => match bound.strip_suffix('%') {
                Some(percent) => (Figure::FallbackPart, number(percent)? / 100.0),
                None => (Figure::Fallbacks, number(bound)?),
            },
            "rate" => (Figure::Rate, number(bound)?),
            "mean" => (Figure::Mean, seconds(bound)?),
            "max" => (Figure::Percentile(1.0), seconds(bound)?),
            name => {
                let percent = name.strip_prefix('p').and_then(|percent| percent.parse::<f64>().ok());
                let percent = percent.filter(|percent| (0.0..=100.0).contains(percent)).ok_or_else(|| {
                    format!(
                        "unknown metric `{name}`: expected a percentile such as p99, or mean, max, failed, \
                         fallbacks or rate"
                    )
                })?;
                (Figure::Percentile(percent / 100.0), seconds(bound)?)
            }
        };
        Ok(Self { text: text.to_owned(), figure, is_below: text[at..].starts_with('<'), bound })
    }
}

fn number(text: &str) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number: &f64| number.is_finite());
    number.ok_or_else(|| format!("`{text}` is not a number"))
}

fn seconds(text: &str) -> Result<f64, String> {
    let time = rollcall_transport::duration_text::parse(text)
        .map_err(|_| format!("`{text}` is not a duration such as 50ms"))?;
    Ok(time.as_secs_f64())
}

/// Formats a latency in milliseconds or seconds, with about three significant digits.
pub fn in_words(time: Duration) -> String {
    let millis = time.as_secs_f64() * 1_000.0;
    match millis {
        ..10.0 => format!("{millis:.2} ms"),
        10.0..1_000.0 => format!("{millis:.1} ms"),
        _ => format!("{:.2} s", millis / 1_000.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measured::{EndedCall, Reply};

    /// A 10 s report with 998 calls that took 1 to 998 ms, and two that were not sent.
    fn report() -> Report {
        let mut report = Report { seconds: 10.0, ..Report::default() };
        for number in 1..=998 {
            let call = EndedCall {
                target: "a/x".into(),
                due: Duration::ZERO,
                late: Duration::ZERO,
                took: Duration::from_millis(number),
                bytes: 0,
                result: Ok(Reply::default()),
            };
            report.calls.add(&call, 0);
        }
        report.calls.add_not_sent(0, 2);
        report
    }

    #[test]
    fn expectations_are_checked_against_report_metrics() {
        let report = report();
        for (text, is_met, found) in [
            ("p50<500ms", true, "499.2 ms"),
            ("p50<499ms", false, "499.2 ms"),
            ("p99.9 < 1s", true, "998.4 ms"),
            ("max>1s", false, "998.4 ms"),
            ("failed<0.2%", false, "0.200%"),
            ("failed<0.21%", true, "0.200%"),
            ("failed<3", true, "2"),
            ("rate>99", true, "99.8"),
            ("rate>99.9", false, "99.8"),
        ] {
            let verdict = text.parse::<Expectation>().unwrap().judge(&report);
            assert_eq!((verdict.is_met, &*verdict.found), (is_met, found), "{text}");
        }
    }

    #[test]
    fn empty_report_meets_no_expectation() {
        for text in ["p99<1h", "failed<1%", "rate<5"] {
            assert!(!text.parse::<Expectation>().unwrap().judge(&Report::default()).is_met, "{text}");
        }
    }

    #[test]
    fn parse_errors_describe_invalid_input() {
        for (text, expected) in [
            ("p99", "`p99` is not of the form"),
            ("p99<50", "`50` is not a duration such as 50ms"),
            ("p101<1s", "unknown metric `p101`"),
            ("errors<1", "unknown metric `errors`"),
            ("failed<few", "`few` is not a number"),
            ("failed<inf", "`inf` is not a number"),
        ] {
            let error = text.parse::<Expectation>().expect_err(text);
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
