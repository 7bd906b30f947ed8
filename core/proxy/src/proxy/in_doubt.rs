//! Attachments that the root may have while nobody here has them: a release or a grant of which no
//! answer was heard. One lease covers all disks of a proxy, so that such an attachment would stand,
//! and keep everybody else from the disk, for as long as the proxy holds any other disk.
//!
//! Invariants: a request is in doubt until the root has answered or the session has ended; nothing is released
//! that somebody here has attached meanwhile. Does not: delay a renewal, or last longer than the process.

use hedgerow_env::{VirtualDiskId, WriterId, event};
use hedgerow_protocol::RootCommand;

use crate::attachment::term::grant_of;
use crate::proxy::Proxy;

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

impl Proxy {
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
            event!(
                self.env(),
                Warn,
                "proxy",
                "{disk}: not released yet: {error}"
            );
        }
        released.is_ok().then_some(end)
    }
}
