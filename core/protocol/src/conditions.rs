//! Conditions: what makes hosts wait or fail, as the node that meets it reports it.
//!
//! Invariant: conditions are never stored, and reach clients only in fields that older ones ignore.
//! Does not: decide when a failure has lasted long enough (each node does), or word the cure
//! (`hedgerow-admin` does).

use hedgerow_env::VirtualDiskId;
use serde::{Deserialize, Serialize};

use crate::codec::envelope;
use crate::{Extensions, HealthReport, decode, encode};

/// The field of a [`HealthReport`] that holds its encoded [`ClusterConditions`].
pub const TAG_CLUSTER_CONDITIONS: u16 = 120;
/// The field of a disk's or a bucket's report that holds its worst [`Condition`], encoded.
pub const TAG_CONDITION: u16 = 121;
/// Most conditions in a report, which keeps it below 1 MiB. The worst ones are kept.
pub const CONDITIONS_MAX: usize = 256;
/// A longer detail is cut off there, so that one condition fits into [`Extensions`].
const DETAIL_CHARS_MAX: usize = 600;

/// Why hosts wait or fail. It is a number, so that a later release can add causes. Of several that
/// hold for a disk, the lowest explains the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConditionCause(pub u16);

impl ConditionCause {
    /// The key service is away, lacks a master key or has a wrong one.
    pub const KEY: Self = Self(10);
    /// Staged writes cannot be recovered.
    pub const RECOVERY: Self = Self(20);
    /// Too few stores have room for a write.
    pub const SPACE: Self = Self(30);
    /// A shard does not answer, or keeps refusing.
    pub const METADATA: Self = Self(40);
    /// A write gets no placement or no quorum.
    pub const WRITE_QUORUM: Self = Self(50);
    /// A read reaches no intact copy.
    pub const READ: Self = Self(60);
    /// The disk cannot be attached, or cannot go on after a pause.
    pub const ATTACH: Self = Self(70);
    /// A host uses a node other than the one that holds the disk.
    pub const HELD: Self = Self(80);
    /// A request has been running for long, for none of the causes above.
    pub const SLOW: Self = Self(90);
    /// A metadata replica stays behind its leader.
    pub const REPLICA_LAG: Self = Self(100);
    /// A metadata replica is damaged; critical if its group has no majority because of that.
    pub const REPLICA_DAMAGED: Self = Self(105);
    /// Small packets reach a node, and large ones do not.
    pub const MTU: Self = Self(110);
    /// A drive of a node has not answered for seconds.
    pub const DRIVE_HUNG: Self = Self(120);
    /// The master key behind a bucket's server-side encryption is lost.
    pub const BUCKET_KEY: Self = Self(130);
    /// A bucket's events are not being delivered; critical once its queue is full.
    pub const EVENTS: Self = Self(140);
    /// A drive of a node predicts its failure.
    pub const DRIVE_FAILING: Self = Self(150);
    /// A pair's address may not reach its active proxy, or a member cannot move it.
    pub const ADDRESS: Self = Self(160);
    /// No node can serve a disk, share or bucket. The node that collects the status finds that.
    pub const NOT_EXPORTED: Self = Self(170);
    /// The file system of a node's data directory is nearly full; critical once it is full.
    pub const DATA_DIRECTORY: Self = Self(180);
    /// A background job on a disk keeps skipping unreadable data, or failing. No host waits for it.
    pub const JOB: Self = Self(210);
    /// A disk may lack writes that were acknowledged. The root stores that; no node reports it.
    pub const WRITES_MISSING: Self = Self(200);
    /// A node runs a preview release, so the others refuse its connections.
    pub const PREVIEW: Self = Self(220);

    /// The causes that this release knows, with their names in JSON and metrics.
    pub const NAMED: &[(Self, &str)] = &[
        (Self::KEY, "key"),
        (Self::RECOVERY, "recovery"),
        (Self::SPACE, "space"),
        (Self::METADATA, "metadata"),
        (Self::WRITE_QUORUM, "write_quorum"),
        (Self::READ, "read"),
        (Self::ATTACH, "attach"),
        (Self::HELD, "held"),
        (Self::SLOW, "slow"),
        (Self::REPLICA_LAG, "replica_lag"),
        (Self::REPLICA_DAMAGED, "replica_damaged"),
        (Self::MTU, "mtu"),
        (Self::DRIVE_HUNG, "drive_hung"),
        (Self::BUCKET_KEY, "bucket_key"),
        (Self::EVENTS, "events"),
        (Self::DRIVE_FAILING, "drive_failing"),
        (Self::ADDRESS, "address"),
        (Self::DATA_DIRECTORY, "data_directory"),
        (Self::JOB, "job"),
    ];

    /// Its name; `other` for a cause of a later release.
    #[must_use]
    pub fn name(self) -> &'static str {
        let named = Self::NAMED.iter().find(|(cause, _)| *cause == self);
        named.map_or("other", |(_, name)| name)
    }
}

/// Something that has kept hosts waiting or failing for a while, or would.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Condition {
    /// Why.
    pub cause: ConditionCause,
    /// Whether hosts have no way around it.
    pub is_critical: bool,
    /// The name of the node that has it; empty if no single node does.
    pub node: String,
    /// The disk that it blocks, with its name; `None` for a condition of the node.
    pub disk: Option<(VirtualDiskId, String)>,
    /// How long it has lasted.
    pub seconds: u64,
    /// The newest error, for people.
    pub detail: String,
    /// Later fields: [`Condition::drive`].
    pub extensions: Extensions,
}

impl Condition {
    const TAG_DRIVE: u16 = 230;

    /// A condition of `node`, as urgent as its cause usually is.
    #[must_use]
    pub fn new(cause: ConditionCause, node: &str, seconds: u64, detail: &str) -> Self {
        Self {
            cause,
            is_critical: cause < ConditionCause::HELD,
            node: node.to_owned(),
            disk: None,
            seconds,
            detail: detail.chars().take(DETAIL_CHARS_MAX).collect(),
            extensions: Extensions::default(),
        }
    }

    /// The serial number or the device of the drive that it concerns.
    #[must_use]
    pub fn drive(&self) -> Option<&str> {
        str::from_utf8(self.extensions.get(Self::TAG_DRIVE)?).ok()
    }

    /// Sets [`Condition::drive`].
    pub fn set_drive(&mut self, drive: &str) {
        self.extensions.set(Self::TAG_DRIVE, drive.into());
    }

    /// Sorts the worst condition first.
    #[must_use]
    pub const fn rank(&self) -> (bool, ConditionCause) {
        (!self.is_critical, self.cause)
    }

    /// The condition in the fields of a disk's or a bucket's report.
    #[must_use]
    pub fn attached_to(fields: &Extensions) -> Option<Self> {
        decode(fields.get(TAG_CONDITION)?).ok()
    }

    /// Puts it into the fields of a disk's or a bucket's report.
    pub fn attach_to(&self, fields: &mut Extensions) {
        fields.set(TAG_CONDITION, encode(self).to_vec());
    }

    /// Without the names of nodes and key servers, which are not for tenants.
    #[must_use]
    pub fn redacted(mut self) -> Self {
        self.node.clear();
        self.detail.clear();
        self.extensions.remove(Self::TAG_DRIVE);
        self
    }
}

/// What one node reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeConditions {
    /// Whether it has a key service configured.
    pub has_key_service: bool,
    /// At most [`CONDITIONS_MAX`], and one for each disk.
    pub conditions: Vec<Condition>,
    /// Later fields: [`CatchingUp`], [`crate::UnrepairableBlobs`] and [`NodeConditions::has_gateways`].
    pub extensions: Extensions,
}

impl NodeConditions {
    const TAG_GATEWAYS: u16 = 125;

    /// Whether it says that it serves disks or shares to hosts.
    #[must_use]
    pub fn has_gateways(&self) -> bool {
        self.extensions.get(Self::TAG_GATEWAYS) == Some(&[1])
    }

    /// Sets [`NodeConditions::has_gateways`].
    pub fn set_has_gateways(&mut self, has_gateways: bool) {
        (self.extensions).set(Self::TAG_GATEWAYS, vec![has_gateways.into()]);
    }
}

/// The conditions of all nodes that answered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterConditions {
    /// At most [`CONDITIONS_MAX`], worst first, and one for each disk.
    pub conditions: Vec<Condition>,
    /// Every disk that some condition affects, and whether critically.
    pub disks: Vec<(VirtualDiskId, bool)>,
    /// Later fields: [`CatchingUp`].
    pub extensions: Extensions,
}

impl HealthReport {
    /// The cluster's conditions.
    #[must_use]
    pub fn conditions(&self) -> ClusterConditions {
        let field = self.extensions.get(TAG_CLUSTER_CONDITIONS);
        (field.and_then(|field| decode(field).ok())).unwrap_or_default()
    }

    /// Sets [`HealthReport::conditions`].
    pub fn set_conditions(&mut self, conditions: &ClusterConditions) {
        (self.extensions).set(TAG_CLUSTER_CONDITIONS, encode(conditions).to_vec());
    }
}

/// The names of nodes on which a voter is behind its group just now. That is no fault, but no other
/// node should be stopped meanwhile.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatchingUp(pub Vec<String>);

impl CatchingUp {
    const TAG: u16 = 122;
    const TAG_UNREADY: u16 = 123;
    /// More do not fit a field.
    const NODES_MAX: usize = 8;

    /// Those that `fields` name.
    #[must_use]
    pub fn attached_to(fields: &Extensions) -> Self {
        (fields.get(Self::TAG).and_then(|field| decode(field).ok())).unwrap_or_default()
    }

    /// Names the first few in `fields`, each once.
    pub fn attach_to(self, fields: &mut Extensions) {
        self.attach_as(Self::TAG, fields);
    }

    /// The nodes that `fields` name as unable to stand in for another just now: a replica of theirs
    /// does not vote yet, or they do not serve their pools yet.
    #[must_use]
    pub fn unready_in(fields: &Extensions) -> Self {
        (fields
            .get(Self::TAG_UNREADY)
            .and_then(|field| decode(field).ok()))
        .unwrap_or_default()
    }

    /// Sets [`CatchingUp::unready_in`].
    pub fn attach_as_unready(self, fields: &mut Extensions) {
        self.attach_as(Self::TAG_UNREADY, fields);
    }

    fn attach_as(mut self, tag: u16, fields: &mut Extensions) {
        self.0.sort();
        self.0.dedup();
        self.0.truncate(Self::NODES_MAX);
        if !self.0.is_empty() {
            fields.set(tag, encode(&self).to_vec());
        }
    }
}

envelope! { Condition = 290 v 1, ClusterConditions = 291 v 1, CatchingUp = 332 v 1 }
