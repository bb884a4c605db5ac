//! `ListSampledCalls`: returns the calls that group policy rules have sampled on this node.

use prost::Message;
use rollcall_proto::api::{
    InvokeRequest, ListSampledCallsRequest, ListSampledCallsResponse, SampledCall, sampled_call,
};
use rollcall_registry::{Registrar, Registry};
use rollcall_router::Call;

use crate::{
    api::error::{Refusal, status},
    calls::{
        policy::{Policies, Sample},
        validate,
    },
    limits::PAGE_BYTES,
    messages::response,
};

pub(super) fn list(
    cluster: &Registry,
    policies: &Policies,
    request: &ListSampledCallsRequest,
) -> Result<ListSampledCallsResponse, Refusal> {
    validate::name("namespace", &request.namespace)?;
    let namespace = validate::namespace(&request.namespace);
    validate::group(cluster.view(), namespace, &request.group)?;
    let (mut calls, mut bytes, mut last) = (Vec::new(), 0, request.after);
    for sample in policies.samples_after(namespace, request.after) {
        if request.group.is_empty() || sample.call.group == request.group {
            let call = show(&sample);
            bytes += call.encoded_len();
            if bytes > PAGE_BYTES && !calls.is_empty() {
                break;
            }
            calls.push(call);
        }
        last = sample.number;
    }
    Ok(ListSampledCallsResponse { calls, last, node: cluster.status().name })
}

fn show(sample: &Sample) -> SampledCall {
    let Sample { number: _, at, rule, caller, address, elapsed, call, result } = sample;
    let result = match result.clone() {
        Ok(reply) => {
            let reply = response(reply, call.request_id.to_string(), String::new());
            sampled_call::Result::Response(reply)
        }
        Err(failure) => sampled_call::Result::Failure(status::to_proto(failure)),
    };
    SampledCall {
        time: Some((*at).into()),
        rule: rule.to_string(),
        caller: caller.clone(),
        address: address.map(|address| address.to_string()).unwrap_or_default(),
        elapsed: (*elapsed).try_into().ok(),
        request: Some(request_of(call)),
        result: Some(result),
    }
}

/// Reconstructs a request that would repeat `call`.
fn request_of(call: &Call) -> InvokeRequest {
    let (content_type, metadata) = call.headers.clone().into_parts();
    InvokeRequest {
        namespace: call.namespace.to_string(),
        group: call.group.to_string(),
        action: call.action.to_string(),
        device_id: call.device_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        payload: call.payload.clone(),
        content_type,
        metadata,
        labels: call.labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        affinity_key: call.affinity_key.clone().unwrap_or_default(),
        request_id: call.request_id.to_string(),
        idempotent: call.idempotent,
        accept_gzip: call.accept_gzip,
        connect_wait: call.connect_wait.try_into().ok().filter(|_| !call.connect_wait.is_zero()),
        timeout: (call.deadline - call.arrived).try_into().ok(),
        min_index: 0,
    }
}
