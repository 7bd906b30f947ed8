//! Reads a small text file that a person has saved, or standard input.
//!
//! Invariant: an error quotes no contents. It names the path only once the file has been opened,
//! since a secret may have been typed in the path's place.

use std::io::{IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use hedgerow_admin::{AdminError, ErrorCode};
use hedgerow_protocol::RefusalKind;

/// Far above any policy, token or list of credentials.
const BYTES_MAX: usize = 1 << 20;
/// What begins the first and the last line of a code block in Markdown.
const FENCE: &str = "```";

/// The text at `path`, or of standard input for `-`, without the white space around it.
/// Errors call it `what`.
pub(crate) fn read(what: &str, path: &Path) -> anyhow::Result<String> {
    Ok(read_lines(what, path)?.trim().to_owned())
}

/// What errors call the file at `path`.
pub(crate) fn name(path: &Path) -> String {
    match path == Path::new("-") {
        true => "standard input".into(),
        false => path.display().to_string(),
    }
}

/// As [`read`], with every line at its own number.
#[expect(clippy::disallowed_methods, reason = "a client reads its user's file")]
fn read_lines(what: &str, path: &Path) -> anyhow::Result<String> {
    let unreadable = || format!("{what} cannot be read");
    let source: Box<dyn Read> = if path == Path::new("-") {
        if std::io::stdin().is_terminal() {
            eprintln!("Paste {what}, and end it with Ctrl-D:");
        }
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path).with_context(unreadable)?)
    };
    let mut bytes = Vec::new();
    (source.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)).with_context(unreadable)?;
    decode(&bytes).map_err(|problem| match name(path) {
        name if what.ends_with(&name) => anyhow!("{what} {problem}"),
        name => anyhow!("{name}: {what} {problem}"),
    })
}

/// As [`read`], for a policy document.
pub(crate) fn read_policy(path: &Path) -> anyhow::Result<String> {
    let text = read_lines(&format!("the policy in {}", name(path)), path)?;
    if let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(&text) {
        let hint = fence_hint(&text).map(|hint| format!("; {hint}"));
        let (name, hint) = (name(path), hint.unwrap_or_default());
        let message = format!("the policy in {name} is not JSON: {error}{hint}");
        return Err(AdminError::new(ErrorCode::Invalid, message).into());
    }
    // The cluster's errors have line numbers too.
    Ok(text.trim_end().to_owned())
}

/// Adds the name of the policy's file to the cluster's refusal of that policy.
pub(crate) fn naming_policy(path: Option<PathBuf>) -> impl FnOnce(AdminError) -> AdminError {
    move |mut error| {
        if let Some(path) = path.filter(|_| error.case == Some(RefusalKind::WRONG_POLICY)) {
            let named = format!("the policy in {}", name(&path));
            error.message = error.message.replacen("the policy", &named, 1);
        }
        error
    }
}

/// Advice for a text that could not be parsed, if it has a code fence.
pub(crate) fn fence_hint(text: &str) -> Option<String> {
    let number = 1 + text
        .trim_start_matches('\u{feff}')
        .lines()
        .position(|line| line.trim_start().starts_with(FENCE))?;
    Some(format!(
        "line {number} is a Markdown code fence ({FENCE}): keep only the text between the fences"
    ))
}

/// As [`characters`], and refuses a blank text.
fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    match characters(bytes)? {
        text if text.trim().is_empty() => Err("is empty"),
        text => Ok(text),
    }
}

/// All the text of `source`, as [`characters`] returns it. For secrets in which a space counts.
pub(crate) fn read_exactly(source: impl Read) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    source.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    characters(&bytes).map_err(|problem| std::io::Error::other(format!("it {problem}")))
}

/// UTF-8 or UTF-16, without a byte order mark, and with LF for each line ending.
fn characters(bytes: &[u8]) -> Result<String, &'static str> {
    if bytes.len() > BYTES_MAX {
        return Err("is larger than 1 MiB");
    }
    match hedgerow_env::text::decode(bytes) {
        Ok(text) if !text.contains('\0') => Ok(text.trim_start_matches('\u{feff}').to_owned()),
        _ => Err("is not text: save it as UTF-8"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_as_people_save_it_reads_like_a_clean_one() {
        let units = || "\u{feff}a\r\nä\r\n".encode_utf16();
        for bytes in [
            "a\nä".into(),
            "\u{feff}a\r\nä\r\n\r\n".into(),
            "\na\rä \n".into(),
            Vec::from_iter(units().flat_map(u16::to_le_bytes)),
            Vec::from_iter(units().flat_map(u16::to_be_bytes)),
        ] {
            assert_eq!(decode(&bytes).unwrap().trim(), "a\nä", "{bytes:?}");
        }
    }

    #[test]
    fn anything_else_is_refused_with_its_cause() {
        for (bytes, cause) in [
            (&b" \r\n"[..], "is empty"),
            (b"a\xe4", "UTF-8"),
            (b"a\0b\0", "UTF-8"),
            (b"\xff\xfea\0b", "UTF-8"),
            (&vec![b'a'; BYTES_MAX + 1], "larger"),
        ] {
            assert!(decode(bytes).unwrap_err().contains(cause), "{cause}");
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the policy is a real file")]
    fn an_error_in_a_policy_names_its_file_and_line() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("policy");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            read_policy(&path).map_err(|error| error.to_string())
        };
        assert_eq!(read("\n{}\n").unwrap().trim(), "{}");
        for (text, cause) in [
            ("\n{\n,}\n", "at line 3"),
            (
                "Use this:\n```\n{}\n```\n",
                "line 2 is a Markdown code fence",
            ),
            ("```json\n{}\n```\n", "line 1 is a Markdown code fence"),
            ("\n\n", "is empty"),
        ] {
            let error = read(text).unwrap_err();
            assert!(
                error.contains(cause) && error.contains(&name(&path)),
                "{error}"
            );
        }
        let refusal = AdminError::refused(
            RefusalKind::WRONG_POLICY,
            "the policy is refused: no Effect".into(),
        );
        let named = naming_policy(Some("p.json".into()))(refusal);
        assert_eq!(named.message, "the policy in p.json is refused: no Effect");
    }
}
