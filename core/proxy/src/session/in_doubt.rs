//! Attachments that the root may have while nobody here has them: a release or a grant of which no
//! answer was heard. One lease covers all disks of a proxy, so that such an attachment would stand,
//! and keep everybody else from the disk, for as long as the proxy holds any other disk.
//!
//! Invariants: a request is in doubt until the root has answered or the session has ended; nothing is released
//! that somebody here has attached meanwhile. Does not: delay a renewal, or last longer than the process.

use hedgerow_env::{VirtualDiskId, WriterId, event};
use hedgerow_protocol::{ProxySession, RootCommand};

use super::Session;
use crate::lease::grant_of;

/// What the root did not answer. Of two ends of one disk the greater stands for both: a grant takes the place of
/// whatever its session had before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InDoubt {
    /// The release of this writer.
    Release(WriterId),
    /// A grant: whose writer it would be is not known. Later ones have higher numbers, so that the answer which resolves
    /// one is not taken for that of another.
    Grant(u64),
}

impl Session {
    /// Asks the root again for what it did not answer.
    pub(crate) async fn resolve_in_doubt(&self) {
        for (disk, end) in self.in_doubt() {
            if let Some(end) = self.resolve(disk, end).await {
                self.resolved(disk, end);
            }
        }
    }

    /// The end of which nothing is left at the root now: this one, or a grant that has taken its place.
    async fn resolve(&self, disk: VirtualDiskId, mut end: InDoubt) -> Option<InDoubt> {
        let writer = match end {
            InDoubt::Release(writer) => writer,
            InDoubt::Grant(_) => {
                // A grant of this session takes the place of the one in doubt. Whoever attaches the
                // disk here meanwhile waits, and has one of his own then.
                let inflight = self.inflight(disk);
                let _one = inflight.attaching.lock().await;
                end = self.grant_in_doubt(disk)?;
                if self.attachment_of(disk).is_some() {
                    return Some(end);
                }
                match self.grant(disk).await {
                    Ok(outcome) if let Some((grant, _)) = grant_of(&outcome) => grant.writer,
                    Ok(_) => return Some(end),
                    Err(_) => return None,
                }
            }
        };
        let released = self.root(RootCommand::Detach { disk, writer }).await;
        if let Err(error) = &released {
            event!(self.env, Warn, "proxy", "{disk}: not released yet: {error}");
        }
        released.is_ok().then_some(end)
    }

    /// Notes that a grant of `disk` is about to be asked for.
    pub(crate) fn doubt_grant(&self, disk: VirtualDiskId) -> InDoubt {
        let end = InDoubt::Grant(self.with(|state| state.attaches));
        self.mark_in_doubt(disk, end);
        end
    }

    /// Notes that nobody waits any more for the next term that `session` has asked for.
    pub(crate) fn doubt_next_term(&self, disk: VirtualDiskId, session: ProxySession) {
        self.with(|state| {
            if state.session == session {
                state.in_doubt.insert(disk, InDoubt::Grant(state.attaches));
            }
        });
    }

    /// What the root did not answer yet.
    pub(super) fn in_doubt(&self) -> Vec<(VirtualDiskId, InDoubt)> {
        self.with(|state| {
            state
                .in_doubt
                .iter()
                .map(|(disk, end)| (*disk, *end))
                .collect()
        })
    }

    /// Notes what the root is about to be asked.
    pub(super) fn mark_in_doubt(&self, disk: VirtualDiskId, end: InDoubt) {
        self.with(|state| {
            let in_doubt = state.in_doubt.entry(disk).or_insert(end);
            *in_doubt = end.max(*in_doubt);
        });
    }

    /// The grant of this disk that is in doubt, if one is.
    fn grant_in_doubt(&self, disk: VirtualDiskId) -> Option<InDoubt> {
        let end = self.with(|state| state.in_doubt.get(&disk).copied());
        end.filter(|end| matches!(end, InDoubt::Grant(_)))
    }

    /// The root has answered, unless something else of the disk is in doubt by now.
    pub(crate) fn resolved(&self, disk: VirtualDiskId, end: InDoubt) {
        self.with(|state| {
            if state.in_doubt.get(&disk) == Some(&end) {
                state.in_doubt.remove(&disk);
            }
        });
    }
}
