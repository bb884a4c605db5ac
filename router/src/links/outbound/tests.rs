use prost::Message;
use rollcall_proto::{
    fields::put_bytes,
    peer::{ForwardReply, LinkRequest, LinkResponse, ReplyFrame, reply_frame},
};
use rollcall_registry::model::ids::{DeviceKey, Epoch, Incarnation, LogIndex};

use super::*;
use crate::{
    links::{frames::field, packets::message_of, pending::CallTarget},
    model::{
        call::Call,
        call_token::CallToken,
        delivery::{DeliveryResult, OnLoss, Queueing},
    },
};

/// Sends a call on an open link. Returns the call's ID and the receiver for its result.
fn send(link: &Arc<OutboundLink>) -> (u64, tokio::sync::oneshot::Receiver<DeliveryResult>) {
    send_payload(link, 0)
}

fn send_payload(
    link: &Arc<OutboundLink>,
    bytes: usize,
) -> (u64, tokio::sync::oneshot::Receiver<DeliveryResult>) {
    let (waiter, answer) = tokio::sync::oneshot::channel();
    let target = CallTarget { device: DeviceKey::new("", "d"), session: None };
    let sent = SentCall { incarnation: Incarnation(1), target, on_loss: OnLoss::Wait, hint: None };
    let token = CallToken { origin: NodeId(1), incarnation: Incarnation(1), call: 1 };
    let (call, queueing) =
        (Call { payload: vec![7; bytes].into(), ..Call::new("g", "a", "r") }, Queueing::Allowed);
    let (epoch, index) = (Epoch(0), LogIndex(1));
    let routed = RoutedCall {
        call: &call,
        token,
        device: "",
        epoch,
        index,
        attempt: 1,
        queueing,
        affinity: None,
        avoided: &[],
    };
    let ticket = link.send(&routed, ReplyTo::Caller(waiter), sent);
    (ticket.map(|ticket| ticket.call_id).expect("link should be open"), answer)
}

fn open_link() -> Arc<OutboundLink> {
    let link = Arc::new(OutboundLink::new(NodeId(1), Default::default()));
    link.opened();
    link
}

fn frame(call_id: u64, reply: ForwardReply) -> ReplyFrame {
    ReplyFrame { call_id, kind: Some(reply_frame::Kind::Reply(Box::new(reply))), ..Default::default() }
}

#[tokio::test]
async fn duplicate_first_reply_frame_closes_link() {
    let link = open_link();
    let (call_id, _answer) = send(&link);
    let begins = || {
        let reply = ForwardReply { payload_bytes: 9, ..ForwardReply::default() };
        LinkResponse { frames: vec![frame(call_id, reply)] }.encode_to_vec().into()
    };
    assert!(link.received(Lane::Main, &begins(), Instant::now()).is_ok());
    assert_eq!(
        link.received(Lane::Main, &begins(), Instant::now()).err(),
        Some("duplicate first frame of a reply")
    );
}

#[tokio::test]
async fn reply_split_within_one_frame_is_merged() {
    let link = open_link();
    let (call_id, answer) = send(&link);
    let first = frame(call_id, ForwardReply { device_id: "d".to_owned(), ..ForwardReply::default() });
    let second = frame(call_id, ForwardReply { epoch: 7, ..ForwardReply::default() });
    let both = [first.encode_to_vec(), second.encode_to_vec()].concat();
    let mut packet = Vec::new();
    put_bytes(field::FRAME, &both, &mut packet);
    assert!(link.received(Lane::Main, &packet.into(), Instant::now()).is_ok());
    let reply = answer.await.expect("result should be delivered").expect("call should succeed");
    assert_eq!((reply.device_id.as_str(), reply.epoch), ("d", Epoch(7)));
}

#[tokio::test(start_paused = true)]
async fn local_stall_does_not_mark_peer_silent() {
    let link = OutboundLink::new(NodeId(1), Default::default());
    link.opened();
    let late = limits::LINK_SILENT * 2;
    tokio::time::advance(late).await;
    assert!(link.tick(LinkBeat::default(), late));
    assert!(link.is_up(), "link should stay up until pending input is read");
    tokio::time::advance(limits::LINK_SILENT).await;
    assert!(link.tick(LinkBeat::default(), Duration::ZERO));
    assert!(!link.is_up());
    tokio::time::advance(limits::LINK_DEAD).await;
    assert!(!link.tick(LinkBeat::default(), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn closing_link_ends_its_idle_request_body() {
    let closers: [fn(&OutboundLink); 2] = [|link| link.broken(Instant::now()), OutboundLink::removed];
    for close in closers {
        let link = open_link();
        let of_body = Arc::clone(&link);
        let body = tokio::spawn(std::future::poll_fn(move |cx| of_body.poll_packet(1, Lane::Main, cx)));
        tokio::task::yield_now().await;
        assert!(!body.is_finished());
        close(&link);
        let ended = tokio::time::timeout(limits::LINK_DEAD, body).await.expect("the body should be woken");
        assert!(ended.expect("the task should not panic").is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn delivered_call_is_blamed_on_its_device_unless_the_link_delays_the_reply() {
    let link = open_link();
    let [undelivered, running, replying, cut_off] = [(); 4].map(|()| send(&link).0);
    let beat = Some(reply_frame::Kind::Beat(LinkBeat::default()));
    let frames = vec![
        ReplyFrame { kind: beat, delivered_calls: vec![running, replying, cut_off], ..Default::default() },
        frame(replying, ForwardReply { payload_bytes: 9, ..ForwardReply::default() }),
    ];
    assert!(
        link.received(Lane::Main, &LinkResponse { frames }.encode_to_vec().into(), Instant::now()).is_ok()
    );
    assert_eq!(link.give_up(undelivered).stage, Some(Stage::Forward));
    assert_eq!(link.give_up(running).stage, Some(Stage::Device));
    assert_eq!(link.give_up(replying).stage, Some(Stage::Forward));
    tokio::time::advance(limits::LINK_SILENT).await;
    link.tick(LinkBeat::default(), Duration::ZERO);
    assert_eq!(link.give_up(cut_off).stage, Some(Stage::Forward));
}

fn poll(link: &OutboundLink, session: u64, lane: Lane) -> Poll<Option<Payload>> {
    link.poll_packet(session, lane, &Context::from_waker(Waker::noop()))
}

/// Takes all packets of `lane`, and returns the number of cancel frames in them.
fn cancels(link: &OutboundLink, lane: Lane) -> usize {
    let mut frames = Vec::new();
    // A short packet is returned only by the second poll.
    while let Poll::Ready(Some(packet)) =
        [poll; 2].iter().map(|poll| poll(link, 1, lane)).find(Poll::is_ready).unwrap_or(Poll::Pending)
    {
        frames.extend(LinkRequest::decode(message_of(packet)).expect("failed to decode the packet").frames);
    }
    frames.iter().filter(|frame| matches!(frame.kind, Some(call_frame::Kind::Cancel(_)))).count()
}

#[tokio::test]
async fn cancel_follows_a_large_call_until_its_delivery_is_confirmed() {
    for (delivered, expected) in [(false, [0, 1]), (true, [1, 0])] {
        let link = open_link();
        let (call_id, _answer) = send_payload(&link, limits::CHUNK_BYTES + 1);
        assert_eq!(cancels(&link, Lane::Bulk), 0);
        let kind = Some(reply_frame::Kind::Beat(LinkBeat::default()));
        let delivered_calls = Vec::from_iter(delivered.then_some(call_id));
        let frames = vec![ReplyFrame { kind, delivered_calls, ..Default::default() }];
        assert!(
            link.received(Lane::Main, &LinkResponse { frames }.encode_to_vec().into(), Instant::now())
                .is_ok()
        );
        link.cancel(call_id, CancelReason::Cancelled);
        assert_eq!([Lane::Main, Lane::Bulk].map(|lane| cancels(&link, lane)), expected);
    }
}

#[tokio::test]
async fn lanes_of_a_failed_dial_end() {
    let link = Arc::new(OutboundLink::new(NodeId(1), Default::default()));
    let has_ended = |session| {
        [Lane::Main, Lane::Bulk].map(|lane| matches!(poll(&link, session, lane), Poll::Ready(None)))
    };
    let failed = link.next_session();
    assert_eq!(has_ended(failed), [false, false]);
    link.dial_failed();
    let next = link.next_session();
    assert_eq!((has_ended(failed), has_ended(next)), ([true, true], [false, false]));
    link.opened();
    assert_eq!(has_ended(next), [false, false]);
}

#[tokio::test(start_paused = true)]
async fn transfer_keeps_a_link_up_for_a_while_but_keepalives_do_not() {
    let probe = ReplyFrame { kind: Some(reply_frame::Kind::Probe(1)), ..Default::default() };
    for (frames, trusted, up, open) in [
        (vec![probe], limits::LANE_SILENT, limits::LANE_DEAD, limits::LANE_DEAD),
        (vec![], limits::LINK_SILENT, limits::LINK_SILENT, limits::LINK_DEAD),
    ] {
        let (link, start) = (open_link(), Instant::now());
        let packet = LinkResponse { frames }.encode_to_vec().into();
        while link.tick(LinkBeat::default(), Duration::ZERO) {
            assert_eq!(link.is_up(), start.elapsed() < up);
            assert_eq!(link.has_silent_lane(), start.elapsed() >= trusted);
            tokio::time::advance(Duration::from_millis(250)).await;
            assert!(link.received(Lane::Bulk, &packet, Instant::now()).is_ok());
        }
        assert_eq!(start.elapsed(), open);
    }
}

#[tokio::test(start_paused = true)]
async fn transfer_on_another_link_keeps_a_silent_link_up() {
    let link = open_link();
    tokio::time::advance(limits::LINK_SILENT).await;
    link.note_transfer(Instant::now());
    for is_up in [true, false] {
        assert!(link.tick(LinkBeat::default(), Duration::ZERO));
        assert_eq!(link.is_up(), is_up);
        tokio::time::advance(limits::LANE_SILENT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn device_is_not_blamed_while_only_a_transfer_keeps_the_link_up() {
    let link = open_link();
    let (call_id, _answer) = send(&link);
    link.state.lock().pending.get_mut(call_id).expect("call should be pending").delivered = true;
    let ticket = LinkTicket { link: Arc::clone(&link), call_id };
    assert!(ticket.is_at_device());
    tokio::time::advance(limits::LINK_SILENT).await;
    link.note_transfer(Instant::now());
    assert!(link.tick(LinkBeat::default(), Duration::ZERO) && link.is_up());
    assert_eq!(ticket.give_up().stage, Some(Stage::Forward));
}

#[tokio::test]
async fn repeated_report_of_a_picked_device_is_not_counted() {
    let link = open_link();
    let (call_id, _answer) = send(&link);
    let kind = Some(reply_frame::Kind::Picked(Default::default()));
    let picked = ReplyFrame { call_id, kind, ..Default::default() };
    let frames = vec![picked.clone(), picked.clone(), frame(call_id, ForwardReply::default()), picked];
    let counts = link.received(Lane::Main, &LinkResponse { frames }.encode_to_vec().into(), Instant::now());
    assert_eq!(counts.map(|counts| (counts.picked, counts.late)), Ok((1, 0)));
}
