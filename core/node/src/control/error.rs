//! [`AdminError`]: the failures of the control plane, by what the caller may assume.

use hedgerow_net::GroupError;
use hedgerow_protocol::{NONCE_OF_ANOTHER_DISK, RefusalKind, RootRefusal};

/// Why a request was not answered as asked.
#[derive(Debug, Clone)]
pub(crate) enum AdminError {
    /// Nothing was changed.
    Refused(RefusalKind, String),
    /// Not possible now.
    TryAgain(String),
    /// It may have taken effect, or may yet.
    Unknown(String),
}

impl AdminError {
    pub(crate) fn invalid(text: impl ToString) -> Self {
        Self::Refused(RefusalKind::INVALID, text.to_string())
    }

    pub(crate) const fn cannot_place(text: String) -> Self {
        Self::Refused(RefusalKind::CANNOT_PLACE, text)
    }

    pub(crate) fn wrong_policy(error: impl std::fmt::Display) -> Self {
        let text = format!("the policy is refused: {error}");
        Self::Refused(RefusalKind::WRONG_POLICY, text)
    }

    pub(crate) fn text(&self) -> &str {
        let (Self::Refused(_, text) | Self::TryAgain(text) | Self::Unknown(text)) = self;
        text
    }

    /// The same kind of failure in other words.
    pub(crate) fn reworded(&self, text: String) -> Self {
        match self {
            Self::Refused(kind, _) => Self::Refused(*kind, text),
            Self::TryAgain(_) => Self::TryAgain(text),
            Self::Unknown(_) => Self::Unknown(text),
        }
    }
}

/// An answer that does not fit the query.
pub(crate) fn unexpected_answer() -> AdminError {
    AdminError::TryAgain("unexpected answer of the root".into())
}

impl From<GroupError> for AdminError {
    fn from(error: GroupError) -> Self {
        Self::TryAgain(format!("{error}; is a majority of the nodes up?"))
    }
}

impl From<RootRefusal> for AdminError {
    fn from(refusal: RootRefusal) -> Self {
        let text = match refusal {
            RootRefusal::FeatureLevel { needed, committed } => format!(
                "this needs feature level {needed} and the cluster is at level {committed}: \
                 install the new version on every node, then run `hedgerow cluster upgrade`"
            ),
            _ => refusal.to_string(),
        };
        match refusal {
            RootRefusal::Coded { kind, .. } => Self::Refused(kind, text),
            // The format of 1.0.0, which a root below feature level 25 sends.
            RootRefusal::Invalid { reason } if reason == NONCE_OF_ANOTHER_DISK => {
                Self::Refused(RefusalKind::NONCE_TAKEN, text)
            }
            _ => Self::Refused(RefusalKind::from(&refusal), text),
        }
    }
}
