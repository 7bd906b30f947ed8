//! Keeps a disk's write log for its next holder, who alone can read and replay it.

use hedgerow_env::{BlobName, ContainerId, Generation};
use hedgerow_protocol::{RangeId, RangeMember, StagedRange};

use super::{DiskRules, edit};
use crate::shard::staging::{LogState, Staging};
use crate::shard::tables;
use crate::state::{StateError, Update, View};

/// What a shard knew of a log before the recovery closed its range.
pub(crate) struct FormerLog {
    /// Its blobs may have been drained and overwritten long ago.
    is_doubtful: bool,
    /// A change of policy may have lowered its placement's since.
    write_quorum: Option<u8>,
    state: LogState,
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
            Some(Staging::Open(range, state)) => Self {
                is_doubtful: range.id.number == RangeId::DOUBTFUL,
                write_quorum: Some(range.write_quorum),
                state,
            },
            _ => Self {
                is_doubtful: true,
                write_quorum: None,
                state: LogState::default(),
            },
        })
    }
}

/// Opens a range over the newest writer of `unseen`, the surviving blobs that the shard does not know
/// to be trimmed. Call it after the former range was closed. False if those blobs are lost to it.
pub(crate) fn reopen_log(
    state: &mut dyn Update,
    index: u64,
    (container, disk): (ContainerId, &DiskRules),
    (former, unseen): (FormerLog, &[BlobName]),
) -> Result<bool, StateError> {
    let Some(writer) = unseen.iter().map(|name| name.writer).max() else {
        return Ok(true);
    };
    edit(state, index, |apply| {
        let mut row = apply.container(container)?.unwrap_or_default();
        let Some(placement) = &row.placement else {
            return Ok(false);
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
            // A compactor has the disk's own generation, and would take the range for its own.
            generation: Generation(disk.record.generation.0 - 1),
            layer: disk.layer(),
            opened_at: apply.index(),
            members: members.collect(),
            write_quorum: former.write_quorum.unwrap_or(placement.write_quorum),
        };
        let opens = hedgerow_protocol::range_quorum(&range.members, range.write_quorum).is_ok();
        if opens {
            row.staging = Some(Staging::Open(range, former.state));
            apply.set_container(container, Some(row));
        }
        Ok(opens)
    })
}
