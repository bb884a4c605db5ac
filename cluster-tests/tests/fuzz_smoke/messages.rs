//! A decoder for every message of the gRPC services. A test fails if the messages of a new method
//! are missing.

use prost::Message;
use rollcall_proto::{api, device, peer};

/// A message's full name, and a function that returns true if the bytes decode as that message.
pub(crate) type MessageDecoder = (&'static str, fn(&[u8]) -> bool);

fn reads<M: Message + Default>(bytes: &[u8]) -> bool {
    M::decode(bytes).is_ok()
}

macro_rules! messages {
    ($package:literal $module:ident: $($name:ident)*) => {
        &[$((concat!(".rollcall.", $package, ".", stringify!($name)), reads::<$module::$name>)),*]
    };
}

/// Messages between devices and nodes.
pub(crate) const DEVICES: &[MessageDecoder] = messages!("device.v1" device:
    AttachRequest EnrolRequest AttachResponse EnrolResponse
);

/// Messages between nodes.
pub(crate) const PEERS: &[MessageDecoder] = messages!("peer.v1" peer:
    LinkRequest DescribeRequest ConsentRequest JoinRequest ProposeRequest BeatRequest ReadIndexRequest
    ChangeMembershipRequest CompareRequest VoteRequest PreVoteRequest AppendRequest InstallSnapshotRequest
    TransferLeaderRequest LinkResponse DescribeResponse ConsentResponse JoinResponse ProposeResponse
    BeatResponse ReadIndexResponse ChangeMembershipResponse CompareResponse VoteResponse PreVoteResponse
    AppendResponse InstallSnapshotResponse TransferLeaderResponse DescribeDeviceRequest
    DescribeDeviceResponse DescribeActivityRequest DescribeActivityResponse
    ReportUsageRequest ReportUsageResponse RelayRequest RelayResponse HandOverRequest HandOverResponse
    SearchDevicesRequest SearchDevicesResponse CheckDeliveryRequest CheckDeliveryResponse
    DescribeCallsRequest DescribeCallsResponse DescribeProblemsRequest DescribeProblemsResponse
    DepositRequest DepositResponse RedeemRequest RedeemResponse
    EnforceAccessRequest EnforceAccessResponse TakeReceiptsRequest TakeReceiptsResponse
    ExamineRequest ExamineResponse ProbeRequest ProbeResponse DescribeStreamsRequest DescribeStreamsResponse
);

/// Requests and responses of the caller API.
pub(crate) const SERVICES: &[MessageDecoder] = messages!("v1" api:
    GetClusterRequest ListNodesRequest RemoveNodeRequest PromoteNodeRequest DemoteNodeRequest
    TransferLeadershipRequest SaveSnapshotRequest DrainNodeRequest RebalanceNodeRequest ExamineNodeRequest
    SetLogFilterRequest GetAccessRulesRequest SetAccessRulesRequest InvokeRequest InvokeStreamRequest
    CountDevicesRequest CountDevicesResponse
    BroadcastRequest GetDeviceRequest ListDevicesRequest ListGroupsRequest WatchDevicesRequest
    DisconnectDeviceRequest ExplainRouteRequest CreateDeviceRequest UpdateDeviceRequest DeleteDeviceRequest
    GetRegistryPolicyRequest UpdateRegistryPolicyRequest GetGroupPolicyRequest ListGroupPoliciesRequest
    SetGroupPolicyRequest ApplyGroupPoliciesRequest ListSampledCallsRequest InviteDeviceRequest ListEnrolmentsRequest RevokeEnrolmentRequest
    GetClusterResponse ListNodesResponse RemoveNodeResponse PromoteNodeResponse DemoteNodeResponse
    TransferLeadershipResponse SaveSnapshotResponse DrainNodeResponse RebalanceNodeResponse
    ExamineNodeResponse SetLogFilterResponse GetAccessRulesResponse SetAccessRulesResponse InvokeResponse
    InvokeStreamResponse BroadcastResponse GetDeviceResponse ListDevicesResponse ListGroupsResponse
    StreamReplyResponse ListStreamsRequest ListStreamsResponse EndStreamRequest EndStreamResponse
    WatchDevicesResponse DisconnectDeviceResponse ExplainRouteResponse CreateDeviceResponse
    UpdateDeviceResponse DeleteDeviceResponse GetRegistryPolicyResponse UpdateRegistryPolicyResponse
    GetGroupPolicyResponse ListGroupPoliciesResponse SetGroupPolicyResponse InviteDeviceResponse
    ListEnrolmentsResponse RevokeEnrolmentResponse GetDeviceStatusRequest GetDeviceStatusResponse
    GetActivityRequest GetActivityResponse WhoAmIRequest WhoAmIResponse
    ApplyGroupPoliciesResponse ListSampledCallsResponse SubscribeEventsRequest SubscribeEventsResponse
    ListTokensRequest ListTokensResponse CreateTokenRequest CreateTokenResponse
    RotateTokenRequest RotateTokenResponse RevokeTokenRequest RevokeTokenResponse
    GetNamespaceUsageRequest GetNamespaceUsageResponse
    CountCommandsRequest CountCommandsResponse CancelCommandsRequest CancelCommandsResponse
    StartRolloutRequest GetRolloutRequest ListRolloutsRequest ResumeRolloutRequest CancelRolloutRequest
    StartRolloutResponse GetRolloutResponse ListRolloutsResponse ResumeRolloutResponse CancelRolloutResponse
    SendCommandRequest GetCommandRequest ListCommandsRequest CancelCommandRequest WatchCommandsRequest
    SendCommandResponse GetCommandResponse ListCommandsResponse CancelCommandResponse WatchCommandsResponse
    GetCallStatisticsRequest GetCallStatisticsResponse ListProblemsRequest ListProblemsResponse
    AdmitNodeRequest AdmitNodeResponse
    DismissDeviceRequest DismissDeviceResponse ExportDevicesRequest ExportDevicesResponse
    PlanDeviceImportRequest PlanDeviceImportResponse
    ListNamespacesRequest ListNamespacesResponse
);
