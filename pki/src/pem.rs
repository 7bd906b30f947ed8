//! PEM text (RFC 7468) as people save it: any line ending, a byte order mark, UTF-16, indentation,
//! and other text around the blocks.
//!
//! Invariant: a block that is cut off or damaged is an error, never skipped.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::PkiError;

const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";
/// RFC 7468 section 2.
const LINE_CHARACTERS: usize = 64;
/// Longer than any registered label. A label is quoted in errors, so it must not run into the data.
const LABEL_BYTES_MAX: usize = 32;

pub(crate) struct Block {
    pub(crate) label: String,
    pub(crate) der: Vec<u8>,
}

/// The blocks of `bytes` in the strict form of RFC 7468, without anything else.
///
/// # Errors
/// There is no block, or one is damaged.
pub fn normalize_pem(bytes: &[u8]) -> Result<String, PkiError> {
    let blocks = blocks(bytes)?;
    Ok(blocks
        .iter()
        .map(|block| encode(&block.label, &block.der))
        .collect())
}

pub(crate) fn encode(label: &str, der: &[u8]) -> String {
    let body = STANDARD.encode(der);
    let mut text = format!("{BEGIN}{label}{DASHES}\n");
    for line in body.as_bytes().chunks(LINE_CHARACTERS) {
        text.extend(line.iter().copied().map(char::from));
        text.push('\n');
    }
    format!("{text}-----END {label}{DASHES}\n")
}

/// At least one block.
pub(crate) fn blocks(bytes: &[u8]) -> Result<Vec<Block>, PkiError> {
    // PEM is ASCII, so without its zero bytes UTF-16 of either byte order reads the same.
    let ascii = bytes.iter().filter(|byte| **byte != 0 && byte.is_ascii());
    let text: String = ascii.copied().map(char::from).collect();
    let blocks: Vec<Block> = text
        .split(BEGIN)
        .skip(1)
        .map(block)
        .collect::<Result<_, _>>()?;
    if blocks.is_empty() {
        return Err(PkiError::invalid("not PEM: no line starts with -----BEGIN"));
    }
    Ok(blocks)
}

/// Reads the block whose `-----BEGIN ` precedes `text`.
fn block(text: &str) -> Result<Block, PkiError> {
    let is_label = |label: &str| {
        let is_allowed = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == ' ';
        label.len() <= LABEL_BYTES_MAX && label.chars().all(is_allowed)
    };
    let (label, rest) = (text.split_once(DASHES))
        .filter(|(label, _)| is_label(label))
        .ok_or_else(|| PkiError::invalid("a BEGIN line is damaged"))?;
    let wrong = |problem: &str| PkiError::Invalid(format!("the {label} block {problem}"));
    let (body, _) = (rest.split_once(&format!("-----END {label}{DASHES}")))
        .ok_or_else(|| wrong("has no END line: is the file cut off?"))?;
    if label.starts_with("ENCRYPTED") || body.contains("Proc-Type:") {
        return Err(wrong("has a passphrase: remove it with `openssl pkey`"));
    }
    let body: String = body.split_ascii_whitespace().collect();
    let der = STANDARD
        .decode(body)
        .map_err(|_| wrong("is not valid base64"))?;
    let label = label.to_owned();
    Ok(Block { label, der })
}

/// The contents of the blocks whose label ends in `label`; at least one.
pub(crate) fn labelled(text: &str, label: &str) -> Result<Vec<Vec<u8>>, PkiError> {
    let blocks = blocks(text.as_bytes())?.into_iter();
    let found: Vec<_> = blocks
        .filter(|block| block.label.ends_with(label))
        .map(|block| block.der)
        .collect();
    if found.is_empty() {
        return Err(PkiError::Invalid(format!("there is no {label} block")));
    }
    Ok(found)
}
