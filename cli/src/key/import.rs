//! Finds an access key's id and secret in a file that another system has written.
//!
//! Invariants: an error quotes nothing of the file but the names of profiles and the ids of keys;
//! a file that could mean several keys is refused.

use serde_json::Value;

/// The names of the fields, in lower case and without punctuation.
const IDS: [&str; 4] = ["awsaccesskeyid", "accesskeyid", "accesskey", "id"];
const SECRETS: [&str; 5] = [
    "awssecretaccesskey",
    "secretaccesskey",
    "awssecretkey",
    "secretkey",
    "secret",
];
const SESSION_TOKENS: [&str; 3] = ["awssessiontoken", "awssecuritytoken", "sessiontoken"];
/// The JSON fields by which MinIO and Hedgerow restrict a key.
const LIMITS: [&str; 6] = [
    "policy",
    "expiration",
    "expires",
    "buckets",
    "read_only",
    "tenant",
];
/// Most choices that an error lists.
const LISTED_MAX: usize = 10;

const NO_KEY: &str = "the file has no access key with its secret. It can be an AWS credentials \
    file, lines with AWS_ACCESS_KEY_ID= and AWS_SECRET_ACCESS_KEY=, the CSV of the AWS console, or \
    the JSON of mc, radosgw-admin, aws iam or hedgerow";

/// One key of a file. It has no `Debug`, since it holds a secret.
#[derive(Default)]
pub(super) struct FoundKey {
    pub(super) id: String,
    pub(super) secret: String,
    /// The fields of the file that restrict the key. They are not imported.
    pub(super) limits: Vec<&'static str>,
    profile: Option<String>,
    is_temporary: bool,
    is_disabled: bool,
}

impl FoundKey {
    /// Takes `value` if `name` is one of a key's fields.
    fn take(&mut self, name: &str, value: &str) -> Result<(), String> {
        let (field, what) = match plain(name).as_str() {
            _ if value.is_empty() => return Ok(()),
            name if IDS.contains(&name) => (&mut self.id, "id"),
            name if SECRETS.contains(&name) => (&mut self.secret, "secret"),
            name => {
                self.is_temporary |= SESSION_TOKENS.contains(&name);
                return Ok(());
            }
        };
        if !field.is_empty() && field != value {
            return Err(format!(
                "the key's {what} is given twice, with different values"
            ));
        }
        value.clone_into(field);
        Ok(())
    }

    fn label(&self) -> &str {
        self.profile.as_deref().unwrap_or(&self.id)
    }
}

fn plain(name: &str) -> String {
    let letters = name.chars().filter(char::is_ascii_alphanumeric);
    letters.map(|letter| letter.to_ascii_lowercase()).collect()
}

fn is_among(names: &[&str], name: &str) -> bool {
    names.contains(&plain(name).as_str())
}

/// The key in `text` that has the profile or id `wanted`, or else the only or the default one.
pub(super) fn find(text: &str, wanted: Option<&str>) -> Result<FoundKey, String> {
    let mut keys = Vec::new();
    let list = text.strip_prefix('[').map(str::trim_start);
    if list.unwrap_or(text).starts_with('{') {
        // Some tools print one document for each key.
        for document in serde_json::Deserializer::from_str(text).into_iter() {
            let document = document.map_err(|error| format!("the file is not JSON: {error}"))?;
            in_json(&document, &mut keys)?;
        }
    } else {
        keys = in_csv(text).unwrap_or_else(|| in_assignments(text))?;
    }
    keys.retain(|key| !key.id.is_empty() && !key.secret.is_empty());
    let labels = Vec::from_iter(keys.iter().take(LISTED_MAX).map(FoundKey::label)).join(", ");
    if keys.is_empty() {
        return Err(NO_KEY.into());
    }
    if let Some(wanted) = wanted.or((keys.len() > 1).then_some("default")) {
        keys.retain(|key| key.label() == wanted || key.id == wanted);
    }
    match keys.pop() {
        Some(_) if !keys.is_empty() => Err("the file has that profile or id twice".into()),
        Some(key) if key.is_temporary => Err("the file has a session token: temporary \
            credentials cannot be imported"
            .into()),
        Some(key) if key.is_disabled => Err("the file says that the key or its user is \
            disabled, and an imported key would work"
            .into()),
        Some(key) => Ok(key),
        None => Err(format!(
            "choose one of the file's keys with --profile: {labels}"
        )),
    }
}

/// The parser has bounded the depth.
fn in_json(value: &Value, keys: &mut Vec<FoundKey>) -> Result<(), String> {
    if let Some(items) = value.as_array() {
        return items.iter().try_for_each(|item| in_json(item, keys));
    }
    let (mut key, first) = (FoundKey::default(), keys.len());
    for (name, field) in value.as_object().into_iter().flatten() {
        match field.as_str() {
            Some(text) => key.take(name, text)?,
            None => in_json(field, keys)?,
        }
    }
    let is_set = |name: &&str| match &value[*name] {
        // MinIO writes the epoch for a key that does not expire.
        Value::String(text) => !text.is_empty() && !text.starts_with("1970-"),
        Value::Array(items) => !items.is_empty(),
        Value::Bool(flag) => *flag,
        other => other.is_object(),
    };
    key.limits = LIMITS.into_iter().filter(is_set).collect();
    keys.push(key);
    // What Ceph says of a user holds for the keys within it.
    let is_masked = (value["op_mask"].as_str()).is_some_and(|mask| mask != "read, write, delete");
    for key in &mut keys[first..] {
        key.is_disabled |= is_disabled(value);
        key.limits.extend(is_masked.then_some("op_mask"));
    }
    Ok(())
}

/// As Ceph, MinIO and IAM each say it.
fn is_disabled(value: &Value) -> bool {
    let is_off = |name: &str| matches!(value[name].as_str(), Some("off" | "disabled" | "Inactive"));
    value["suspended"] == 1
        || value["suspended"] == true
        || value["active"] == false
        || ["accountStatus", "userStatus", "Status"]
            .into_iter()
            .any(is_off)
}

/// `None` if no line is a header with both columns. Spreadsheets also save with `;` or tabs.
fn in_csv(text: &str) -> Option<Result<Vec<FoundKey>, String>> {
    let mut lines = (1..).zip(text.lines());
    let (separator, header) = lines.find_map(|(_, line): (usize, &str)| {
        let has = |header: &[String], names| header.iter().any(|name| is_among(names, name));
        let mut headers = [',', ';', '\t'].map(|it| (it, cells(line, it))).into_iter();
        headers.find(|(_, header)| has(header, &IDS) && has(header, &SECRETS))
    })?;
    let row = |(number, line)| {
        let (mut key, cells) = (FoundKey::default(), cells(line, separator));
        if cells.iter().skip(header.len()).any(|cell| !cell.is_empty()) {
            return Err(format!("line {number} has more columns than the header"));
        }
        let mut named = header.iter().zip(&cells);
        named.try_for_each(|(name, cell)| key.take(name, cell))?;
        Ok(key)
    };
    Some(lines.map(row).collect())
}

/// RFC 4180, within one line.
fn cells(line: &str, separator: char) -> Vec<String> {
    let (mut cells, mut cell, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if is_quoted && characters.next_if_eq(&'"').is_some() => cell.push('"'),
            '"' if is_quoted || cell.trim().is_empty() => is_quoted = !is_quoted,
            _ if character == separator && !is_quoted => cells.push(std::mem::take(&mut cell)),
            _ => cell.push(character),
        }
    }
    cells.push(cell);
    cells.iter().map(|cell| cell.trim().to_owned()).collect()
}

/// An INI file with a section for each profile, or a shell's assignments.
fn in_assignments(text: &str) -> Result<Vec<FoundKey>, String> {
    let (mut keys, mut key) = (Vec::new(), FoundKey::default());
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            keys.push(std::mem::take(&mut key));
            let section = section.trim();
            key.profile = Some(section.strip_prefix("profile ").unwrap_or(section).into());
        } else {
            assign(line, &mut key).map_err(|problem| format!("line {number}: {problem}"))?;
        }
    }
    keys.push(key);
    Ok(keys)
}

/// Takes each `NAME=VALUE` of a line.
fn assign(mut line: &str, key: &mut FoundKey) -> Result<(), String> {
    let is_shell = line.starts_with("export ");
    while let Some((before, after)) = line
        .split_once('=')
        .filter(|_| !line.starts_with(['#', ';']))
    {
        let name = before
            .trim_end()
            .rsplit([' ', '\t', ':'])
            .next()
            .unwrap_or_default();
        let after = after.trim_start();
        let quote = after.chars().next().filter(|it| matches!(it, '"' | '\''));
        let quoted = quote.and_then(|quote| after[1..].split_once(quote));
        let bare = || after.split_once(char::is_whitespace).unwrap_or((after, ""));
        let (mut value, rest) = quoted.unwrap_or_else(bare);
        if is_shell && quote.is_none() {
            value = value.trim_end_matches(';');
        }
        // After a bare value of an INI file, `;` begins a comment.
        let next = rest
            .strip_prefix(';')
            .filter(|_| is_shell || quote.is_some());
        line = next.unwrap_or(rest).trim_start();
        if is_among(&IDS, name) || is_among(&SECRETS, name) {
            let is_variable = line
                .split_once('=')
                .is_some_and(|(next, _)| next.contains('_'));
            let has_ended = line.is_empty() || line.starts_with(['#', ';']) || is_variable;
            if !has_ended || quote.is_some() != quoted.is_some() {
                return Err("the value has a space, or a quotation mark without its pair".into());
            }
            if is_shell && quote != Some('\'') && value.contains(['$', '`', '\\']) {
                return Err("a shell would expand the value: write it out in single quotes".into());
            }
        }
        key.take(name, value)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `ID` and `KEY` stand for the key's id and secret.
    fn check(text: &str, wanted: Option<&str>) -> Result<Vec<&'static str>, String> {
        let (id, secret) = ("app-7", "wJal/r+K7==");
        let text = text.replace("<ID>", id).replace("<KEY>", secret);
        let found = find(&text, wanted);
        let key = found.inspect_err(|error| assert!(!error.contains("wJal"), "{error}"))?;
        assert_eq!((&*key.id, &*key.secret), (id, secret), "{text}");
        Ok(key.limits)
    }

    const PROFILES: &str = "[old]\naws_access_key_id = a\naws_secret_access_key = wJal\n\
        [profile new] # now\nregion = x\n\
        aws_access_key_id = <ID>\naws_secret_access_key = <KEY> ; it";
    const CEPH: &str = r#"{"user_id": "u", "swift_keys": [{"user": "u:s", "secret_key": "wJal"}],
        "keys": [{"user": "u", "access_key": "<ID>", "secret_key": "<KEY>"}]}"#;

    #[test]
    fn a_disabled_key_is_refused_and_a_restricted_one_is_reported() {
        let with = |field: &str| CEPH.replacen('{', &format!("{{{field}, "), 1);
        assert_eq!(
            check(&with(r#""op_mask": "read""#), None),
            Ok(vec!["op_mask"])
        );
        let inactive = CEPH.replace(r#""user": "u","#, r#""active": false,"#);
        for text in [with(r#""suspended": 1"#), inactive] {
            assert!(check(&text, None).unwrap_err().contains("disabled"));
        }
    }

    #[test]
    fn the_files_of_other_systems_are_read() {
        for text in [
            &PROFILES.replace("profile new", "default"),
            CEPH,
            "# AWS_ACCESS_KEY_ID=old\nAWS_ACCESS_KEY_ID=<ID>\nAWS_SECRET_ACCESS_KEY=\"<KEY>\"",
            "export AWS_ACCESS_KEY_ID=<ID>; export AWS_SECRET_ACCESS_KEY='<KEY>' # prod",
            "$Env:AWS_ACCESS_KEY_ID=\"<ID>\"\nset AWS_SECRET_ACCESS_KEY=<KEY>\nAWS_SESSION_TOKEN=",
            "AWSAccessKeyId=<ID>\nAWSSecretKey=<KEY>",
            r#"{"accessKey":"<ID>","secretKey":"<KEY>","expiration":"1970-01-01T00:00:00Z"}"#,
            r#"{"AccessKey": {"AccessKeyId": "<ID>", "SecretAccessKey": "<KEY>"}}"#,
            "Access key ID,Secret access key\n<ID>,<KEY>",
            "Keys\nPassword;Access key ID;Secret access key\n\"a;\"\"b\";<ID>;\"<KEY>\"\n;;",
        ] {
            assert_eq!(check(text, None), Ok(Vec::new()), "{text}");
        }
        for wanted in ["new", "app-7"] {
            assert_eq!(check(PROFILES, Some(wanted)), Ok(Vec::new()));
        }
        let own = r#"{"id":"<ID>","secret":"<KEY>","read_only":true,"buckets":[],"policy":null}"#;
        assert_eq!(check(own, None), Ok(vec!["read_only"]));
    }

    #[test]
    fn a_doubtful_file_is_refused_without_its_secret() {
        for (text, cause) in [
            (PROFILES, "--profile: old, new"),
            ("<ID> <KEY>", "no access key"),
            (r#"{"id": "<ID>", "secret": null}"#, "no access key"),
            (r#"{"id": "<ID>", "secret": <KEY>}"#, "not JSON"),
            (
                "access_key=<ID>\nsecret_key=<KEY> more",
                "line 2: the value has a space",
            ),
            ("secret_key = half <KEY>", "has a space"),
            ("secret_key='<KEY>", "quotation mark"),
            ("export AWS_SECRET_ACCESS_KEY=$<KEY>", "single quotes"),
            (
                "secret_key=<KEY>\nsecret_key=other",
                "line 2: the key's secret is given twice",
            ),
            (
                "access_key=<ID>\nsecret_key=<KEY>\naws_session_token=t",
                "temporary",
            ),
            (
                "Access key ID,Secret access key\n<ID>,<KEY>,x",
                "line 2 has more columns",
            ),
        ] {
            let error = check(text, None).unwrap_err();
            assert!(error.contains(cause), "{cause} in {error}");
        }
        assert!(check(CEPH, Some("other")).unwrap_err().ends_with(": app-7"));
    }
}
