//! The text of a key file: one master key on each line, as `NAME KEY`. Pure.
//!
//! Invariants: a name ends in a hash of its key, so a name means the same key in every file and a
//! mistyped key is detected; no error quotes a line.

use ring::digest::{Context, SHA256};
use zeroize::Zeroizing;

pub(super) const KEY_BYTES: usize = 32;
/// Enough that two keys of one version never get the same name by chance.
const FINGERPRINT_BYTES: usize = 6;

pub(super) const HEADER: &str = "\
# Hedgerow master keys. Whoever has this file and the cluster's data can read encrypted disks.
# Keep a copy elsewhere, and never remove a line: backups need the keys that they were made under.
";

/// One line of the file.
pub(super) struct MasterKey {
    pub(super) version: u32,
    pub(super) bytes: Zeroizing<[u8; KEY_BYTES]>,
}

impl MasterKey {
    /// Such as `v2-5f0c2a9e41b7`.
    pub(super) fn name(&self) -> String {
        let mut hash = Context::new(&SHA256);
        hash.update(b"hedgerow master key name\n");
        hash.update(&self.bytes[..]);
        let digits = hex::encode(&hash.finish().as_ref()[..FINGERPRINT_BYTES]);
        format!("v{}-{digits}", self.version)
    }

    pub(super) fn line(&self) -> Zeroizing<String> {
        let mut digits = Zeroizing::new([0; 2 * KEY_BYTES]);
        hex::encode_to_slice(&self.bytes[..], &mut digits[..]).expect("two digits for each byte");
        let digits = str::from_utf8(&digits[..]).expect("digits are ASCII");
        Zeroizing::new([&self.name(), " ", digits, "\n"].concat())
    }
}

fn key_of(digits: &str) -> Option<Zeroizing<[u8; KEY_BYTES]>> {
    let mut key = Zeroizing::new([0; KEY_BYTES]);
    hex::decode_to_slice(digits, &mut key[..]).ok()?;
    Some(key)
}

/// UTF-8 or UTF-16 with any line ending, as UTF-8 with line feeds.
pub(super) fn decode(bytes: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(hedgerow_env::text::decode_lossy(bytes))
}

/// At least one key, in the order of the lines.
pub(super) fn parse(text: &str) -> Result<Vec<MasterKey>, String> {
    let mut keys = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or_default();
        let words: Vec<&str> = line.split_whitespace().collect();
        if !words.is_empty() {
            keys.push(parse_line(&words).map_err(|problem| format!("line {number}: {problem}"))?);
        }
    }
    match keys.is_empty() {
        true => Err("it holds no key; restore it from your copy".into()),
        false => Ok(keys),
    }
}

fn parse_line(words: &[&str]) -> Result<MasterKey, &'static str> {
    const FORM: &str = "expected a name such as v1-5f0c2a9e41b7, a space and 64 hexadecimal digits, \
                        as `hedgerow kms keygen` writes them";
    let [name, digits] = words else {
        return Err(FORM);
    };
    let name = name.to_ascii_lowercase();
    let version = name.strip_prefix('v').and_then(|rest| rest.split_once('-'));
    let key = MasterKey {
        version: version
            .and_then(|(number, _)| number.parse().ok())
            .ok_or(FORM)?,
        bytes: key_of(digits).ok_or("the key is not 64 hexadecimal digits; is it cut off?")?,
    };
    match key.name() == name {
        true => Ok(key),
        false => Err("the key does not match its name, so one of them was changed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "v1-c40c6d9ffda6";

    fn line() -> String {
        format!("{NAME} {}", "ab".repeat(KEY_BYTES))
    }

    fn names(file: &[u8]) -> Result<Vec<String>, String> {
        Ok(parse(&decode(file))?.iter().map(MasterKey::name).collect())
    }

    #[test]
    fn a_key_is_read_as_editors_save_it() {
        let line = line();
        let windows = format!("\u{feff}# keys\r\n\r\n  {line}\t# first\r\n");
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let upper = line.to_uppercase().replace(' ', "\t");
        for file in [
            line.as_bytes(),
            windows.as_bytes(),
            &utf16,
            upper.as_bytes(),
        ] {
            assert_eq!(names(file).unwrap(), [NAME]);
        }
        assert_eq!(names(windows.repeat(2).as_bytes()).unwrap(), [NAME; 2]);
        assert_eq!(*parse(&line).unwrap()[0].line(), line + "\n");
    }

    #[test]
    fn a_wrong_line_is_named_and_never_quoted() {
        let line = line();
        for (wrong, cause) in [
            (&line[..line.len() - 1], "cut off"),
            (&line.replace("abab", "abac"), "does not match"),
            (&line[NAME.len()..], "kms keygen"),
            (&line.replace("v1", "one"), "kms keygen"),
        ] {
            let problem = names(format!("# keys\r\n{wrong}").as_bytes()).unwrap_err();
            assert!(problem.starts_with("line 2: "), "{problem}");
            assert!(
                problem.contains(cause) && !problem.contains("aba"),
                "{problem}"
            );
        }
        assert!(names(HEADER.as_bytes()).unwrap_err().contains("no key"));
    }
}
