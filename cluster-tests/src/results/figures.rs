//! Updates `bench/results.md`, in which each measuring command has a section.

use std::{fs, io::ErrorKind, path::Path};

use anyhow::Context;

/// The text that precedes the first section.
const HEAD: &str = "\
# Raw results

This file is generated: each section is written by the command that it lists, which must be run as a
release build of a clean tree. [Figures](../../docs/figures.md) summarizes and explains the results.
";

/// Replaces the section of `page` that has this `heading`, or appends it.
pub fn write_section(page: &Path, heading: &str, text: &str) -> anyhow::Result<()> {
    let before = match fs::read_to_string(page) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", page.display())),
    };
    fs::write(page, with_section(&before, heading, text))
        .with_context(|| format!("cannot write {}", page.display()))
}

fn with_section(page: &str, heading: &str, text: &str) -> String {
    let mut sections: Vec<(&str, &str)> = sections(page).collect();
    match sections.iter_mut().find(|(other, _)| *other == heading) {
        Some(section) => section.1 = text,
        None => sections.push((heading, text)),
    }
    let sections = sections.into_iter().map(|(heading, text)| format!("\n## {heading}\n\n{}\n", text.trim()));
    HEAD.to_owned() + &sections.collect::<String>()
}

/// Returns the heading and body of each section, or nothing if `page` is not a results page.
fn sections(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let is_page = page.lines().next() == HEAD.lines().next();
    let sections = page.split("\n## ").skip(1).filter(move |_| is_page);
    sections.map(|section| section.split_once('\n').unwrap_or((section, "")))
}

/// Reads a section of the checked-in `bench/results.md`.
#[cfg(test)]
pub(crate) fn current_section(heading: &str) -> anyhow::Result<Option<String>> {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/bench/results.md"))?;
    Ok(sections(&page).find(|(other, _)| *other == heading).map(|(_, text)| text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writing_section_preserves_other_sections() {
        let first = with_section("", "Soak", "one\n\n### more\n");
        let both = with_section(&first, "Calls", "two");
        assert_eq!(both, format!("{HEAD}\n## Soak\n\none\n\n### more\n\n## Calls\n\ntwo\n"));
        let renewed = with_section(&both, "Soak", "three");
        assert_eq!(renewed, format!("{HEAD}\n## Soak\n\nthree\n\n## Calls\n\ntwo\n"));
    }

    #[test]
    fn file_with_unknown_header_is_replaced() {
        assert_eq!(
            with_section("# Old\n\n## Old\n\nfigures\n", "Soak", "one"),
            with_section("", "Soak", "one")
        );
    }
}
