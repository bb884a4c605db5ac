//! The table of close codes: what each end does when a session or a connection ends with one. `docs/devices/protocol.md` has the same
//! table for people.

use crate::messages::CloseCode;

/// What a device does after a refusal or an end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reconnect {
    /// Try again with back-off, the last good node first.
    Retry,
    /// Try again with back-off, another node first.
    Elsewhere,
    /// Try again, ever more seldom: people have to change something first, and may do so at any time.
    Slowly,
    /// Wait for a minute, then try again: another process has the device.
    AfterMinute,
    /// Stop: the agent or its configuration must be changed first.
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

/// What a node does with the calls that a device has when its session ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallsAfterClose {
    /// They wait for the device's return.
    Wait,
    /// They end: the device will not come back to them.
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

    /// What the document's words mean for a device.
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
    fn both_ends_do_what_the_documents_table_says() {
        let mut rows = 0;
        for row in PROTOCOL.lines().skip_while(|line| !line.starts_with("| code |")).skip(2) {
            let cells: Vec<&str> = row.trim_matches('|').split(" | ").map(str::trim).collect();
            let [code, _, what, how] = cells[..] else { break };
            let name = format!("CLOSE_CODE_{}", code.trim_matches('`'));
            let code = CloseCode::from_str_name(&name).unwrap_or_else(|| panic!("no code {name}"));
            assert_eq!(Reconnect::from(code), reconnect(what, how), "{name}");
            assert_eq!(CallsAfterClose::from(code) == CallsAfterClose::Wait, what == "resume", "{name}");
            rows += 1;
        }
        let codes = (0..).map_while(|number| CloseCode::try_from(number).ok()).count();
        assert_eq!(rows, codes, "each code has a row");
    }
}
