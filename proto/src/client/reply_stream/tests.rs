//! Tests the reader against a simulated device and network, in virtual time.

use parking_lot::Mutex;
use rollcall_session::{
    limits::{STREAM_IDLE, STREAM_WINDOW_BYTES},
    stream::{Operation, ReadReply, Status, StreamBuffer},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::*;

/// A device whose handler has already produced all its output.
struct Device {
    buffer: Mutex<StreamBuffer<()>>,
    bytes_per_second: Mutex<f64>,
    /// The number of times that the device has reconnected, which fails the requests in flight.
    reconnects: watch::Sender<u32>,
    link_free_at: Mutex<Instant>,
    /// Whether the reply to the request with this number is lost.
    is_lost: fn(usize) -> bool,
    requests: Mutex<Vec<(Instant, Operation)>>,
}

fn output(bytes: usize) -> Bytes {
    (0..251_u8).collect::<Vec<_>>().repeat(bytes / 251).into()
}

fn device(
    output: Bytes,
    end: Result<(), String>,
    bytes_per_second: f64,
    is_lost: fn(usize) -> bool,
) -> Arc<Device> {
    let mut buffer = StreamBuffer::new(STREAM_WINDOW_BYTES);
    buffer.push(output);
    buffer.end(end.map_err(|message| crate::device::HandlerError { message, ..Default::default() }));
    let link_free_at = Mutex::new(Instant::now());
    Arc::new(Device {
        buffer: Mutex::new(buffer),
        bytes_per_second: Mutex::new(bytes_per_second),
        reconnects: watch::Sender::new(0),
        link_free_at,
        is_lost,
        requests: Mutex::default(),
    })
}

#[tonic::async_trait]
impl StreamChannel for Device {
    async fn send(&self, request: Request, _: Bytes, limit: Duration) -> Result<StreamResponse, CallError> {
        let number = {
            let mut requests = self.requests.lock();
            requests.push((Instant::now(), request.operation));
            requests.len()
        };
        let lost = || CallError::local(Code::Unavailable, Reason::NotConnected, Outcome::NotExecuted, "lost");
        let mut reconnects = self.reconnects.subscribe();
        // Requests overtake each other.
        tokio::select! {
            () = sleep(Duration::from_millis(50 + number as u64 * 7 % 11)) => {}
            _ = reconnects.changed() => return Err(lost()),
        }
        let (status, payload) = match request.operation {
            Operation::Read(read) => {
                let mut buffer = self.buffer.lock();
                let reply =
                    buffer.read((), read, None, Duration::ZERO).or_else(|| buffer.next_reply(Duration::ZERO));
                match reply.unwrap().1 {
                    ReadReply::Data(bytes) => (Status::Data, bytes),
                    ReadReply::Last(bytes) => (Status::Last, bytes),
                    ReadReply::Failed(error) => {
                        return Err(requests::cut(Reason::DeviceError, error.message));
                    }
                    other => panic!("unexpected reply {other:?}"),
                }
            }
            _ => (Status::Done, Bytes::new()),
        };
        let arrival = {
            let mut free_at = self.link_free_at.lock();
            *free_at = Instant::now().max(*free_at)
                + Duration::from_secs_f64(payload.len() as f64 / *self.bytes_per_second.lock());
            *free_at + Duration::from_millis(50)
        };
        let late = |_| CallError { stage: Some("device".into()), ..CallError::deadline(Outcome::Unknown) };
        let is_lost = tokio::select! {
            arrived = timeout(limit, sleep_until(arrival)) => arrived.map(|()| (self.is_lost)(number)).map_err(late)?,
            _ = reconnects.changed() => true,
        };
        if is_lost {
            return Err(lost());
        }
        Ok(StreamResponse::new(Some(&status.to_string()), payload))
    }
}

fn follow(device: &Arc<Device>) -> ReplyStream {
    ReplyStream::follow(Arc::clone(device) as _, StreamId(1))
}

async fn read_all(mut stream: ReplyStream) -> (Vec<u8>, Result<(), CallError>) {
    let mut bytes = Vec::new();
    loop {
        match stream.next_piece().await {
            Ok(Some(piece)) => bytes.extend_from_slice(&piece),
            end => {
                assert_eq!(stream.next_piece().await, end, "the end should be reported again");
                return (bytes, end.map(drop));
            }
        }
    }
}

fn last_operation(device: &Device) -> Operation {
    device.requests.lock().last().unwrap().1
}

#[tokio::test(start_paused = true)]
async fn bytes_arrive_once_and_in_order_despite_lost_replies() {
    let output = output(5_000_000);
    let device = device(output.clone(), Ok(()), 1e9, |number| number % 3 == 0);
    let (bytes, end) = read_all(follow(&device)).await;
    assert!(bytes == output && end.is_ok(), "{} bytes, {end:?}", bytes.len());
    assert_eq!(last_operation(&device), Operation::Close);
}

#[tokio::test(start_paused = true)]
async fn handler_failure_follows_its_output() {
    let output = output(300_000);
    let (bytes, end) = read_all(follow(&device(output.clone(), Err("broken".into()), 1e9, |_| false))).await;
    let error = end.unwrap_err();
    assert_eq!((bytes.len(), error.reason, &*error.message), (output.len(), Reason::DeviceError, "broken"));
}

#[tokio::test(start_paused = true)]
async fn unreachable_device_cuts_stream_after_a_minute() {
    let began = Instant::now();
    let (bytes, end) = read_all(follow(&device(output(5_000_000), Ok(()), 1e9, |number| number > 6))).await;
    let error = end.unwrap_err();
    assert_eq!((error.reason, error.outcome), (Reason::DeviceLost, Outcome::Executed));
    assert!(!bytes.is_empty() && (60..70).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn window_adapts_to_fast_and_slow_networks() {
    // The size of the output, the link's rate, and the lowest acceptable throughput.
    for (bytes, rate, floor) in [(60_000_000, 1e9, 20e6), (2_000_000, 8e3, 7.5e3)] {
        let (began, device) = (Instant::now(), device(output(bytes), Ok(()), rate, |_| false));
        assert_eq!(read_all(follow(&device)).await.1, Ok(()));
        let throughput = bytes as f64 / began.elapsed().as_secs_f64();
        assert!(throughput > floor, "{throughput} B/s on a link of {rate} B/s");
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_reader_keeps_stream_open_without_reading_on() {
    let device = device(output(20_000_000), Ok(()), 1e9, |_| false);
    let stream = follow(&device);
    sleep(Duration::from_secs(600)).await;
    let requests = device.requests.lock().clone();
    let reads = requests.iter().filter(|(_, operation)| matches!(operation, Operation::Read(_))).count();
    let times: Vec<_> = requests.iter().map(|(at, _)| *at).chain([Instant::now()]).collect();
    assert!(reads <= 10, "{reads} reads");
    assert!(times.windows(2).all(|pair| pair[1] - pair[0] < STREAM_IDLE / 3));

    drop(stream);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(last_operation(&device), Operation::Close);
}

#[tokio::test(start_paused = true)]
async fn stream_continues_when_a_fast_network_becomes_slow() {
    for reconnects in [true, false] {
        let output = output(30_000_000);
        let device = device(output.clone(), Ok(()), 1e7, |_| false);
        let (mut stream, mut bytes) = (follow(&device), Vec::new());
        while bytes.len() < 20_000_000 {
            bytes.extend_from_slice(&stream.next_piece().await.unwrap().unwrap());
        }
        *device.bytes_per_second.lock() = if reconnects { 4e3 } else { 32e3 };
        if reconnects {
            *device.link_free_at.lock() = Instant::now();
            device.reconnects.send_replace(1);
        }
        let mut last_piece = 0;
        // The largest part takes 131 s on the slower link, and eight take as long on the faster one.
        while let Some(piece) = timeout(Duration::from_secs(150), stream.next_piece()).await.unwrap().unwrap()
        {
            bytes.extend_from_slice(&piece);
            last_piece = piece.len();
        }
        assert!(bytes == output && last_piece <= 32 * 1024, "{} bytes, the last {last_piece}", bytes.len());
    }
}

/// A device with a tunnel that has no output.
struct IdleDevice {
    supports_watch: bool,
    requests: Mutex<Vec<Operation>>,
}

#[tonic::async_trait]
impl StreamChannel for IdleDevice {
    async fn send(&self, request: Request, _: Bytes, limit: Duration) -> Result<StreamResponse, CallError> {
        self.requests.lock().push(request.operation);
        let (status, held) = match request.operation {
            Operation::Watch if !self.supports_watch => {
                return Err(requests::cut(Reason::DeviceError, "malformed"));
            }
            Operation::Watch => (Status::Wait, limit / 2),
            Operation::Read(_) => (Status::Wait, stream::wait_for(Some(limit))),
            _ => (Status::Done, Duration::ZERO),
        };
        sleep(held).await;
        Ok(StreamResponse::new(Some(&status.to_string()), Bytes::new()))
    }
}

#[tokio::test(start_paused = true)]
async fn idle_tunnel_polls_only_if_the_device_cannot_watch() {
    for (supports_watch, watches, others) in [(true, 24, 0..20), (false, 1, 720..1_100)] {
        let device = Arc::new(IdleDevice { supports_watch, requests: Mutex::default() });
        let requests = Requests::new(Arc::clone(&device) as _, StreamId(1));
        let mut stream = ReplyStream::new(InvokeResponse::default(), Some((requests, StreamKind::Tunnel)));
        assert!(
            timeout(Duration::from_secs(3_600), stream.next_piece()).await.is_err(),
            "the tunnel has ended"
        );
        let requests = device.requests.lock().clone();
        assert_eq!(requests.iter().filter(|operation| **operation == Operation::Watch).count(), watches);
        assert!(others.contains(&(requests.len() - watches)), "{} requests", requests.len());
    }
}

/// A device 100 ms away that stores the parts of a tunnel's input.
#[derive(Default)]
struct DistantSink(Mutex<std::collections::BTreeMap<u64, Bytes>>);

#[tonic::async_trait]
impl StreamChannel for DistantSink {
    async fn send(&self, request: Request, part: Bytes, _: Duration) -> Result<StreamResponse, CallError> {
        let Operation::Write(number) = request.operation else { panic!("unexpected request {request:?}") };
        sleep(Duration::from_millis(100)).await;
        self.0.lock().insert(number, part);
        Ok(StreamResponse::new(Some(&Status::Done.to_string()), Bytes::new()))
    }
}

#[tokio::test(start_paused = true)]
async fn small_pieces_are_merged_for_a_distant_device() {
    let (device, input, began) = (Arc::<DistantSink>::default(), output(8_000_000), Instant::now());
    let mut writer = TunnelWriter::new(Requests::new(Arc::clone(&device) as _, StreamId(1)), 300_000, None);
    for piece in input.chunks(1_000) {
        writer.feed(input.slice_ref(piece)).await.unwrap();
    }
    // Waiting for a failure sends the rest. Without a task, the tunnel then counts as cut.
    assert_eq!(writer.failed().await.reason, Reason::DeviceLost);
    let parts: Vec<Bytes> = device.0.lock().values().cloned().collect();
    assert!(parts.concat() == input, "the input has changed");
    assert_eq!((parts[0].len(), parts.iter().map(Bytes::len).max()), (1_000, Some(300_000)));
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
}
