//! Mirroring to a second cluster (docs/protocol/mirroring.md).
//!
//! `requests` and `verify` answer operators, and `source` answers peers. `driver` does what
//! `hedgerow_mirror` decides, with `round` for the copying and `link` and `room` for its limits.

mod driver;
mod link;
mod members;
mod membership;
mod missing_keys;
mod points;
mod report;
mod requests;
mod room;
mod round;
mod rows;
mod settings;
mod source;
mod verify;

use std::ops::Range;

use hedgerow_protocol::{
    DamagedBytes, MirrorCommand, MirrorId, MirrorPulled, MirrorRecord, MirrorStep, RefusalKind,
    RootAnswer, RootCommand, RootOutcome, RootQuery,
};

pub(crate) use self::driver::drive_mirrors;
pub(super) use self::link::MirrorMemory;
pub(super) use self::points::PointTarget;
pub(super) use self::room::MirrorRoom;
use super::{AdminError, AdminService, GROUP_TIMEOUT, unexpected, unexpected_answer};

/// A failure that a retry of the same request would not mend.
fn failed(text: impl Into<String>) -> AdminError {
    AdminError::Refused(RefusalKind::OTHER, text.into())
}

fn malformed_reply() -> AdminError {
    failed("the peer's reply is damaged, or does not fit the request")
}

/// The ranges in the answer to `MirrorPull::Unreadable`, which must ascend within those `asked` about.
fn unreadable_in(
    reply: MirrorPulled,
    asked: &[Range<u64>],
) -> Result<Vec<DamagedBytes>, AdminError> {
    let MirrorPulled::Unreadable(found) = reply else {
        return Err(malformed_reply());
    };
    let mut end = 0;
    for range in &found {
        let next = range.offset.checked_add(range.length);
        end = (next.filter(|_| range.offset >= end)).ok_or_else(malformed_reply)?;
    }
    let bytes = |ranges: &[Range<u64>]| ranges.iter().map(|it| it.end - it.start).sum::<u64>();
    let found_bytes: u64 = found.iter().map(|it| it.length).sum();
    match bytes(asked) - bytes(&around(&found, asked)) == found_bytes {
        true => Ok(found),
        false => Err(malformed_reply()),
    }
}

/// What is left of `ranges` without those that are `unreadable`.
fn around(unreadable: &[DamagedBytes], ranges: &[Range<u64>]) -> Vec<Range<u64>> {
    let parts = ranges
        .iter()
        .map(|it| DamagedBytes::around(unreadable, it.clone()));
    parts.flatten().collect()
}

impl AdminService {
    /// All mirrors, by id.
    pub(crate) async fn mirrors(&self) -> Result<Vec<MirrorRecord>, AdminError> {
        self.ask_mirrors(None).await
    }

    async fn mirror(&self, id: MirrorId) -> Result<Option<MirrorRecord>, AdminError> {
        Ok(self.ask_mirrors(Some(id)).await?.pop())
    }

    async fn ask_mirrors(&self, id: Option<MirrorId>) -> Result<Vec<MirrorRecord>, AdminError> {
        let query = RootQuery::Mirrors(id);
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Mirrors(mirrors) => Ok(mirrors),
            _ => Err(unexpected_answer()),
        }
    }

    async fn mirror_command(&self, command: MirrorCommand) -> Result<(), AdminError> {
        match self.command(RootCommand::Mirrors(command.into())).await? {
            RootOutcome::Done => Ok(()),
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// Proposes `step`, which takes effect only if the mirror still has the revision of `seen`.
    async fn mirror_step(
        &self,
        seen: &MirrorRecord,
        nonce: Option<u64>,
        step: MirrorStep,
    ) -> Result<(), AdminError> {
        let (id, revision) = (seen.id, seen.revision);
        let command = MirrorCommand::Change {
            id,
            revision,
            nonce,
            step,
        };
        self.mirror_command(command).await
    }
}
