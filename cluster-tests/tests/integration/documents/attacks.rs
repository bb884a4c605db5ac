//! Checks that every test named in `cluster-tests/ATTACKS.md` exists, and that the document lists
//! every attack test.

use std::{collections::BTreeSet, fs};

use anyhow::{Context, ensure};

use super::ROOT;

/// Files that contain only attack tests.
const ATTACKS: [&str; 3] = ["attacks", "resource_limits", "oversized"];

/// Returns the tests in an integration test file, in the table's format `FILE::TEST`.
fn tests_in(file: &str) -> anyhow::Result<Vec<String>> {
    let tests_dir = format!("{ROOT}/cluster-tests/tests/integration");
    let directories = fs::read_dir(&tests_dir)?.filter_map(Result::ok);
    let text = directories.map(|directory| directory.path().join(file).with_extension("rs"));
    let text = text.filter_map(|path| fs::read_to_string(path).ok()).next();
    let text = text.with_context(|| format!("{file}.rs not found in any subdirectory of {tests_dir}"))?;
    let after_attributes = text.split("#[tokio::test").skip(1);
    let names = after_attributes.filter_map(|rest| rest.split_once("async fn ")?.1.split_once('('));
    Ok(names.map(|(name, _)| format!("{file}::{name}")).collect())
}

/// Returns the test names in the last column of the table.
fn named() -> anyhow::Result<BTreeSet<String>> {
    let text = fs::read_to_string(format!("{ROOT}/cluster-tests/ATTACKS.md"))?;
    let (_, after) =
        text.split_once("<!-- attacks: begin -->\n").context("ATTACKS.md has no begin marker")?;
    let (table, _) = after.split_once("<!-- attacks: end -->").context("ATTACKS.md has no end marker")?;
    let mut named = BTreeSet::new();
    for row in table.lines().skip(2) {
        let last = row
            .trim_end_matches('|')
            .rsplit_once('|')
            .with_context(|| format!("malformed table row: {row}"))?
            .1;
        let tests: Vec<_> = last.split('`').skip(1).step_by(2).map(str::to_owned).collect();
        ensure!(!tests.is_empty(), "table row names no test: {row}");
        named.extend(tests);
    }
    Ok(named)
}

#[test]
fn attack_table_matches_existing_tests() -> anyhow::Result<()> {
    let named = named()?;
    for test in &named {
        let (file, _) =
            test.split_once("::").with_context(|| format!("`{test}` is not in the format FILE::TEST"))?;
        ensure!(tests_in(file)?.contains(test), "test {test} does not exist");
    }
    for file in ATTACKS {
        for test in tests_in(file)? {
            ensure!(named.contains(&test), "{test} is not in the table of ATTACKS.md");
        }
    }
    Ok(())
}
