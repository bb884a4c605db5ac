//! Parses and formats the W3C Trace Context `traceparent` header.
//!
//! See <https://www.w3.org/TR/trace-context-1/#traceparent-header>. The propagator of `opentelemetry_sdk`
//! accepts IDs of the wrong length, and allocates for each header, which is checked even without tracing.

use std::fmt;

use opentelemetry::{SpanId, TraceFlags, TraceId};

/// The name of the trace context in call metadata and transport headers.
pub const TRACEPARENT: &str = "traceparent";
/// The name of the vendor-specific trace state, which is forwarded unchanged.
pub const TRACESTATE: &str = "tracestate";

/// The contents of a `traceparent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceContext {
    pub trace: TraceId,
    /// The parent span for downstream work.
    pub span: SpanId,
    pub is_sampled: bool,
}

impl TraceContext {
    /// Parses a `traceparent`. Returns `None` if it is invalid, in which case the header must be
    /// treated as absent.
    pub fn parse(text: &str) -> Option<Self> {
        let (version, rest) = hex(text, 2)?;
        let (trace, rest) = hex(rest.strip_prefix('-')?, 32)?;
        let (span, rest) = hex(rest.strip_prefix('-')?, 16)?;
        let (flags, rest) = hex(rest.strip_prefix('-')?, 2)?;
        // Versions above 0 may append fields after a dash. Version 255 and all-zero IDs are
        // invalid.
        let has_valid_end = rest.is_empty() || (version != 0 && rest.starts_with('-'));
        let is_valid = version != 0xff && trace != 0 && span != 0 && has_valid_end;
        is_valid.then(|| Self {
            trace: trace.into(),
            span: u64::try_from(span).unwrap_or_default().into(),
            is_sampled: flags & 1 == 1,
        })
    }

    /// Returns the trace flags in OpenTelemetry's representation.
    pub fn flags(&self) -> TraceFlags {
        TraceFlags::default().with_sampled(self.is_sampled)
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace, self.span, self.flags())
    }
}

/// Parses `digits` lower-case hex digits, and returns their value and the remaining text.
fn hex(text: &str, digits: usize) -> Option<(u128, &str)> {
    let (number, rest) = text.split_at_checked(digits)?;
    let is_lower_hex = number.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte));
    Some((is_lower_hex.then(|| u128::from_str_radix(number, 16).ok())??, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const GOOD: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn traceparent_is_parsed_and_formatted() {
        let context = TraceContext::parse(GOOD).expect("traceparent should parse");
        assert!(context.is_sampled);
        assert_eq!(context.to_string(), GOOD);
        let other = GOOD.replace("-01", "-00");
        assert!(!TraceContext::parse(&other).expect("unsampled traceparent should parse").is_sampled);
        let later = format!("{}-more", GOOD.replacen("00", "cc", 1));
        assert_eq!(
            TraceContext::parse(&later),
            Some(context),
            "extra fields of a later version should be ignored"
        );
    }

    #[test]
    fn malformed_traceparent_is_ignored() {
        for malformed in [
            "",
            "00",
            "é0-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-more",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-1",
            "00_4bf92f3577b34da6a3ce929d0e0e4736_00f067aa0ba902b7_01",
        ] {
            assert_eq!(TraceContext::parse(malformed), None, "{malformed:?}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(text in ".{0,80}") {
            let _ = TraceContext::parse(&text);
        }

        #[test]
        fn traceparent_round_trips(trace in 1..=u128::MAX, span in 1..=u64::MAX, is_sampled: bool) {
            let context = TraceContext { trace: trace.into(), span: span.into(), is_sampled };
            prop_assert_eq!(TraceContext::parse(&context.to_string()), Some(context));
        }
    }
}
