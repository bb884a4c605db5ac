//! The handler's side of a streamed reply or tunnel.

use std::{io, pin::pin, sync::Arc};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    sync::{Mutex, Semaphore, mpsc},
    task::coop::consume_budget,
};

use crate::{
    call::{Call, HandlerError, Reply},
    core::{CallId, Input, Output},
    limits::STREAM_READ_BYTES,
};

/// Connects a handler to its stream in the core.
#[derive(Debug)]
pub(crate) struct StreamLink {
    call: CallId,
    /// Also carries the handler's outcome, which therefore follows its output.
    reports: mpsc::UnboundedSender<Input>,
    resumed: Semaphore,
    /// A tunnel's input. The core passes on a bounded number of unconsumed parts.
    input: (mpsc::UnboundedSender<Bytes>, Mutex<mpsc::UnboundedReceiver<Bytes>>),
}

impl StreamLink {
    pub(crate) fn new(call: CallId, reports: mpsc::UnboundedSender<Input>) -> Arc<Self> {
        let (sender, receiver) = mpsc::unbounded_channel();
        Arc::new(Self { call, reports, resumed: Semaphore::new(0), input: (sender, Mutex::new(receiver)) })
    }

    /// Lets the handler continue after [`Self::send`].
    pub(crate) fn resume(&self) {
        self.resumed.add_permits(1);
    }

    /// Passes a part of a tunnel's input to the handler.
    pub(crate) fn push_input(&self, part: Bytes) {
        // Cannot fail, because `self` owns the receiver.
        let _ = self.input.0.send(part);
    }

    /// Tells a task that has outlived its handler, and still has the link, that the stream is over.
    pub(crate) fn close(&self) {
        self.resumed.close();
    }

    /// Returns the next part of a tunnel's input, which is empty at the end.
    pub(crate) async fn next_input(&self) -> Bytes {
        self.input.1.lock().await.recv().await.unwrap_or_default()
    }

    pub(crate) fn report(&self, output: Output) {
        // The receiver is only dropped when the agent has stopped.
        let _ = self.reports.send(Input::Output(self.call, output));
    }

    /// Sends output, and waits until the stream has room for more. The first call opens the stream.
    ///
    /// # Errors
    /// Fails if the handler has already ended.
    pub(crate) async fn send(&self, bytes: Bytes, content_type: &str) -> io::Result<()> {
        self.report(Output::Data { bytes, content_type: content_type.to_owned() });
        let permit = self.resumed.acquire().await.map_err(|_| io::Error::other("the stream has ended"))?;
        permit.forget();
        Ok(())
    }

    /// Sends everything that `source` yields, until its end.
    ///
    /// # Cancel safety
    /// All bytes that were read have been sent.
    pub(crate) async fn send_all(&self, source: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        loop {
            if buffer.capacity() < STREAM_READ_BYTES / 8 {
                buffer.reserve(STREAM_READ_BYTES);
            }
            if source.read_buf(&mut buffer).await? == 0 {
                return Ok(());
            }
            self.send(buffer.split().freeze(), "").await?;
        }
    }
}

impl Call {
    /// Returns whether the caller reads the reply as it is produced. See [`Self::stream`].
    #[must_use]
    pub fn is_streamed(&self) -> bool {
        self.link.is_some()
    }

    /// Replies with the bytes of `pieces`. The handler must return the result.
    ///
    /// If the caller asked for a stream, each piece is sent as it is produced, and `pieces` is not
    /// polled while the caller is more than 4 MiB behind. The call's deadline applies only until the
    /// first piece, which may be empty. For other callers, the pieces are collected into one reply.
    ///
    /// # Errors
    /// Returns the first error of `pieces`. A streaming caller receives it after the earlier bytes. After
    /// the first piece, a rejection is an ordinary error.
    ///
    /// # Examples
    /// ```
    /// use futures::stream::{self, StreamExt};
    /// use rollcall_agent::{Call, HandlerError, Reply};
    ///
    /// async fn count(call: Call) -> Result<Reply, HandlerError> {
    ///     let lines = stream::iter(1..=3).map(|number| Ok::<_, HandlerError>(format!("{number}\n")));
    ///     call.stream("text/plain", lines).await
    /// }
    /// ```
    pub async fn stream<B: Into<Bytes>, E: Into<HandlerError>>(
        &self,
        content_type: &str,
        pieces: impl Stream<Item = Result<B, E>>,
    ) -> Result<Reply, HandlerError> {
        let mut pieces =
            pin!(pieces.map(|piece| piece.map(Into::<Bytes>::into).map_err(Into::<HandlerError>::into)));
        let mut collected = BytesMut::new();
        let mut has_begun = false;
        // A reply beyond the limit fails the call with `PAYLOAD_TOO_LARGE`.
        while collected.len() as u64 <= self.max_payload
            && let Some(piece) = pieces.next().await
        {
            let piece = piece.map_err(|mut error| {
                error.0.rejected &= !has_begun;
                error
            })?;
            has_begun = true;
            match &self.link {
                Some(link) => link.send(piece, content_type).await?,
                None => {
                    collected.extend_from_slice(&piece);
                    // `pieces` may always be ready, and the handler must remain cancellable.
                    consume_budget().await;
                }
            }
        }
        Ok(Reply::from(collected).content_type(content_type))
    }
}
