//! Catches SIGINT, SIGTERM and SIGHUP, including signals that arrive while nothing is waiting.

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Handlers for the signals that request a stop.
#[derive(Debug)]
pub struct Interrupt {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
}

impl Interrupt {
    /// Installs the handlers, after which these signals no longer terminate the process.
    pub fn catch() -> anyhow::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal.
    pub async fn caught(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hang_up.recv() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal, getpid, kill_process};

    use super::*;

    #[tokio::test]
    async fn sighup_sigint_and_sigterm_are_caught() {
        let mut interrupt = Interrupt::catch().unwrap();
        for signal in [Signal::HUP, Signal::INT, Signal::TERM] {
            kill_process(getpid(), signal).unwrap();
            interrupt.caught().await;
        }
    }
}
