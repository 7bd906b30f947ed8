//! Snitches: find a node's data centre and rack by address range, in a file, or by a command.
//!
//! Invariants: a snitch runs once, at the start; a node that it does not know does not start, since
//! a guessed location would put copies into one failure domain unnoticed.

pub(crate) mod command;
pub(crate) mod file;
pub(crate) mod ranges;
mod text;

use hedgerow_protocol::Location;

/// Longest name of a data centre or rack, as in the keys of `[location]`.
const LABEL_CHARS_MAX: usize = 64;

/// The node whose location is wanted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) name: &'a str,
    /// Its advertised `HOST:PORT`.
    pub(crate) address: &'a str,
}

impl Subject<'_> {
    /// The host of its address, without the brackets of IPv6.
    fn host(&self) -> &str {
        let split = self.address.rsplit_once(':');
        let host = split.map_or(self.address, |(host, _)| host);
        host.trim_start_matches('[').trim_end_matches(']')
    }
}

/// A location with valid names.
pub(crate) fn location(data_centre: &str, rack: &str) -> Result<Location, String> {
    for (what, name) in [("data centre", data_centre), ("rack", rack)] {
        let is_too_long = name.chars().count() > LABEL_CHARS_MAX;
        if name.trim().is_empty() || is_too_long || name.contains(char::is_control) {
            return Err(format!(
                "{what} {}: use 1 to {LABEL_CHARS_MAX} characters, without control characters",
                text::quoted(name)
            ));
        }
        // It would look like the usual spelling, and yet be another failure domain.
        if name.contains(|letter| ('\u{300}'..='\u{36f}').contains(&letter)) {
            return Err(format!(
                "{what} {} has a combining accent: write the accented letter as one character",
                text::quoted(name)
            ));
        }
    }
    Ok(Location {
        data_centre: data_centre.into(),
        rack: rack.into(),
    })
}
