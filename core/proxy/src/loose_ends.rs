//! Attachments that the root may have while nobody here has them: a release or a grant of which no
//! answer was heard. One lease covers all disks of a proxy, so that such an attachment would stand,
//! and keep everybody else from the disk, for as long as the proxy holds any other disk.
//!
//! Invariants: an end is loose until the root has answered or the session has ended; nothing is released
//! that somebody here has attached meanwhile. Does not: delay a renewal, or last longer than the process.

use hedgerow_env::{VirtualDiskId, WriterId, event};
use hedgerow_protocol::{RootCommand, RootOutcome};

use crate::proxy::Proxy;

/// What the root did not answer. Of two ends of one disk the greater stands for both: a grant takes the place of
/// whatever its session had before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LooseEnd {
    /// The release of this writer.
    Release(WriterId),
    /// A grant: whose writer it would be is not known. Later ones have higher numbers, so that the answer which ties
    /// one is not taken for that of another.
    Grant(u64),
}

impl Proxy {
    /// Asks the root again for what it did not answer.
    pub(crate) async fn tie_loose_ends(&self) {
        for (disk, end) in self.loose_ends() {
            if let Some(end) = self.tie(disk, end).await {
                self.tied(disk, end);
            }
        }
    }

    /// The end of which nothing is left at the root now: this one, or a grant that has taken its place.
    async fn tie(&self, disk: VirtualDiskId, mut end: LooseEnd) -> Option<LooseEnd> {
        let writer = match end {
            LooseEnd::Release(writer) => writer,
            LooseEnd::Grant(_) => {
                // A grant of this session takes the place of the one in doubt. Whoever attaches the
                // disk here meanwhile waits, and has one of his own then.
                let lasting = self.lasting(disk);
                let _one = lasting.attaching.lock().await;
                end = self.loose_grant(disk)?;
                if self.attachment_of(disk).is_some() {
                    return Some(end);
                }
                match self.grant(disk).await {
                    Ok(RootOutcome::Granted(grant)) => grant.writer,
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
