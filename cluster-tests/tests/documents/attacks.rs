//! Checks that every test named in `cluster-tests/ATTACKS.md` exists, and that the document lists
//! every attack test.

use std::{collections::BTreeSet, fs};

use anyhow::{Context, ensure};

use super::ROOT;

/// Files that contain only attack tests.
const ATTACKS: [&str; 3] = ["attacks", "resource_limits", "oversized"];

/// Returns the tests in an integration test file, in the table's format `FILE::TEST`.
fn tests_in(file: &str) -> anyhow::Result<Vec<String>> {
    let stories = format!("{ROOT}/cluster-tests/tests/integration");
    let folders = fs::read_dir(&stories)?.filter_map(Result::ok);
    let text = folders.map(|folder| folder.path().join(file).with_extension("rs"));
    let text = text.filter_map(|path| fs::read_to_string(path).ok()).next();
    let text = text.with_context(|| format!("no folder of {stories} has {file}.rs"))?;
    let after_attributes = text.split("#[tokio::test").skip(1);
    let names = after_attributes.filter_map(|rest| rest.split_once("async fn ")?.1.split_once('('));
    Ok(names.map(|(name, _)| format!("{file}::{name}")).collect())
}

/// Returns the test names in the last column of the table.
fn named() -> anyhow::Result<BTreeSet<String>> {
    let text = fs::read_to_string(format!("{ROOT}/cluster-tests/ATTACKS.md"))?;
    let (_, after) = text.split_once("<!-- attacks: begin -->\n").context("no table of attacks begins")?;
    let (table, _) = after.split_once("<!-- attacks: end -->").context("the table of attacks has no end")?;
    let mut named = BTreeSet::new();
    for row in table.lines().skip(2) {
        let last = row.trim_end_matches('|').rsplit_once('|').with_context(|| format!("no table: {row}"))?.1;
        let tests: Vec<_> = last.split('`').skip(1).step_by(2).map(str::to_owned).collect();
        ensure!(!tests.is_empty(), "nobody tries this: {row}");
        named.extend(tests);
    }
    Ok(named)
}

#[test]
fn each_attack_of_the_table_is_tried_by_a_test_that_exists() -> anyhow::Result<()> {
    let named = named()?;
    for test in &named {
        let (file, _) = test.split_once("::").with_context(|| format!("`{test}` is no FILE::TEST"))?;
        ensure!(tests_in(file)?.contains(test), "there is no test {test}");
    }
    for file in ATTACKS {
        for test in tests_in(file)? {
            ensure!(named.contains(&test), "{test} is not in the table of ATTACKS.md");
        }
    }
    Ok(())
}
