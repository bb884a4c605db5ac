//! Maps each close code to the behaviour of the agent and of the node. A test checks this mapping
//! against the table in `docs/devices/protocol.md`.

use crate::messages::CloseCode;

/// How an agent reconnects after its attach was refused or its session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reconnect {
    /// Retry with backoff, starting with the last node that worked.
    Retry,
    /// Retry with backoff, starting with a different node.
    Elsewhere,
    /// Retry at increasingly long intervals. An operator has to fix something first, which may
    /// happen at any time.
    Slowly,
    /// Retry after a minute, because another process is using the device's id.
    AfterMinute,
    /// Do not retry. The agent or its configuration must be fixed first.
    Never,
}

impl From<CloseCode> for Reconnect {
    fn from(code: CloseCode) -> Self {
        match code {
            CloseCode::Unspecified
            | CloseCode::Heartbeat
            | CloseCode::Overloaded
            | CloseCode::Disconnected
            | CloseCode::TooLarge
            | CloseCode::TooSlow => Self::Retry,
            CloseCode::GoingAway | CloseCode::Unavailable => Self::Elsewhere,
            CloseCode::Unauthenticated | CloseCode::Forbidden => Self::Slowly,
            CloseCode::Superseded => Self::AfterMinute,
            CloseCode::ProtocolError | CloseCode::Version | CloseCode::Invalid => Self::Never,
        }
    }
}

/// What a node does with a device's calls in flight when its session ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallsAfterClose {
    /// The calls wait for the device to resume.
    Wait,
    /// The calls fail, because the device will not resume them.
    End,
}

impl From<CloseCode> for CallsAfterClose {
    fn from(code: CloseCode) -> Self {
        match code {
            CloseCode::Unspecified
            | CloseCode::GoingAway
            | CloseCode::Heartbeat
            | CloseCode::Unavailable
            | CloseCode::Overloaded
            | CloseCode::TooLarge
            | CloseCode::TooSlow => Self::Wait,
            CloseCode::Superseded
            | CloseCode::ProtocolError
            | CloseCode::Version
            | CloseCode::Invalid
            | CloseCode::Unauthenticated
            | CloseCode::Forbidden
            | CloseCode::Disconnected => Self::End,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROTOCOL: &str = include_str!("../../../docs/devices/protocol.md");

    /// Converts the wording of a row in the document's table to a `Reconnect`.
    fn reconnect(what: &str, how: &str) -> Reconnect {
        match (what, how) {
            ("reconnect", how) if how.starts_with("slowly") => Reconnect::Slowly,
            ("**do not**", how) if how.starts_with("not for a minute") => Reconnect::AfterMinute,
            ("**do not**", how) if how.starts_with("stop: ") => Reconnect::Never,
            ("resume" | "reconnect", how) if how.starts_with("on another ") => Reconnect::Elsewhere,
            ("resume" | "reconnect", how)
                if how.starts_with("with back-off") || how.starts_with("come back") =>
            {
                Reconnect::Retry
            }
            other => panic!("no rule for {other:?}"),
        }
    }

    #[test]
    fn close_code_handling_matches_protocol_document() {
        let mut rows = 0;
        for row in PROTOCOL.lines().skip_while(|line| !line.starts_with("| code |")).skip(2) {
            let cells: Vec<&str> = row.trim_matches('|').split(" | ").map(str::trim).collect();
            let [code, _, what, how] = cells[..] else { break };
            let name = format!("CLOSE_CODE_{}", code.trim_matches('`'));
            let code = CloseCode::from_str_name(&name).unwrap_or_else(|| panic!("unknown close code {name}"));
            assert_eq!(Reconnect::from(code), reconnect(what, how), "{name}");
            assert_eq!(CallsAfterClose::from(code) == CallsAfterClose::Wait, what == "resume", "{name}");
            rows += 1;
        }
        let codes = (0..).map_while(|number| CloseCode::try_from(number).ok()).count();
        assert_eq!(rows, codes, "every close code should have a row in the table");
    }
}
