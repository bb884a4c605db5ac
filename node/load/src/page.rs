//! Renders a report as a self-contained HTML page with charts. The page runs no script, and all
//! strings from users, nodes and devices are escaped.

use std::{borrow::Cow, fmt::Write, time::Duration};

use rollcall_proto::control;

use super::{
    chart::{Curve, Mark, chart},
    expectation::{Verdict, in_words},
    measured::CallStats,
    report::Report,
    summary::{Table, sentences, tables},
};

const STYLE: &str = include_str!("page.css");
/// The number of divisions on the time axis.
const MARKS: f64 = 6.0;
/// The quantiles labelled on the latency distribution's x-axis. The axis is logarithmic: from one
/// label to the next, the fraction of slower calls decreases by a factor of ten.
const QUANTILES: [(f64, &str); 6] = [
    (0.0, "0 %"),
    (0.9, "90 %"),
    (0.99, "99 %"),
    (0.999, "99.9 %"),
    (0.9999, "99.99 %"),
    (0.99999, "99.999 %"),
];
/// The number of points drawn between two labelled quantiles.
const STEPS: u32 = 20;

/// Renders `report` and `verdicts` as an HTML document.
pub fn page(report: &Report, verdicts: &[Verdict]) -> String {
    let title = format!("Load test of cluster {}", report.cluster_id);
    let mut body = format!("<h1>{}</h1>\n", escape(&title));
    for line in &report.load {
        // Writing to a `String` cannot fail.
        let _ = writeln!(body, "<p class=\"soft\">{}</p>", escape(line));
    }
    for sentence in sentences(report) {
        let _ = writeln!(body, "<p>{}</p>", escape(&sentence));
    }
    body += &by_time(report);
    body += &by_percentile(report);
    tables(report, verdicts).iter().for_each(|table| body += &table_element(table));
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <meta name=\"viewport\" content=\"width=device-width\">\n<title>{}</title>\n<style>\n{STYLE}</style>\n{body}",
        escape(&title)
    )
}

/// Escapes text for use in an HTML element or attribute value.
pub fn escape(text: &str) -> Cow<'_, str> {
    let text = control::escape(text);
    if !text.contains(['&', '<', '>', '"', '\'']) {
        return text;
    }
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    escaped.replace('"', "&quot;").replace('\'', "&#39;").into()
}

fn table_element(table: &Table) -> String {
    let row = |cells: &mut dyn Iterator<Item = &str>, name: &str| {
        let cells: String = cells.map(|cell| format!("<{name}>{}</{name}>", escape(cell))).collect();
        format!("<tr>{cells}</tr>\n")
    };
    let rows: String =
        table.rows.iter().map(|cells| row(&mut cells.iter().map(String::as_str), "td")).collect();
    format!("<table>\n{}{rows}</table>\n", row(&mut table.header.iter().copied(), "th"))
}

/// Renders the charts of throughput and latency over time.
fn by_time(report: &Report) -> String {
    let (start, end) = (report.start as f64, report.start as f64 + report.seconds);
    // Show intervals without calls, since they mean that the cluster or the load generator stalled.
    let all = report.calls.moments.clone().without_gaps(report.start, end.ceil() as u64);
    let length = all.seconds() as f64;
    // The first and last intervals may lie only partly within the test.
    let moments: Vec<(f64, f64, &CallStats)> = all
        .iter()
        .map(|(at, part)| {
            let (from, to) = ((at as f64).max(start), (at as f64 + length).min(end));
            (from - start, (to - from).max(0.001), part)
        })
        .collect();
    let last = moments.last().map_or(1.0, |(at, _, _)| at.max(1.0));
    let curve = |name, class, value: &dyn Fn(f64, &CallStats) -> Option<f64>| {
        let points = moments.iter().map(|(at, seconds, part)| (at / last, value(*seconds, part)));
        Curve { name, class, points: points.collect() }
    };
    let percentile = |at: f64| {
        move |_: f64, part: &CallStats| part.latencies.percentile(at).map(|time| time.as_secs_f64() * 1_000.0)
    };
    let marks: Vec<Mark> = (0..=MARKS as u32)
        .map(|mark| {
            let part = f64::from(mark) / MARKS;
            (part, format!("{:.0} s", last * part))
        })
        .collect();
    let notes: Vec<Mark> = moments.iter().map(|(at, _, part)| (at / last, note(*at, part))).collect();
    let mut calls = vec![
        curve("answered", "usual", &|seconds, part| Some(part.answered as f64 / seconds)),
        curve("failed", "bad", &|seconds, part| Some(part.failed as f64 / seconds)),
    ];
    if moments.iter().any(|(_, _, part)| part.fallbacks > 0) {
        calls.push(curve("fallback replies", "high", &|seconds, part| Some(part.fallbacks as f64 / seconds)));
    }
    let times = [
        curve("p50", "calm", &percentile(0.5)),
        curve("p99", "usual", &percentile(0.99)),
        curve("max", "high", &percentile(1.0)),
    ];
    chart("Calls per second, by scheduled time", &calls, |value| format!("{value}"), &marks, &notes)
        + &chart("Latency over time", &times, millis, &marks, &notes)
}

fn note(at: f64, part: &CallStats) -> String {
    let CallStats { answered, failed, fallbacks, latencies } = part;
    let fallbacks = if *fallbacks > 0 { format!(", {fallbacks} fallback replies") } else { String::new() };
    let times = [("p50", 0.5), ("p99", 0.99), ("max", 1.0)];
    let times = times.into_iter().filter_map(|(name, part)| Some((name, latencies.percentile(part)?)));
    times.fold(format!("{at:.0} s: {answered} answered, {failed} failed{fallbacks}"), |text, (name, time)| {
        text + &format!(", {name} {}", in_words(time))
    })
}

/// Renders the latency distribution, with most of the width given to the tail.
fn by_percentile(report: &Report) -> String {
    let last = QUANTILES.len() as f64 - 1.0;
    let places = (0..=STEPS * (QUANTILES.len() as u32 - 1)).map(|step| f64::from(step) / f64::from(STEPS));
    let places: Vec<f64> = places.collect();
    let curves = [
        ("end to end", "usual", &report.calls.latencies),
        ("in the cluster", "high", &report.calls.in_cluster),
        ("on the device", "calm", &report.calls.at_device),
    ];
    let curves = curves.map(|(name, class, latencies)| {
        let points = places.iter().filter_map(|place| {
            let time = latencies.percentile(1.0 - 0.1_f64.powf(*place))?;
            Some((place / last, Some(time.as_secs_f64() * 1_000.0)))
        });
        Curve { name, class, points: points.collect() }
    });
    let marks: Vec<Mark> =
        (0_u32..).zip(QUANTILES).map(|(at, (_, label))| (f64::from(at) / last, label.to_owned())).collect();
    let notes = QUANTILES.into_iter().enumerate().filter_map(|(at, (part, label))| {
        let time = report.calls.latencies.percentile(part)?;
        Some((at as f64 / last, format!("{label} of the calls took {} or less", in_words(time))))
    });
    let notes: Vec<Mark> = notes.collect();
    chart("Latency by percentile", &curves, millis, &marks, &notes)
}

fn millis(value: f64) -> String {
    in_words(Duration::from_secs_f64(value / 1_000.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measured::{CallFailure, EndedCall, Reply};

    const HOSTILE: &str = "<script>alert('1')</script>\u{202e}\"&";

    fn report() -> Report {
        let mut report = Report { cluster_id: HOSTILE.into(), start: 100, seconds: 3.0, ..Report::default() };
        report.load.insert(HOSTILE.into());
        for number in 0..300 {
            let result = match number % 100 {
                0 => Err(CallFailure { reason: HOSTILE.into(), outcome: HOSTILE.into() }),
                _ => Ok(Reply::default()),
            };
            let (due, took) = (Duration::from_millis(10 * number), Duration::from_millis(number));
            let target = if number % 2 == 0 { HOSTILE } else { "a/x" };
            let call = EndedCall { target: target.into(), due, late: Duration::ZERO, took, bytes: 1, result };
            report.calls.add(&call, 100);
        }
        report
    }

    #[test]
    fn untrusted_strings_are_html_escaped() {
        let verdict = Verdict { expected: HOSTILE.into(), found: HOSTILE.into(), is_met: false };
        let page = page(&report(), &[verdict]);
        assert!(!page.contains("<script") && !page.contains('\u{202e}'), "{page}");
        assert!(page.matches("&lt;script&gt;alert(&#39;1&#39;)&lt;/script&gt;").count() >= 6, "{page}");
        assert!(
            !page.contains("http://") && !page.contains("https://"),
            "page should not reference external resources"
        );
        assert!(!page.contains("NaN") && !page.contains("inf"), "{page}");
    }

    #[test]
    fn empty_report_renders_without_nan() {
        let page = page(&Report::default(), &[]);
        assert!(page.contains("0 calls in 0.0 s") && !page.contains("NaN"), "{page}");
    }

    #[test]
    fn charts_have_per_second_tooltips() {
        let page = page(&report(), &[]);
        assert!(page.contains("<title>2 s: 99 answered, 1 failed, p50 "), "{page}");
    }

    #[test]
    fn stall_renders_as_gap_in_curves() {
        let mut report = Report { start: 100, seconds: 5.0, ..Report::default() };
        for due in [0, 4].map(Duration::from_secs) {
            let (late, took, result) = (Duration::ZERO, Duration::from_millis(1), Ok(Reply::default()));
            report.calls.add(&EndedCall { target: "a/x".into(), due, late, took, bytes: 1, result }, 100);
        }
        let page = page(&report, &[]);
        for second in 1..4 {
            assert!(page.contains(&format!("<title>{second} s: 0 answered, 0 failed</title>")), "{page}");
        }
        // The latencies of the first and last second are dots, with no line between them.
        let medians = page.split("<path class=\"calm\" d=\"").nth(1).unwrap().split('"').next().unwrap();
        assert_eq!((medians.matches('M').count(), medians.matches('L').count()), (2, 0), "{medians}");
    }
}
