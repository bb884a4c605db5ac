use std::{collections::VecDeque, task::Waker};

use proptest::prelude::*;

use super::*;

/// A mock socket that records each write.
#[derive(Default)]
struct Socket {
    writes: Vec<Vec<u8>>,
    /// The memory addresses of the slices of the last write.
    addresses: Vec<usize>,
    /// How many bytes each upcoming write accepts (0 means `Pending`). Later writes accept
    /// everything.
    write_limits: VecDeque<usize>,
    is_flushed: bool,
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let write_limit = self.write_limits.pop_front().unwrap_or(usize::MAX);
        if write_limit == 0 {
            return Poll::Pending;
        }
        let mut bytes = parts.iter().map(|part| &**part).collect::<Vec<_>>().concat();
        bytes.truncate(write_limit);
        self.addresses = parts.iter().map(|part| part.as_ptr().addr()).collect();
        self.is_flushed = false;
        let written = bytes.len();
        self.writes.push(bytes);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_flushed = true;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn cx() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

fn connection(is_http1: bool) -> BatchedWrites<Socket> {
    BatchedWrites::new(Socket::default(), Arc::new(is_http1.into()))
}

/// Writes `head` and `data` in full and flushes, as h2 does.
fn write(io: &mut BatchedWrites<Socket>, head: &[u8], data: &[u8]) {
    let mut both = Buf::chain(head, data);
    while both.has_remaining() {
        let parts = [IoSlice::new(both.first_ref()), IoSlice::new(both.last_ref())];
        if let Poll::Ready(written) = Pin::new(&mut *io).poll_write_vectored(&mut cx(), &parts) {
            both.advance(written.unwrap());
        }
        assert!(io.0.lock().waiting.len() <= BATCHED_WRITE_BYTES);
    }
    assert!(Pin::new(io).poll_flush(&mut cx()).is_ready());
}

fn writes(io: &BatchedWrites<Socket>) -> Vec<Vec<u8>> {
    io.0.lock().io.writes.clone()
}

#[test]
fn flushed_writes_are_coalesced_and_buffer_is_freed() {
    let mut io = connection(false);
    write(&mut io, b"one", b"1");
    write(&mut io, b"two", b"2");
    assert!(writes(&io).is_empty());
    assert!(io.poll_send(&mut cx()).is_ready());
    assert_eq!(writes(&io), [b"one1two2"]);
    let batch = io.0.lock();
    assert!(batch.io.is_flushed);
    assert_eq!(batch.waiting.capacity(), 0);
}

#[test]
fn large_write_follows_buffered_data_without_copy() {
    let (mut io, large) = (connection(false), vec![7; BATCHED_WRITE_BYTES]);
    write(&mut io, b"one", b"");
    write(&mut io, b"two", &large);
    assert_eq!(writes(&io), [[b"onetwo", &large[..]].concat()]);
    assert_eq!(io.0.lock().io.addresses.last(), Some(&large.as_ptr().addr()));
    // TLS buffers data until it is flushed.
    assert!(io.poll_send(&mut cx()).is_ready() && io.0.lock().io.is_flushed);
}

#[test]
fn nothing_is_buffered_until_a_blocked_socket_has_caught_up() {
    let mut io = connection(false);
    io.0.lock().io.write_limits = [0, 0].into();
    write(&mut io, b"1", b"");
    assert!(io.poll_send(&mut cx()).is_pending());
    assert!(Pin::new(&mut io).poll_write(&mut cx(), b"2").is_pending());
    for batch in [[b"2", b"3"], [b"4", b"5"]] {
        batch.into_iter().for_each(|frame| write(&mut io, frame, b""));
        assert!(io.poll_send(&mut cx()).is_ready());
    }
    assert_eq!(writes(&io), [&b"12"[..], b"3", b"45"]);
}

#[test]
fn shutdown_sends_buffered_data() {
    let mut io = connection(false);
    write(&mut io, b"GOAWAY", b"");
    assert!(Pin::new(&mut io).poll_shutdown(&mut cx()).is_ready());
    assert_eq!(writes(&io), [b"GOAWAY"]);
}

#[test]
fn http1_writes_are_not_batched() {
    let mut io = connection(true);
    write(&mut io, b"HTTP/1.1 101", b"");
    assert_eq!(writes(&io), [b"HTTP/1.1 101"]);
    assert!(io.0.lock().io.is_flushed);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn partial_writes_deliver_all_bytes_in_order(
        frames in prop::collection::vec((0..20_usize, 0..BATCHED_WRITE_BYTES + 9, any::<bool>()), 0..8),
        write_limits in prop::collection::vec(prop_oneof![Just(0), 1..30_usize, 1..100_000_usize], 0..20),
    ) {
        let (mut io, mut all) = (connection(false), Vec::new());
        io.0.lock().io.write_limits = write_limits.into();
        for (head, data, ends_turn) in frames {
            let start = all.len();
            all.extend((start..start + head + data).map(|at| (at % 251) as u8));
            let (head, data) = all[start..].split_at(head);
            write(&mut io, head, data);
            if ends_turn {
                let _ = io.poll_send(&mut cx());
            }
        }
        while io.poll_send(&mut cx()).is_pending() {}
        prop_assert!(writes(&io).concat() == all);
    }
}
