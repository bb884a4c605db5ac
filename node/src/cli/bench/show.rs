//! Prints reports as text or JSON, and writes them as HTML.

use std::{fs, path::Path};

use rollcall_load::{
    expectation::{Expectation, Verdict},
    page::page,
    report::Report,
    summary::{self, Table},
};

use crate::cli::{
    CliError,
    output::{self, Format},
};

/// Prints a report and optionally writes it to `html`. Returns whether it meets all expectations.
pub(super) fn report(
    report: &Report,
    expected: &[Expectation],
    form: Format,
    html: Option<&Path>,
) -> Result<bool, CliError> {
    let verdicts: Vec<Verdict> = expected.iter().map(|expected| expected.judge(report)).collect();
    if let Some(path) = html {
        let written = fs::write(path, page(report, &verdicts));
        written.map_err(|error| CliError::Io(format!("cannot write {}: {error}", path.display())))?;
    }
    match form {
        // Compact JSON, because most of the report is raw data for `merge` and `compare`.
        Format::Json => {
            let value =
                summary::as_json(report, &verdicts).map_err(|error| CliError::Io(error.to_string()))?;
            output::print_json_line(&value)?;
        }
        Format::Text => output::print(&in_words(report, &verdicts))?,
    }
    Ok(verdicts.iter().all(|verdict| verdict.is_met))
}

fn in_words(report: &Report, verdicts: &[Verdict]) -> String {
    let mut parts = vec![summary::sentences(report).join("\n")];
    parts.extend(summary::tables(report, verdicts).into_iter().map(table));
    parts.join("\n\n")
}

pub(super) fn table(Table { header, rows }: Table) -> String {
    output::table(header, rows)
}

#[cfg(test)]
mod tests {
    use std::{env, time::Duration};

    use rollcall_load::{
        measured::{CallFailure, EndedCall, Reply},
        report::{DeviceFigures, NodeFigures},
    };

    use super::*;

    /// A 10 s report of 100 calls per second to two actions, with 1% of the calls refused.
    fn measured() -> Report {
        let devices = DeviceFigures {
            devices: 20,
            connections: 8,
            calls: 990,
            failed: 0,
            departures: 3,
            network_losses: 1,
        };
        let node = NodeFigures {
            node: "n1".into(),
            calls_per_second: 100.4,
            failures_per_second: 1.0,
            p99_us: 12_500,
            devices: 20,
            ..NodeFigures::default()
        };
        let unreachable_node =
            NodeFigures { node: "n2".into(), problem: "it does not answer".into(), ..NodeFigures::default() };
        let mut report = Report {
            callers: 2,
            cluster_id: "c".into(),
            start: 1_000,
            seconds: 10.0,
            unfinished: 1,
            nodes: vec![node, unreachable_node],
            devices: Some(devices),
            ..Report::default()
        };
        for number in 0..1_000 {
            let took = Duration::from_micros(1_000 + 10 * number);
            let result = match number % 100 {
                99 => Err(CallFailure { reason: "DEVICE_BUSY".into(), outcome: "NOT_EXECUTED".into() }),
                _ => Ok(Reply {
                    bytes: 2_048,
                    in_cluster: Some(took / 2),
                    at_device: Some(took / 4),
                    is_fallback: false,
                }),
            };
            let target = if number % 4 == 0 { "doors/open" } else { "sign/show" };
            let due = Duration::from_millis(10 * number);
            report.calls.add(
                &EndedCall { target: target.into(), due, late: took / 100, took, bytes: 100, result },
                1_000,
            );
        }
        report
    }

    #[test]
    fn text_report_matches_golden_file() {
        let expected = ["p99<50ms", "failed<0.1%"].map(|text| text.parse::<Expectation>().unwrap());
        let report = measured();
        let text_report = in_words(&report, &expected.map(|expected| expected.judge(&report))) + "\n";
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("load/src/golden/report.txt");
        if env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(&path, &text_report).unwrap();
        }
        assert_eq!(
            text_report,
            fs::read_to_string(path).unwrap(),
            "report differs from the golden file; set UPDATE_GOLDEN=1 to regenerate the file"
        );
    }
}
