//! Measures the throughput of unary calls from many concurrent callers.

use super::{
    figures::{EMPTY_GROUP, LOCAL, RAW, REMOTE},
    setup::Setup,
    unary::{self, UnaryCaller},
};
use crate::{
    limits::{CALLERS, SAMPLE},
    load,
    report::Report,
};

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let connections = setup.connections;
    if setup.wants(RAW) {
        let raw = UnaryCaller::many(&setup.raw, &unary::echo(""), CALLERS, connections.raw).await?;
        report.add(RAW, load::rate(raw, SAMPLE).await?);
    }
    for (name, group) in [(REMOTE, setup.remote()), (LOCAL, setup.local())] {
        if setup.wants(name) {
            let callers =
                UnaryCaller::many(&setup.entry, &unary::echo(&group), CALLERS, connections.ours).await?;
            report.add(name, load::rate(callers, SAMPLE).await?);
        }
    }
    if setup.wants(EMPTY_GROUP) {
        let nobody =
            UnaryCaller::many(&setup.entry, &unary::echo("nobody"), CALLERS, connections.ours).await?;
        let nobody = nobody.into_iter().map(UnaryCaller::refused).collect();
        report.add(EMPTY_GROUP, load::rate(nobody, SAMPLE).await?);
    }
    Ok(())
}
