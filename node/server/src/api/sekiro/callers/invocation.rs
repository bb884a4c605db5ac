//! Executes the call of a Sekiro caller, and fetches the remaining parts of a streamed reply.

use std::time::Duration;

use bytes::Bytes;
use compact_str::CompactString;
use rollcall_proto::control::has_control;
use rollcall_registry::{model::profile::ANY_ACTION, view::Route};
use rollcall_router::{Failure, Headers, Outcome, Reason};

use super::{
    Caller, Callers,
    reply::{Extent, Reply, Target},
};
use crate::{
    api::sekiro::{
        marks::{self, CallMark, FollowUp},
        offload,
        parameters::{Parameters, name},
    },
    calls::{Arrival, CallContext, CallReply, CallRequest},
    limits::NAME_BYTES,
    telemetry::traces::Method,
};

/// The call timeout if the caller sets none, or sets one below `MIN_TIMEOUT`.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The shortest timeout that a caller may request.
const MIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The timeout for looking up the sequence number of a call that timed out. Sekiro's error reply
/// includes that number.
const NUMBER_TIMEOUT: Duration = Duration::from_millis(500);

/// The parameters that the node interprets, and the payload for the device.
pub(super) struct Call {
    pub(super) group: Option<String>,
    client_id: Option<String>,
    action: CompactString,
    affinity_key: String,
    request_id: CompactString,
    timeout: Duration,
    payload: Bytes,
}

impl From<Parameters> for Call {
    fn from(mut parameters: Parameters) -> Self {
        // Do not forward the caller's token to the device.
        parameters.remove(name::TOKEN);
        parameters.remove(name::NUMBER);
        let timeout = parameters.any_text(name::TIMEOUT).and_then(|text| text.trim().parse().ok());
        let timeout = timeout.map(Duration::from_millis).filter(|timeout| *timeout >= MIN_TIMEOUT);
        let is_name = |text: &String| text.len() <= NAME_BYTES && !has_control(text);
        Self {
            group: parameters.text(name::GROUP),
            client_id: parameters.any_text(name::CLIENT),
            action: parameters.text(name::ACTION).map_or(ANY_ACTION.into(), CompactString::from),
            affinity_key: parameters.any_text(name::KEY).unwrap_or_default(),
            request_id: parameters.text(name::TRACE).filter(is_name).unwrap_or_default().into(),
            timeout: timeout.unwrap_or(TIMEOUT),
            payload: parameters.to_json().into(),
        }
    }
}

/// A call whose reply may have further parts.
pub(super) struct Invocation {
    callers: Callers,
    caller: Caller,
    method: &'static Method,
    mark: CallMark,
    target: Target,
    /// The request that fetches the next part.
    next: CallRequest,
}

impl Callers {
    /// Executes a call. `traced` holds its trace context. If the reply has further parts, also
    /// returns the [`Invocation`] that fetches them.
    pub(super) async fn invoke(
        &self,
        caller: Caller,
        mut call: Call,
        traced: &Headers,
        method: &'static Method,
    ) -> (Reply, Option<Invocation>) {
        let Some(group) = call.group.take() else { return (Reply::without_group(), None) };
        let mark = CallMark::new();
        let target = Target { group, client_id: call.client_id.take() };
        let request = self.request(call, &target, &mark, traced);
        let next = CallRequest { payload: Default::default(), ..request.clone() };
        let mut invocation = Invocation { callers: self.clone(), caller, method, mark, target, next };
        match invocation.call(request).await {
            Ok(answered) => {
                let (reply, has_more) = invocation.reply(answered, Extent::Whole).await;
                (reply, has_more.then_some(invocation))
            }
            Err(failure) => (invocation.failed(&failure).await, None),
        }
    }

    fn request(&self, call: Call, target: &Target, mark: &CallMark, traced: &Headers) -> CallRequest {
        let mut headers = mark.headers();
        traced.metadata().for_each(|(key, value)| headers.insert(key.to_owned(), value.to_owned()));
        CallRequest {
            device_id: target
                .client_id
                .as_ref()
                .map(|id| self.device_id(&target.group, id).into())
                .unwrap_or_default(),
            group: target.group.as_str().into(),
            action: call.action,
            payload: call.payload,
            headers,
            affinity_key: call.affinity_key,
            request_id: call.request_id,
            timeout: Some(call.timeout),
            ..CallRequest::default()
        }
    }

    /// Maps a Sekiro client ID to a device ID. Sekiro devices are named `group/client_id`, whereas
    /// native agents are addressed by their plain ID.
    fn device_id(&self, group: &str, client_id: &str) -> String {
        let qualified = format!("{group}/{client_id}");
        let is_connected = |device: &str| matches!(self.view.route("", device), Route::Held { .. });
        if !is_connected(&qualified) && is_connected(client_id) { client_id.to_owned() } else { qualified }
    }
}

impl Invocation {
    pub(super) fn target(&self) -> &Target {
        &self.target
    }

    async fn call(&self, request: CallRequest) -> Result<CallReply, Failure> {
        let Caller { identity, connection, address } = &self.caller;
        let arrival = Arrival::now(None);
        let context = CallContext { identity, connection, address: *address, arrival, method: self.method };
        Ok(self.callers.calls.invoke(request, context).await?)
    }

    /// Converts a device's reply, and returns whether further parts follow. Pins later requests to
    /// the same device.
    async fn reply(&mut self, CallReply { reply, .. }: CallReply, extent: Extent) -> (Reply, bool) {
        let has_more = marks::has_more(&reply.headers);
        let extent = if has_more { Extent::Part } else { extent };
        let client_id = self.target.client_id(&reply.device_id).to_owned();
        self.next.device_id = reply.device_id;
        self.next.headers = self.mark.asking(FollowUp::Part).headers();
        let (headers, payload) = (reply.headers, reply.payload);
        let cost = payload.len();
        (offload::run(cost, move || Reply::of_device(&client_id, &headers, payload, extent)).await, has_more)
    }

    /// Fetches the next part, and returns whether further parts follow.
    ///
    /// # Errors
    /// Fails if the part cannot be fetched, which ends the reply.
    pub(super) async fn next(&mut self) -> Result<(Reply, bool), Failure> {
        let answered = self.call(self.next.clone()).await?;
        Ok(self.reply(answered, Extent::Part).await)
    }

    async fn failed(&self, failure: &Failure) -> Reply {
        let is_timeout = failure.reason == Reason::Deadline && failure.outcome != Outcome::NotExecuted;
        let number = match &failure.device_id {
            Some(device_id) if is_timeout => self.number(device_id).await.unwrap_or_default(),
            _ => 0,
        };
        Reply::of_failure(failure, &self.target, number)
    }

    /// Looks up the sequence number under which the device received the call. Returns `None` if the
    /// device is a native Rollcall agent, or if the lookup fails.
    async fn number(&self, device_id: &str) -> Option<i32> {
        if self.target.client_id(device_id) == device_id {
            return None;
        }
        let request = CallRequest {
            device_id: device_id.into(),
            headers: self.mark.asking(FollowUp::Number).headers(),
            timeout: Some(NUMBER_TIMEOUT),
            request_id: CompactString::default(),
            ..self.next.clone()
        };
        match self.call(request).await {
            Ok(answered) => std::str::from_utf8(&answered.reply.payload).ok()?.parse().ok(),
            // If the device's handlers appear to be hung, its session refuses the lookup and puts
            // the number in the error message, so that the lookup does not count as a healthy
            // reply.
            Err(refused) => refused.message.parse().ok(),
        }
    }
}
