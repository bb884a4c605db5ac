//! Measures rates and latencies with the closed and open loops of `rollcall_testkit::load`.

mod closed;
mod open;

pub(crate) use closed::{rate, rate_of, round_trips};
pub(crate) use open::{at_rate, timeline};
pub(crate) use rollcall_testkit::load::Caller;
