//! A scripted device that replies according to the action of each call:
//!
//! - `echo` returns the payload immediately, and `slow` after [`SLOW`];
//! - `wait` and `blob` reply when the test releases them;
//! - `fail` returns an error;
//! - `hang` never replies.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use http_body_util::BodyExt;
use rollcall_proto::device::{
    Attach, Call, Cancelled, Closed, GoAway, HandlerError, Profile, Result as CallResult,
    attach_request::Frame as Up, attach_response::Frame as Down,
};
use rollcall_testkit::device::{RawDevice, echo};
use tokio::sync::{Semaphore, watch};
use tonic::{body::Body, transport::Channel};
use tower::ServiceExt;

const SLOT: u32 = 1;
/// The delay before the reply to `slow`.
pub const SLOW: Duration = Duration::from_millis(50);
/// The payload size of the reply to `blob`.
pub const BLOB_BYTES: usize = 60_000;

/// A handle to an attached scripted device.
pub struct WireDevice {
    /// The epoch of the device's session.
    pub epoch: u64,
    /// The number of cancelled calls.
    pub cancelled: watch::Receiver<u32>,
    /// The reason that the session ended, or `None` while it is open.
    pub ended: watch::Receiver<Option<Ending>>,
    /// The number of `wait` and `blob` calls that are awaiting release.
    pub held: watch::Receiver<usize>,
    pieces: Arc<AtomicUsize>,
    released: Arc<Semaphore>,
}

impl WireDevice {
    /// Releases the replies to the next `calls` calls of `wait` and `blob`, in order of arrival.
    pub fn release(&self, calls: usize) {
        self.released.add_permits(calls);
    }

    /// Returns the number of HTTP/2 frames in which the device has received its messages.
    pub fn pieces(&self) -> usize {
        self.pieces.load(Ordering::Relaxed)
    }

    /// Waits until exactly `calls` calls are awaiting release. Panics if the count does not change
    /// for 20 seconds.
    pub async fn holds(&self, calls: usize) {
        let mut held = self.held.clone();
        while *held.borrow_and_update() != calls {
            let changed = tokio::time::timeout(Duration::from_secs(20), held.changed()).await;
            assert!(
                matches!(changed, Ok(Ok(()))),
                "device holds {} calls, expected {calls}",
                *self.held.borrow()
            );
        }
    }
}

/// The reason that a device's session or stream ended.
#[derive(Debug, Clone, PartialEq)]
pub enum Ending {
    Closed(Closed),
    GoAway(GoAway),
    Stream,
}

/// Attaches a scripted device and serves its calls in the background.
pub async fn attach(
    channel: Channel,
    device_id: &str,
    groups: &[&str],
    labels: &[(&str, &str)],
) -> WireDevice {
    let pieces = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&pieces);
    let count = move |piece| {
        counted.fetch_add(1, Ordering::Relaxed);
        piece
    };
    let channel =
        channel.map_response(|response: http::Response<Body>| response.map(|body| body.map_frame(count)));
    let mut device = RawDevice::handshake_over_grpc(channel).await.expect("device handshake failed");
    let profile = Profile {
        groups: groups.iter().map(ToString::to_string).collect(),
        labels: labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        actions: ["echo", "slow", "wait", "blob", "fail", "hang"].map(String::from).to_vec(),
        capacity: 20_000,
        ..Default::default()
    };
    let attach = Attach {
        device_id: device_id.into(),
        instance: 42,
        attach_number: 1,
        profile: Some(profile),
        ..Attach::default()
    };
    let epoch = device.attach_with(SLOT, attach).await.expect("failed to attach the device").epoch;
    let ((cancels, cancelled), (endings, ended)) = (watch::channel(0), watch::channel(None));
    let (holding, held) = watch::channel(0);
    let released = Arc::new(Semaphore::new(0));
    let responder =
        Responder { cancels, endings, holding, released: Arc::clone(&released), held: VecDeque::new() };
    tokio::spawn(responder.run(device));
    WireDevice { epoch, cancelled, ended, held, pieces, released }
}

struct Responder {
    cancels: watch::Sender<u32>,
    endings: watch::Sender<Option<Ending>>,
    holding: watch::Sender<usize>,
    released: Arc<Semaphore>,
    held: VecDeque<Call>,
}

impl Responder {
    async fn run(mut self, mut device: RawDevice) {
        let released = Arc::clone(&self.released);
        loop {
            let reply = tokio::select! {
                frame = device.next() => match frame {
                    Ok(Some((_, frame))) => self.reply_to(frame).await,
                    _ => break,
                },
                Ok(permit) = released.acquire(), if !self.held.is_empty() => {
                    permit.forget();
                    self.held.pop_front().map(|mut call| {
                        if call.action == "blob" {
                            call.payload = vec![0; BLOB_BYTES].into();
                        }
                        Up::Result(echoed(call).into())
                    })
                }
            };
            if reply.is_some_and(|reply| device.send(SLOT, reply).is_err()) {
                break;
            }
            self.holding.send_if_modified(|held| std::mem::replace(held, self.held.len()) != self.held.len());
        }
        self.end(Ending::Stream);
    }

    async fn reply_to(&mut self, frame: Down) -> Option<Up> {
        let reply = match frame {
            Down::Call(call) => match call.action.as_str() {
                "echo" => Up::Result(echoed(*call).into()),
                "slow" => {
                    tokio::time::sleep(SLOW).await;
                    Up::Result(echoed(*call).into())
                }
                "fail" => {
                    let error = Some(HandlerError { message: "it broke".into(), ..Default::default() });
                    let failed = Call { payload: Default::default(), ..*call };
                    Up::Result(CallResult { error, ..echoed(failed) }.into())
                }
                "wait" | "blob" => {
                    self.held.push_back(*call);
                    return None;
                }
                _ => return None,
            },
            Down::Cancel(cancel) => {
                self.held.retain(|call| call.tag != cancel.tag);
                self.cancels.send_modify(|count| *count += 1);
                Up::Cancelled(Cancelled { tag: cancel.tag, executed: true, ..Default::default() })
            }
            Down::Closed(closed) => {
                self.endings.send_replace(Some(Ending::Closed(closed)));
                return None;
            }
            Down::GoAway(go_away) => {
                self.end(Ending::GoAway(go_away));
                return None;
            }
            _ => return None,
        };
        Some(reply)
    }

    /// Records `ending`, unless one is already recorded.
    fn end(&self, ending: Ending) {
        self.endings.send_if_modified(|known| {
            let is_first = known.is_none();
            known.get_or_insert(ending);
            is_first
        });
    }
}

/// Builds a result that echoes the call's payload, content type and metadata.
fn echoed(call: Call) -> CallResult {
    CallResult { content_type: call.content_type.clone(), metadata: call.metadata.clone(), ..echo(call) }
}
