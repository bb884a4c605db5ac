//! Measures the throughput of large replies, compared with payloads of the same size from the
//! baseline server.

use super::{
    figures::{LARGE, RAW_LARGE, RAW_LARGE_REPLY},
    setup::Setup,
    unary::{self, UnaryCaller},
};
use crate::{
    limits::{LARGE_CALLERS, SAMPLE},
    load,
    report::Report,
};

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let kinds = [
        (RAW_LARGE, &setup.raw, unary::large_echo()),
        (RAW_LARGE_REPLY, &setup.raw, unary::large("")),
        (LARGE, &setup.entry, unary::large(&setup.remote())),
    ];
    for (name, url, request) in kinds {
        let callers = UnaryCaller::many(url, &request, LARGE_CALLERS, 2).await?;
        report.add(name, load::rate(callers, SAMPLE).await?);
    }
    Ok(())
}
