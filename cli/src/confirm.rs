//! Asks a person to confirm what cannot be undone.
//!
//! What destroys data for good needs a word that says so. A verb such as `delete` before the name of
//! what is lost is such a word, and so is a flag such as `--force`: only a person is then asked, by
//! [`ask`]. Where the command line does not say it, a script needs `--yes` too: see [`require`].
//!
//! Invariant: a script is never asked. A command counts as interactive only when none of its three
//! standard streams is redirected and it runs in the terminal's foreground.

use std::io::{BufRead as _, IsTerminal as _, Read as _, Write as _};

use anyhow::bail;
use hedgerow_admin::{AdminError, ErrorCode};

use crate::render::printable;

/// Enough for any answer; the rest of a longer line is not read.
const ANSWER_BYTES_MAX: u64 = 256;

/// Whether a person is there to answer.
pub(crate) fn is_interactive() -> bool {
    std::io::stdin().is_terminal()
        && std::io::stdout().is_terminal()
        && std::io::stderr().is_terminal()
        && !is_in_background()
}

/// A background process that reads its terminal is stopped, for example under `timeout`.
#[expect(unsafe_code, reason = "std does not expose process groups")]
fn is_in_background() -> bool {
    // SAFETY: neither call takes a pointer or changes anything.
    let (foreground, own) = unsafe { (libc::tcgetpgrp(libc::STDIN_FILENO), libc::getpgrp()) };
    foreground > 0 && foreground != own
}

/// Prints `consequence` and `question`, and fails unless the answer is yes.
pub(crate) fn ask(consequence: &str, question: &str) -> anyhow::Result<()> {
    let mut stderr = std::io::stderr();
    let (consequence, question) = (printable(consequence), printable(question));
    write!(stderr, "{consequence}\n{question} [y/N] ")?;
    let mut answer = Vec::new();
    let mut input = std::io::stdin().lock().take(ANSWER_BYTES_MAX);
    input.read_until(b'\n', &mut answer)?;
    if !answer.ends_with(b"\n") {
        writeln!(stderr)?;
    }
    if !is_yes(&answer) {
        bail!("cancelled; nothing was changed");
    }
    Ok(())
}

/// As [`ask`], but a script is refused. For a caller that was not given `--yes`.
pub(crate) fn require(consequence: &str, question: &str) -> anyhow::Result<()> {
    if !is_interactive() {
        let text = format!("{consequence} Add --yes to confirm");
        bail!(AdminError::new(ErrorCode::Invalid, text));
    }
    ask(consequence, question)
}

/// As [`ask`], after a line for each of `warnings`.
pub(crate) fn ask_warned(
    warnings: &[String],
    consequence: &str,
    question: &str,
) -> anyhow::Result<()> {
    warn(warnings);
    ask(consequence, question)
}

/// Prints `warnings` on standard error, which leaves the output that scripts read as it is.
pub(crate) fn warn(warnings: &[String]) {
    for warning in warnings {
        let warning = hedgerow_admin::Interface::CommandLine.phrase(warning);
        eprintln!("warning: {}", printable(&warning));
    }
}

fn is_yes(answer: &[u8]) -> bool {
    let answer = answer.trim_ascii();
    answer.eq_ignore_ascii_case(b"y") || answer.eq_ignore_ascii_case(b"yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_yes_confirms() {
        for answer in ["y\n", "YES\r\n", " yes "] {
            assert!(is_yes(answer.as_bytes()), "{answer:?}");
        }
        for answer in ["", "\n", "n\n", "yes, but\n", "ye\n"] {
            assert!(!is_yes(answer.as_bytes()), "{answer:?}");
        }
    }
}
