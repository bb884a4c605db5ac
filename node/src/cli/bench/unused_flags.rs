//! Rejects flags that a load test would ignore, because the report would then not describe the load
//! that the user requested.
//!
//! clap cannot express these checks. Some depend on flag values or on the contents of files. Also,
//! clap skips a `requires` check when the required flag conflicts with a flag that is present.

use rollcall_load::{caller::Transport, device_group::DeviceGroup, run::Load};

use super::Bench;

impl Bench {
    /// Checks that every given flag has an effect. `has_payload` is whether the command line sets a
    /// payload.
    ///
    /// # Errors
    /// Names the first flag that has no effect, and the reason.
    pub(super) fn refuse_unused_flags(
        &self,
        load: Option<&Load>,
        devices: &[DeviceGroup],
        has_payload: bool,
    ) -> Result<(), String> {
        if self.replay.is_none() {
            refuse([("--speed", self.speed.is_some())], "without --replay")?;
        }
        if self.file.is_some() {
            refuse(self.devices.flags(), "with --file: describe simulated devices in its [[devices]]")?;
        } else if devices.is_empty() {
            refuse(self.devices.flags(), "without simulated devices: add --devices COUNT")?;
        }
        if devices.is_empty() && self.join.is_none() {
            let flags = [
                ("--device-addr", !self.device_addr.is_empty()),
                ("--device-prefix", self.device_prefix.is_some()),
            ];
            refuse(flags, "without simulated devices or --join")?;
        }
        let Some(load) = load else {
            return refuse(self.call_flags(has_payload), "because no calls are made");
        };
        if self.transport == Some(Transport::Http) {
            let reason = "with --transport http, where each call in flight has a connection: use --in-flight";
            refuse([("--connections", self.node_connections.is_some())], reason)?;
        }
        if load.calls.has_own_timeouts() {
            refuse(
                [("--timeout", self.timeout.is_some())],
                "because every call in the file has its own timeout",
            )?;
        }
        Ok(())
    }

    /// Returns the flags that apply only to calls, and whether each was given.
    fn call_flags(&self, has_payload: bool) -> [(&'static str, bool); 12] {
        [
            ("--rate", self.rate.is_some_and(|rate| rate > 0.0)),
            ("--payload-size", self.payload_size.is_some()),
            ("PAYLOAD", has_payload),
            ("--label", !self.payload.labels.is_empty()),
            ("--metadata", !self.payload.metadata.is_empty()),
            ("--content-type", !self.payload.content_type.is_empty()),
            ("--in-flight", self.in_flight.is_some()),
            ("--warm-up", self.warm_up.is_some()),
            ("--timeout", self.timeout.is_some()),
            ("--transport", self.transport.is_some()),
            ("--connections", self.node_connections.is_some()),
            ("--expect", !self.expect.is_empty()),
        ]
    }
}

fn refuse(flags: impl IntoIterator<Item = (&'static str, bool)>, reason: &str) -> Result<(), String> {
    match flags.into_iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => Err(format!("{flag} has no effect {reason}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        bench: Bench,
    }

    /// Returns the error for a command line. The placeholders `CALLS` and `DEVICES` stand for load
    /// files with one `[[calls]]` or `[[devices]]` entry.
    async fn error_of(line: &str) -> Option<String> {
        let directory = tempfile::tempdir().unwrap();
        let arguments = line.split(' ').map(|word| {
            let contents = match word {
                "CALLS" => "calls = [{ group = 'a', action = 'x', timeout = '1s' }]",
                "DEVICES" => "devices = [{ group = 'a', count = 1 }]",
                _ => return word.to_owned(),
            };
            let path = directory.path().join(word);
            fs::write(&path, contents).unwrap();
            path.display().to_string()
        });
        let line = Line::try_parse_from(
            ["bench", "--addr=127.0.0.1:1"].map(String::from).into_iter().chain(arguments),
        )
        .expect(line);
        line.bench.plan().await.err().map(|error| error.to_string())
    }

    #[tokio::test]
    async fn flags_without_effect_are_rejected() {
        for (line, flag) in [
            ("a x --speed 2", "--speed"),
            ("a x --devices 0 --service-time 5ms", "--service-time"),
            ("a x --device-addr http://127.0.0.1:1", "--device-addr"),
            ("a x --device-prefix b-", "--device-prefix"),
            ("a x --transport http --connections 4", "--connections"),
            ("a x hello --rate 0 --devices 1", "PAYLOAD"),
            ("a x --rate 0 --devices 1 --label a=b", "--label"),
            ("a x --rate 0 --devices 1 --transport unary", "--transport"),
            ("a x --rate 0 --devices 1 --expect failed<1", "--expect"),
            ("--file DEVICES --fail-percent 5", "--fail-percent"),
            ("--file DEVICES --rate 5", "--rate"),
            ("--file CALLS --timeout 5s", "--timeout"),
        ] {
            let error = error_of(line).await.expect(line);
            assert!(error.starts_with(&format!("{flag} has no effect")), "{line}: {error}");
        }
        assert!(error_of("a* x").await.unwrap().contains("is a pattern"));
    }

    #[tokio::test]
    async fn flags_with_an_effect_are_accepted() {
        for line in [
            "a x hello --transport stream --connections 4 --timeout 1s",
            "a x --join 2 --device-prefix b-",
            "a x --rate 0 --devices 1 --service-time 5ms --duration 1s",
            "--file DEVICES --device-prefix b-",
            "--file CALLS --rate 5",
        ] {
            assert_eq!(error_of(line).await, None, "{line}");
        }
    }
}
