//! Recovers the results of calls whose original route has broken.
//!
//! If a device reconnects to another node, or a link breaks during a call, the result cannot return
//! the way the call came. It becomes a *late result*, which is routed by its [`CallToken`] to the
//! origin node and handed to the waiting caller. Late results for an unreachable origin are queued
//! for up to the resume window.
//!
//! A call that never reached the device produces no result at all. To avoid waiting out the resume
//! window for it, the node with the pending call sends a [`FormerCallsQuery`] to the holder of the
//! device's new session. That node checks the resume report that the device sent when it attached.
//! If the report shows that a call never started or that its result was lost, the node sends a
//! failure as the call's late result. For the other calls, it asks the device to resend any result
//! that the previous holder had acknowledged. Those calls wait for as long as the device has a session,
//! unless it reports them as missing.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use rollcall_registry::{
    Registrar,
    model::{
        event::SessionRef,
        ids::{DeviceKey, Epoch, NodeId},
    },
    rng::SeededMap,
    view::SessionView,
};
use tokio::{runtime::Handle, time::Instant};

use super::{peer::Peer, peers::Peers};
use crate::{
    limits,
    model::{
        call_token::CallToken,
        delivery::{DeliveryResult, DeviceReply, LateResult},
    },
    sessions::{failures, live_device::LiveSession, other_nodes::OtherNodes, table::SessionTable},
};

/// Asks a device's new holder which calls of a previous session the device never started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FormerCallsQuery {
    pub(crate) device: DeviceKey,
    /// Epoch of the device's current session.
    pub(crate) epoch: Epoch,
    /// Epoch of the session that the calls were sent to.
    pub(crate) former_epoch: Epoch,
    /// The calls in question.
    pub(crate) tokens: Vec<CallToken>,
    /// Set if the current session may have been opened by an attach that is older than the calls.
    /// The holder must then ping the device on that session before it responds to the query.
    pub(crate) confirm: bool,
}

/// Late results that cannot be delivered yet, oldest first.
#[derive(Default)]
pub(crate) struct LateResultQueue {
    held: Mutex<QueuedResults>,
}

#[derive(Default)]
struct QueuedResults {
    answers: VecDeque<(Instant, LateResult)>,
    bytes: u64,
}

impl LateResultQueue {
    /// Queues a late result until `until`. If the queue exceeds its limits, the oldest results are
    /// dropped, and their callers get the outcome `UNKNOWN` when the resume window ends.
    fn push(&self, until: Instant, mut replayed: LateResult) {
        replayed.answer = replayed.answer.map(DeviceReply::compact);
        let mut held = self.held.lock();
        held.bytes += bytes(&replayed);
        held.answers.push_back((until, replayed));
        while (held.answers.len() > limits::QUEUED_LATE_RESULTS
            || held.bytes > limits::QUEUED_LATE_RESULT_BYTES)
            && let Some((_, given_up)) = held.answers.pop_front()
        {
            held.bytes -= bytes(&given_up);
        }
    }

    fn len(&self) -> usize {
        self.held.lock().answers.len()
    }

    fn take(&self) -> VecDeque<(Instant, LateResult)> {
        std::mem::take(&mut *self.held.lock()).answers
    }
}

fn is_recent(asked: &Instant) -> bool {
    asked.elapsed() < limits::QUESTION_TIMEOUT
}

fn bytes(replayed: &LateResult) -> u64 {
    replayed.answer.as_ref().map_or(0, |reply| reply.payload.len())
}

/// Routes late results, and sends and responds to queries about unresolved calls.
pub(crate) struct LateResults<R> {
    me: Weak<Self>,
    table: Arc<SessionTable<R>>,
    peers: Arc<Peers<R>>,
    /// Late results that cannot be delivered yet.
    held: LateResultQueue,
    /// When a newer session was queried about the calls of a local one, by the local epoch and the
    /// newer one. After `limits::QUESTION_TIMEOUT`, the query may have been lost and is repeated.
    asked: Mutex<SeededMap<(Epoch, Epoch), Instant>>,
    runtime: Handle,
}

impl<R: Registrar> OtherNodes for LateResults<R> {
    fn pass_on(&self, answer: LateResult) {
        let until = Instant::now() + self.table.context.config.resume_window;
        self.pass_on_until(until, answer);
    }

    /// Sends the query only if the device's current session comes from a later attach of the same
    /// agent process.
    ///
    /// An older attach can commit long after the device abandoned it and resumed `live`. The
    /// resulting session has no record of the calls made since, so it is not queried. Those calls
    /// fail at the end of the resume window, unless the device resumes `live` again.
    fn ask(&self, live: &LiveSession, calls: Vec<CallToken>) {
        let newest = self.table.registry.view().device(&live.key).and_then(|device| device.session);
        let covers_calls = |session: &SessionView| {
            session.instance == live.instance && session.attach_number > live.attach_number
        };
        let Some(session) = newest.filter(covers_calls) else { return };
        // Once this node has lost its lease, the origins wait by themselves and report nothing to it.
        if self.table.registry.lease_held() && live.incarnation == self.table.registry.incarnation() {
            live.connection.restart_resume_window(live);
        }
        if self.asked.lock().get(&(live.epoch, session.epoch)).is_some_and(is_recent) {
            return;
        }
        let question = FormerCallsQuery {
            device: live.key.clone(),
            epoch: session.epoch,
            former_epoch: live.epoch,
            tokens: calls,
            confirm: false,
        };
        if self.put(session.node, question) {
            self.asked.lock().insert((live.epoch, session.epoch), Instant::now());
        }
    }

    fn check_session(&self, node: NodeId, device: &DeviceKey, epoch: Epoch) {
        if let Some(link) = self.peers.get(node).as_ref().and_then(|peer| peer.link()) {
            link.check_session(device, epoch);
        }
    }

    fn review(&self) {
        let now = Instant::now();
        self.asked.lock().retain(|_, asked| is_recent(asked));
        for (until, answer) in self.held.take() {
            if until > now {
                self.pass_on_until(until, answer);
            }
        }
        for peer in self.peers.all_with_orphans() {
            let devices: Vec<DeviceKey> =
                peer.links.iter().flat_map(|link| link.orphaned_devices()).collect();
            for device in devices {
                // The device may have reconnected before the link failure was detected.
                let session = self.table.registry.view().device(&device).and_then(|device| device.session);
                if let Some(session) = session {
                    self.device_returned(&device, &session.reference());
                }
            }
            peer.links.iter().for_each(|link| link.end_orphans(now));
        }
    }
}

impl<R: Registrar> LateResults<R> {
    /// Must be called within a Tokio runtime.
    pub(crate) fn new(table: Arc<SessionTable<R>>, peers: Arc<Peers<R>>) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            me: Weak::clone(me),
            table,
            peers,
            held: LateResultQueue::default(),
            asked: Mutex::default(),
            runtime: Handle::current(),
        })
    }

    /// Returns the number of queued late results.
    pub(crate) fn held(&self) -> usize {
        self.held.len()
    }

    /// Returns the number of calls on broken links that are waiting for their devices to reconnect.
    pub(crate) fn orphaned_calls(&self) -> usize {
        self.peers.orphaned_calls()
    }

    fn pass_on_until(&self, until: Instant, late: LateResult) {
        let origin = late.token.origin;
        if origin == self.table.registry.node() {
            return self.arrived_until(until, late, &self.table.context.config.node_name);
        }
        // If the origin has left the cluster, no caller is waiting for the result.
        let Some(peer) = self.peers.get(origin) else { return };
        let bytes = late.answer.as_ref().map_or(0, |reply| reply.payload.len());
        let unsent = match peer.link_for(usize::try_from(bytes).unwrap_or(usize::MAX)) {
            Some(link) => link.pass_on(late),
            None => Some(late),
        };
        if let Some(late) = unsent {
            self.held.push(until, late);
        }
    }

    /// Handles a late result for a call that originated on this node. `through` is the name of the
    /// node that relayed it.
    pub(crate) fn arrived(&self, late: LateResult, through: &str) {
        self.arrived_until(Instant::now() + self.table.context.config.resume_window, late, through);
    }

    fn arrived_until(&self, until: Instant, late: LateResult, through: &str) {
        let LateResult { token, device, epoch, mut answer } = late;
        if let Ok(reply) = &mut answer {
            reply.through.get_or_insert_with(|| through.into());
        }
        // Before trying to deliver the result, check whether the holder has yet to report which
        // device it picked for the call. In the opposite order, the holder's report could arrive
        // between the two steps, and the result would be dropped.
        let awaits_name = |peer: &Arc<Peer>| peer.links.iter().any(|link| link.awaits_name(token));
        let awaits_name = self.peers.all().iter().any(awaits_name);
        let Some(answer) = self.hand_to_waiter(token, &device, epoch, answer) else {
            return self.table.context.metrics.replayed.increment(1);
        };
        if awaits_name {
            // The result arrived before the holder reported which device it picked, so queue it and
            // try again later.
            self.held.push(until, LateResult { token, device, epoch, answer });
        } else {
            self.table.context.metrics.late.increment(1);
        }
    }

    /// Delivers `answer` to the waiting local caller. Returns `Some(answer)` if there is no such
    /// caller.
    fn hand_to_waiter(
        &self,
        token: CallToken,
        device: &DeviceKey,
        epoch: Epoch,
        mut answer: DeliveryResult,
    ) -> Option<DeliveryResult> {
        if token.origin != self.table.registry.node() {
            return Some(answer);
        }
        if let Some(live) = self.table.entries.session(epoch).filter(|live| live.key == *device) {
            match live.connection.answered_elsewhere(&live, token, answer) {
                None => return None,
                Some(unclaimed) => answer = unclaimed,
            }
        }
        for peer in self.peers.all() {
            for link in &peer.links {
                match link.answered_elsewhere(token, device, answer) {
                    None => return None,
                    Some(unclaimed) => answer = unclaimed,
                }
            }
        }
        Some(answer)
    }

    /// Sends a query to `node`, which may be this node. Returns `false` if `node` is unreachable.
    fn put(&self, node: NodeId, question: FormerCallsQuery) -> bool {
        if node != self.table.registry.node() {
            let link = self.peers.get(node).and_then(|peer| peer.link().cloned());
            return link.inspect(|link| link.ask(&question)).is_some();
        }
        self.me.upgrade().inspect(|me| drop(self.runtime.spawn(Arc::clone(me).answer(question)))).is_some()
    }

    /// Responds to a query. Sends a failure as the late result of each call that, according to the
    /// device's resume report, never started or lost its result. Waits up to
    /// `limits::QUESTION_TIMEOUT` for the session to open.
    pub(crate) async fn answer(self: Arc<Self>, question: FormerCallsQuery) {
        let until = Instant::now() + limits::QUESTION_TIMEOUT;
        let mut arrivals = self.table.arrivals.watch();
        let live = loop {
            let live = if question.confirm {
                self.present(&question.device, question.epoch).await
            } else {
                self.table.entries.session(question.epoch)
            };
            if let Some(live) = live {
                break live;
            }
            if Instant::now() >= until || tokio::time::timeout_at(until, arrivals.next()).await.is_err() {
                return;
            }
        };
        // The resume report does not cover calls delivered after the attach.
        let covers_calls = live.key == question.device && question.former_epoch < live.attached_as;
        let Some(resume_report) = live.resume_report.clone().filter(|_| covers_calls) else { return };
        let mut awaited = Vec::new();
        for token in question.tokens {
            let Some(failure) = failures::failure_after_resume(resume_report.disposition(token)) else {
                awaited.push(token);
                continue;
            };
            let answer = Err(failure.on_device(live.key.device.clone()));
            let (device, epoch) = (live.key.clone(), question.former_epoch);
            self.pass_on(LateResult { token, device, epoch, answer });
        }
        live.connection.request_results(&live, question.former_epoch, &awaited);
    }

    /// Returns the local session with `epoch` if its device responds to a liveness check.
    async fn present(&self, device: &DeviceKey, epoch: Epoch) -> Option<Arc<LiveSession>> {
        self.table.entries.live(epoch)?;
        if self.table.answers(device, epoch).await { self.table.entries.live(epoch) } else { None }
    }

    /// Queries a device's new session about the calls that were orphaned on broken links.
    ///
    /// The origin cannot tell which attach is the device's latest, so the query asks the holder to
    /// confirm the session.
    pub(crate) fn device_returned(&self, device: &DeviceKey, session: &SessionRef) {
        let now = Instant::now();
        for peer in self.peers.all_with_orphans() {
            // A new epoch on the same node may only mean that the node has registered again, in
            // which case the device resends nothing.
            let until = (session.node != peer.id).then(|| now + self.table.context.config.resume_window);
            for link in &peer.links {
                for (former_epoch, tokens) in
                    link.on_new_session(device, session.epoch, session.instance, until, now)
                {
                    let (device, epoch) = (device.clone(), session.epoch);
                    let question = FormerCallsQuery { device, epoch, former_epoch, tokens, confirm: true };
                    self.put(session.node, question);
                }
            }
        }
    }
}
