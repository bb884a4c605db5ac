//! Parses the code blocks of a document. The line before a block may be a marker that tells the
//! tests what to do with it: `<!-- run: HOW -->` or `<!-- not run: WHY -->`. The lines above a
//! `run` marker may be [`directives`].

use anyhow::Context;

use super::directives;

/// A code block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Block {
    /// The document and line of the block.
    pub(crate) place: String,
    /// The info string of the opening fence.
    pub(crate) language: String,
    pub(crate) marker: Marker,
    pub(crate) text: String,
}

/// The marker of a block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Marker {
    /// `run: HOW`.
    Run(String),
    /// `not run: WHY`.
    Left(String),
    /// The block has no marker.
    Missing,
}

impl Marker {
    fn parse(line: &str) -> Self {
        let Some(comment) = comment(line) else {
            return Self::Missing;
        };
        match comment.split_once("run: ") {
            Some(("", how)) => Self::Run(how.to_owned()),
            Some(("not ", why)) => Self::Left(why.to_owned()),
            _ => Self::Missing,
        }
    }
}

fn comment(line: &str) -> Option<&str> {
    line.trim().strip_prefix("<!-- ")?.strip_suffix(" -->")
}

/// Returns the code blocks in `text`. An indented code block without a fence is treated as a shell
/// block that has no marker.
pub(crate) fn blocks(document: &str, text: &str) -> anyhow::Result<Vec<Block>> {
    let mut comments = Vec::new();
    let mut found = Vec::new();
    let (mut before, mut lines) = ("", (1..).zip(text.lines()));
    while let Some((number, line)) = lines.next() {
        if let Some((indent, language)) =
            line.split_once("```").filter(|(indent, _)| indent.trim().is_empty())
        {
            // Remove the fence's indentation from the lines of the block.
            let inside =
                lines.by_ref().map(|(_, line)| line).take_while(|line| !line.trim_start().starts_with("```"));
            let mut block = Block {
                place: format!("{document}:{number}"),
                language: language.to_owned(),
                marker: Marker::parse(before),
                text: inside.map(|line| format!("{}\n", line.strip_prefix(indent).unwrap_or(line))).collect(),
            };
            if let Marker::Run(_) = block.marker {
                // The last comment is the marker.
                comments.pop();
                for comment in comments.drain(..) {
                    block.text =
                        directives::apply(comment, &block.text).with_context(|| block.place.clone())?;
                }
            }
            found.push(block);
        } else if let Some(indented) = line.strip_prefix("    ").filter(|_| before.trim().is_empty()) {
            found.push(Block {
                place: format!("{document}:{number}"),
                language: "sh".to_owned(),
                marker: Marker::Missing,
                text: format!("{indented}\n"),
            });
        }
        match comment(line) {
            Some(comment) => comments.push(comment),
            None => comments.clear(),
        }
        before = line;
    }
    Ok(found)
}

#[test]
fn marker_applies_to_next_block() {
    let text = "a\n```sh\none\n```\n\n    set off\n<!-- after: end -->\n  <!-- run: sh -->\n  ```sh\n  two\n    three\n  ```\n\
                <!-- not run: it takes days -->\n```sh\nfour\n```\n";
    let found = blocks("d", text).expect("the document is valid");
    let markers: Vec<_> = found.iter().map(|block| &block.marker).collect();
    let marked = [&Marker::Run("sh".into()), &Marker::Left("it takes days".into())];
    assert_eq!(markers, [&[&Marker::Missing; 2][..], &marked].concat());
    assert_eq!((found[2].text.as_str(), found[2].place.as_str()), ("two\n  three\nend\n", "d:9"));
}
