//! Generates a constant for the number of every message field, for the hand-written codecs.

use std::fmt::{self, Write};

use heck::{ToShoutySnakeCase, ToSnakeCase};
use prost_types::FileDescriptorSet;

/// The packages that have hand-written codecs, and their module names.
const PACKAGES: [(&str, &str); 3] =
    [("rollcall.v1", "api"), ("rollcall.device.v1", "device"), ("rollcall.peer.v1", "peer")];

/// Returns Rust source with a module per package and message: `api::invoke_request::PAYLOAD`.
/// `UNKNOWN_FIELDS` is the range of numbers that a newer version of the message may use.
pub(crate) fn generate(descriptors: &FileDescriptorSet) -> Result<String, fmt::Error> {
    let mut source = String::new();
    for (package, module) in PACKAGES {
        writeln!(source, "pub mod {module} {{")?;
        let files = descriptors.file.iter().filter(|file| file.package() == package);
        for message in files.flat_map(|file| &file.message_type) {
            writeln!(source, "    pub mod r#{} {{", message.name().to_snake_case())?;
            for field in &message.field {
                let name = field.name().to_shouty_snake_case();
                writeln!(source, "        pub const {name}: u32 = {};", field.number())?;
            }
            let last = message.field.iter().map(|field| field.number()).max().unwrap_or_default();
            writeln!(
                source,
                "        pub const UNKNOWN_FIELDS: std::ops::Range<u32> = {}..1 << 29;",
                last + 1
            )?;
            writeln!(source, "    }}")?;
        }
        writeln!(source, "}}")?;
    }
    Ok(source)
}
