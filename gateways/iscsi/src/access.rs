//! [`Credentials`]: what a login has shown, kept so that its session can be checked against rules
//! that change later.

use crate::port::{ChapAccount, Peer, TargetCatalog, TargetDescription};

/// Who logged in, and which CHAP account it proved.
#[derive(Debug, Clone)]
pub(crate) struct Credentials {
    pub(crate) peer: Peer,
    pub(crate) proven: Option<ChapAccount>,
}

impl Credentials {
    /// Whether `target` asks for no CHAP, or for the account that was proven.
    pub(crate) fn satisfy_chap(&self, target: &TargetDescription) -> bool {
        let required = target.chap.as_ref().map(|chap| &chap.initiator);
        required.is_none() || required == self.proven.as_ref()
    }

    /// Whether its session may go on. An unavailable secret is no sign that the secret has changed.
    pub(crate) fn keep_session(
        &self,
        catalog: &dyn TargetCatalog,
        target: &TargetDescription,
    ) -> bool {
        match (&target.chap, &self.proven) {
            (Some(chap), Some(proven)) if chap.initiator.is_unavailable() => {
                catalog.is_visible(&target.name, &self.peer) && chap.initiator.user == proven.user
            }
            _ => self.are_valid(catalog, target),
        }
    }

    /// Whether the same login would succeed now.
    pub(crate) fn are_valid(
        &self,
        catalog: &dyn TargetCatalog,
        target: &TargetDescription,
    ) -> bool {
        catalog.is_visible(&target.name, &self.peer) && self.satisfy_chap(target)
    }
}
