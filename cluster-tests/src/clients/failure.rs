//! Decodes a failed call into its status code and `google.rpc.ErrorInfo`.

use std::collections::HashMap;

use anyhow::{Context, bail, ensure};
use tonic::{Code, Status};
use tonic_types::{ErrorDetail, StatusExt};

/// The decoded failure of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    pub code: Code,
    /// The reason's name, without prefix.
    pub reason: String,
    /// The outcome, which states whether the device ran the call.
    pub outcome: String,
    /// All of the error's metadata, the outcome included.
    pub metadata: HashMap<String, String>,
    /// Whether the status includes a `RetryInfo`.
    pub retry_info: bool,
}

impl Refused {
    /// Returns the code, reason and outcome as a tuple, for assertions.
    pub fn brief(&self) -> (Code, &str, &str) {
        (self.code, &self.reason, &self.outcome)
    }
}

/// Decodes the error in `answer`. Fails unless it is an error with exactly one `ErrorInfo`, of
/// domain `rollcall`.
pub fn refusal<T: std::fmt::Debug>(answer: Result<T, Status>) -> anyhow::Result<Refused> {
    let status = match answer {
        Ok(answer) => bail!("expected an error, got {answer:?}"),
        Err(status) => status,
    };
    let details = status.check_error_details_vec().context("failed to decode the error details")?;
    let infos: Vec<_> = details
        .iter()
        .filter_map(|detail| match detail {
            ErrorDetail::ErrorInfo(info) => Some(info),
            _ => None,
        })
        .collect();
    ensure!(infos.len() == 1, "expected one ErrorInfo, found {} in {status:?}", infos.len());
    ensure!(infos[0].domain == "rollcall", "unexpected error domain {:?}", infos[0].domain);
    Ok(Refused {
        code: status.code(),
        reason: infos[0].reason.clone(),
        outcome: infos[0].metadata.get("outcome").cloned().unwrap_or_default(),
        metadata: infos[0].metadata.clone(),
        retry_info: details.iter().any(|detail| matches!(detail, ErrorDetail::RetryInfo(_))),
    })
}
