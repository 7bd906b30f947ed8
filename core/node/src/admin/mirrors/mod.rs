//! [`Mirrors`]: mirrors, their members, settings and points (docs/protocol/mirroring.md).
//!
//! Does not: copy or compare data. `crate::mirroring` does, and calls this layer through `control`.

mod control;
mod lacking;
mod members;
mod membership;
mod owners;
mod points;
mod report;
mod requests;
mod settings;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_protocol::{MirrorCommand, MirrorRecord, MirrorStep, RootCommand, RootOutcome};

pub(super) use self::requests::MirrorWarnings;
use crate::admin::cluster::{ClusterClient, unexpected};
use crate::admin::damage::Damage;
use crate::admin::disks::Disks;
use crate::admin::guards::BucketGuards;
use crate::admin::holders::Holders;
use crate::admin::lookup::Lookup;
use crate::admin::peers::Peers;
use crate::admin::snapshots::Snapshots;
use crate::admin::survey::Surveyor;
use crate::control::AdminError;

/// Manages mirrors, their members and their points.
pub(super) struct Mirrors {
    env: Env,
    cluster: Arc<ClusterClient>,
    lookup: Arc<Lookup>,
    peers: Arc<Peers>,
    holders: Arc<Holders>,
    guards: Arc<BucketGuards>,
    surveyor: Arc<Surveyor>,
    disks: Arc<Disks>,
    snapshots: Arc<Snapshots>,
    damage: Arc<Damage>,
}

/// What [`Mirrors`] is built from.
pub(super) struct Parts<'a> {
    pub(super) cluster: &'a Arc<ClusterClient>,
    pub(super) lookup: &'a Arc<Lookup>,
    pub(super) peers: &'a Arc<Peers>,
    pub(super) holders: &'a Arc<Holders>,
    pub(super) guards: &'a Arc<BucketGuards>,
    pub(super) surveyor: &'a Arc<Surveyor>,
    pub(super) disks: &'a Arc<Disks>,
    pub(super) snapshots: &'a Arc<Snapshots>,
    pub(super) damage: &'a Arc<Damage>,
}

impl Mirrors {
    pub(super) fn new(parts: &Parts<'_>) -> Arc<Self> {
        Arc::new(Self {
            env: parts.cluster.env().clone(),
            cluster: Arc::clone(parts.cluster),
            lookup: Arc::clone(parts.lookup),
            peers: Arc::clone(parts.peers),
            holders: Arc::clone(parts.holders),
            guards: Arc::clone(parts.guards),
            surveyor: Arc::clone(parts.surveyor),
            disks: Arc::clone(parts.disks),
            snapshots: Arc::clone(parts.snapshots),
            damage: Arc::clone(parts.damage),
        })
    }

    async fn mirror_command(&self, command: MirrorCommand) -> Result<(), AdminError> {
        match self
            .cluster
            .command(RootCommand::Mirrors(command.into()))
            .await?
        {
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
