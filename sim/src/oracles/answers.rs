//! Initiators get no answer that a target may not give, whatever befell the cluster: no well-formed command
//! of a disk that stays is refused as illegal, and none fails without saying why.

use crate::failure::Failure;

/// Judges the first such answer, if there was one.
///
/// # Errors
/// There was.
pub fn check(wrong_answer: Option<String>) -> Result<(), Failure> {
    match wrong_answer {
        Some(text) => Err(Failure::correctness("answers", text)),
        None => Ok(()),
    }
}
