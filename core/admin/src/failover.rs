//! Decides, from each node's response, whether to ask it again, ask the next node, or stop.
//!
//! Invariants: after a time-out, a request that changes something ends as done or as unknown,
//! whatever other nodes say; while a node works on the request, no other node is asked.
//! Does not: send anything. Requests must be idempotent, since several nodes may receive one.

use hedgerow_net::admin::AskError;
use hedgerow_net::{CallError, PREVIEW_ADVICE, RefusalCode, VersionRange};
use hedgerow_protocol::{AdminReply, AdminRequest, RefusalKind};

use crate::{AdminError, ErrorCode};

/// The result of sending a request to one node.
#[derive(Debug)]
pub(crate) enum Response {
    Answer(AdminReply),
    /// The node did not get the request.
    NotSent(String),
    /// The node at this address is too old for the request, and did not get it.
    TooOld(String),
    /// The node at this address runs a preview release, and did not get the request.
    Preview(String),
    /// The node may have got the request.
    Unknown(String),
}

impl Response {
    pub(crate) fn of(result: Result<AdminReply, AskError>) -> Self {
        let error = match result {
            Ok(reply) => return Self::Answer(reply),
            Err(error) => error,
        };
        let text = error.to_string();
        match error {
            AskError::Call(CallError::Refused(refusal))
                if refusal.code == RefusalCode::Internal =>
            {
                Self::Unknown(text)
            }
            AskError::Call(CallError::Refused(refusal))
                if refusal.code == RefusalCode::Unauthenticated =>
            {
                Self::Answer(AdminReply::RefusedWithCode {
                    kind: RefusalKind::UNAUTHENTICATED,
                    message: refusal.text,
                })
            }
            AskError::Call(CallError::Older { address, version })
                if version < VersionRange::SPOKEN.oldest =>
            {
                Self::Preview(address)
            }
            AskError::Call(CallError::Older { address, .. }) => Self::TooOld(address),
            AskError::Call(
                CallError::Unreachable { .. }
                | CallError::Refused(_)
                | CallError::Foreign { .. }
                | CallError::TooLarge { .. },
            ) => Self::NotSent(text),
            AskError::Call(CallError::Unknown { .. }) | AskError::Answer(_) => Self::Unknown(text),
        }
    }
}

/// What to do after a response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Ask the same node again.
    Again,
    /// Ask the next node.
    Next,
    /// Stop with this result.
    End(Box<Result<AdminReply, AdminError>>),
}

/// The responses to one request so far.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    /// Whether the request changes something.
    changes: bool,
    /// Why the outcome at some node is unknown.
    unknown: Option<String>,
    /// Why some node could not do it now.
    unavailable: Option<String>,
    /// The address of a node that is too old for it.
    too_old: Option<String>,
    /// The address of a node that runs a preview release.
    preview: Option<String>,
    /// Why some node did not answer.
    silent: Option<String>,
}

impl Failover {
    pub(crate) fn new(request: &AdminRequest) -> Self {
        Self {
            changes: !request.is_read_only(),
            ..Self::default()
        }
    }

    pub(crate) fn step(&mut self, response: Response) -> Step {
        match response {
            Response::Answer(AdminReply::Working(_)) => return Step::Again,
            Response::Answer(AdminReply::Refused(text)) => {
                return self.refused(RefusalKind::OTHER, text);
            }
            Response::Answer(AdminReply::RefusedWithCode { kind, message }) => {
                return self.refused(kind, message);
            }
            Response::Answer(AdminReply::TryAgain(text)) => self.unavailable = Some(text),
            Response::Answer(AdminReply::Unknown(text)) | Response::Unknown(text)
                if self.changes =>
            {
                self.unknown = Some(text);
            }
            Response::Answer(AdminReply::Unknown(text))
            | Response::Unknown(text)
            | Response::NotSent(text) => self.silent = Some(text),
            Response::TooOld(address) => self.too_old = Some(address),
            Response::Preview(address) => self.preview = Some(address),
            Response::Answer(reply) => return Step::End(Box::new(Ok(reply))),
        }
        Step::Next
    }

    fn refused(&self, kind: RefusalKind, text: String) -> Step {
        let error = match &self.unknown {
            None => AdminError::refused(kind, text),
            // The copy that was sent first may be applied after this one was refused.
            Some(first) => {
                let text = format!("{first}; then it was refused: {text}");
                AdminError::new(ErrorCode::UnknownOutcome, text)
            }
        };
        Step::End(Box::new(Err(error)))
    }

    /// The error once every node has been asked.
    pub(crate) fn into_error(self) -> AdminError {
        if let Some(text) = self.unknown {
            AdminError::new(ErrorCode::UnknownOutcome, text)
        } else if let Some(text) = self.unavailable {
            AdminError::new(ErrorCode::Unavailable, text)
        } else if let Some(address) = self.preview {
            let text = format!(
                "the node at {address} runs a preview, and {PREVIEW_ADVICE}; until then, use the \
                 preview's command line"
            );
            AdminError::new(ErrorCode::NeedsUpgrade, text)
        } else if let Some(address) = self.too_old {
            let text = format!(
                "the node at {address} is too old for this: install the new \
                 version on every node, then run `hedgerow cluster upgrade`"
            );
            AdminError::new(ErrorCode::NeedsUpgrade, text)
        } else {
            let text = self.silent.unwrap_or_else(|| "no address was given".into());
            AdminError::new(ErrorCode::Unreachable, text)
        }
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::VirtualDiskId;

    use super::*;

    const DELETE: AdminRequest = AdminRequest::DeleteDiskById {
        disk: VirtualDiskId(7),
    };

    /// The result of `request` when nodes respond in this order.
    fn check(request: &AdminRequest, responses: Vec<Response>) -> Result<AdminReply, ErrorCode> {
        let mut failover = Failover::new(request);
        for response in responses {
            if let Step::End(result) = failover.step(response) {
                return result.map_err(|error| error.code);
            }
        }
        Err(failover.into_error().code)
    }

    #[test]
    fn a_preview_is_passed_over_and_explained() {
        let (address, version) = ("n1".into(), 26);
        let refused = AskError::Call(CallError::Older { address, version });
        let mut failover = Failover::new(&DELETE);
        assert_eq!(failover.step(Response::of(Err(refused))), Step::Next);
        let error = failover.into_error();
        assert_eq!(error.code, ErrorCode::NeedsUpgrade);
        assert!(error.to_string().contains(PREVIEW_ADVICE), "{error}");
    }

    fn lost() -> Response {
        Response::Unknown("n1: no answer".into())
    }

    fn gone() -> Response {
        Response::NotSent("n2: unreachable".into())
    }

    fn coded(kind: RefusalKind) -> Response {
        let message = "why".into();
        Response::Answer(AdminReply::RefusedWithCode { kind, message })
    }

    #[test]
    fn after_a_time_out_a_change_is_done_or_unknown_and_never_failed() {
        let done = check(&DELETE, vec![lost(), Response::Answer(AdminReply::Done)]);
        assert_eq!(done, Ok(AdminReply::Done));
        for second in [
            gone(),
            coded(RefusalKind::PROTECTED),
            Response::TooOld("n2:7100".into()),
            Response::Answer(AdminReply::TryAgain("no majority".into())),
            Response::Answer(AdminReply::Refused("held".into())),
            Response::Answer(AdminReply::Unknown("leader lost".into())),
        ] {
            let shown = format!("{second:?}");
            let result = check(&DELETE, vec![lost(), second]);
            assert_eq!(result, Err(ErrorCode::UnknownOutcome), "{shown}");
        }
    }

    #[test]
    fn a_node_that_answered_outranks_one_that_was_not_reached() {
        for (response, code) in [
            (gone(), ErrorCode::Unreachable),
            (Response::TooOld("n1:7100".into()), ErrorCode::NeedsUpgrade),
            (
                Response::Answer(AdminReply::TryAgain("no majority".into())),
                ErrorCode::Unavailable,
            ),
            (
                Response::Answer(AdminReply::Refused("no such disk".into())),
                ErrorCode::Refused,
            ),
            (coded(RefusalKind::IN_USE), ErrorCode::InUse),
            // A kind that a later version adds is still a refusal.
            (coded(RefusalKind(999)), ErrorCode::Refused),
        ] {
            assert_eq!(check(&DELETE, vec![gone(), response, gone()]), Err(code));
        }
    }

    #[test]
    fn a_query_has_no_unknown_outcome() {
        let result = check(&AdminRequest::ListDisks, vec![lost(), lost()]);
        assert_eq!(result, Err(ErrorCode::Unreachable));
    }

    #[test]
    fn a_node_that_is_working_on_it_is_asked_again() {
        let mut failover = Failover::new(&DELETE);
        let working = || Response::Answer(AdminReply::Working("clearing".into()));
        assert_eq!(failover.step(working()), Step::Again);
        assert_eq!(failover.step(working()), Step::Again);
        let done = failover.step(Response::Answer(AdminReply::Done));
        assert_eq!(done, Step::End(Box::new(Ok(AdminReply::Done))));
    }
}
