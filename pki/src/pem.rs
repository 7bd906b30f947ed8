//! PEM text (RFC 7468) as people save it: any line ending, a byte order mark, UTF-16, indentation,
//! and other text around the blocks.
//!
//! Invariant: a block that is cut off or damaged is an error, never skipped.

use ::pem::{EncodeConfig, LineEnding, Pem, PemError};

use crate::PkiError;

const BEGIN: &str = "-----BEGIN ";

/// The blocks of `bytes` in the strict form of RFC 7468, without anything else.
///
/// # Errors
/// There is no block, or one is damaged.
pub fn normalize_pem(bytes: &[u8]) -> Result<String, PkiError> {
    let blocks = blocks(bytes)?;
    Ok(blocks
        .iter()
        .map(|block| encode(block.tag(), block.contents()))
        .collect())
}

pub(crate) fn encode(label: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    ::pem::encode_config(&Pem::new(label, der), config)
}

/// At least one block.
pub(crate) fn blocks(bytes: &[u8]) -> Result<Vec<Pem>, PkiError> {
    // The library would take the lines before a blank line for headers.
    let text = hedgerow_env::text::ascii(bytes).replace(['\r', '\n'], " ");
    // Its `parse_many` would skip a last block that is cut off.
    let blocks = text.split(BEGIN).skip(1).map(block);
    let blocks = blocks.collect::<Result<Vec<_>, _>>()?;
    if blocks.is_empty() {
        return Err(PkiError::invalid("not PEM: no line starts with -----BEGIN"));
    }
    Ok(blocks)
}

/// Reads the block whose `-----BEGIN ` precedes `text`. The library's errors may quote a key.
fn block(text: &str) -> Result<Pem, PkiError> {
    const PASSPHRASE: &str = "has a passphrase: remove it with `openssl pkey`";
    let problem = match ::pem::parse([BEGIN, text].concat()) {
        Ok(block) if block.tag().starts_with("ENCRYPTED") => PASSPHRASE,
        Ok(block) => return Ok(block),
        Err(_) if text.contains("Proc-Type:") => PASSPHRASE,
        Err(PemError::InvalidData(_)) => "is not valid base64",
        Err(_) => "has a damaged BEGIN line or no END line: is the file cut off?",
    };
    Err(PkiError::Invalid(format!("a PEM block {problem}")))
}

/// The contents of the blocks whose label ends in `label`; at least one.
pub(crate) fn labelled(text: &str, label: &str) -> Result<Vec<Vec<u8>>, PkiError> {
    let blocks = blocks(text.as_bytes())?.into_iter();
    let found: Vec<_> = blocks
        .filter(|block| block.tag().ends_with(label))
        .map(Pem::into_contents)
        .collect();
    if found.is_empty() {
        return Err(PkiError::Invalid(format!("there is no {label} block")));
    }
    Ok(found)
}
