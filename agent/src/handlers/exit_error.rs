//! Builds the error of a program that has failed, from the end of its output.

use rollcall_session::{ERROR_KEY, REJECTED_KEY, marked_error};

use crate::{call::HandlerError, limits::STDERR_TAIL_BYTES};

/// Returns `summary` followed by the last `output` and `errors`. Lines in them can name the error or reject the
/// call, unless the program may merely have repeated its `payload`.
pub(super) fn exit_error(summary: String, payload: &[u8], output: &[u8], errors: &[u8]) -> HandlerError {
    let output = &output[output.len().saturating_sub(STDERR_TAIL_BYTES.saturating_sub(errors.len()))..];
    let [output, errors] = [output, errors].map(String::from_utf8_lossy);
    let is_in_payload = |key: &str| payload.windows(key.len()).any(|it| it == key.as_bytes());
    let mut keys = vec![ERROR_KEY, REJECTED_KEY];
    keys.retain(|key| (output.contains(key) || errors.contains(key)) && !is_in_payload(key));
    let is_mark = |line: &&str| keys.contains(&key_and_value(line).0);
    let (marks, lines): (Vec<_>, Vec<_>) =
        output.trim_end().lines().chain(errors.trim_end().lines()).partition(is_mark);
    let message = if lines.is_empty() { summary } else { format!("{summary}: {}", lines.join("\n")) };
    let value =
        |key: &str| marks.iter().map(|line| key_and_value(line)).rfind(|it| it.0 == key).map(|it| it.1);
    HandlerError(marked_error(message, value))
}

fn key_and_value(line: &str) -> (&str, &str) {
    line.split_once(':').unwrap_or((line, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_count_in_both_outputs_but_not_as_an_echo_of_the_payload() {
        for (payload, output, errors, expected) in [
            ("", "report\n", "", ("failed: report", "", false)),
            ("", "", "+ echo\nrollcall-error: JAM\n+ exit 1\n", ("failed: + echo\n+ exit 1", "JAM", false)),
            ("", "rollcall-rejected: SIZE\r\n", "", ("failed", "SIZE", true)),
            ("", "", "rollcall-rejected", ("failed", "", true)),
            ("a\nrollcall-rejected", "", "rollcall-rejected", ("failed: rollcall-rejected", "", false)),
        ] {
            let error =
                exit_error("failed".into(), payload.as_bytes(), output.as_bytes(), errors.as_bytes()).0;
            assert_eq!((error.message.as_str(), error.code.as_str(), error.rejected), expected);
        }
    }
}
