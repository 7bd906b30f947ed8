//! Keeps a disk's write log for its next holder, who alone can read and replay it.

use hedgerow_env::{BlobName, ContainerId, ContainerIndex};
use hedgerow_protocol::{RangeId, RangeMember, StagedRange};

use super::{DiskRules, edit};
use crate::shard::staging::Staging;
use crate::shard::tables;
use crate::{StateError, Update, View};

/// What a shard knew of a log before the recovery closed its range.
pub(crate) struct FormerLog {
    /// Its blobs may have been drained and overwritten long ago.
    is_doubtful: bool,
    keeps: Option<Vec<ContainerIndex>>,
}

impl FormerLog {
    /// The range in an incomplete shard may be an older one than that of the surviving blobs.
    pub(crate) fn read(
        view: &dyn View,
        container: ContainerId,
        is_complete: bool,
    ) -> Result<Self, StateError> {
        let staging = tables::container(view, container)?.and_then(|row| row.staging);
        Ok(match staging.filter(|_| is_complete) {
            Some(Staging::Open(range, keeps)) => Self {
                is_doubtful: range.id.number == RangeId::DOUBTFUL,
                keeps,
            },
            _ => Self {
                is_doubtful: true,
                keeps: None,
            },
        })
    }
}

/// Opens a range over the newest writer of `unseen`, the surviving blobs that the shard does not know
/// to be trimmed. Call it after the former range was closed.
pub(crate) fn reopen_log(
    state: &mut dyn Update,
    index: u64,
    (container, disk): (ContainerId, &DiskRules),
    (former, unseen): (FormerLog, &[BlobName]),
) -> Result<(), StateError> {
    let Some(writer) = unseen.iter().map(|name| name.writer).max() else {
        return Ok(());
    };
    edit(state, index, |apply| {
        let mut row = apply.container(container)?.unwrap_or_default();
        let Some(placement) = &row.placement else {
            return Ok(());
        };
        let members = (0..).zip(&placement.members);
        let members = members.map(|(domain, member)| RangeMember {
            store: member.store,
            domain,
        });
        let range = StagedRange {
            // Its writer opens no other, and a later writer's ranges compare higher.
            id: RangeId {
                writer,
                number: match former.is_doubtful {
                    true => RangeId::DOUBTFUL,
                    false => u64::MAX,
                },
            },
            generation: disk.record.generation,
            layer: disk.layer(),
            opened_at: apply.index(),
            members: members.collect(),
            write_quorum: placement.write_quorum,
        };
        if hedgerow_protocol::range_quorum(&range.members, range.write_quorum).is_ok() {
            row.staging = Some(Staging::Open(range, former.keeps));
            apply.set_container(container, Some(row));
        }
        Ok(())
    })
}
