//! The errors that the handlers of many requests share.

use hedgerow_protocol::{Expectation, Extensions, RefusalKind, RootOutcome};

use crate::control::AdminError;

/// The text of an error, which must fit in a reply whatever it quotes.
const ERROR_BYTES_MAX: usize = 4096;

/// An error may quote a name of any length. Its middle is cut, so that both the cause and the
/// advice after the name remain.
pub(in crate::admin) fn shortened(mut text: String) -> String {
    if text.len() > ERROR_BYTES_MAX {
        let start = text.floor_char_boundary(ERROR_BYTES_MAX / 2);
        let end = text.ceil_char_boundary(text.len() - ERROR_BYTES_MAX / 2);
        text.replace_range(start..end, "...");
    }
    text
}

/// An outcome that does not fit the command.
pub(in crate::admin) fn unexpected(outcome: &RootOutcome) -> AdminError {
    AdminError::Unknown(format!("unexpected answer of the root: {outcome:?}"))
}

/// Refuses a request with a critical field that this release does not know.
pub(in crate::admin) fn check_extensions(extensions: &Extensions) -> Result<(), AdminError> {
    let checked = extensions.check(&[]);
    checked.map_err(|error| AdminError::Refused(RefusalKind::NEEDS_UPGRADE, error.to_string()))
}

/// Refuses a change of `what`, which has these entity `tags` now, unless it is as `expected`.
pub(in crate::admin) fn check_expected(
    expected: &Expectation,
    what: &str,
    tags: &[String],
) -> Result<(), AdminError> {
    let checked = expected.check(&what, tags);
    checked.map_err(|text| AdminError::Refused(RefusalKind::CHANGED, text))
}

/// An attempt whose answer was lost may have been applied before the other change, so this is not
/// called a refusal.
pub(in crate::admin) fn changed_meanwhile(kind: &str) -> AdminError {
    AdminError::TryAgain(format!(
        "the {kind} was changed at the same time: look at it, and repeat this if it is still to be \
         done"
    ))
}
