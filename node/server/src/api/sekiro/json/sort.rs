//! Rewrites an object with sorted keys at all depths, as Sekiro does with the replies of its
//! WebSocket clients.
//!
//! Values are written to one buffer as they are read. When an object ends and its keys were out of
//! order, its members are rearranged in that buffer. Each byte therefore moves at most twice per
//! enclosing object, and only the members of objects that are still being read need extra memory.

use std::{borrow::Cow, ops::Range};

use super::{Reader, normalize, string, unquote};

/// Objects and lists nested deeper than this are copied unchanged, which bounds the recursion and
/// the copying.
const SORTED_DEPTH: usize = 32;
/// The maximum number of members tracked across all open objects, at 40 bytes each. An object that
/// would exceed this limit is not sorted.
pub(super) const SORTED_MEMBERS: usize = 100_000;

/// A change to the outermost object.
pub(in crate::api::sekiro) struct Edit<'a> {
    /// The name of a member to remove.
    pub(in crate::api::sekiro) remove: &'a str,
    /// The name and JSON value of a member to add or replace.
    pub(in crate::api::sekiro) set: (&'a str, &'a str),
}

/// Sorts and edits an object. If a key is repeated, its last value is kept. Returns `None` if
/// `text` is not an object.
pub(in crate::api::sekiro) fn sorted_object(text: &str, edit: &Edit<'_>) -> Option<String> {
    let reader = Reader::of_object(text)?;
    let output = String::with_capacity(text.len() + edit.set.0.len() + edit.set.1.len() + 8);
    let mut sorter = Sorter { reader, output, tracked: 0 };
    sorter.object(0, Some(edit));
    Some(sorter.output)
}

struct Sorter<'a> {
    reader: Reader<'a>,
    output: String,
    /// The number of members currently tracked across all open objects.
    tracked: usize,
}

/// A decoded key, and the byte range of its member including the trailing comma, relative to the
/// start of the object.
type Member<'a> = (Cow<'a, [u8]>, Range<usize>);

impl Sorter<'_> {
    fn value(&mut self, depth: usize) {
        match self.reader.next() {
            Some(b'{') if depth < SORTED_DEPTH => self.object(depth, None),
            Some(b'[') if depth < SORTED_DEPTH => self.list(depth),
            Some(b'"') => self.output.push_str(&normalize(self.reader.quoted())),
            _ => self.output.push_str(self.reader.value()),
        }
    }

    fn list(&mut self, depth: usize) {
        self.open('[');
        while !matches!(self.reader.next_item(), Some(b']') | None) {
            self.value(depth + 1);
            self.output.push(',');
        }
        self.close(']');
    }

    fn object(&mut self, depth: usize, edit: Option<&Edit<'_>>) {
        self.open('{');
        let start = self.output.len();
        let mut members: Vec<Member<'_>> = Vec::new();
        let mut is_sortable = true;
        while let Some(key) = self.reader.key() {
            let name = unquote(key);
            if edit.is_some_and(|edit| [edit.remove, edit.set.0].map(str::as_bytes).contains(&&*name)) {
                self.reader.value();
                continue;
            }
            let begin = self.output.len() - start;
            self.output.extend([&*normalize(key), ":"]);
            self.value(depth + 1);
            self.output.push(',');
            is_sortable &= self.tracked < SORTED_MEMBERS;
            if is_sortable {
                self.tracked += 1;
                members.push((name, begin..self.output.len() - start));
            }
        }
        self.tracked -= members.len();
        if let Some(&Edit { set: (name, value), .. }) = edit {
            let begin = self.output.len() - start;
            self.output.extend([string(name).as_str(), ":", value, ","]);
            members.push((name.as_bytes().into(), begin..self.output.len() - start));
        }
        if is_sortable {
            self.rearrange(start, members);
        }
        self.close('}');
    }

    /// Sorts the members in the output buffer, starting at the offset `start`.
    fn rearrange(&mut self, start: usize, mut members: Vec<Member<'_>>) {
        if members.is_sorted_by(|(one, _), (other, _)| one < other) {
            return;
        }
        // Keep the last of any duplicate keys. After reversing, the stable sort puts it first, and
        // `dedup_by` keeps the first.
        members.reverse();
        members.sort_by(|(one, _), (other, _)| one.cmp(other));
        members.dedup_by(|(one, _), (other, _)| one == other);
        let written = self.output.split_off(start);
        self.output.extend(members.into_iter().map(|(_, range)| &written[range]));
    }

    fn open(&mut self, bracket: char) {
        self.reader.at += 1;
        self.output.push(bracket);
    }

    fn close(&mut self, bracket: char) {
        self.reader.at += 1;
        if self.output.ends_with(',') {
            self.output.pop();
        }
        self.output.push(bracket);
    }
}
