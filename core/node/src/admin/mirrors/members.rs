//! Which disks can be mirrored, what the peer is told of them, and the creation of their standbys.
//!
//! Invariants: a new standby admits no host and is not attached; its owner and policy are chosen in
//! this cluster, except for what the layout of its data or its secrecy depends on.

use hedgerow_env::{TenantId, VirtualDiskId};
use hedgerow_protocol::{
    BucketShape, CHUNK_BYTES, DiskEdit, DiskEntry, Edit, Encryption, Extensions, MemberKind,
    MemberShape, NewDisk, NodeState, PeerRecord, Policy, ReadSource, RefusalKind, ShareShape,
    ShareTotals, TAG_BUCKET_TOTALS, TAG_MEMBER_CONTAINER, TAG_MEMBER_DEDUPLICATES, TAG_SHARE_EPOCH,
    TAG_SHARE_TOTALS, TAG_STAMP_BOUND, decode, is_unfinished,
};

use super::{Mirrors, settings};
use crate::admin::cluster::check_extensions;
use crate::admin::disks::{check_chosen_name, make_share};
use crate::control::{AdminError, unexpected_answer};

/// What an operator does to the disk that has a standby's name. A bucket cannot be renamed.
pub(super) const fn freeing_a_name(is_bucket: bool) -> &'static str {
    if is_bucket {
        "delete"
    } else {
        "delete or rename"
    }
}

impl Mirrors {
    /// Refuses a disk that is incomplete, or that a failback could not write or revert.
    pub(super) async fn check_mirrorable(&self, entry: &DiskEntry) -> Result<(), AdminError> {
        let (record, options) = (&entry.record, &entry.options);
        let is_restoring = options.share().is_some_and(|shape| shape.is_restoring);
        let reason = if options.is_read_only() {
            "it is read-only; mirror a writable clone of it"
        } else if is_restoring || is_unfinished(&record.description) {
            "its import or restore has not finished"
        } else if options.is_bucket() && Box::pin(self.guards.uses_object_lock(record)).await? {
            "it has object lock, which forbids the reverts that a failover needs"
        } else {
            return Ok(());
        };
        let name = &record.name;
        Err(AdminError::invalid(format!(
            "{name} cannot be mirrored: {reason}"
        )))
    }

    /// What the peer's copy of `point` must follow.
    pub(super) async fn member_shape(&self, point: &ReadSource) -> Result<MemberShape, AdminError> {
        let (record, mut extensions) = (&point.disk, Extensions::default());
        let snapshot = point.snapshot.as_ref().ok_or_else(unexpected_answer)?;
        // Epochs and stamp offsets only rise, so the present ones are bounds for the point's.
        let options = self.lookup.entry(record.disk).await?.options;
        for tag in [TAG_BUCKET_TOTALS, TAG_SHARE_TOTALS] {
            if let Some(totals) = snapshot.extensions.get(tag) {
                extensions.set(tag, totals.to_vec());
            }
        }
        if let Some(share) = options.share() {
            extensions.set_number(TAG_SHARE_EPOCH, share.epoch());
        }
        if let Some(bucket) = options.bucket() {
            let bound = bucket.stamp_offset().unwrap_or(0) + snapshot.id.watermark.0;
            extensions.set_number(TAG_STAMP_BOUND, bound);
            if let Some(container) = bucket.container {
                extensions.set(TAG_MEMBER_CONTAINER, container.into_bytes());
            }
            if record.policy.deduplication {
                extensions.set(TAG_MEMBER_DEDUPLICATES, Vec::new());
            }
        }
        Ok(MemberShape {
            name: record.name.clone(),
            kind: MemberKind::of(&options),
            size_bytes: snapshot.size_bytes,
            block_size: record.policy.block_size,
            container_bytes: record.container_bytes,
            is_encrypted: record.policy.encryption != Encryption::None,
            is_clustered: record.policy.clustered,
            extensions,
        })
    }

    /// Creates the disk that is to follow `shape`. A retry with the same `nonce` returns that disk.
    pub(super) async fn create_standby(
        &self,
        peer: &PeerRecord,
        shape: &MemberShape,
        nonce: u64,
    ) -> Result<VirtualDiskId, AdminError> {
        let (kind, cause) = match Box::pin(self.provision_standby(peer, shape, nonce)).await {
            Err(AdminError::Refused(kind, cause)) => (kind, cause),
            created => return created,
        };
        // The flags that a refusal names are those of `disk create`. A standby has a class instead.
        let remedy = match kind {
            RefusalKind::CANNOT_PLACE => Box::pin(self.class_advice(peer)).await?,
            RefusalKind::EXISTS => format!(
                "{} that one at the secondary, or give the peer a prefix there (CLI: `hedgerow \
                 peer set {} --prefix`)",
                freeing_a_name(matches!(shape.kind, MemberKind::Bucket(_))),
                peer.name
            ),
            _ => format!(
                "the peer's settings at the secondary choose its prefix, class and tenant (CLI: \
                 `hedgerow peer set {}`)",
                peer.name
            ),
        };
        let (name, encrypted) = (
            &shape.name,
            if shape.is_encrypted { "encrypted " } else { "" },
        );
        let text =
            format!("the {encrypted}standby of {name:?} cannot be created: {cause}; {remedy}");
        Err(AdminError::Refused(kind, text))
    }

    /// The commands that give the standbys of `peer` a class which this cluster's nodes can hold.
    async fn class_advice(&self, peer: &PeerRecord) -> Result<String, AdminError> {
        let (classes, topology) = (self.lookup.classes().await?, self.cluster.topology().await?);
        let nodes = topology.nodes.iter();
        let nodes = nodes.filter(|it| it.keeps_data() && it.state != NodeState::Draining);
        let copies = (nodes.count()).clamp(1, Policy::of_new_disk().replication_factor.into());
        let (mut class, mut number) = ("standby".to_owned(), 1);
        while classes.iter().any(|it| it.name == class) {
            number += 1;
            class = format!("standby-{number}");
        }
        let encrypts = classes.iter().any(|it| {
            peer.class.as_ref() == Some(&it.name) && it.policy.encryption != Encryption::None
        });
        let (peer, encryption) = (&peer.name, if encrypts { " --encryption" } else { "" });
        Ok(format!(
            "a standby takes these settings from a class, so at the secondary run `hedgerow class \
             create {class} --replication-factor {copies}{encryption}` and `hedgerow peer set \
             {peer} --class {class}`. The mirror then starts by itself"
        ))
    }

    async fn provision_standby(
        &self,
        peer: &PeerRecord,
        shape: &MemberShape,
        nonce: u64,
    ) -> Result<VirtualDiskId, AdminError> {
        check_extensions(&shape.extensions)?;
        let edit = DiskEdit {
            tenant: peer.tenant.clone().map_or(Edit::Keep, Edit::Set),
            class: peer.class.clone().map_or(Edit::Keep, Edit::Set),
            ..settings::standby_edit(shape)?
        };
        let name = format!("{}{}", peer.prefix, shape.name);
        let planned = self
            .disks
            .plan_disk(None, nonce, name, shape.size_bytes, &edit);
        let (mut new, mut tenancy, _) = planned.await?;
        (new.policy.block_size, new.policy.clustered) = (shape.block_size, shape.is_clustered);
        if shape.is_encrypted && new.policy.encryption == Encryption::None {
            new.policy.encryption = Encryption::XChaCha20Poly1305;
        }
        match shape.kind {
            MemberKind::Disk => {}
            MemberKind::Share => self.plan_standby_share(&mut new, shape)?,
            MemberKind::Bucket(_) => {
                (self.plan_standby_bucket(&mut new, shape, &peer.prefix, tenancy.tenant)).await?;
            }
        }
        // A bucket has no hosts, and is private from the start.
        tenancy.rules.set_closed(!new.options.is_bucket());
        let creating = self
            .disks
            .commit_new_disk(new, tenancy, AdminError::cannot_place);
        Ok(creating.await?.disk)
    }

    fn plan_standby_share(&self, new: &mut NewDisk, shape: &MemberShape) -> Result<(), AdminError> {
        let field = shape.extensions.get(TAG_SHARE_TOTALS).unwrap_or_default();
        let totals = decode::<ShareTotals>(field);
        let totals = totals.map_err(|_| AdminError::invalid("the peer has not sent its size"))?;
        let share = ShareShape {
            size_bytes: totals.size_bytes,
            created: self.env.wall(),
            ..ShareShape::default()
        };
        new.container_bytes = shape.container_bytes;
        make_share(new, &share)
    }

    async fn plan_standby_bucket(
        &self,
        new: &mut NewDisk,
        shape: &MemberShape,
        prefix: &str,
        tenant: TenantId,
    ) -> Result<(), AdminError> {
        let container = shape.extensions.get(TAG_MEMBER_CONTAINER);
        let container = container.map(|name| format!("{prefix}{}", String::from_utf8_lossy(name)));
        if let Some(container) = &container {
            let naming = self
                .guards
                .standby_container_bucket(tenant, container, new.nonce);
            new.name = Box::pin(naming).await?;
        } else {
            check_chosen_name(&new.name).map_err(AdminError::invalid)?;
        }
        // Deduplication aligns objects to its chunks, and a mirror keeps their addresses.
        if shape.block_size < CHUNK_BYTES {
            new.policy.deduplication = shape.extensions.get(TAG_MEMBER_DEDUPLICATES).is_some();
        }
        new.container_bytes = shape.container_bytes;
        new.options.set_bucket(&BucketShape {
            partitions: shape.kind.partitions(),
            created: self.env.wall(),
            container,
            extensions: Extensions::default(),
        });
        Ok(())
    }
}
