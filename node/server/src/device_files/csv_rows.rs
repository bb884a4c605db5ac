//! Parses CSV as spreadsheets save it: with any common delimiter and line ending, with titles above
//! the header, and with empty rows and columns.

use std::{
    collections::{BTreeSet, HashSet},
    iter,
    sync::Arc,
};

use csv::{ReaderBuilder, StringRecord};

use super::{
    LabelScope, Row, RowError, Rows, boolean, cell, check_ignored,
    export::{LABEL_PREFIX, STATE_FIELDS},
    exported::{EXPORTED, Exported},
    first_of, list,
};
use crate::{limits::IMPORT_COLUMNS, spelling};

const DELIMITERS: [u8; 4] = [b'|', b'\t', b';', b','];
/// The number of rows that are searched for the header.
const HEADER_ROWS: usize = 50;

/// The meaning of a column.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Column {
    DeviceId,
    Namespace,
    Groups,
    Enabled,
    Registered,
    Exported,
    /// All labels, as a list of `KEY=VALUE`.
    Labels,
    Label(String),
    /// A column without a title, which must be empty.
    Untitled,
    Ignored,
}

/// Parses up to `limit` rows of `text`. Skips the columns named in `ignored`, and unknown ones with a note.
///
/// # Errors
/// Fails if the header is missing or invalid.
pub(super) fn parse(
    text: &str,
    ignored: &[String],
    limit: usize,
    notes: &mut Vec<String>,
) -> Result<Rows, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let with_header = |delimiter| {
        let mut records = records(&text, delimiter);
        let is_header =
            |record: &StringRecord| record.iter().any(|title| known(title) == Some(Column::DeviceId));
        let header = records.by_ref().take(HEADER_ROWS).find(|record| is_header(&record.cells))?;
        Some((header, records))
    };
    // A wrong delimiter finds the header only if it leaves the other columns joined together.
    let best = DELIMITERS.into_iter().filter_map(with_header).max_by_key(|(header, _)| header.cells.len());
    let (header, records) = best.ok_or("no header row with a `device_id` column was found")?;
    if header.cells.len() > IMPORT_COLUMNS {
        return Err(format!("the file has more than {IMPORT_COLUMNS} columns"));
    }
    let titles: HashSet<String> = header.cells.iter().map(normalised).collect();
    check_ignored(ignored, |name| titles.contains(&normalised(name)))?;
    let columns = header.quotes.and_then(|()| columns(&header.cells, ignored, notes));
    let columns = columns.map_err(|problem| format!("row {}: {problem}", header.number))?;
    let scope = label_scope(&columns);
    let parse = |Record { number, cells, quotes }| {
        let row = Row { number, label_scope: scope.clone(), ..Row::default() };
        quotes.and_then(|()| fill(row, &columns, &cells)).map_err(|message| RowError { number, message })
    };
    Ok(records
        .filter(|record| !is_blank(&record.cells) && record.cells != header.cells)
        .take(limit)
        .map(parse)
        .collect())
}

/// A row of the file.
struct Record {
    number: usize,
    cells: StringRecord,
    /// The result of [`check_quotes`].
    quotes: Result<(), String>,
}

/// Iterates over the records. Lines must end with `\n`.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = Record> {
    let mut reader = ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    let mut number = 0;
    iter::from_fn(move || {
        let start = reader.position().byte() as usize;
        let mut cells = StringRecord::new();
        // Reading cannot fail, because the input is a string and records may have any length.
        reader.read_record(&mut cells).ok().filter(|found| *found)?;
        let source = text.as_bytes().get(start..reader.position().byte() as usize)?;
        // The reader skips empty lines, which a spreadsheet counts as rows.
        number += 1 + source.iter().take_while(|byte| **byte == b'\n').count();
        Some(Record { number, cells, quotes: check_quotes(source, delimiter) })
    })
}

/// Rejects the quotes in a record's `source` that the reader tolerates. It would add the following
/// rows to a cell whose quote is not closed, and keep a quote that follows a space as text.
fn check_quotes(source: &[u8], delimiter: u8) -> Result<(), String> {
    enum State {
        CellStart,
        Padding,
        Text,
        Quoted,
        AfterQuote,
        AfterCell,
    }
    const UNCLOSED: &str =
        "a quote is not closed at the end of its cell: close it, and double any quote in the cell";
    let mut state = State::CellStart;
    for &byte in source {
        state = match (state, byte) {
            (State::Quoted, b'"') => State::AfterQuote,
            (State::Quoted, _) | (State::CellStart | State::AfterQuote, b'"') => State::Quoted,
            _ if byte == delimiter || byte == b'\n' => State::CellStart,
            (State::AfterQuote | State::AfterCell, b' ') => State::AfterCell,
            (State::AfterQuote | State::AfterCell, _) => return Err(UNCLOSED.to_owned()),
            (State::Padding, b'"') => return Err("a quoted cell must not begin with a space".to_owned()),
            (State::CellStart | State::Padding, b' ') => State::Padding,
            _ => State::Text,
        };
    }
    if matches!(state, State::Quoted) { Err(UNCLOSED.to_owned()) } else { Ok(()) }
}

fn is_blank(record: &StringRecord) -> bool {
    record.iter().all(|field| field.chars().all(cell::is_padding))
}

/// Normalises a title, so that `Device ID` means `device_id`.
fn normalised(title: &str) -> String {
    title.trim_matches(cell::is_padding).to_lowercase().replace(|c| c == '-' || cell::is_padding(c), "_")
}

fn known(title: &str) -> Option<Column> {
    let text = cell::read(title);
    if let Some((prefix, key)) = text.split_at_checked(LABEL_PREFIX.len())
        && prefix.eq_ignore_ascii_case(LABEL_PREFIX)
    {
        return Some(Column::Label(key.trim_matches(cell::is_padding).to_owned()));
    }
    Some(match normalised(&text).as_str() {
        "device_id" | "deviceid" | "device" | "id" => Column::DeviceId,
        "namespace" => Column::Namespace,
        "groups" | "group" => Column::Groups,
        "enabled" => Column::Enabled,
        "registered" => Column::Registered,
        "labels" => Column::Labels,
        EXPORTED => Column::Exported,
        "" => Column::Untitled,
        other if STATE_FIELDS.contains(&other) => Column::Ignored,
        _ => return None,
    })
}

fn columns(
    header: &StringRecord,
    ignored: &[String],
    notes: &mut Vec<String>,
) -> Result<Vec<Column>, String> {
    let ignored: HashSet<String> = ignored.iter().map(|title| normalised(title)).collect();
    let mut seen = HashSet::new();
    let mut extra = Vec::new();
    // Beside `device_id`, a column such as `ID` is the user's own.
    let has_full_title =
        !ignored.contains("device_id") && header.iter().any(|title| normalised(title) == "device_id");
    let is_extra_id = |title: &str| has_full_title && matches!(normalised(title).as_str(), "id" | "device");
    let column = |title: &str| {
        if ignored.contains(&normalised(title)) {
            return Ok(Column::Ignored);
        }
        let title = title.trim_matches(cell::is_padding);
        let Some(column) = known(title).filter(|_| !is_extra_id(title)) else {
            let meant =
                match title.split_inclusive([':', '.', '_', '=']).next().filter(|start| *start != title) {
                    Some(prefix) => spelling::suggestion(prefix, [LABEL_PREFIX]),
                    None => spelling::suggestion(title, ["groups", "enabled", "labels", "namespace"]),
                };
            if let Some(meant) = meant {
                return Err(format!("the column `{title}` is unknown: {meant} If not, use --ignore-column"));
            }
            extra.push(format!("`{title}`"));
            return Ok(Column::Ignored);
        };
        // Keys are case-sensitive, and a capital in the prefix shows that the title was restyled.
        if let Column::Label(key) = &column
            && !title.starts_with(LABEL_PREFIX)
            && *key != key.to_lowercase()
        {
            return Err(format!(
                "the column `{title}` has capitals, but label keys are case-sensitive: rename it to \
                 `{LABEL_PREFIX}{}`, or to `{LABEL_PREFIX}{key}` to keep them",
                key.to_lowercase()
            ));
        }
        if !matches!(column, Column::Untitled | Column::Ignored) && !seen.insert(column.clone()) {
            return Err(format!(
                "the column `{title}` repeats an earlier one: remove either, or use --ignore-column"
            ));
        }
        Ok(column)
    };
    let columns = header.iter().map(column).collect();
    if !extra.is_empty() {
        notes.push(format!("ignored columns: {}; a label's title is `{LABEL_PREFIX}KEY`", first_of(&extra)));
    }
    columns
}

fn label_scope(columns: &[Column]) -> LabelScope {
    let mut keys = BTreeSet::new();
    for column in columns {
        match column {
            Column::Labels => return LabelScope::All,
            Column::Label(key) => drop(keys.insert(key.clone())),
            _ => {}
        }
    }
    LabelScope::Columns(Arc::new(keys))
}

/// Fills `row` with the cells of `record`.
fn fill(mut row: Row, columns: &[Column], record: &StringRecord) -> Result<Row, String> {
    // Empty cells remove groups and labels, so a row that was cut off must not pass for one with
    // empty cells.
    let expected = columns.iter().rposition(|column| *column != Column::Untitled).map_or(0, |last| last + 1);
    if record.len() < expected {
        return Err(format!(
            "the row has {} of the header's {expected} cells: check its delimiters and quotes",
            record.len()
        ));
    }
    for (index, field) in record.iter().enumerate() {
        let text = cell::read(field);
        match columns.get(index).unwrap_or(&Column::Untitled) {
            Column::DeviceId => row.device_id = text,
            Column::Groups => row.groups = Some(list("groups", &text)?),
            Column::Enabled => row.enabled = boolean("enabled", &text)?,
            Column::Registered => row.registered = boolean("registered", &text)?,
            Column::Ignored => {}
            _ if text.is_empty() => {}
            Column::Exported => row.exported = Some(Exported::decode(&text)?),
            Column::Namespace => row.namespace = Some(text),
            Column::Label(key) => add_label(&mut row, (key.clone(), text))?,
            Column::Labels => {
                for pair in list("labels", &text)? {
                    let (key, value) = pair
                        .split_once('=')
                        .filter(|(key, _)| !key.is_empty())
                        .ok_or_else(|| format!("`labels`: expected KEY=VALUE, got `{pair}`"))?;
                    if value.split_whitespace().skip(1).any(|word| word.contains('=')) {
                        return Err(format!(
                            "`labels`: `{pair}` looks like several labels: separate them with `;`"
                        ));
                    }
                    add_label(&mut row, (key.trim().to_owned(), value.trim().to_owned()))?;
                }
            }
            Column::Untitled => {
                return Err(format!(
                    "`{text}` is in column {}, which has no title: a cell that contains the delimiter needs quotes",
                    index + 1
                ));
            }
        }
    }
    Ok(row)
}

fn add_label(row: &mut Row, (key, value): (String, String)) -> Result<(), String> {
    match row.labels.insert(key.clone(), value) {
        Some(_) => Err(format!("the label `{key}` is given twice")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each row as its number followed by its values or its error.
    fn parsed(text: &str) -> Vec<String> {
        let describe = |row: Result<Row, RowError>| match row {
            Ok(Row { number, device_id, groups, enabled, labels, .. }) => {
                format!("{number} {device_id} {:?} {enabled:?} {labels:?}", groups.unwrap_or_default())
            }
            Err(RowError { number, message }) => format!("{number} {message}"),
        };
        let ignored = Vec::from_iter(text.contains("notes").then(|| "Notes".to_owned()));
        parse(text, &ignored, 9, &mut Vec::new()).unwrap().into_iter().map(describe).collect()
    }

    #[test]
    fn spreadsheet_dialects_give_the_same_row() {
        for (number, text) in [
            (2, "device_id,groups,enabled,label:site\npad,\"a,b\",false,hz1"),
            (3, "sep=;\r\nDevice ID;Group;Enabled;Label: site;\r\n pad ;a, b;FALSCH;hz1;\r\n;;;;\r\n"),
            (2, "ID;Owner;device_id;groups;enabled;label:site\n7;IT;pad;a,b;ONWAAR;hz1"),
            (5, "Fleet, 2026\r\r\tid\tgroups\tenabled\tlabels\r\r\tpad\ta;b\tNo\tsite=hz1\r"),
            (3, "notes,id,groups,enabled,labels,health\n,,,,,\n\"x\ny\",pad,\"a\nb\",0,site = hz1,ready"),
        ] {
            assert_eq!(
                parsed(text),
                [format!(r#"{number} pad ["a", "b"] Some(false) {{"site": "hz1"}}"#)],
                "{text}"
            );
        }
    }

    #[test]
    fn each_invalid_row_is_reported_with_its_number() {
        let found = parsed("id,enabled,notes\na,maybe,\"two\nlines\"\n\nb,true,x,y\nc\n");
        let expected = ["2 `enabled` must be true or false", "4 `y` is in column 4", "5 the row has 1 of"];
        assert!(
            found.len() == 3 && found.iter().zip(expected).all(|(it, start)| it.starts_with(start)),
            "{found:?}"
        );
    }

    #[test]
    fn cell_that_would_be_misread_is_an_error() {
        for (rows, expected) in [
            ("a,,\"site=1\nb,,\nc,,\n", "2 a quote is not closed"),
            ("a,\"sign,\nb,\"print\",\n", "2 a quote is not closed"),
            ("a, \"sign\",", "2 a quoted cell must not"),
            ("a,\"['x', 'y']\",", "2 `groups` is"),
            ("a,,site=1 floor=2", "2 `labels`: `site=1 floor=2` looks like"),
            ("5\" pad,\"a\"\"b\" ,", r#"2 5" pad ["a\"b"]"#),
        ] {
            let found = parsed(&format!("id,groups,labels\n{rows}"));
            assert!(found[0].starts_with(expected), "{found:?}");
        }
    }

    #[test]
    fn invalid_header_is_rejected() {
        for (text, expected) in [
            ("pad,sign", "no header row"),
            ("id,gruops", "did you mean `groups`?"),
            ("id,lable:site", "did you mean `label:`?"),
            ("id,device", "repeats"),
            ("ID,LABEL:SITE", "rename it to `label:site`"),
            ("id,\"label:a\npad,1", "not closed"),
        ] {
            assert!(parse(text, &[], 9, &mut Vec::new()).unwrap_err().contains(expected), "{text}");
        }
    }
}
