//! Several parts of a node together, in virtual time; and what the tests of single parts share.

mod access;
mod access_rules;
mod admissions;
mod alert_log;
mod announcements;
mod attachments;
mod audit;
mod backup;
mod bucket_grants;
mod bucket_locks;
mod bucket_management;
mod bucket_restore;
mod bucket_why;
mod claims;
mod clocks;
mod closed_disks;
mod cluster;
mod clustered;
mod conditions;
mod corruption;
mod drives;
mod encryption;
mod expectations;
mod expiry;
mod guards;
mod handover;
mod history;
mod holders;
mod holding;
mod known_damage;
mod lifecycle;
mod logins;
mod metadata_damage;
mod metrics;
mod migration;
mod mirror_advice;
mod mirror_buckets;
mod mirror_containers;
mod mirror_left_out;
mod mirror_members;
mod mirror_room;
mod mirror_settings;
mod mirror_unsnapshotted;
mod mirrors;
mod objects;
mod paths;
mod peers;
mod pools;
mod pressure;
mod proofs;
mod reach;
mod records;
mod recovery_levels;
mod refusals;
mod replicas;
mod resizes;
mod root_answers;
mod secrets;
mod settings;
mod shares;
mod side_doors;
mod snapshots;
mod sole_holder;
mod stage;
mod stopping;
mod suspension;
mod tasks;
mod tenant_terms;
mod tenants;
mod versions;
mod watching;
mod write_log;

use hedgerow_admin::DeleteOptions;
use hedgerow_env::{
    ClusterId, FamilyId, Generation, GroupId, LayerId, NodeId, ReplicaNumber, StoreId, TenantId,
    VirtualDiskId,
};
use hedgerow_net::{Identity, RoleSet, VersionRange};
use hedgerow_protocol::{
    DiskRecord, DiskState, GroupMember, GroupRecord, Location, MemberId, Policy, Residence, Roles,
};

use crate::config::{GroupTiming, NodeConfig, PoolConfig, StoreScale};

const ADDRESS: &str = "node:1";
/// Moves a disk to the trash even if it is in use.
const FORCE: DeleteOptions = DeleteOptions {
    force: true,
    purge: false,
    revision: None,
};
/// Destroys a disk even if it is in use.
const PURGE: DeleteOptions = DeleteOptions {
    purge: true,
    ..FORCE
};

/// A node with two pools that is its own only seed.
pub(crate) fn config() -> NodeConfig {
    let pool = |number: u32| PoolConfig {
        directory: format!("pool-{number}"),
        residence: Residence::Hdd,
        capacity_bytes: 64 << 20,
    };
    NodeConfig {
        name: "node".into(),
        listen: ADDRESS.into(),
        advertise: ADDRESS.into(),
        seeds: vec![ADDRESS.into()],
        roles: Roles::ALL,
        location: Location {
            data_centre: "here".into(),
            rack: "one".into(),
        },
        pools: vec![pool(0), pool(1)],
        iscsi: None,
        nbd: None,
        shards: 1,
        timing: GroupTiming::default(),
        scale: StoreScale::Simulation,
        versions: VersionRange::SPOKEN,
    }
}

/// A disk of one container.
pub(crate) fn record(disk: u64, name: &str) -> DiskRecord {
    DiskRecord {
        disk: VirtualDiskId(disk),
        family: FamilyId(disk),
        name: name.to_owned(),
        size_bytes: 1 << 30,
        container_bytes: 1 << 30,
        policy: Policy::default(),
        layers: vec![LayerId(1)],
        generation: Generation(1),
        attachments: Vec::new(),
        state: DiskState::Ready,
        tenant: TenantId::default(),
        qos_class: 0,
        description: String::new(),
    }
}

fn identity(node: NodeId) -> Identity {
    Identity {
        cluster: Some(ClusterId(1)),
        node,
        stores: Vec::new(),
        roles: RoleSet::PAGES,
        address: String::new(),
    }
}

fn group_of_one(group: GroupId, node: NodeId, store: StoreId) -> GroupRecord {
    let replica = ReplicaNumber(1);
    let members = vec![GroupMember {
        member: MemberId { store, replica },
        node,
        address: ADDRESS.into(),
    }];
    GroupRecord { group, members }
}
