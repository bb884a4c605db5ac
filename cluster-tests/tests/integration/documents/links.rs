//! Checks that each relative link points to an existing file and heading.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};

use super::ROOT;

/// Directories that contain no documents of this project.
const SKIPPED_DIRECTORIES: [&str; 3] = ["target", "node_modules", ".git"];

fn documents(directory: &Path, found: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory)? {
        let (path, name) = {
            let entry = entry?;
            (entry.path(), entry.file_name())
        };
        if path.is_dir() && !SKIPPED_DIRECTORIES.iter().any(|passed| name == *passed) {
            documents(&path, found)?;
        } else if path.extension().is_some_and(|extension| extension == "md") {
            found.push(path);
        }
    }
    Ok(())
}

/// Returns the lines outside code fences.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut inside = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        inside ^= is_fence;
        !inside && !is_fence
    })
}

/// Returns the anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|one| one.is_alphanumeric() || matches!(one, ' ' | '-' | '_'));
    kept.map(|one| if one == ' ' { '-' } else { one.to_ascii_lowercase() }).collect()
}

fn links(text: &str) -> impl Iterator<Item = &str> {
    let after = prose(text).flat_map(|line| line.split("](").skip(1));
    after.filter_map(|rest| Some(rest.split_once(')')?.0)).filter(|link| !link.contains("://"))
}

#[test]
fn relative_links_resolve() -> anyhow::Result<()> {
    let mut all = Vec::new();
    documents(Path::new(ROOT), &mut all)?;
    let mut followed = 0;
    let mut broken = Vec::new();
    for document in &all {
        for link in links(&fs::read_to_string(document)?) {
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let directory = document.parent().context("document path should have a parent directory")?;
            let target = if path.is_empty() { document.clone() } else { directory.join(path) };
            if !target.exists() {
                broken.push(format!("{}: {link}: no such file", document.display()));
            } else if !heading.is_empty() {
                let text = fs::read_to_string(&target)?;
                let mut headings = prose(&text).filter_map(|line| line.strip_prefix('#'));
                if !headings.any(|line| anchor(line.trim_start_matches('#')) == heading) {
                    broken.push(format!("{}: {link}: no such heading", document.display()));
                }
            }
            followed += 1;
        }
    }
    ensure!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
    ensure!(followed > 30, "only {followed} links were found in {} documents", all.len());
    Ok(())
}
