//! [`Interface`]: gives the reader of a message only the hints that they can follow.
//!
//! A message states its cause and its cure in words that hold everywhere. How one interface spells
//! the cure follows as a hint, which has no parentheses of its own:
//!
//! ```text
//! wait until that has expired, or destroy it now (CLI: --purge) (REST: ?purge=true)
//! ```
//!
//! Hints are part of the text, so they survive in tasks, alerts and messages that quote others. The
//! web UI has controls instead, and shows no hint (`api/ui/lib/format.js`).

const CLI_HINT: &str = " (CLI: ";
const REST_HINT: &str = " (REST: ";

/// Where a message is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interface {
    /// The `hedgerow` program.
    CommandLine,
    /// The REST API. Its hints keep their label, so that the web UI can leave them out.
    Rest,
}

impl Interface {
    /// `message` without the hints for the other interface.
    #[must_use]
    pub fn phrase(self, message: &str) -> String {
        match self {
            Self::CommandLine => without(REST_HINT, message).replace(CLI_HINT, " ("),
            Self::Rest => without(CLI_HINT, message),
        }
    }
}

fn without(opening: &str, message: &str) -> String {
    let (mut kept, mut rest) = (String::new(), message);
    while let Some((before, hint)) = rest.split_once(opening)
        && let Some((_, after)) = hint.split_once(')')
    {
        kept.push_str(before);
        rest = after;
    }
    kept + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_interface_shows_its_own_hints_and_all_other_parentheses() {
        let message = "in the trash (a, b): purge (CLI: --purge) (REST: ?purge=true), or wait \
                       (CLI: `hedgerow trash list`)";
        assert_eq!(
            Interface::CommandLine.phrase(message),
            "in the trash (a, b): purge (--purge), or wait (`hedgerow trash list`)"
        );
        assert_eq!(
            Interface::Rest.phrase(message),
            "in the trash (a, b): purge (REST: ?purge=true), or wait"
        );
        assert_eq!(Interface::Rest.phrase("a (CLI: b"), "a (CLI: b");
    }
}
