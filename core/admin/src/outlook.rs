//! [`Outlook`]: how much room is left, and for how long.
//!
//! Invariant: each copy of a byte is on another node, so a large node's space counts only as far as
//! the others can match it.
//! Does not: know racks and data centres, or any policy but the number of copies or fragments.

use std::collections::BTreeMap;

use hedgerow_env::{ByteCount, Scheme};
use hedgerow_protocol::{Policy, SpaceTrend};
use serde::Serialize;
use utoipa::ToSchema;

use crate::{ClusterStatus, Pool};

const DAY_MS: i128 = 86_400_000;
/// A shorter history would extrapolate one burst of writes.
const FORECAST_HISTORY_MS_MIN: u64 = 3_600_000;
/// With fewer nodes the metadata loses its majority together with a node.
const SURVIVING_NODES_MIN: usize = 3;

/// The cluster's space in bytes of one copy, at the default policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Outlook {
    /// The copies that these figures assume: the default policy's, or fewer on fewer nodes.
    pub copies: u8,
    /// What the pools that have reported could hold if they were empty.
    pub usable_capacity_bytes: Option<u64>,
    /// The sizes of all block disks, in percent of that. Above 100 they cannot all be filled.
    pub overcommit_percent: Option<u64>,
    /// Whether the others could take the copies of any one node that is lost, within
    /// `rebuild-fill-limit`.
    pub can_rebuild: Option<bool>,
    /// Why not.
    pub rebuild_obstacle: Option<String>,
    /// Whether the cluster survives the loss of a node, but has no spare node to rebuild on.
    pub lacks_only_spare_node: bool,
    /// How fast the data has grown; negative if it has shrunk.
    pub growth_bytes_per_day: Option<i64>,
    /// The time over which that was measured: a week, or what history there is.
    pub trend_seconds: Option<u64>,
    /// Until `usable_bytes` are gone at that rate; `null` without growth, or with less than an
    /// hour of history.
    pub seconds_until_full: Option<u64>,
    /// The usable space with each erasure scheme for which enough nodes have reported.
    pub erasure: Vec<SchemeSpace>,
    /// By name, the disks of `disk_health` whose data is or is to be erasure-coded; left out if
    /// there are none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub disk_coding: BTreeMap<String, crate::Coding>,
}

/// The cluster's space if data is coded with one scheme, without parity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct SchemeSpace {
    /// The scheme.
    #[schema(value_type = crate::schema::ErasureScheme)]
    pub scheme: Scheme,
    /// How much more data fits.
    pub usable_bytes: u64,
    /// What the pools that have reported could hold if they were empty.
    pub usable_capacity_bytes: u64,
}

impl SchemeSpace {
    /// `free` and `sizes` are those of the nodes, the largest first.
    fn of(scheme: Scheme, free: &[u64], sizes: &[u64]) -> Option<Self> {
        let width = usize::from(scheme.width());
        let usable = |room: &[u64]| fitting(room, width).saturating_mul(scheme.data().into());
        (free.len() >= width).then(|| Self {
            scheme,
            usable_bytes: usable(free),
            usable_capacity_bytes: usable(sizes),
        })
    }
}

/// How many bytes fit `copies` times into nodes with so much `room`, which descends.
fn fitting(room: &[u64], copies: usize) -> u64 {
    // The largest nodes take one copy each, and the others share the rest.
    let shared = |largest: usize| {
        let rest: u128 = room
            .iter()
            .skip(largest)
            .map(|bytes| u128::from(*bytes))
            .sum();
        u64::try_from(rest / (copies - largest) as u128).unwrap_or(u64::MAX)
    };
    (0..copies).map(shared).min().unwrap_or(0)
}

pub(crate) fn live_bytes(pool: &Pool) -> Option<u64> {
    pool.space
        .as_ref()
        .map(|space| space.live_bytes)
        .or(pool.used_bytes)
}

/// The sums of `figure` for the nodes that can take data, the largest first.
fn by_node(status: &ClusterStatus, figure: impl Fn(&Pool) -> Option<u64>) -> Vec<u64> {
    let mut sums = BTreeMap::<&str, u64>::new();
    for pool in status
        .pools
        .iter()
        .filter(|pool| pool.holds_data && !pool.draining)
    {
        if let Some(bytes) = figure(pool) {
            let sum = sums.entry(&pool.node).or_default();
            *sum = sum.saturating_add(bytes);
        }
    }
    let mut sums = Vec::from_iter(sums.into_values());
    sums.sort_unstable_by(|one, other| other.cmp(one));
    sums
}

/// `sizes` are those of the nodes, and `factors` the disks' replication factors, ascending.
fn rebuild_obstacle(
    status: &ClusterStatus,
    sizes: &[u64],
    (factors, widest): (&[u8], Option<Scheme>),
    fill_limit_percent: u8,
) -> Option<String> {
    let most = factors
        .last()
        .copied()
        .unwrap_or(Policy::default().replication_factor);
    if factors.first() == Some(&1) {
        return Some("some disk has only one copy".into());
    }
    if sizes.len() <= most.into() {
        return Some(format!(
            "{most} copies need {} data nodes to have one to spare",
            most + 1
        ));
    }
    if let Some(scheme) = widest.filter(|it| sizes.len() <= it.width().into()) {
        let needed = scheme.width() + 1;
        return Some(format!(
            "erasure coding {scheme} needs {needed} data nodes to have one to spare"
        ));
    }
    // Data that one more loss would destroy passes the fill limit.
    let passes_limit = most <= 2 && widest.is_none_or(|it| it.width() - it.data() == 1);
    let limit_percent = if passes_limit {
        100
    } else {
        fill_limit_percent
    };
    let most = most.max(widest.map_or(0, Scheme::width));
    let live = status
        .pools
        .iter()
        .filter(|pool| pool.holds_data)
        .filter_map(live_bytes);
    let needed = live.fold(status.under_replicated_bytes, u64::saturating_add);
    let room = fitting(&sizes[1..], most.into()).saturating_mul(most.into());
    let room = room - room / 100 * u64::from(100 - limit_percent);
    let lacking = needed.checked_sub(room).filter(|bytes| *bytes > 0)?;
    Some(format!(
        "without the largest node {} of raw space would be lacking",
        ByteCount(lacking)
    ))
}

impl ClusterStatus {
    /// Fills in what follows from the pools. `widest` is the scheme in use that needs the most nodes.
    pub(crate) fn look_out(
        &mut self,
        replication_factors: &[u8],
        widest: Option<Scheme>,
        fill_limit_percent: u8,
    ) {
        let free = by_node(self, |pool| pool.available_bytes);
        if free.is_empty() {
            return;
        }
        let sizes = by_node(self, |pool| {
            Some(pool.available_bytes?.saturating_add(live_bytes(pool)?))
        });
        let policy = Policy::default();
        let nodes = u8::try_from(free.len()).unwrap_or(u8::MAX);
        // A cluster of one node can hold only disks with one copy.
        let is_single = by_node(self, |_| Some(0)).len() == 1;
        let least = if is_single { 1 } else { policy.write_quorum() };
        let copies = nodes.clamp(least, policy.replication_factor);
        let most = replication_factors
            .last()
            .unwrap_or(&policy.replication_factor);
        let mut disks = self.disk_health.iter().flatten().map(|it| &it.copies);
        let lacks_only_spare_node = replication_factors.first() != Some(&1)
            && disks.all(|it| it.under_replicated_bytes <= it.in_flight_bytes)
            && sizes.len() == usize::from(widest.map_or(0, Scheme::width).max(*most))
            && sizes.len() >= SURVIVING_NODES_MIN;
        let obstacle = rebuild_obstacle(
            self,
            &sizes,
            (replication_factors, widest),
            fill_limit_percent,
        );
        let erasure = Scheme::ALL
            .iter()
            .filter_map(|it| SchemeSpace::of(*it, &free, &sizes))
            .collect();
        self.usable_bytes = Some(fitting(&free, copies.into()));
        self.outlook = Outlook {
            disk_coding: self.outlook.disk_coding.clone(),
            copies,
            usable_capacity_bytes: Some(fitting(&sizes, copies.into())),
            can_rebuild: Some(obstacle.is_none()),
            rebuild_obstacle: obstacle,
            lacks_only_spare_node,
            erasure,
            ..Outlook::default()
        };
    }

    /// Fills in what follows from the savings and from `trend`.
    pub(crate) fn look_ahead(&mut self, trend: Option<SpaceTrend>) {
        // Not `outlook.copies`, which drops while a node is away.
        let nodes = by_node(self, |_| Some(0)).len();
        let copies = nodes.min(Policy::default().replication_factor.into()) as i128;
        let outlook = &mut self.outlook;
        let ratio = |part: u64, scale: u128, whole: u64| {
            u64::try_from((u128::from(part) * scale).checked_div(whole.into())?).ok()
        };
        let sizes = self.savings.zip(outlook.usable_capacity_bytes);
        outlook.overcommit_percent =
            sizes.and_then(|(it, all)| ratio(it.provisioned_bytes, 100, all));
        let Some(SpaceTrend { first, last, .. }) = trend else {
            return;
        };
        let ms = last.0.0.saturating_sub(first.0.0);
        let grown = i128::from(last.1.used_bytes) - i128::from(first.1.used_bytes);
        let growth = (grown * DAY_MS).checked_div(i128::from(ms) * copies);
        outlook.growth_bytes_per_day = growth.and_then(|bytes| bytes.try_into().ok());
        outlook.trend_seconds = outlook.growth_bytes_per_day.map(|_| ms / 1000);
        let pace = growth
            .and_then(|bytes| u64::try_from(bytes).ok())
            .filter(|_| ms >= FORECAST_HISTORY_MS_MIN)
            .zip(self.usable_bytes);
        outlook.seconds_until_full = pace.and_then(|(growth, left)| ratio(left, 86_400, growth));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_node_counts_only_as_far_as_the_others_match_it() {
        assert_eq!(fitting(&[90, 90, 90], 3), 90);
        assert_eq!(fitting(&[900, 90, 30], 3), 30);
        assert_eq!(fitting(&[900, 30, 30, 30], 3), 45);
        assert_eq!(fitting(&[30, 30, 30, 30], 3), 40);
        assert_eq!(fitting(&[900], 2), 0);
    }
}
