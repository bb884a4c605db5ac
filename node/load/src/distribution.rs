//! Random distributions of sizes and durations.
//!
//! Both use the same syntax: a constant (`20ms`), a uniform range (`10ms..50ms`), an exponential
//! distribution (`exp:20ms`), or a list of percentiles (`p50=10ms,p99=200ms`). Values are drawn by
//! passing a uniform random number to the distribution's quantile function.

use std::{fmt, str::FromStr, time::Duration};

use bytesize::ByteSize;
use serde::Deserialize;

use super::limits::LONGEST_TIME;

/// Exponential values are capped at this multiple of the mean, which affects one value in 22,000.
const MAX_MEAN_MULTIPLE: f64 = 10.0;

/// The syntax, as shown in error messages.
const GRAMMAR: &str = "VALUE, FROM..TO, exp:MEAN or p50=VALUE,p99=VALUE";

#[derive(Debug, Clone, PartialEq)]
enum Distribution {
    /// Uniform between two values, which may be equal.
    Between(f64, f64),
    /// Exponential with this mean.
    Exponential(f64),
    /// Pairs of a quantile (0 to 1) and its value, interpolated linearly starting from (0, 0).
    Percentiles(Vec<(f64, f64)>),
}

impl Distribution {
    fn parse(text: &str, value: impl Fn(&str) -> Result<f64, String>) -> Result<Self, String> {
        if let Some(mean) = text.strip_prefix("exp:") {
            return value(mean).map(Self::Exponential);
        }
        if text.starts_with('p') {
            return percentiles(text, value);
        }
        let (from, to) = match text.split_once("..") {
            Some((from, to)) => (value(from)?, value(to)?),
            None => (value(text)?, value(text)?),
        };
        if from > to {
            return Err(format!("the range `{text}` starts above its end"));
        }
        Ok(Self::Between(from, to))
    }

    /// Returns the value at the quantile `part`, from 0 to 1.
    fn at(&self, part: f64) -> f64 {
        match self {
            Self::Between(from, to) => from + (to - from) * part,
            Self::Exponential(mean) => mean * (-(1.0 - part).ln()).min(MAX_MEAN_MULTIPLE),
            Self::Percentiles(points) => {
                let mut before = (0.0, 0.0);
                for point in points {
                    if part <= point.0 && point.0 > before.0 {
                        let along = (part - before.0) / (point.0 - before.0);
                        return before.1 + (point.1 - before.1) * along;
                    }
                    before = *point;
                }
                before.1
            }
        }
    }
}

/// Parses a list of percentiles such as `p50=10ms,p99=200ms`.
fn percentiles(text: &str, value: impl Fn(&str) -> Result<f64, String>) -> Result<Distribution, String> {
    let mut points: Vec<(f64, f64)> = Vec::new();
    for point in text.split(',') {
        let parts = point.trim().strip_prefix('p').and_then(|point| point.split_once('='));
        let (percent, at) = parts.ok_or_else(|| format!("`{point}` is not of the form p99=VALUE"))?;
        let percent: f64 = percent.parse().map_err(|_| format!("`p{percent}` is not a percentile"))?;
        let point = (percent / 100.0, value(at)?);
        let before = points.last().copied().unwrap_or((-1.0, 0.0));
        if !(0.0..=1.0).contains(&point.0) || point.0 <= before.0 || point.1 < before.1 {
            return Err(format!(
                "`{text}`: percentiles must rise within p0 to p100, and their values must not fall"
            ));
        }
        points.push(point);
    }
    Ok(Distribution::Percentiles(points))
}

/// A distribution of sizes in bytes.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub struct Sizes {
    text: String,
    bytes: Distribution,
}

/// A distribution of durations, capped at one day.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub struct Times {
    text: String,
    seconds: Distribution,
}

impl Sizes {
    /// Draws a size, given a uniform random number from 0 to 1.
    pub fn draw(&self, random: f64) -> usize {
        self.bytes.at(random).round() as usize
    }

    /// Returns the largest size that can be drawn.
    pub fn largest(&self) -> usize {
        self.draw(1.0)
    }
}

impl Times {
    /// Draws a duration, given a uniform random number from 0 to 1.
    pub fn draw(&self, random: f64) -> Duration {
        Duration::try_from_secs_f64(self.seconds.at(random)).unwrap_or(LONGEST_TIME).min(LONGEST_TIME)
    }
}

impl FromStr for Sizes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = |text: &str| {
            let size = text.trim().parse::<ByteSize>();
            size.map(|size| size.as_u64() as f64)
                .map_err(|_| format!("`{text}` is not a size such as 4KiB; expected {GRAMMAR}"))
        };
        Ok(Self { text: text.to_owned(), bytes: Distribution::parse(text, bytes)? })
    }
}

impl FromStr for Times {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let seconds = |text: &str| {
            let time = rollcall_transport::duration_text::parse(text.trim());
            time.map(|time| time.min(LONGEST_TIME).as_secs_f64())
                .map_err(|_| format!("`{text}` is not a duration such as 20ms; expected {GRAMMAR}"))
        };
        Ok(Self { text: text.to_owned(), seconds: Distribution::parse(text, seconds)? })
    }
}

impl TryFrom<String> for Sizes {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl TryFrom<String> for Times {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Display for Times {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn drawn(text: &str) -> [u128; 4] {
        let times: Times = text.parse().unwrap();
        [0.0, 0.5, 0.99, 1.0].map(|random| times.draw(random).as_millis())
    }

    #[test]
    fn each_distribution_syntax_yields_expected_values() {
        assert_eq!(drawn("20ms"), [20, 20, 20, 20]);
        assert_eq!(drawn("10ms..110ms"), [10, 60, 109, 110]);
        assert_eq!(drawn("exp:100ms"), [0, 69, 460, 1_000]);
        assert_eq!(drawn("p50=10ms,p99=200ms"), [0, 10, 200, 200]);
        assert_eq!(drawn("p0=5ms, p100=7ms"), [5, 6, 6, 7]);
        let sizes: Sizes = "1KiB..4KiB".parse().unwrap();
        assert_eq!((sizes.draw(0.0), sizes.largest()), (1_024, 4_096));
        assert_eq!("300".parse::<Sizes>().unwrap().largest(), 300);
        assert_eq!(drawn("exp:1000years")[3], LONGEST_TIME.as_millis());
    }

    #[test]
    fn parse_errors_describe_invalid_input() {
        for (text, expected) in [
            ("20", "`20` is not a duration such as 20ms"),
            ("exp:", "`` is not a duration"),
            ("2s..1s", "the range `2s..1s` starts above its end"),
            ("p50", "`p50` is not of the form"),
            ("px=1s", "`px` is not a percentile"),
            ("p99=1s,p50=2s", "`p99=1s,p50=2s`: percentiles must rise"),
            ("p50=2s,p99=1s", "`p50=2s,p99=1s`: percentiles"),
            ("p101=1s", "`p101=1s`: percentiles"),
        ] {
            let error = text.parse::<Times>().expect_err(text);
            assert!(error.starts_with(expected), "{error}");
        }
        assert!("1 parsec".parse::<Sizes>().unwrap_err().contains("such as 4KiB"));
    }

    proptest! {
        #[test]
        fn draw_is_monotonic_in_quantile(
            text in prop::sample::select(vec!["5ms", "1ms..9ms", "exp:3ms", "p10=1ms,p90=2ms,p99=1s"]),
            one in 0.0..=1.0, other in 0.0..=1.0,
        ) {
            let times: Times = text.parse().unwrap();
            let (less, more) = if one < other { (one, other) } else { (other, one) };
            prop_assert!(times.draw(less) <= times.draw(more));
        }
    }
}
