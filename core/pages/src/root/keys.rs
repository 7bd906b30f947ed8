//! The tables of the root's state and their keys. Kinds are never reused.
//!
//! | kind | key | value |
//! | --- | --- | --- |
//! | 1 cluster | | cluster id |
//! | 2 node | node | node record |
//! | 3 topology index | | log index of the newest change to a node |
//! | 4 table | | shard table |
//! | 5 replica | group | the replica number handed out last |
//! | 6 disk | disk | disk record |
//! | 7 name | name | disk |
//! | 8 creation | nonce | disk |
//! | 9 nonce of a disk | disk | nonce |
//! | 10 lease | node, incarnation | log index of its newest renewal |
//! | 11 ended lease | node, incarnation | log index at which it ended |
//! | 12 attached | node, incarnation, disk | nothing |
//! | 13 pending floor | disk, group | generation |
//! | 14 pending drop | disk, group | nothing |
//! | 15 counter | which | the number handed out last |
//! | 16 feature level | | level |
//! | 17 offered | group, store | replica number, how often |
//! | 18 cut | disk | the end of what is not zeroed yet, in bytes |
//! | 19 start | node, system store | its newest start count |
//! | 20 split | | the split that is under way |
//! | 20 split | 1 | nothing: its old shard still serves what is being copied |
//! | 21 newest attach | disk, node, incarnation | the highest nonce that was granted |
//! | 22 options | disk | options row |
//! | 23 clients | name, a zero byte, disk, node | clients row |
//! | 24 state index | | log index of the newest change to tables 25 to 29 |
//! | 25 policy index | | log index of the newest change to a disk's policy |
//! | 26 settings | | settings row |
//! | 27 node status | node | node status |
//! | 28 store status | store | store status |
//! | 29 removed | node | tombstone |
//! | 32 timers | node | milliseconds of silence; log index and milliseconds of its maintenance |
//! | 33 newest report | node | start count, sequence number of its report on its stores |
//! | 40 record | table, key | record row |
//! | 41 record table | table | newest revision, revision of the newest deletion, number of rows |
//! | 42 audit entry | inverted sequence number | audit record |
//! | 43 audit nonce | nonce | sequence number |
//! | 44 audit retention | nothing; group; group, sequence number | newest sequence number; number of entries; nonce |
//! | 45 tenant | tenant | tenant record |
//! | 46 tenant name | name | tenant |
//! | 47 tenant usage | tenant | number of disks, their bytes, the bytes of their rows |
//! | 47 tenant usage | tenant, disk | the bytes of that disk's rows, as counted |
//! | 48 tenant's disk | tenant, name | disk |
//! | 49 disk access | disk | class, a zero byte, access rules |
//! | 50 dedicated | tenant | tenant, if it has dedicated proxies |
//! | 51 newest tenant | | the id handed out last |
//! | 52 list summary | | log index of the newest change to the disk list, its disks, its bytes |
//! | 53, 54 | | see `list_changes.rs` |
//!
//! Those from 60 on are in `snapshots/keys.rs`, from 80 on in `buckets/row.rs`, from 100 on in
//! `key_rings.rs`, from 180 on in `trash/rows.rs`, and from 190 on in `usage/mod.rs`.

use hedgerow_env::{GroupId, NodeId, StoreId, TenantId, VirtualDiskId};
use hedgerow_protocol::ProxySession;

use crate::fields::{Put, Take};
use crate::state::StateError;

pub(super) const NODE: u8 = 2;
pub(super) const REPLICA: u8 = 5;
pub(super) const DISK: u8 = 6;
pub(super) const NAME: u8 = 7;
pub(super) const LEASE: u8 = 10;
pub(super) const PENDING_FLOOR: u8 = 13;
pub(super) const PENDING_DROP: u8 = 14;
pub(super) const FEATURE: u8 = 16;
pub(super) const OFFERED: u8 = 17;
pub(super) const SPLIT: u8 = 20;
const NEWEST_ATTACH: u8 = 21;
pub(super) const OPTIONS: u8 = 22;
pub(super) const CLIENTS: u8 = 23;
pub(super) const NODE_STATUS: u8 = 27;
pub(super) const STORE_STATUS: u8 = 28;
pub(super) const REMOVED: u8 = 29;
pub(super) const TENANT: u8 = 45;
pub(super) const TENANT_NAME: u8 = 46;
pub(super) const DISK_ACCESS: u8 = 49;
pub(super) const DEDICATED: u8 = 50;
pub(super) const NEWEST_TENANT: u8 = 51;
pub(super) const LIST_SUMMARY: u8 = 52;

/// What the root numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Counter {
    Disk,
    Family,
    Layer,
    Writer,
}

pub(super) fn kind(kind: u8) -> Vec<u8> {
    Put::new(kind).done()
}

pub(super) fn cluster() -> Vec<u8> {
    kind(1)
}

pub(super) fn node(node: NodeId) -> Vec<u8> {
    Put::new(NODE).u64(node.0).done()
}

pub(super) fn topology_index() -> Vec<u8> {
    kind(3)
}

pub(super) fn table() -> Vec<u8> {
    kind(4)
}

pub(super) fn replica(group: GroupId) -> Vec<u8> {
    Put::new(REPLICA).u32(group.0).done()
}

pub(super) fn disk(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(DISK).u64(disk.0).done()
}

pub(super) fn name(name: &str) -> Vec<u8> {
    Put::new(NAME).bytes(name.as_bytes()).done()
}

pub(super) fn creation(nonce: u64) -> Vec<u8> {
    Put::new(8).u64(nonce).done()
}

pub(super) fn cut(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(18).u64(disk.0).done()
}

pub(super) fn start(node: NodeId, store: StoreId) -> Vec<u8> {
    Put::new(19).u64(node.0).u64(store.0).done()
}

pub(super) fn split() -> Vec<u8> {
    kind(SPLIT)
}

pub(super) fn split_copying() -> Vec<u8> {
    Put::new(SPLIT).u8(1).done()
}

pub(super) fn newest_attach(disk: VirtualDiskId, session: ProxySession) -> Vec<u8> {
    Put::new(NEWEST_ATTACH)
        .u64(disk.0)
        .u64(session.node.0)
        .u64(session.incarnation)
        .done()
}

/// Those of every session of `node`.
pub(super) fn newest_attach_of(disk: VirtualDiskId, node: NodeId) -> Vec<u8> {
    Put::new(NEWEST_ATTACH).u64(disk.0).u64(node.0).done()
}

/// Those of every session.
pub(super) fn newest_attaches(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(NEWEST_ATTACH).u64(disk.0).done()
}

pub(super) fn nonce_of(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(9).u64(disk.0).done()
}

pub(super) fn lease(session: ProxySession) -> Vec<u8> {
    Put::new(LEASE)
        .u64(session.node.0)
        .u64(session.incarnation)
        .done()
}

/// The session of a lease key.
pub(super) fn session_of_key(key: &[u8]) -> Result<ProxySession, StateError> {
    let mut take = Take::new(key, "lease key");
    take.u8()?;
    let session = ProxySession {
        node: NodeId(take.u64()?),
        incarnation: take.u64()?,
    };
    take.end()?;
    Ok(session)
}

pub(super) fn ended(session: ProxySession) -> Vec<u8> {
    Put::new(11)
        .u64(session.node.0)
        .u64(session.incarnation)
        .done()
}

pub(super) fn ended_of(node: NodeId) -> Vec<u8> {
    Put::new(11).u64(node.0).done()
}

pub(super) fn attached(session: ProxySession, disk: VirtualDiskId) -> Vec<u8> {
    Put::new(12)
        .u64(session.node.0)
        .u64(session.incarnation)
        .u64(disk.0)
        .done()
}

pub(super) fn attached_of(session: ProxySession) -> Vec<u8> {
    Put::new(12)
        .u64(session.node.0)
        .u64(session.incarnation)
        .done()
}

/// The disk of an attached key.
pub(super) fn disk_of_attached(key: &[u8]) -> Result<VirtualDiskId, StateError> {
    let mut take = Take::new(key, "attached key");
    take.u8()?;
    take.u64()?;
    take.u64()?;
    let disk = VirtualDiskId(take.u64()?);
    take.end()?;
    Ok(disk)
}

pub(super) fn pending(kind: u8, disk: VirtualDiskId, group: GroupId) -> Vec<u8> {
    Put::new(kind).u64(disk.0).u32(group.0).done()
}

pub(super) fn pending_of(kind: u8, disk: VirtualDiskId) -> Vec<u8> {
    Put::new(kind).u64(disk.0).done()
}

/// The disk and group of a pending key.
pub(super) fn pending_of_key(key: &[u8]) -> Result<(VirtualDiskId, GroupId), StateError> {
    let mut take = Take::new(key, "pending key");
    take.u8()?;
    let disk = VirtualDiskId(take.u64()?);
    let group = GroupId(take.u32()?);
    take.end()?;
    Ok((disk, group))
}

pub(super) fn counter(counter: Counter) -> Vec<u8> {
    let which = match counter {
        Counter::Disk => 0,
        Counter::Family => 1,
        Counter::Layer => 2,
        Counter::Writer => 3,
    };
    Put::new(15).u8(which).done()
}

pub(super) fn feature() -> Vec<u8> {
    kind(FEATURE)
}

pub(super) fn offered(group: GroupId, store: StoreId) -> Vec<u8> {
    Put::new(OFFERED).u32(group.0).u64(store.0).done()
}

pub(super) fn options(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(OPTIONS).u64(disk.0).done()
}

pub(super) fn state_index() -> Vec<u8> {
    kind(24)
}

pub(super) fn policy_index() -> Vec<u8> {
    kind(25)
}

pub(super) fn settings() -> Vec<u8> {
    kind(26)
}

pub(super) fn node_status(node: NodeId) -> Vec<u8> {
    Put::new(NODE_STATUS).u64(node.0).done()
}

pub(super) fn store_status(store: StoreId) -> Vec<u8> {
    Put::new(STORE_STATUS).u64(store.0).done()
}

pub(super) fn removed(node: NodeId) -> Vec<u8> {
    Put::new(REMOVED).u64(node.0).done()
}

pub(super) fn timers(node: NodeId) -> Vec<u8> {
    Put::new(32).u64(node.0).done()
}

pub(super) fn newest_report(node: NodeId) -> Vec<u8> {
    Put::new(33).u64(node.0).done()
}

/// The zero byte, which no name contains, keeps a name from being a prefix of a longer one.
pub(super) fn clients_of(name: &str) -> Vec<u8> {
    Put::new(CLIENTS).bytes(name.as_bytes()).u8(0).done()
}

pub(super) fn clients(name: &str, disk: VirtualDiskId, node: NodeId) -> Vec<u8> {
    let key = Put::value().bytes(&clients_of(name));
    key.u64(disk.0).u64(node.0).done()
}

pub(super) fn tenant(tenant: TenantId) -> Vec<u8> {
    Put::new(TENANT).u32(tenant.0).done()
}

pub(super) fn tenant_name(name: &str) -> Vec<u8> {
    Put::new(TENANT_NAME).bytes(name.as_bytes()).done()
}

pub(super) fn tenant_usage(tenant: TenantId) -> Vec<u8> {
    Put::new(47).u32(tenant.0).done()
}

pub(super) fn tenant_rows(tenant: TenantId, disk: VirtualDiskId) -> Vec<u8> {
    Put::new(47).u32(tenant.0).u64(disk.0).done()
}

pub(super) fn tenant_disk(tenant: TenantId, name: &str) -> Vec<u8> {
    Put::new(48).u32(tenant.0).bytes(name.as_bytes()).done()
}

pub(super) fn disk_access(disk: VirtualDiskId) -> Vec<u8> {
    Put::new(DISK_ACCESS).u64(disk.0).done()
}

pub(super) fn dedicated(tenant: TenantId) -> Vec<u8> {
    Put::new(DEDICATED).u32(tenant.0).done()
}
