//! The `pipe:COMMAND` handler, which connects each tunnel to the standard input and output of a process.
//!
//! Each direction ends normally only if it is complete. The process reads the end of its input only
//! after the caller has sent it, and is killed if the tunnel is cut. The caller reads the end of the
//! output only after the process has exited successfully.

use std::{io, sync::Arc};

use bytes::Bytes;
use rollcall_session::stream::PROCESS_OUTPUT;

use super::{
    exec::{Exec, feed},
    output,
};
use crate::{
    call::{Call, HandlerError, Reply},
    core::Output,
    handler::{DynHandler, HandlerFuture},
    platform::Group,
};

/// Runs a process for each tunnel, with the command and the environment of [`Exec`].
#[derive(Debug)]
pub(super) struct Pipe(pub(super) Exec);

impl Pipe {
    async fn serve(&self, call: Call) -> Result<Reply, HandlerError> {
        let Self(exec) = self;
        let link = call.link.as_ref().ok_or_else(|| HandlerError::new("the call is not a tunnel"))?;
        let (mut process, mut stdout, mut stderr) = exec.spawn(&call, Group::spawn_for_tunnel)?;
        let mut guard = process.stdin.as_ref().and_then(|stdin| process.group.guard_input(stdin));
        link.send(Bytes::new(), PROCESS_OUTPUT).await?;
        let mut tail = output::Output::Tail(Vec::new());
        let mut is_writing = false;
        let input = async {
            while process.stdin.is_some() {
                let part = link.next_input().await;
                if part.is_empty() {
                    (process.stdin, guard) = (None, None);
                }
                is_writing = true;
                feed(&mut process.stdin, &part).await?;
                is_writing = false;
                link.report(Output::Consumed);
            }
            io::Result::Ok(())
        };
        // Until the process is reaped, a cut tunnel can still kill its group.
        let exit = async {
            link.send_all(&mut stdout).await?;
            process.group.wait().await
        };
        let status = tokio::select! {
            status = exit => status.map_err(|error| exec.failed("cannot read standard output", error))?,
            Err(error) = input => return Err(exec.failed("cannot write to standard input", error)),
            Err(error) = tail.read(&mut stderr) => return Err(exec.failed("cannot read standard error", error)),
        };
        let mut has_input = process.stdin.is_some();
        drop((process, guard));
        exec.check_exit(&call, status, &[], tail, stderr).await?;
        link.report(Output::End);
        // The process has succeeded without the remaining input, so the caller's writes must not fail.
        if is_writing {
            link.report(Output::Consumed);
        }
        while has_input {
            has_input = !link.next_input().await.is_empty();
            link.report(Output::Consumed);
        }
        Ok(Reply::default())
    }
}

impl DynHandler for Pipe {
    fn start(self: Arc<Self>, call: Call, _compress_up_to: u64) -> HandlerFuture {
        Box::pin(async move { self.serve(call).await })
    }

    fn is_tunnel(&self) -> bool {
        true
    }
}
