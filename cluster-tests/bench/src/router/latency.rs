//! Measures the median latency of a single caller that makes sequential calls.

use super::{
    figures::{LOCAL_ALONE, RAW_ALONE, REMOTE_ALONE},
    setup::Setup,
    unary::{self, UnaryCaller},
};
use crate::{limits::SAMPLE, load, report::Report};

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let one = |url: String, group: String| async move {
        let caller = UnaryCaller::new(unary::connect(&url).await?, unary::echo(&group));
        let took = load::round_trips(caller, SAMPLE / 2).await?;
        anyhow::Ok(took.percentile_us(0.5))
    };
    report.add(RAW_ALONE, one(setup.raw.clone(), String::new()).await?);
    report.add(REMOTE_ALONE, one(setup.entry.clone(), setup.remote()).await?);
    report.add(LOCAL_ALONE, one(setup.entry.clone(), setup.local()).await?);
    Ok(())
}
