//! Takes secrets and users' data out of what a support bundle gets.

use std::path::Path;

use serde_json::{Value, json};

pub(crate) const HIDDEN: &str = "(hidden)";

/// The configuration at `path` as JSON, so without its comments.
pub(super) fn config(path: &Path) -> String {
    let document = match std::fs::read_to_string(path) {
        Ok(text) => config_of(&text),
        Err(error) => json!({ "error": error.to_string() }),
    };
    format!("{document:#}\n")
}

fn config_of(text: &str) -> Value {
    let Ok(mut document) = toml::from_str::<Value>(text) else {
        return json!({ "error": "it is not valid TOML" });
    };
    hide("", &mut document);
    document
}

fn hide(key: &str, value: &mut Value) {
    let is_secret = ["secret", "password", "token"]
        .iter()
        .any(|word| key.contains(word));
    match value {
        _ if is_secret && !key.ends_with("_file") => *value = HIDDEN.into(),
        // A program's arguments may hold anything.
        Value::Array(words) if key.contains("command") => {
            words.iter_mut().skip(1).for_each(|it| *it = HIDDEN.into())
        }
        Value::Array(items) => items.iter_mut().for_each(|item| hide(key, item)),
        Value::Object(table) => table.iter_mut().for_each(|(key, item)| hide(key, item)),
        Value::String(text)
            if text.contains("://") && text.contains(['@', '?']) || text.contains("-----") =>
        {
            *text = HIDDEN.into();
        }
        _ => {}
    }
}

/// A log quotes what users have named, such as objects and files. This empties every quotation.
pub(super) fn log<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let mut text = String::new();
    for line in lines {
        // The parser of the configuration goes on with the value.
        let causes = ["invalid type", "invalid value", "unknown variant"].into_iter();
        let end = causes
            .filter_map(|cause| Some(line.find(cause)? + cause.len()))
            .min();
        let mut characters = line[..end.unwrap_or(line.len())].chars();
        while let Some(character) = characters.next() {
            if character != '"' {
                text.push(character);
                continue;
            }
            text.push_str("\"...\"");
            while let Some(inner) = characters.next().filter(|it| *it != '"') {
                if inner == '\\' {
                    characters.next();
                }
            }
        }
        text.push('\n');
    }
    text
}

/// As [`log`], of lines that may be JSON, or a parser's error that shows a line of the configuration.
pub(super) fn journal(text: &str) -> String {
    let plain = |line: &str| match serde_json::from_str::<Value>(line) {
        Ok(event) => ["time", "level", "component", "message"]
            .map(|key| event[key].as_str().unwrap_or_default())
            .join(" "),
        Err(_) => line.to_owned(),
    };
    let is_excerpt = |line: &str| {
        line.trim_start_matches(|it: char| it == ' ' || it.is_ascii_digit())
            .starts_with('|')
    };
    let lines = text.lines().map(plain);
    let lines = Vec::from_iter(lines.flat_map(|it| Vec::from_iter(it.lines().map(str::to_owned))));
    log(lines
        .iter()
        .map(String::as_str)
        .filter(|line| !is_excerpt(line) && !line.contains(" debug ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_secret_of_a_configuration_is_left() {
        let text = "name = 'n1' # S1\n[iscsi]\nchap_secret = 'S2'\n[kms]\ncommand = ['vault', 'S3']\n\
                    [swift.keystone]\npassword = 'S4'\npassword_file = 'f'\nurl = 'https://a:S5@b'";
        let shown = config_of(text).to_string();
        assert!(
            !shown.contains('S') && shown.contains("vault") && shown.contains("\"f\""),
            "{shown}"
        );
        assert!(!config_of("chap_secret = S6").to_string().contains("S6"));
    }

    #[test]
    fn quotations_are_emptied_also_if_they_are_cut_off() {
        let lines = [r#"GET "a \" b" broke off: "c"#, "plain"];
        assert_eq!(
            log(lines.into_iter()),
            "GET \"...\" broke off: \"...\"\nplain\n"
        );
        assert_eq!(journal("invalid type: integer `123`"), "invalid type\n");
        let failed =
            "error at line 3\n3 | chap_secret = S1\n{\"message\": \"a \\\"S2\\\"\\n3 | S3\"}";
        assert_eq!(journal(failed), "error at line 3\n   a \"...\"\n");
    }
}
