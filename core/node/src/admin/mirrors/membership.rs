//! Changes a mirror's members for an operator, and creates the standbys of a secondary.
//!
//! Invariant: a repeated attempt finds the standbys that an earlier attempt has created.

use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use hedgerow_env::{Generation, VirtualDiskId};
use hedgerow_mirror::new_identities;
use hedgerow_protocol::{
    DiskEntry, FormerAccess, GROUP_DISKS_MAX, LEVEL_SAFE_DEFAULTS, MemberChange, MemberIdentity,
    MemberShape, MirrorPull, MirrorPulled, MirrorRecord, MirrorStep, PeerRecord, RefusalKind,
    check_disk_name, digest,
};

use super::Mirrors;
use super::members::freeing_a_name;
use super::requests::not_primary;
use crate::control::AdminError;
use crate::mirroring::{POLL_TIMEOUT, failed, malformed_reply};

/// Earlier standbys of one member that may still exist under other names.
const EARLIER_STANDBYS_MAX: u64 = 16;

impl Mirrors {
    /// Returns the members that it has added. Disks that are members already are passed over.
    pub(in crate::admin) async fn add_members(
        &self,
        mirror: &MirrorRecord,
        change: &MemberChange,
    ) -> Result<Vec<VirtualDiskId>, AdminError> {
        Self::check_member_change(mirror, change)?;
        let (mut disks, mut entries) = (Vec::new(), Vec::new());
        for name in &change.disks {
            let disk = self.lookup.find_for(None, name).await?.disk;
            if mirror.members.iter().all(|member| member.disk != disk) {
                let entry = self.lookup.entry(disk).await?;
                Box::pin(self.check_mirrorable(&entry)).await?;
                entries.push(entry);
                disks.push(disk);
            }
        }
        let mut checks = Vec::new();
        for entry in &entries {
            checks.push(self.check_name_at_peer(mirror, entry).boxed());
        }
        try_join_all(checks).await?;
        if !disks.is_empty() {
            let added = disks.iter().copied();
            let step =
                MirrorStep::AddMembers(added.zip(new_identities(mirror, change.nonce)).collect());
            self.mirror_step(mirror, Some(change.nonce), step).await?;
        }
        Ok(disks)
    }

    /// Refuses a disk whose standby the peer could not create under its name. If the peer does not
    /// say, the disk is added, and the peer leaves it out while the name is taken.
    async fn check_name_at_peer(
        &self,
        mirror: &MirrorRecord,
        entry: &DiskEntry,
    ) -> Result<(), AdminError> {
        let bucket = entry.options.bucket();
        // The peer chooses the bucket name of a Swift container.
        if bucket.as_ref().is_some_and(|it| it.container.is_some())
            || mirror.observed.link_fault.is_some()
            || self.cluster.check_level(LEVEL_SAFE_DEFAULTS).await.is_err()
        {
            return Ok(());
        }
        let (name, peer) = (&entry.record.name, self.paired_peer(&mirror.peer).await?);
        let question = MirrorPull::NameTaken(mirror.id, name.clone());
        let answer = self.peers.pull(&peer, question, POLL_TIMEOUT).await;
        let Ok(MirrorPulled::NameTaken(Some(taken))) = answer else {
            return Ok(());
        };
        check_disk_name(&taken).map_err(|_| malformed_reply())?;
        let (peer, cure) = (&peer.name, freeing_a_name(bucket.is_some()));
        let text = format!(
            "{name} cannot be added: {peer} already has {taken}, perhaps the copy from before \
             {name} was removed. At {peer}, {cure} {taken}, and then add {name} again"
        );
        Err(AdminError::Refused(RefusalKind::EXISTS, text))
    }

    /// Disks that are no members are passed over, so that the command can be repeated.
    pub(in crate::admin) async fn remove_members(
        &self,
        mirror: &MirrorRecord,
        change: &MemberChange,
    ) -> Result<(), AdminError> {
        Self::check_member_change(mirror, change)?;
        let mut removed = Vec::new();
        for name in &change.disks {
            let disk = self.lookup.find_for(None, name).await?.disk;
            if mirror.members.iter().any(|it| it.disk == disk) && !removed.contains(&disk) {
                removed.push(disk);
            }
        }
        if removed.is_empty() {
            return Ok(());
        }
        let mut rest = mirror.members.clone();
        rest.retain(|member| !removed.contains(&member.disk));
        let left_out = mirror.left_out_names();
        if !rest.is_empty() && rest.iter().all(|member| left_out.contains(&member.name)) {
            let (name, peer) = (&mirror.name, &mirror.peer);
            return Err(AdminError::invalid(format!(
                "all disks that would remain in mirror {name} are left out: wait until {peer} \
                 has copied one"
            )));
        }
        let step = MirrorStep::RemoveMembers(removed);
        self.mirror_step(mirror, Some(change.nonce), step).await
    }

    fn check_member_change(mirror: &MirrorRecord, change: &MemberChange) -> Result<(), AdminError> {
        if !(1..=GROUP_DISKS_MAX).contains(&change.disks.len()) {
            let text = format!("name 1 to {GROUP_DISKS_MAX} disks");
            return Err(AdminError::invalid(text));
        }
        if !mirror.is_serving() {
            return Err(not_primary(mirror));
        }
        if !mirror.is_accepted && mirror.observed.link_fault.is_none() {
            let (name, peer) = (&mirror.name, &mirror.peer);
            let text = format!("peer {peer} has not created mirror {name} yet");
            return Err(AdminError::TryAgain(text));
        }
        Ok(())
    }

    /// Creates a standby for each of the `shapes` at these `positions`.
    pub(super) async fn create_standbys(
        &self,
        mirror: &MirrorRecord,
        shapes: &[MemberShape],
        positions: Vec<usize>,
    ) -> Result<Vec<(VirtualDiskId, MemberIdentity)>, AdminError> {
        // The driver's copy may be older than a `peer set` that has just chosen their class or
        // tenant.
        let peer = self.paired_peer(&mirror.peer).await?;
        // Those that are likely to be refused go first, so that a refusal leaves no empty disks
        // behind.
        let mut order = Vec::new();
        for position in positions {
            let shape = &shapes[position];
            let name = format!("{}{}", peer.prefix, shape.name);
            let is_free = self.lookup.find_for(None, &name).await.is_err();
            let id = mirror.id.0 ^ shape.identity(position).nonce;
            let seed = format!("{id} {} {name}", mirror.created.0);
            let nonce = (digest(seed.as_bytes()).0 >> 64) as u64;
            order.push((is_free, !shape.is_encrypted, position, nonce));
        }
        order.sort_unstable();
        let mut created = BTreeMap::new();
        for (_, _, position, nonce) in order {
            let shape = &shapes[position];
            let disk = self.create_unused((mirror, &peer), shape, nonce).await?;
            created.insert(position, (disk, shape.identity(position)));
        }
        Ok(created.into_values().collect())
    }

    /// After a resync, a nonce may belong to an earlier standby of the same member, which was
    /// released, renamed or deleted. Such nonces are passed over.
    async fn create_unused(
        &self,
        (mirror, peer): (&MirrorRecord, &PeerRecord),
        shape: &MemberShape,
        first_nonce: u64,
    ) -> Result<VirtualDiskId, AdminError> {
        for attempt in 0..EARLIER_STANDBYS_MAX {
            let disk = match self
                .create_standby(peer, shape, first_nonce ^ attempt)
                .await
            {
                Err(AdminError::Refused(RefusalKind::NONCE_TAKEN, _)) => continue,
                created => created?,
            };
            let entry = match self.lookup.entry(disk).await {
                Err(AdminError::Refused(..)) => continue,
                entry => entry?,
            };
            // A second driver may have added it to the mirror already.
            let is_member = entry
                .options
                .mirrored()
                .is_some_and(|it| it.id == mirror.id);
            if is_member || entry.record.generation == Generation(1) {
                if !is_member && entry.labels().tenant != peer.tenant {
                    // An attempt before `peer set` created it. It is closed and empty.
                    (self.hand_over(&entry, peer.tenant.as_ref(), FormerAccess::Keep)).await?;
                }
                return Ok(disk);
            }
        }
        let name = &shape.name;
        Err(failed(format!(
            "delete the earlier copies of {name:?} at the secondary"
        )))
    }
}
