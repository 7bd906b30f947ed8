//! Keeps a disk's write log for its next holder, who alone can read and replay it.

use hedgerow_env::{BlobName, ContainerId};
use hedgerow_protocol::{RangeId, RangeMember, StagedRange};

use super::{DiskRules, edit};
use crate::shard::staging::Staging;
use crate::{StateError, Update};

/// Opens a range over the newest writer of `unseen`, the surviving blobs that the shard does not know
/// to be trimmed. Call it after the former range was closed.
pub(crate) fn reopen_log(
    state: &mut dyn Update,
    index: u64,
    (container, disk): (ContainerId, &DiskRules),
    unseen: &[BlobName],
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
                number: u64::MAX,
            },
            generation: disk.record.generation,
            layer: disk.layer(),
            opened_at: apply.index(),
            members: members.collect(),
            write_quorum: placement.write_quorum,
        };
        if hedgerow_protocol::range_quorum(&range.members, range.write_quorum).is_ok() {
            row.staging = Some(Staging::Open(range));
            apply.set_container(container, Some(row));
        }
        Ok(())
    })
}
