//! [`Mirror`]: a mirror's JSON form. Pure.
//!
//! Invariant: the lag is rounded up, and is `None` rather than 0 without a finished point.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    Extensions, MirrorFault, MirrorRecord, MirrorReport, MirrorRole, MirrorState, Mirrored,
    RoundTotals, TAG_MIRRORED, decode,
};
use serde::Serialize;
use utoipa::ToSchema;

use super::advice::{advice, failover, full_resync};

/// Longer than an election, or the move of a driver to another node.
pub(super) const GRACE_SECONDS: u64 = 60;

/// The mirror that a disk, share or bucket belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct DiskMirror {
    /// The mirror's name.
    pub name: String,
    /// Whether no client may use the disk, because this cluster is not the primary.
    pub standby: bool,
    /// Why the peer has no copy of it, if it is left out. Only where one disk or bucket is shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub no_copy: Option<String>,
}

impl DiskMirror {
    /// From the fields of a disk's options or of its report.
    pub(crate) fn attached_to(extensions: &Extensions) -> Option<Self> {
        let mirrored: Mirrored = decode(extensions.get(TAG_MIRRORED)?).ok()?;
        Some(Self {
            name: mirrored.name,
            standby: mirrored.is_standby,
            no_copy: None,
        })
    }
}

/// What one round of a mirror has transferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct MirrorTransfer {
    /// The bytes of the changed blocks and rows.
    pub copied_bytes: u64,
    /// The bytes that the secondary received: compressed, and with the lists of changes.
    pub received_bytes: u64,
    /// The time that was spent on it.
    pub duration_ms: u64,
}

impl From<RoundTotals> for MirrorTransfer {
    fn from(totals: RoundTotals) -> Self {
        Self {
            copied_bytes: totals.copied_bytes,
            received_bytes: totals.received_bytes,
            duration_ms: totals.duration_ms,
        }
    }
}

/// Disks, shares or buckets that this cluster and a peer both keep.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Mirror {
    /// Its name in this cluster.
    pub name: String,
    /// The other cluster.
    pub peer: String,
    /// This cluster's role: `primary`, `demoted`, `secondary` or `promoting`.
    pub role: &'static str,
    /// The peer's role when it last answered.
    pub peer_role: Option<&'static str>,
    /// By the peer's last answer: `full-copy`, `mirroring`, `incomplete`, `demoting`,
    /// `ready-to-promote`, `promoting`, `split-brain`, `needs-resync`, `no-primary`, `unconfirmed`
    /// or `orphaned`.
    pub state: &'static str,
    /// Whether this cluster serves the disks.
    pub serving: bool,
    /// Rises with each promotion.
    pub epoch: u64,
    /// The peer's epoch when it last answered.
    pub peer_epoch: Option<u64>,
    /// The names of its disks, shares and buckets in this cluster.
    pub disks: Vec<String>,
    /// Those that have no finished copy in `point`. A forced failover lacks them.
    pub uncopied_disks: Vec<String>,
    /// The primary's names of those that the secondary could not copy, and has left out so that the
    /// others go on. `error` says why. A forced failover lacks them, and a planned one waits.
    pub left_out_disks: Vec<String>,
    /// The interval between points.
    pub every_seconds: u64,
    /// The snapshot name of the newest point that the secondary is known to have finished.
    pub point: Option<String>,
    /// That point's age, rounded up; `null` without a point, or if the clock was set back.
    pub lag_seconds: Option<u64>,
    /// The lag that the interval explains: two intervals and a minute.
    pub lag_limit_seconds: u64,
    /// Whether the lag is above that limit, or unknown for a mirror that is older than the limit.
    pub overdue: bool,
    /// The overwritten data that the disks' snapshots keep, in one copy. It is measured only while
    /// this cluster keeps points for an overdue peer.
    pub held_bytes: Option<u64>,
    /// The round under way.
    pub round: Option<MirrorTransfer>,
    /// The last finished round.
    pub last_round: Option<MirrorTransfer>,
    /// The name of the snapshots in which the last resync kept this cluster's data.
    pub diverged: Option<String>,
    /// Since when the peer has not answered (RFC 3339).
    pub peer_silent_since: Option<String>,
    /// Whether disks cannot be created, or points taken or copied, in either cluster.
    pub failing: bool,
    /// Why the peer does not answer, and what is failing.
    pub error: Option<String>,
    /// What one of the clusters cannot serve, although the rounds succeed.
    pub warning: Option<String>,
    /// What the state means and what to run next, if it needs an operator.
    pub advice: Option<String>,
    /// Only in the answer to a creation, an addition, a promotion or a resync: what a copy lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub warnings: Vec<String>,
    #[serde(skip)]
    pub(super) record: Box<MirrorRecord>,
    #[serde(skip)]
    pub(super) now: WallTime,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl From<&MirrorReport> for Mirror {
    fn from(report: &MirrorReport) -> Self {
        let (record, now) = (&report.record, report.now);
        let (peer, link_fault) = (
            record.observed.peer.as_ref(),
            record.observed.link_fault.as_ref(),
        );
        let every_seconds = record.every_ms.div_ceil(1000);
        let lag_seconds = record.lag_ms(now).map(|ms| ms.div_ceil(1000));
        let lag_limit_seconds = 2 * every_seconds + GRACE_SECONDS;
        let age_seconds = now.0.abs_diff(record.created.0) / 1000;
        let (round, last_round) = match (record.role, peer) {
            (MirrorRole::Primary | MirrorRole::Demoted(_), Some(peer)) => {
                (peer.round, peer.last_round)
            }
            _ => (record.round.as_ref().map(|it| it.totals), record.last_round),
        };
        let failure = failure(record);
        let failing = failure.is_some();
        let errors = (link_fault.map(|it| it.message.clone()).into_iter()).chain(failure);
        Self {
            etag: crate::etag::mirror(record),
            name: record.name.clone(),
            peer: record.peer.clone(),
            role: role_name(record.role),
            peer_role: peer.map(|it| role_name(it.role)),
            state: state_name(record.state()),
            serving: record.is_serving(),
            epoch: record.epoch,
            peer_epoch: peer.map(|it| it.epoch),
            disks: record.members.iter().map(|it| it.name.clone()).collect(),
            uncopied_disks: (record.uncopied_members().into_iter().map(|it| it.name)).collect(),
            left_out_disks: record.left_out_names(),
            every_seconds,
            point: record.safe_point().map(|it| it.name.clone()),
            lag_seconds,
            lag_limit_seconds,
            overdue: lag_seconds.unwrap_or(age_seconds) > lag_limit_seconds,
            held_bytes: report.held_bytes,
            round: round.map(Into::into),
            last_round: last_round.map(Into::into),
            diverged: record.diverged.clone(),
            peer_silent_since: link_fault.map(|it| it.since.to_string()),
            failing,
            error: errors.reduce(|first, second| format!("{first}; {second}")),
            warning: warning(record),
            advice: advice(record),
            warnings: report.warnings(),
            record: Box::new(record.clone()),
            now,
        }
    }
}

impl Mirror {
    /// How this cluster becomes the primary, if it is a secondary and has no [`Mirror::advice`].
    #[must_use]
    pub fn failover_advice(&self) -> Option<String> {
        failover(&self.record).filter(|_| self.advice.is_none())
    }

    /// The command that clones its newest point, if this cluster has one and does not serve.
    #[must_use]
    pub fn drill_advice(&self) -> Option<String> {
        let is_possible = !self.serving && !self.record.points.is_empty();
        let name = &self.name;
        is_possible.then(|| format!("`hedgerow mirror drill {name}` makes clones to work with"))
    }

    /// What to run so that a full copy replaces the secondary's data.
    #[must_use]
    pub fn full_resync_advice(&self) -> String {
        full_resync(&self.record)
    }

    /// Whether this cluster keeps points for a peer that is overdue.
    #[must_use]
    pub fn holds_space(&self) -> bool {
        let is_source = matches!(
            self.record.role,
            MirrorRole::Primary | MirrorRole::Demoted(_)
        );
        self.overdue && is_source && !self.record.points.is_empty()
    }
}

/// What keeps failing in this cluster.
pub(super) fn own_failure(record: &MirrorRecord) -> Option<&MirrorFault> {
    (record.observed.fault.as_ref()).filter(|it| it.warning().is_none())
}

/// What keeps failing here, or else at a peer that answers.
pub(super) fn failure(record: &MirrorRecord) -> Option<String> {
    if let Some(fault) = own_failure(record) {
        return Some(fault.message.clone());
    }
    let observed = &record.observed;
    let peer =
        (observed.peer.iter()).filter(|it| observed.link_fault.is_none() && it.warning().is_none());
    let at_peer = peer.filter_map(|it| Some(format!("at {}: {}", record.peer, it.error.as_ref()?)));
    let all = record.left_out().causes().into_iter().chain(at_peer);
    all.reduce(|first, second| format!("{first}; {second}"))
}

fn warning(record: &MirrorRecord) -> Option<String> {
    let fault = record.observed.fault.as_ref();
    if let Some(own) = fault.and_then(MirrorFault::warning) {
        return Some(format!("here: {own}"));
    }
    let text = record.observed.peer.as_ref()?.warning()?;
    Some(format!("at {}: {text}", record.peer))
}

const fn role_name(role: MirrorRole) -> &'static str {
    match role {
        MirrorRole::Primary => "primary",
        MirrorRole::Demoted(_) => "demoted",
        MirrorRole::Secondary(_) => "secondary",
        MirrorRole::Promoting => "promoting",
    }
}

const fn state_name(state: MirrorState) -> &'static str {
    match state {
        MirrorState::FullCopy => "full-copy",
        MirrorState::Mirroring => "mirroring",
        MirrorState::Incomplete => "incomplete",
        MirrorState::Demoting => "demoting",
        MirrorState::ReadyToPromote => "ready-to-promote",
        MirrorState::Promoting => "promoting",
        MirrorState::SplitBrain => "split-brain",
        MirrorState::NeedsResync => "needs-resync",
        MirrorState::NoPrimary => "no-primary",
        MirrorState::Unconfirmed => "unconfirmed",
        MirrorState::Orphaned => "orphaned",
        _ => "unknown",
    }
}
