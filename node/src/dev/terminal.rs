//! Prints the output of `rollcall dev`, with ANSI styles only on a terminal.

use std::{
    io::{IsTerminal, Write},
    time::Instant,
};

#[derive(Debug, Clone)]
pub(super) struct Terminal {
    styled: bool,
    begun: Instant,
}

impl Terminal {
    /// Enables styles if stdout is a terminal and `NO_COLOR` is unset or empty
    /// (<https://no-color.org>).
    pub(super) fn of_stdout() -> Self {
        let wanted = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        Self { styled: wanted && std::io::stdout().is_terminal(), begun: Instant::now() }
    }

    /// Prints a progress line, prefixed with the elapsed time.
    pub(super) fn print_line(&self, line: String) {
        let seconds = self.begun.elapsed().as_secs_f32();
        self.show(&format!("{} {line}\n", self.dim(&format!("{seconds:6.1} s"))));
    }

    /// Prints text unchanged. Errors are ignored, so that a closed pipe does not leave a running
    /// cluster behind.
    pub(super) fn show(&self, text: &str) {
        let mut stdout = std::io::stdout().lock();
        let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
    }

    pub(super) fn bold(&self, text: &str) -> String {
        self.style("1", text)
    }

    pub(super) fn dim(&self, text: &str) -> String {
        self.style("2", text)
    }

    /// Uses colours that do not depend on the terminal's theme.
    pub(super) fn white_on_black(&self, text: &str) -> String {
        self.style("38;5;231;48;5;16", text)
    }

    fn style(&self, code: &str, text: &str) -> String {
        if self.styled { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_owned() }
    }
}
