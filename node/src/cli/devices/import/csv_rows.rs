//! Parses CSV as spreadsheets save it: with any common delimiter and line ending, with titles above
//! the header, and with empty rows and columns.

use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use csv::{ReaderBuilder, StringRecord};

use super::{LabelScope, Row, RowError, Rows, boolean};
use crate::cli::{
    devices::{
        cell,
        export::{LABEL_PREFIX, STATE_FIELDS},
    },
    format, spelling,
};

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
    /// All labels, as a list of `KEY=VALUE`.
    Labels,
    Label(String),
    /// A column without a title, which must be empty.
    Untitled,
    Ignored,
}

/// Parses the rows of `text`, skipping the columns named in `ignored`.
///
/// # Errors
/// Fails if the header is missing or invalid.
pub(super) fn parse(text: &str, ignored: &[String]) -> Result<Rows, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let with_header = |delimiter| {
        let mut records = records(&text, delimiter);
        let is_header =
            |record: &StringRecord| record.iter().any(|title| known(title) == Some(Column::DeviceId));
        let header = records.by_ref().take(HEADER_ROWS).find(|(_, record)| is_header(record))?;
        Some((header, records))
    };
    // A wrong delimiter finds the header only if it leaves the other columns joined together.
    let best = DELIMITERS.into_iter().filter_map(with_header).max_by_key(|((_, header), _)| header.len());
    let ((number, header), records) = best.ok_or("no header row with a `device_id` column was found")?;
    let columns = columns(&header, ignored).map_err(|problem| format!("row {number}: {problem}"))?;
    let scope = label_scope(&columns);
    let parse = |(number, record)| {
        let row = Row { number, label_scope: scope.clone(), ..Row::default() };
        fill(row, &columns, &record).map_err(|message| RowError { number, message })
    };
    Ok(records.filter(|(_, record)| !is_blank(record) && *record != header).map(parse).collect())
}

/// Iterates over the records with their row numbers. Lines must end with `\n`.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = (usize, StringRecord)> {
    let reader = ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    let mut number = 0;
    // Reading cannot fail, because the input is a string and records may have any length.
    reader.into_records().map_while(Result::ok).map(move |record| {
        // The reader skips empty lines, which a spreadsheet counts as rows.
        let start = record.position().map_or(0, |position| position.byte() as usize);
        number += 1 + text.bytes().skip(start).take_while(|byte| *byte == b'\n').count();
        (number, record)
    })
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
        "" => Column::Untitled,
        other if STATE_FIELDS.contains(&other) => Column::Ignored,
        _ => return None,
    })
}

fn columns(header: &StringRecord, ignored: &[String]) -> Result<Vec<Column>, String> {
    let ignored: HashSet<String> = ignored.iter().map(|title| normalised(title)).collect();
    let mut seen = HashSet::new();
    let column = |title: &str| {
        if ignored.contains(&normalised(title)) {
            return Ok(Column::Ignored);
        }
        let title = title.trim_matches(cell::is_padding);
        let Some(column) = known(title) else {
            let next = spelling::suggestion(title, ["groups", "enabled", "labels", "namespace"])
                .unwrap_or_else(|| {
                    format!(
                        "rename it to `{LABEL_PREFIX}{title}` to import it as a label, or use --ignore-column"
                    )
                });
            return Err(format!("the column `{title}` is unknown: {next}"));
        };
        if !matches!(column, Column::Untitled | Column::Ignored) && !seen.insert(column.clone()) {
            return Err(format!(
                "the column `{title}` repeats an earlier one: remove either, or use --ignore-column"
            ));
        }
        Ok(column)
    };
    header.iter().map(column).collect()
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
            Column::Groups => row.groups = Some(cell::read_list(&text)),
            Column::Enabled => row.enabled = boolean("enabled", &text)?,
            Column::Registered => row.registered = boolean("registered", &text)?,
            Column::Ignored => {}
            _ if text.is_empty() => {}
            Column::Namespace => row.namespace = Some(text),
            Column::Label(key) => add_label(&mut row, (key.clone(), text))?,
            Column::Labels => {
                for pair in cell::read_list(&text) {
                    let (key, value) =
                        format::key_value(&pair).map_err(|problem| format!("`labels`: {problem}"))?;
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
        parse(text, &["Notes".to_owned()]).unwrap().into_iter().map(describe).collect()
    }

    #[test]
    fn spreadsheet_dialects_give_the_same_row() {
        for (number, text) in [
            (2, "device_id,groups,enabled,label:site\npad,\"a,b\",false,hz1"),
            (3, "sep=;\r\nDevice ID;Group;Enabled;Label: site;\r\n pad ;a, b;FALSCH;hz1;\r\n;;;;\r\n"),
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
    fn invalid_header_is_rejected() {
        for (text, expected) in [
            ("pad,sign", "no header row"),
            ("id,gruops", "did you mean `groups`?"),
            ("id,Site", "`label:Site`"),
            ("id,device", "repeats"),
        ] {
            assert!(parse(text, &[]).unwrap_err().contains(expected), "{text}");
        }
    }
}
