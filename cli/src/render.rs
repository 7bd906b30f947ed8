//! Turns results into text: JSON documents, tables, and lists of fields.
//!
//! Invariants: text from users or from the cluster cannot move a terminal's cursor or forge a
//! line; the output does not depend on the terminal, so scripts see what people see.

use std::fmt::Write as _;

use comfy_table::{CellAlignment, ColumnConstraint, Table, Width, presets};
use hedgerow_admin::SCHEMA_VERSION;
use hedgerow_env::ByteCount;
use serde::Serialize;
use serde_json::Value;

/// Control characters, line separators, and the marks that reorder bidirectional text.
fn is_unsafe(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// `text` with the characters that a terminal would act on written as escapes.
pub(crate) fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match is_unsafe(c) {
            true => shown.extend(c.escape_default()),
            false => shown.push(c),
        }
    }
    shown
}

/// One line of JSON: the keys of `body`, which must be an object, and `schema_version`.
pub(crate) fn json(body: &impl Serialize) -> String {
    let mut document = serde_json::to_value(body).expect("results have only string keys");
    document["schema_version"] = SCHEMA_VERSION.into();
    let mut line = String::new();
    // serde_json leaves DEL, the C1 controls and the marks as they are. They occur only in strings.
    for c in document.to_string().chars() {
        match is_unsafe(c) {
            true => write!(line, "\\u{:04x}", u32::from(c)).expect("writing to memory"),
            false => line.push(c),
        }
    }
    line
}

/// The name of a unit variant, as JSON has it.
pub(crate) fn word(variant: impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(Value::String(name)) => name,
        other => unreachable!("not a unit variant: {other:?}"),
    }
}

/// A size, or `unknown`.
pub(crate) fn size(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "unknown".into(), |bytes| ByteCount(bytes).to_string())
}

/// The size of a disk or a snapshot. That of a bucket is only its address space.
pub(crate) fn disk_size(bytes: u64, is_bucket: bool) -> String {
    match is_bucket {
        true => "(bucket)".into(),
        false => ByteCount(bytes).to_string(),
    }
}

/// Such as `1 clone` or `2 clones`.
pub(crate) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A latency in three digits and a unit, or `-`.
pub(crate) fn latency(seconds: Option<f64>) -> String {
    match seconds {
        None => "-".into(),
        Some(seconds) if seconds < 0.009_995 => format!("{:.2} ms", seconds * 1e3),
        Some(seconds) if seconds < 0.099_95 => format!("{:.1} ms", seconds * 1e3),
        Some(seconds) if seconds < 0.999_5 => format!("{:.0} ms", seconds * 1e3),
        Some(seconds) if seconds < 9.995 => format!("{seconds:.2} s"),
        Some(seconds) => format!("{seconds:.1} s"),
    }
}

/// A table column: its heading and its least width.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Column {
    Left(&'static str, u16),
    Right(&'static str, u16),
}

/// A table without borders, one line for each row. Columns widen to fit, and nothing is cut off.
pub(crate) fn table<const N: usize>(
    columns: [Column; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(columns.map(|(Column::Left(name, _) | Column::Right(name, _))| name));
    table.add_rows(rows.into_iter().map(|row| row.map(|cell| printable(&cell))));
    for (column, layout) in table.column_iter_mut().zip(columns) {
        let (Column::Left(_, width) | Column::Right(_, width)) = layout;
        column.set_padding((0, 1));
        column.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(width + 1)));
        if let Column::Right(..) = layout {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt()
}

/// One line for each label and value, with the values aligned.
pub(crate) fn fields<'a>(fields: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let line = |(label, value): (&str, String)| format!("{label:<17} {}", printable(&value));
    fields.into_iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A line `warning: ...` for each text, each after a line break.
pub(crate) fn warnings(texts: &[String]) -> String {
    let line = |text: &String| format!("\nwarning: {}", printable(text));
    texts.iter().map(line).collect()
}

/// An RFC 3339 time without its fraction of a second.
pub(crate) fn time(text: &str) -> String {
    text.split_once('.')
        .map_or(text.into(), |(whole, _)| format!("{whole}Z"))
}

/// The last use of a token or an access key.
pub(crate) fn last_use(used: Option<&str>) -> String {
    used.map_or("-".into(), time)
}

/// ` until` and the time, if that is known.
pub(crate) fn until(end: Option<&str>) -> String {
    end.map_or_else(String::new, |end| format!(" until {}", time(end)))
}

/// Whether a disk or a bucket is protected, and whether its tenant can lift that.
pub(crate) fn protection(is_protected: bool, is_by_tenant: bool) -> String {
    match (is_protected, is_by_tenant) {
        (false, _) => "no".into(),
        (true, false) => "yes".into(),
        (true, true) => "yes (set by the tenant)".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "größe\u{1b}[2J\n\u{9b}\u{202e}";

    #[test]
    fn control_characters_are_shown_and_not_obeyed() {
        let escaped = r"größe\u{1b}[2J\n\u{9b}\u{202e}";
        assert_eq!(printable(HOSTILE), escaped);
        let shown = table([Column::Left("A", 0)], [[HOSTILE.into()]]);
        assert_eq!(shown, format!("A\n{escaped}"));
        assert!(fields([("a", HOSTILE.into())]).ends_with(escaped));
        assert!(warnings(&[HOSTILE.into()]).ends_with(escaped));
    }

    #[test]
    fn json_escapes_them_and_keeps_the_value() {
        let line = json(&serde_json::json!({ "text": HOSTILE }));
        assert!(!line.contains(is_unsafe), "{line:?}");
        let read: Value = serde_json::from_str(&line).unwrap();
        assert_eq!(read["text"], HOSTILE);
        assert_eq!(read["schema_version"], 1);
    }

    #[test]
    fn columns_keep_their_least_width_and_widen_to_fit() {
        let columns = [Column::Left("NAME", 6), Column::Right("N", 3)];
        let row = |name: &str| [[name.to_owned(), "7".to_owned()]];
        assert_eq!(table(columns, row("a")), "NAME     N\na        7");
        assert_eq!(
            table(columns, row("abcdefgh")),
            "NAME       N\nabcdefgh   7"
        );
        assert_eq!(table(columns, []), "NAME     N");
    }
}
