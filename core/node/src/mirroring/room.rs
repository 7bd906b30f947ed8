//! [`MirrorRoom`]: admits the writes of a node's rounds while their pools have room to spare.
//! `hedgerow_mirror` decides how much that is.
//!
//! Invariant: a write counts against its pools from its admission on.
//! Does not: share its counts with a node that drives another peer's mirrors. Measurements show
//! that node's writes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use hedgerow_env::StoreId;
use hedgerow_mirror::{PoolGauge, RoundBalance, limits_rounds, room_for_copies};
use hedgerow_protocol::{
    MemberShape, MirrorPull, MirrorPulled, MirrorRecord, NodeRecord, NodeReply, NodeRequest,
    PointId, PointMember, PoolReport, Residence, Roles,
};

use super::MirrorDriver;
use super::link::Link;
use super::replies::{malformed_reply, no_room};
use super::round::first_data_byte;
use crate::control::AdminError;

/// What a node's rounds know of the pools that they write to.
#[derive(Default)]
pub(super) struct MirrorRoom {
    /// Locked during a measurement, so that concurrent writes share it.
    gauges: tokio::sync::Mutex<BTreeMap<StoreId, PoolGauge>>,
    /// Admitted, and not yet written.
    unwritten_bytes: AtomicU64,
}

/// Kept until the admitted bytes are written, or given up.
pub(super) struct RoomReservation<'a> {
    room: &'a MirrorRoom,
    bytes: u64,
}

impl Drop for RoomReservation<'_> {
    fn drop(&mut self) {
        (self.room.unwritten_bytes).fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl MirrorDriver {
    /// Admits rows of `bytes` to the system pools, which hold the metadata.
    pub(super) async fn admit_rows(
        &self,
        bytes: u64,
        balance: RoundBalance,
    ) -> Result<RoomReservation<'_>, AdminError> {
        let view = self.groups.directory().view();
        let nodes = (view.topology.nodes.iter()).filter(|node| node.roles.contains(Roles::PAGES));
        let pools = (nodes.flat_map(|node| &node.stores)).filter(|pool| pool.system && bytes > 0);
        let stores = pools.map(|pool| pool.store).collect();
        (self.admit_to_standby((stores, Residence::Auto), bytes, balance)).await
    }

    /// Admits a write of `bytes` to `stores`, for a standby with this residence.
    pub(super) async fn admit_to_standby(
        &self,
        (mut stores, residence): (Vec<StoreId>, Residence),
        bytes: u64,
        balance: RoundBalance,
    ) -> Result<RoomReservation<'_>, AdminError> {
        let (room, view) = (&self.room, self.groups.directory().view());
        stores.retain(|store| limits_rounds(&view, residence, *store));
        let mut gauges = room.gauges.lock().await;
        let (mut pools, mut asked) = (Vec::new(), Vec::new());
        for store in stores {
            let Some(node) = view.topology.node_of(store) else {
                continue;
            };
            pools.push((store, node));
            if (gauges.entry(store).or_default()).needs_measuring(self.env.now(), bytes, balance) {
                asked.push(self.report_of_pool(node, store));
            }
        }
        let unwritten_bytes = room.unwritten_bytes.load(Ordering::Relaxed);
        for (store, report) in join_all(asked).await {
            let gauge = gauges.entry(store).or_default();
            gauge.measured(self.env.now(), report.as_ref(), unwritten_bytes);
        }
        for (store, node) in &pools {
            if let Some(refusal) = gauges[store].refusal(bytes, balance, &node.name) {
                return Err(no_room(refusal));
            }
        }
        for (store, _) in pools {
            gauges.entry(store).or_default().charge(bytes);
        }
        room.unwritten_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(RoomReservation { room, bytes })
    }

    /// What rounds may still write to the data pools of each node.
    async fn spare_by_node(&self) -> Vec<u64> {
        let (view, mut asked) = (self.groups.directory().view(), Vec::new());
        for node in &view.topology.nodes {
            if node.roles.contains(Roles::HBLOCK) {
                for pool in &node.stores {
                    asked.push(self.report_of_pool(node, pool.store));
                }
            }
        }
        let mut spare = BTreeMap::new();
        for (store, report) in join_all(asked).await {
            let mut gauge = PoolGauge::default();
            gauge.measured(self.env.now(), report.as_ref(), 0);
            let node = view.topology.node_of(store).map(|it| &it.name);
            *spare.entry(node).or_insert(0) += gauge.spare_bytes();
        }
        spare.into_values().collect()
    }

    async fn report_of_pool(
        &self,
        node: &NodeRecord,
        store: StoreId,
    ) -> (StoreId, Option<PoolReport>) {
        let Some(NodeReply::Pools(pools)) = self.control.ask_node(node, &NodeRequest::Pools).await
        else {
            return (store, None);
        };
        (store, pools.into_iter().find(|it| it.store == Some(store)))
    }
}

/// Lists all changes of the round from `base` to `point`, and sums them up.
pub(super) async fn balance_of(
    link: &Link,
    mirror: &MirrorRecord,
    (point, base): (PointId, PointId),
) -> Result<RoundBalance, AdminError> {
    let (mut balance, entries) = (RoundBalance::default(), mirror.entries());
    let (base, description) = (mirror.point(base), link.describe(mirror.id, point).await?);
    for (at, shape) in description.members.iter().enumerate() {
        let identity = shape.identity(at);
        let source = PointMember {
            mirror: mirror.id,
            point,
            member: identity.number,
        };
        let entry = entries.iter().find(|entry| entry.identity == identity);
        let base = base.filter(|base| entry.is_some_and(|it| it.is_in(base)));
        // The member is left out, or has this point already.
        if entry.is_none() || base.is_some_and(|base| base.id == point) {
            continue;
        }
        let base = base.map(|it| it.id);
        add_changes(link, (source, base), shape, &mut balance, u64::MAX).await?;
    }
    Ok(balance)
}

/// Whether the pools have room for a first copy of `source`, uncompressed and with as many copies
/// as the mirror's first standby has.
pub(super) async fn would_fit(
    link: &Link,
    mirror: &MirrorRecord,
    source: PointMember,
    shape: &MemberShape,
) -> Result<bool, AdminError> {
    let Some(standby) = mirror.members.first() else {
        return Ok(true);
    };
    let standby = link.driver.control.disk_source(&standby.name).await?;
    let copies = u64::from(standby.disk.policy.replication_factor).max(1);
    let mut balance = RoundBalance::default();
    let room_bytes = room_for_copies(link.driver.spare_by_node().await, copies);
    add_changes(link, (source, None), shape, &mut balance, room_bytes).await?;
    Ok(balance.fits_in(room_bytes))
}

/// Stops once `balance` writes more than `limit_bytes`.
async fn add_changes(
    link: &Link,
    (source, base): (PointMember, Option<PointId>),
    shape: &MemberShape,
    balance: &mut RoundBalance,
    limit_bytes: u64,
) -> Result<(), AdminError> {
    let mut offset = first_data_byte(shape.kind, shape.container_bytes);
    while offset < shape.size_bytes && balance.fits_in(limit_bytes) {
        let request = MirrorPull::Changes(source, base, offset);
        let MirrorPulled::Changes(ranges, next) = link.pull(request, 0).await?.0 else {
            return Err(malformed_reply());
        };
        balance.add(&ranges);
        let next = Some(next.unwrap_or(shape.size_bytes)).filter(|next| *next >= offset);
        offset = next.ok_or_else(malformed_reply)?;
    }
    Ok(())
}
