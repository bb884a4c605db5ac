//! Reads a policy file from disk, and checks it without a cluster.

use std::{collections::HashSet, path::Path};

use rollcall_proto::api::GroupPolicy;
use rollcall_server::{
    api::grpc::parse_policy,
    calls::{
        InvalidField,
        policy::{check_new_rules, check_subject},
        validate,
    },
    policy_file,
};

/// The maximum file size: 10,000 policies of 16 KiB, plus an allowance for field names and escapes.
const FILE_BYTES: u64 = 1024 * 1024 * 1024;

/// Reads and parses a policy file. The error names the file.
pub(super) fn read_file(path: &Path) -> Result<Vec<GroupPolicy>, String> {
    let file = path.display();
    let text = rollcall_transport::read_text_up_to(path, FILE_BYTES)
        .map_err(|error| format!("cannot read {file}: {error}"))?;
    policy_file::read(&text).map_err(|problem| format!("{file}: {problem}"))
}

/// Returns the file's warnings, or its first error.
///
/// An unusual namespace or group is only a warning, because a cluster accepts it if a device has it.
pub(super) fn check_file(path: &Path) -> Result<Vec<String>, String> {
    let mut groups = HashSet::new();
    let mut warnings = Vec::new();
    for (index, policy) in read_file(path)?.iter().enumerate() {
        let describe = |invalid: InvalidField| {
            format!("{}: {}", path.display(), invalid.within(&format!("policies[{index}]")))
        };
        parse_policy(policy).map_err(describe)?;
        if !groups.insert((validate::namespace(&policy.namespace).to_owned(), policy.group.clone())) {
            let group = policy_file::write_group(&policy.group);
            return Err(describe(InvalidField::new("group", format!("`{group}` appears more than once"))));
        }
        check_new_rules(&policy.rules, &[], |_| false).map_err(describe)?;
        for (field, name) in [("namespace", &policy.namespace), ("group", &policy.group)] {
            warnings.extend(check_subject(field, name, || false).err().map(describe));
        }
    }
    Ok(warnings)
}
