//! The state of a node's metadata replicas, and their scrub.

use hedgerow_env::{GroupId, WallTime};
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{MemberId, PoolScrub, decode, encode};

/// Whether a replica runs, and why not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReplicaHealth {
    /// It runs.
    Running,
    /// It runs although its state is damaged on the drive, because no peer can replace that.
    Corrupt,
    /// It waits for space, for its drive, or for log entries from its peers.
    Waiting,
    /// Its state is damaged, and is being replaced.
    Repairing,
    /// Its state is damaged, and no peer that answers can replace it.
    Stuck,
    /// It has lost its vote or log entries, and never votes again.
    Retired,
}

/// One replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// Its group.
    pub group: GroupId,
    /// Its identity.
    pub member: MemberId,
    /// Whether it runs.
    pub health: ReplicaHealth,
    /// The term and index of its last log entry; zeros if that is unknown. Of a stuck replica, the
    /// last entry that it has purged, which a peer must have to repair it.
    pub last: (u64, u64),
}

impl ReplicaStatus {
    /// A status with these fields.
    #[must_use]
    pub fn new(group: GroupId, member: MemberId, health: ReplicaHealth, last: (u64, u64)) -> Self {
        Self {
            group,
            member,
            health,
            last,
        }
    }
}

/// The scrub of a node's metadata: the state of each replica. On a node without the role hblock it also covers
/// the structures of the first pool, among them the journal with the replicas' logs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MetadataScrub {
    /// When it began; `None` if the node has not run the scrub in question since it started.
    pub started: Option<WallTime>,
    /// Everything was checked, and all damage was repaired or given up on.
    pub finished: bool,
    /// Replicas whose states were checked.
    pub replicas_checked: u64,
    /// Bytes read from the drive.
    pub bytes_checked: u64,
    /// Replicas and structures found damaged.
    pub damaged: u64,
    /// Of those, the ones that are sound again.
    pub repaired: u64,
    /// Of those, the ones that could not be repaired.
    pub unrepaired: u64,
    /// The names of the first few of those.
    pub unrepaired_parts: Vec<String>,
}

impl PoolScrub {
    const TAG_METADATA: u16 = 240;

    /// The scrub of the metadata in a node's first pool; `None` from a node of an earlier release.
    #[must_use]
    pub fn metadata(&self) -> Option<MetadataScrub> {
        decode(self.extensions.get(Self::TAG_METADATA)?).ok()
    }

    /// Sets [`PoolScrub::metadata`], and includes it in the pool's progress. So a client of an earlier
    /// release waits for the metadata too, and sees its damage.
    pub fn add_metadata(&mut self, metadata: &MetadataScrub) {
        (self.extensions).set(Self::TAG_METADATA, encode(metadata).to_vec());
        let Some(started) = metadata.started else {
            return;
        };
        let progress = self.progress.get_or_insert_with(|| crate::ScrubProgress {
            started,
            finished: true,
            ..Default::default()
        });
        progress.finished &= metadata.finished;
        progress.damaged += metadata.damaged;
        progress.repaired += metadata.repaired;
        progress.unrepaired += metadata.unrepaired;
    }
}

envelope! { MetadataScrub = 440 v 1 }
