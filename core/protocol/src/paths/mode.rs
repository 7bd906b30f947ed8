//! [`AttachMode`]: whether a holder has its disk alone. Feature level 24; docs/protocol/clustered.md.
//!
//! Invariant: an attachment of an ordinary disk is always exclusive, and one of a clustered disk is
//! shared unless a tag says otherwise.

use hedgerow_env::NodeId;
use serde::{Deserialize, Serialize};

use crate::{DiskEntry, DiskPort, DiskRecord, DiskReport, Extensions, Lineage, PortState};

/// The field of a grant's [`Lineage`], without a value, that makes an attachment of a clustered disk
/// exclusive.
const TAG_EXCLUSIVE: u16 = 277;
/// The field of a [`DiskEntry`] or a [`DiskReport`] whose clustered disk is held exclusively. Its one
/// byte is 1 if another node wants the disk.
const TAG_SOLE_HOLDER: u16 = 278;

/// How a node holds a disk. An attachment keeps its mode for life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttachMode {
    /// No other node can attach the disk, so the holder logs writes and caches the map.
    Exclusive,
    /// Other nodes may read and write at the same time.
    Shared,
}

impl AttachMode {
    /// The mode of the attachment that was granted with `record` and `lineage`.
    #[must_use]
    pub fn of_grant(record: &DiskRecord, lineage: Option<&Lineage>) -> Self {
        let is_tagged = lineage.is_some_and(|it| it.extensions.get(TAG_EXCLUSIVE).is_some());
        match record.policy.clustered && !is_tagged {
            true => Self::Shared,
            false => Self::Exclusive,
        }
    }

    /// The mode of the attachments of `record`, whose entry or report has `extensions`.
    fn of_listed(record: &DiskRecord, extensions: &Extensions) -> Option<Self> {
        record.attachments.first()?;
        match record.policy.clustered && extensions.get(TAG_SOLE_HOLDER).is_none() {
            true => Some(Self::Shared),
            false => Some(Self::Exclusive),
        }
    }

    /// `exclusive` or `shared`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Exclusive => "exclusive",
            Self::Shared => "shared",
        }
    }
}

impl Lineage {
    /// Makes this grant of a clustered disk exclusive.
    pub fn set_exclusive(&mut self) {
        self.extensions.set(TAG_EXCLUSIVE, Vec::new());
    }
}

impl DiskEntry {
    /// The mode of the disk's attachments; `None` while it has none.
    #[must_use]
    pub fn mode(&self) -> Option<AttachMode> {
        AttachMode::of_listed(&self.record, &self.extensions)
    }

    /// Whether another node waits for the exclusive holder of this clustered disk to share it.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.extensions.get(TAG_SOLE_HOLDER) == Some(&[1])
    }

    /// Says that this clustered disk is held exclusively.
    pub fn set_sole_holder(&mut self, is_wanted: bool) {
        (self.extensions).set(TAG_SOLE_HOLDER, vec![is_wanted.into()]);
    }

    /// Copies the field of the sole holder into the extensions of a [`DiskReport`].
    pub fn report_sole_holder(&self, extensions: &mut Extensions) {
        if let Some(field) = self.extensions.get(TAG_SOLE_HOLDER) {
            extensions.set(TAG_SOLE_HOLDER, field.to_vec());
        }
    }
}

impl DiskReport {
    /// As [`DiskEntry::mode`].
    #[must_use]
    pub fn mode(&self) -> Option<AttachMode> {
        AttachMode::of_listed(&self.view.record, &self.extensions)
    }

    /// As [`DiskEntry::is_wanted`].
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.extensions.get(TAG_SOLE_HOLDER) == Some(&[1])
    }
}

impl DiskRecord {
    /// The one of `ports` that multipath hosts of this clustered disk should use: that of the live
    /// node which has held it longest. `None` if all ports are equally good.
    ///
    /// The root keeps the holders in that order. Hosts that log in later read through every path once,
    /// which must not draw them away from the node that the others use.
    #[must_use]
    pub fn optimized_port(&self, ports: &[DiskPort]) -> Option<u16> {
        let port_of = |node: NodeId| {
            let mut live = ports.iter().filter(|it| it.state != PortState::Unavailable);
            Some(live.find(|it| it.nodes.contains(&node))?.port)
        };
        let holders = self.attachments.iter().filter(|_| self.policy.clustered);
        holders.map(|held| held.session.node).find_map(port_of)
    }
}
