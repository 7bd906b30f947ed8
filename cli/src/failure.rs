//! Reports a failed command: a message, what to do about it, and an exit code.
//!
//! Invariants: an unknown outcome is never reported as a failure; refused, unreachable, unavailable
//! and unknown each have their own exit code.

use std::process::ExitCode;

use hedgerow_admin::{AdminError, ErrorCode, Interface};
use serde_json::json;

use crate::render::{self, printable};

/// A refusal, or an error of any other kind.
const EXIT_OTHER: u8 = 1;

fn exit_code(code: ErrorCode) -> u8 {
    match code {
        // EX_UNAVAILABLE and EX_TEMPFAIL of sysexits.h, and the number after them.
        ErrorCode::Unreachable => 69,
        ErrorCode::Unavailable => 75,
        ErrorCode::UnknownOutcome => 76,
        _ => EXIT_OTHER,
    }
}

fn remedy(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::Unreachable => {
            Some("is the cluster running? Name one of its nodes with --connect HOST:PORT")
        }
        ErrorCode::Unauthenticated => Some(
            "check --credential FILE or HEDGEROW_CREDENTIAL (for `cluster join`, the token): a \
             cluster with TLS accepts only those that it issued. For a cluster without TLS, add \
             --allow-plaintext",
        ),
        ErrorCode::Unavailable => {
            Some("repeat the command in a while, unless the error names another step")
        }
        ErrorCode::UnknownOutcome => Some(
            "look with `hedgerow disk list` before you repeat it: it may have taken effect, or \
             may yet",
        ),
        _ => None,
    }
}

/// Prints `error` to standard error, and returns the process's exit code.
pub(crate) fn tell(error: &anyhow::Error, in_json: bool) -> ExitCode {
    let (report, exit) = report(error, in_json);
    match in_json {
        true => eprintln!("{report}"),
        false => crate::log::note(hedgerow_env::Level::Error, "", &report),
    }
    ExitCode::from(exit)
}

fn report(error: &anyhow::Error, in_json: bool) -> (String, u8) {
    let code = error.downcast_ref::<AdminError>().map(|error| error.code);
    let exit = code.map_or(EXIT_OTHER, exit_code);
    let message = Interface::CommandLine.phrase(&format!("{error:#}"));
    let remedy = code.and_then(remedy);
    if in_json {
        return (json_line(&message, remedy, code, exit), exit);
    }
    // Our own errors may have several lines; one from the cluster has one, and may quote users.
    let lines: Vec<String> = match code {
        Some(_) => vec![printable(&message)],
        None => message.lines().map(printable).collect(),
    };
    let remedy = remedy.map(|remedy| format!("\n  {remedy}"));
    let text = format!(
        "hedgerow: {}{}",
        lines.join("\n"),
        remedy.unwrap_or_default()
    );
    (text, exit)
}

/// `error`, with the same code, followed by `note`: what became of the work that it ended.
pub(crate) fn with_note(error: anyhow::Error, note: &str) -> anyhow::Error {
    match error.downcast_ref::<AdminError>() {
        Some(cause) => {
            let message = format!("{}; {note}", cause.message);
            AdminError { message, ..*cause }.into()
        }
        None => anyhow::anyhow!("{error:#}; {note}"),
    }
}

/// An error as one line of JSON.
pub(crate) fn json_line(
    message: &str,
    remedy: Option<&str>,
    code: Option<ErrorCode>,
    exit: u8,
) -> String {
    let mut error = json!({ "message": message, "exit_code": exit });
    if let Some(remedy) = remedy {
        error["remedy"] = remedy.into();
    }
    if let Some(code) = code {
        error["code"] = json!(code);
    }
    render::json(&json!({ "error": error }))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn in_json(error: &anyhow::Error) -> Value {
        serde_json::from_str(&report(error, true).0).unwrap()
    }

    #[test]
    fn a_refusal_names_the_flag_and_not_the_query_parameter() {
        let text = "destroy it now (CLI: --purge) (REST: ?purge=true)";
        let error = AdminError::new(ErrorCode::BlockedByTrash, text).into();
        assert_eq!(
            report(&error, false).0,
            "hedgerow: destroy it now (--purge)"
        );
    }

    #[test]
    fn scripts_can_tell_the_kinds_of_failure_apart() {
        for (code, name, exit) in [
            (ErrorCode::NotFound, "not_found", 1),
            (ErrorCode::Unreachable, "unreachable", 69),
            (ErrorCode::Unavailable, "unavailable", 75),
            (ErrorCode::UnknownOutcome, "unknown_outcome", 76),
        ] {
            let error = AdminError::new(code, "why").into();
            assert_eq!(report(&error, false).1, exit);
            let line = in_json(&error);
            assert_eq!(line["schema_version"], 1);
            assert_eq!(line["error"]["code"], name);
            assert_eq!(line["error"]["exit_code"], exit);
        }
        let line = in_json(&AdminError::new(ErrorCode::UnknownOutcome, "why").into());
        assert_eq!(line["error"]["message"], "the outcome is unknown: why");
        let remedy = line["error"]["remedy"].as_str().unwrap();
        assert!(remedy.contains("disk list"), "{remedy}");
        let other = in_json(&anyhow::anyhow!("x"));
        assert_eq!(other["error"], json!({ "message": "x", "exit_code": 1 }));
    }

    #[test]
    fn a_message_from_the_cluster_stays_one_line() {
        let error = AdminError::new(ErrorCode::Invalid, "a\n\u{1b}b").into();
        assert_eq!(report(&error, false).0, r"hedgerow: a\n\u{1b}b");
    }
}
