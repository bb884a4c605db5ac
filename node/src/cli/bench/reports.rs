//! `rollcall bench compare` and `rollcall bench merge`: process saved reports.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::Args;
use rollcall_load::{
    expectation::Expectation,
    report::{Report, merge},
    summary::{change, comparison, figures},
};
use serde_json::{Map, Value, json};

use super::{read, show};
use crate::cli::{
    CliError, Exit,
    output::{self, Format, Output},
};

/// Arguments of `rollcall bench compare`.
#[derive(Debug, Args)]
pub(super) struct Compare {
    /// Baseline report, saved from `rollcall bench --output json`
    first: PathBuf,
    /// Report to compare with the baseline
    second: PathBuf,
    #[command(flatten)]
    output: Output,
}

/// Arguments of `rollcall bench merge`.
#[derive(Debug, Args)]
pub(super) struct Merge {
    /// Reports saved from `rollcall bench --output json`
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Exit with code 5 unless the results meet these thresholds (see `rollcall bench --help`)
    #[arg(long, value_name = "FIGURE<VALUE,...", value_delimiter = ',')]
    expect: Vec<Expectation>,
    /// Also write the report to this file as an HTML page with charts
    #[arg(long, value_name = "PATH")]
    html: Option<PathBuf>,
    #[command(flatten)]
    output: Output,
}

impl Compare {
    pub(super) async fn run(self) -> Result<ExitCode, CliError> {
        let (first, second) = (read_report(&self.first).await?, read_report(&self.second).await?);
        match self.output.output {
            Format::Text => output::print(&show::table(comparison(&first, &second)))?,
            Format::Json => {
                let rows = figures(&first).into_iter().zip(figures(&second)).map(|(one, other)| {
                    let change = change(one.value, other.value);
                    let row = json!({ "first": one.value, "second": other.value, "change_percent": change });
                    (one.key.to_owned(), row)
                });
                output::print_json(&Value::Object(rows.collect::<Map<_, _>>()))?;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl Merge {
    pub(super) async fn run(self) -> Result<ExitCode, CliError> {
        let mut reports = Vec::with_capacity(self.files.len());
        for path in &self.files {
            reports.push((path.display().to_string(), read_report(path).await?));
        }
        let joined = merge(reports).map_err(CliError::Usage)?;
        let is_expected = show::report(&joined, &self.expect, self.output.output, self.html.as_deref())?;
        Ok(if is_expected { ExitCode::SUCCESS } else { Exit::Unexpected.into() })
    }
}

async fn read_report(path: &Path) -> Result<Report, CliError> {
    serde_json::from_str(&read(path).await?).map_err(|error| {
        let path = path.display();
        CliError::Usage(format!("{path} is not a report from `rollcall bench --output json`: {error}"))
    })
}
