//! The background task that samples the node's scheduling lag, queue fill level and call rate, and
//! updates the gauges for sessions and calls.

use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use metrics::{counter, gauge};
use rollcall_registry::Registrar;
use tokio::time::{Instant, sleep_until};

use crate::{
    limits,
    links::late_results::LateResults,
    load::pressure::{Pressure, Sample},
    metrics::{CLIENT_MEMORY, CLIENT_MEMORY_LIMIT, MEMORY_REFUSALS},
    sessions::device_sessions::DeviceSessions,
};

/// Takes a sample every `limits::PRESSURE_SAMPLE` until the router is dropped.
pub(crate) async fn sample<R: Registrar>(
    sessions: Weak<DeviceSessions<R>>,
    late_results: Weak<LateResults<R>>,
) {
    let (mut pressure, mut ended_before, mut rate) = (Pressure::default(), 0, 0.0);
    let (mut since, mut aged) = (Instant::now(), Instant::now());
    let mut serving_until = since;
    let Some(memory) = sessions.upgrade().map(|it| it.table.context.config.memory.clone()) else { return };
    gauge!(CLIENT_MEMORY_LIMIT).set(memory.limit() as f64);
    counter!(MEMORY_REFUSALS).absolute(0);
    let (mut calls_charge, memory_gauge) = (memory.charge(0), gauge!(CLIENT_MEMORY));
    let mut due = since + limits::PRESSURE_SAMPLE;
    loop {
        sleep_until(due).await;
        let now = Instant::now();
        let (Some(sessions), Some(late_results)) = (sessions.upgrade(), late_results.upgrade()) else {
            return;
        };
        let context = Arc::clone(&sessions.table.context);
        let lag = now.saturating_duration_since(due);
        due = now + limits::PRESSURE_SAMPLE;
        context.round.begin(now, due);
        pressure.sample(Sample { lag, fill: sessions.attaches.queue_percent() });
        let ended = context.load_monitor.calls_ended();
        let elapsed = now.saturating_duration_since(since).max(Duration::from_millis(1));
        rate += ((ended - ended_before) as f64 / elapsed.as_secs_f64() - rate) / 8.0;
        if context.load_monitor.take_has_delivered() || ended != ended_before {
            serving_until = now + limits::SERVING_AFTER_CALL;
        }
        if let Some(rate) = &context.config.connect_rate {
            rate.set_serving_calls(now < serving_until);
        }
        (ended_before, since) = (ended, now);
        context.load_monitor.measured(pressure.percent(), rate as u64);
        if context.calls.age() {
            aged = now;
        }
        let table = &sessions.table;
        context.sample_activity(now, || {
            [table.entries.live_count() as u64, table.registry.view().counts().sessions]
        });
        // Charging the calls' own memory here costs nothing per call.
        let calls = context.calls.total() as u64 + context.device_calls.load(Ordering::Relaxed);
        calls_charge.resize(calls * limits::CALL_STATE_BYTES);
        memory_gauge.set(memory.used() as f64);
        let metrics = &context.metrics;
        metrics.oldest_call.set(now.saturating_duration_since(aged).as_secs_f64());
        metrics.pressure.set(f64::from(pressure.percent()) / 100.0);
        // These counts change in many places. Sampling them here is more reliable than updating the
        // gauges at each one.
        metrics.sessions.set(sessions.table.entries.live_count() as f64);
        metrics.away.set(sessions.table.entries.resumable_count() as f64);
        metrics.in_flight.set(context.calls.total() as f64);
        metrics.device_calls.set(context.device_calls.load(Ordering::Relaxed) as f64);
        metrics.idempotent_runs.set(sessions.local_calls.idempotent.running() as f64);
        metrics.orphaned_calls.set(late_results.orphaned_calls() as f64);
        metrics.held_replays.set(late_results.held() as f64);
    }
}
