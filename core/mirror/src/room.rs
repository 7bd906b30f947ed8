//! [`PoolGauge`]: how much a round may write to a pool, and when a round without room is given up.
//!
//! Invariants: no admitted write takes a pool's headroom; a round is given up only for a newer point
//! or for a full pool, and repeating the round brings about neither.
//! Does not: limit discards, or the deletion of rows.

use std::time::Duration;

use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Instant, StoreId};
use hedgerow_protocol::{
    ChangedRange, ClusterView, Liveness, MIRROR_POINTS_MAX, MirrorRecord, MirrorRole, MirrorRound,
    PointId, PoolReport, Residence, Roles,
};

/// The tag of a fault for lack of room. A stored fault has only a text, in which 1.0.0 reads these
/// tags too, so they never change. Only [`round_to_resume`] decodes them.
pub const NO_ROOM: &str = "no room at the secondary";
/// The tag if the pool refuses every write.
const POOL_FULL: &str = "no room at the secondary, not even for its own disks";
/// Placement avoids a pool from the same level on.
const LIMIT_PERCENT: u8 = 90;
/// A round frees what it discards only when it has finished, so it must get past the usual limit.
const SHRINKING_LIMIT_PERCENT: u8 = 95;
/// What other writers take of a pool goes unnoticed for at most this long.
const MEASURE_EVERY: Duration = Duration::from_secs(2);

/// The changes of a round, summed up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RoundBalance {
    written_bytes: u64,
    discarded_bytes: u64,
}

impl RoundBalance {
    /// Counts a page of changes.
    pub fn add(&mut self, ranges: &[ChangedRange]) {
        for range in ranges {
            let sum = match range.is_zero {
                true => &mut self.discarded_bytes,
                false => &mut self.written_bytes,
            };
            *sum = sum.saturating_add(range.length);
        }
    }

    /// Whether what the round writes is at most `bytes`.
    #[must_use]
    pub const fn fits_in(self, bytes: u64) -> bool {
        self.written_bytes <= bytes
    }

    /// Whether the round discards more than it writes.
    #[must_use]
    pub const fn is_shrinking(self) -> bool {
        self.discarded_bytes > self.written_bytes
    }
}

/// One pool's last known space, less what rounds have written since.
#[derive(Debug, Clone, Default)]
pub struct PoolGauge {
    asked_at: Option<Instant>,
    /// `None` until the pool's node has answered.
    space: Option<Space>,
}

#[derive(Debug, Clone)]
struct Space {
    directory: String,
    /// Used and available bytes together.
    size_bytes: u64,
    /// The metadata.
    overhead_bytes: u64,
    available_bytes: u64,
    is_full: bool,
}

impl Space {
    /// In a pool that is mostly overhead, rounds may still use half of the rest.
    fn headroom_bytes(&self, limit_percent: u8) -> u64 {
        let data_bytes = self.size_bytes.saturating_sub(self.overhead_bytes);
        let size_bytes = self.size_bytes.min(data_bytes.saturating_mul(5));
        size_bytes / 100 * u64::from(100 - limit_percent)
    }
}

impl PoolGauge {
    /// Whether the pool is to be measured before it is asked to admit `bytes`.
    #[must_use]
    pub fn needs_measuring(&self, now: Instant, bytes: u64, balance: RoundBalance) -> bool {
        // Compression makes the estimate too low, so only a new measurement may refuse a write.
        (self.asked_at).is_none_or(|at| now.since(at) >= MEASURE_EVERY)
            || self.refusal(bytes, balance, "").is_some()
    }

    /// Takes the pool's report, which may lack the `unwritten_bytes` that were admitted before it.
    /// Without a report the estimate stands.
    pub fn measured(&mut self, now: Instant, report: Option<&PoolReport>, unwritten_bytes: u64) {
        self.asked_at = Some(now);
        if let Some(report) = report
            && let (Some(used), Some(available)) = (report.used_bytes, report.available_bytes)
        {
            self.space = Some(Space {
                directory: report.directory.clone(),
                size_bytes: used.saturating_add(available),
                overhead_bytes: report.space().map_or(0, |it| it.metadata_bytes),
                available_bytes: available.saturating_sub(unwritten_bytes),
                is_full: available == 0,
            });
        }
    }

    /// Why a round may not write `bytes` more to this pool of `node`, if it may not.
    #[must_use]
    pub fn refusal(&self, bytes: u64, balance: RoundBalance, node: &str) -> Option<String> {
        let space = (self.space.as_ref()).filter(|_| !active(Mutant::RoundTakesLastRoom))?;
        let percent = match balance.is_shrinking() {
            true => SHRINKING_LIMIT_PERCENT,
            false => LIMIT_PERCENT,
        };
        let directory = &space.directory;
        if space.is_full {
            return Some(format!("{POOL_FULL}: pool {directory} of {node} is full"));
        }
        (space.available_bytes < bytes.saturating_add(space.headroom_bytes(percent))).then(|| {
            format!(
                "{NO_ROOM}: the round would fill pool {directory} of {node} beyond {percent}%, \
                 and the rest is kept for the secondary's own disks"
            )
        })
    }

    /// What rounds may still write to this pool.
    #[must_use]
    pub fn spare_bytes(&self) -> u64 {
        let spare =
            |it: &Space| (it.available_bytes).saturating_sub(it.headroom_bytes(LIMIT_PERCENT));
        self.space.as_ref().map_or(0, spare)
    }

    /// Counts a write that all of its pools have admitted.
    pub fn charge(&mut self, bytes: u64) {
        if let Some(space) = &mut self.space {
            space.available_bytes = space.available_bytes.saturating_sub(bytes);
        }
    }
}

/// Whether `store` limits the rounds of a standby with this residence. A store that is not up takes
/// no writes. Tiering fills flash on purpose, and empties it for as long as an HDD has room.
#[must_use]
pub fn limits_rounds(view: &ClusterView, residence: Residence, store: StoreId) -> bool {
    let is_up = |store| view.store_liveness(store) == Liveness::Up;
    let pools = || {
        let nodes = view.topology.nodes.iter();
        (nodes.filter(|node| node.roles.contains(Roles::HBLOCK))).flat_map(|node| &node.stores)
    };
    let has_room = |store| {
        is_up(store) && (view.state.store(store)).is_none_or(|it| it.used_percent < LIMIT_PERCENT)
    };
    let is_tiered = residence == Residence::Auto
        && pools().any(|it| it.store == store && it.residence == Residence::Flash)
        && pools().any(|it| it.residence == Residence::Hdd && has_room(it.store));
    is_up(store) && !is_tiered
}

/// What the operator can do about a round without room.
#[must_use]
pub fn advice_on_room(own: &MirrorRecord) -> String {
    let advice = "Add a drive or delete data at the secondary";
    // A demoted primary refuses `sync`, and so does one with half of the most points.
    let can_sync = (own.observed.peer.as_ref()).is_some_and(|peer| {
        peer.role == MirrorRole::Primary && peer.points.len() < MIRROR_POINTS_MAX / 2
    });
    match can_sync {
        true => format!(
            "{advice}, or delete data at the primary and run `hedgerow mirror sync {}` there",
            own.name
        ),
        false => advice.into(),
    }
}

/// The open round, unless it is given up for lack of room. `newest` is the peer's newest point.
#[must_use]
pub fn round_to_resume(own: &MirrorRecord, newest: PointId) -> Option<&MirrorRound> {
    let fault = own.observed.fault.as_ref().map_or("", |it| &it.message);
    own.round.as_ref().filter(|open| {
        let is_outdated = fault.starts_with(NO_ROOM) && open.point != newest;
        let is_in_the_way = fault.starts_with(POOL_FULL) && open.totals.copied_bytes > 0;
        !is_outdated && !is_in_the_way
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hedgerow_env::{NodeId, VirtualDiskId, WallTime, WriterId};
    use hedgerow_protocol::{
        Extensions, Location, MemberKind, MirrorFault, MirrorMember, MirrorPoint, MirrorStep,
        MirrorSummary, NodeRecord, NodeState, PoolSpace, StoreRecord, StoreStatus,
    };

    use super::*;
    use crate::{Duty, duty};

    const START: Instant = Instant::from_nanoseconds(0);

    /// A pool of 1,000 bytes.
    fn gauge(metadata_bytes: u64, used_bytes: u64, unwritten_bytes: u64) -> PoolGauge {
        let mut report = PoolReport {
            store: None,
            directory: "/pool".into(),
            residence: Residence::Hdd,
            capacity_bytes: 1100,
            used_bytes: Some(used_bytes),
            available_bytes: Some(1000 - used_bytes),
            file_system_bytes: None,
            failure: None,
            extensions: Extensions::default(),
        };
        report.set_space(&PoolSpace {
            metadata_bytes,
            ..PoolSpace::default()
        });
        let mut gauge = PoolGauge::default();
        gauge.measured(START, Some(&report), unwritten_bytes);
        gauge
    }

    fn balance(written: u64, discarded: u64) -> RoundBalance {
        let mut balance = RoundBalance::default();
        balance.add(
            &[(written, false), (discarded, true)].map(|(length, is_zero)| ChangedRange {
                offset: 0,
                length,
                is_zero,
            }),
        );
        balance
    }

    fn room(gauge: &PoolGauge, balance: RoundBalance) -> Option<u64> {
        (0..1000).rfind(|bytes| gauge.refusal(*bytes, balance, "n1").is_none())
    }

    #[test]
    fn a_round_leaves_a_tenth_of_the_pool_or_a_twentieth_if_it_frees_space() {
        let (growing, shrinking) = (balance(5, 5), balance(5, 6));
        assert_eq!(room(&gauge(10, 600, 0), growing), Some(300));
        assert_eq!(room(&gauge(10, 600, 0), shrinking), Some(350));
        assert_eq!(room(&gauge(10, 920, 0), growing), None);
        assert_eq!(room(&gauge(900, 900, 0), growing), Some(50));
    }

    #[test]
    fn writes_count_before_the_pool_reports_them() {
        let (mut gauge, growing) = (gauge(10, 600, 40), RoundBalance::default());
        gauge.charge(60);
        assert_eq!(room(&gauge, growing), Some(200));
        assert!(!gauge.needs_measuring(START, 200, growing));
        assert!(gauge.needs_measuring(START, 201, growing));
        assert!(gauge.needs_measuring(START + MEASURE_EVERY, 1, growing));
        gauge.measured(START + MEASURE_EVERY, None, 0);
        assert_eq!(room(&gauge, growing), Some(200));
    }

    /// A secondary that has copied so many bytes of point 2, and has met a pool with `used_bytes`.
    fn stuck(has_base: bool, copied_bytes: u64, used_bytes: u64) -> MirrorRecord {
        let (disk, name, kind) = (VirtualDiskId(1), "db".into(), MemberKind::Disk);
        let mut own = MirrorRecord {
            name: "db".into(),
            role: MirrorRole::Secondary(None),
            members: vec![MirrorMember { disk, name, kind }],
            ..MirrorRecord::default()
        };
        own.points.extend(has_base.then(|| MirrorPoint {
            id: PointId(1),
            name: String::new(),
            watermark: WriterId(1),
            as_of: WallTime(0),
        }));
        let round = own.round.insert(MirrorRound::default());
        (round.point, round.totals.copied_bytes) = (PointId(2), copied_bytes);
        let refusal = gauge(10, used_bytes, 0).refusal(1, RoundBalance::default(), "n1");
        own.observed.fault = Some(MirrorFault {
            since: WallTime(0),
            message: refusal.unwrap_or_else(|| "the link is down".into()),
        });
        own
    }

    fn primary(newest: u64) -> MirrorSummary {
        MirrorSummary {
            points: (1..=newest).map(PointId).collect(),
            ..MirrorSummary::default()
        }
    }

    #[test]
    fn a_round_without_room_is_given_up_only_for_a_newer_point_or_a_full_pool() {
        let next = |own, newest| duty(&own, Ok(Some(&primary(newest))), WallTime(0)).unwrap();
        let common = Some(PointId(1));
        let revert = Duty::Propose(Box::new(MirrorStep::Resync { common }));
        let resume = Duty::Copy(PointId(2), common);
        assert_eq!(next(stuck(true, 9, 900), 2), resume);
        assert_eq!(next(stuck(true, 9, 900), 3), revert);
        assert_eq!(next(stuck(true, 9, 500), 3), resume);
        assert_eq!(next(stuck(true, 9, 1000), 2), revert);
        assert_eq!(next(stuck(true, 0, 1000), 2), resume);
        // A round without a base begins by emptying the disks.
        assert_eq!(next(stuck(false, 9, 900), 3), Duty::Copy(PointId(3), None));
        assert!(round_to_resume(&stuck(false, 9, 900), PointId(2)).is_some());
        assert!(round_to_resume(&stuck(false, 9, 1000), PointId(2)).is_none());
    }

    #[test]
    fn a_sync_is_advised_only_if_the_primary_accepts_it() {
        let advises_sync = |role, points| {
            let mut own = stuck(true, 9, 900);
            own.observed.peer.insert(primary(points)).role = role;
            advice_on_room(&own).contains("`hedgerow mirror sync db`")
        };
        assert!(advises_sync(MirrorRole::Primary, 15));
        assert!(!advises_sync(MirrorRole::Primary, 16));
        assert!(!advises_sync(MirrorRole::Demoted(None), 2));
    }

    #[test]
    fn flash_limits_a_tiered_standby_only_when_no_hdd_has_room() {
        let (flash, hdd) = (StoreId(1), StoreId(2));
        let pool = |(store, residence)| StoreRecord {
            store,
            capacity_bytes: 1000,
            residence,
            system: false,
        };
        let node = NodeRecord {
            node: NodeId(1),
            name: "n1".into(),
            address: String::new(),
            roles: Roles::ALL,
            location: Location::default(),
            stores: [(flash, Residence::Flash), (hdd, Residence::Hdd)]
                .map(pool)
                .into(),
            state: NodeState::Up,
            reason: String::new(),
        };
        let view = |used_percent| {
            let mut view = ClusterView::default();
            Arc::make_mut(&mut view.topology).nodes.push(node.clone());
            Arc::make_mut(&mut view.state).stores.push(StoreStatus {
                store: hdd,
                used_percent,
                ..StoreStatus::default()
            });
            view
        };
        assert!(!limits_rounds(&view(89), Residence::Auto, flash));
        assert!(limits_rounds(&view(90), Residence::Auto, flash));
        assert!(limits_rounds(&view(89), Residence::Auto, hdd));
        assert!(limits_rounds(&view(89), Residence::Flash, flash));
        assert!(!limits_rounds(&view(89), Residence::Hdd, StoreId(3)));
    }
}
