//! The reconciler against the real shard state machine. Stores are modelled: one that is up copies
//! whatever its feed lists and an up member holds.

mod balance;
mod erasure;
mod maintenance;
mod pins;
mod policies;
mod racks;
mod random;
mod rebuild;
mod reports;
mod room;
mod tiers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{
    ContainerId, ContainerIndex, FamilyId, Generation, GroupId, Instant, LayerId, NodeId,
    PlacementEpoch, Sequence, StoreId, VirtualDiskId, WriterId,
};
use hedgerow_protocol::{
    ActivityKind, Change, ClusterState, ClusterView, Commit, CommitExtent, CommitTarget, Digest,
    DiskReplication, DomainId, LEVEL_HEALING, Layout, Location, MemberState, NodeRecord, NodeState,
    NodeStatus, Placement, PlacementRule, Policy, PoolFill, Residence, Roles, ShardCommand,
    ShardOutcome, ShardReply, StoreRecord, StoreStatus, Topology,
};

use super::{Claims, Cluster, FillLevels, Heat, StuckFills, Walk};
use crate::MemoryState;
use crate::placement::{Policies, Rules, Stores, place_among};
use crate::shard::{ShardMachine, inspect, query, survey, work};

const DISK: VirtualDiskId = VirtualDiskId(1);
const DOMAIN: DomainId = DomainId(1);
const BLOB_BYTES: u32 = 4096;
const BLOB: u64 = BLOB_BYTES as u64;

fn container(index: u32) -> ContainerId {
    ContainerId {
        family: FamilyId(1),
        disk: DISK,
        index: ContainerIndex(index),
    }
}

/// The first store of a node.
fn store(node: u64) -> StoreId {
    StoreId(node * 10)
}

struct World {
    topology: Topology,
    state: ClusterState,
    rules: Rules,
    /// The rules of another disk of its deduplication domain.
    neighbour: Option<Rules>,
    /// The root has forgotten the disk.
    is_dropped: bool,
    shard: MemoryState,
    index: u64,
    sequence: u32,
    containers: u32,
    now: Instant,
    fill_levels: FillLevels,
    stuck_fills: StuckFills,
    heat: Heat,
    claims: Claims,
    /// The pools that are not vast: their size, and what they hold beside this shard's blobs.
    small_pools: BTreeMap<StoreId, PoolFill>,
    /// The shards of the root's table.
    shards: BTreeSet<GroupId>,
    /// Blobs that stores have copied.
    copied: u64,
}

impl World {
    /// Nodes 1 to `nodes` in one rack, at feature level 3, without rebalancing.
    fn new(nodes: u64) -> Self {
        Self::at_level(nodes, LEVEL_HEALING)
    }

    fn at_level(nodes: u64, feature_level: u16) -> Self {
        let mut world = Self {
            topology: Topology::default(),
            state: ClusterState::default(),
            rules: Rules::of_policy(&Policy::default()),
            neighbour: None,
            is_dropped: false,
            shard: MemoryState::default(),
            index: 0,
            sequence: 0,
            containers: 0,
            now: Instant::default(),
            fill_levels: FillLevels::default(),
            stuck_fills: StuckFills::default(),
            heat: Heat::default(),
            claims: Claims::default(),
            small_pools: BTreeMap::new(),
            shards: BTreeSet::new(),
            copied: 0,
        };
        world.state.feature_level = feature_level;
        world.state.settings.settings.rebalance = false;
        for _ in 0..nodes {
            world.add_node("dc1", "r1");
        }
        world.apply(ShardCommand::Finalise { feature_level });
        world.apply(ShardCommand::Floor {
            disk: DISK,
            family: FamilyId(1),
            generation: Generation(1),
            writers: vec![WriterId(1)],
            layer: LayerId(1),
        });
        world
    }

    fn add_node(&mut self, data_centre: &str, rack: &str) -> u64 {
        let id = self.topology.nodes.len() as u64 + 1;
        self.topology.nodes.push(NodeRecord {
            node: NodeId(id),
            name: format!("n{id}"),
            address: String::new(),
            roles: Roles::ALL,
            location: Location {
                data_centre: data_centre.into(),
                rack: rack.into(),
            },
            stores: Vec::new(),
            state: NodeState::Up,
            reason: String::new(),
        });
        self.state.nodes.push(NodeStatus {
            node: NodeId(id),
            ..NodeStatus::default()
        });
        self.add_store(id, store(id), Residence::Hdd);
        id
    }

    fn add_store(&mut self, node: u64, store: StoreId, residence: Residence) {
        self.record(node).stores.push(StoreRecord {
            store,
            capacity_bytes: 1 << 40,
            residence,
            system: false,
        });
        self.state.stores.push(StoreStatus {
            store,
            node: NodeId(node),
            ..StoreStatus::default()
        });
        self.state.stores.sort_by_key(|row| row.store);
    }

    fn record(&mut self, node: u64) -> &mut NodeRecord {
        let mut nodes = self.topology.nodes.iter_mut();
        nodes.find(|record| record.node.0 == node).unwrap()
    }

    fn status(&mut self, node: u64) -> &mut NodeStatus {
        self.state
            .nodes
            .iter_mut()
            .find(|row| row.node.0 == node)
            .unwrap()
    }

    fn pool(&mut self, store: StoreId) -> &mut StoreStatus {
        self.state
            .stores
            .iter_mut()
            .find(|row| row.store == store)
            .unwrap()
    }

    fn down(&mut self, node: u64) {
        self.status(node).unreachable = true;
    }

    fn fail(&mut self, node: u64) {
        self.down(node);
        self.status(node).failed = true;
    }

    fn revive(&mut self, node: u64) {
        let status = self.status(node);
        (status.unreachable, status.failed) = (false, false);
    }

    fn maintain(&mut self, node: u64) {
        self.status(node).maintenance = Some(hedgerow_protocol::Maintenance::default());
    }

    fn drain(&mut self, node: u64) {
        self.record(node).state = NodeState::Draining;
    }

    fn stores(&self) -> Stores {
        Stores::of(&ClusterView {
            topology: Arc::new(self.topology.clone()),
            state: Arc::new(self.state.clone()),
        })
    }

    /// Applies a command, which must not be refused.
    fn apply(&mut self, command: ShardCommand) -> ShardOutcome {
        self.index += 1;
        let commands = [command];
        let outcomes = ShardMachine::apply_commands(&mut self.shard, self.index, &commands);
        let outcome = outcomes.unwrap().remove(0);
        assert!(
            !matches!(outcome, ShardOutcome::Refused(_)),
            "{commands:?}: {outcome:?}"
        );
        outcome
    }

    /// Places `count` more containers, and writes `blobs` to all members of each.
    fn place(&mut self, count: u32, blobs: usize) {
        let (stores, copies) = (self.stores(), self.rules.policy.replication_factor);
        for index in self.containers..self.containers + count {
            let decision = place_among(container(index), &stores, &self.rules, copies).unwrap();
            self.apply(ShardCommand::Place {
                container: container(index),
                generation: Generation(1),
                epoch: PlacementEpoch(1),
                members: decision.members,
                layout: Layout::Replicated { copies },
                write_quorum: self.rules.policy.write_quorum(),
                lost: Vec::new(),
            });
            for _ in 0..blobs {
                self.write(index, &self.writable(index));
            }
        }
        self.containers += count;
    }

    /// Commits a blob that the writable members on `nodes` hold.
    fn write(&mut self, index: u32, nodes: &[u64]) {
        self.write_to(container(index), nodes);
    }

    fn write_to(&mut self, container: ContainerId, nodes: &[u64]) {
        let placement = query::placement(&self.shard, container).unwrap().unwrap();
        let holders = placement
            .writable()
            .filter(|member| nodes.contains(&member.node.0));
        self.sequence += 1;
        let target = CommitTarget::Data {
            unit: 0,
            unit_offset_blocks: 0,
            digest: Digest(1),
        };
        self.apply(ShardCommand::Commit(Commit {
            container,
            layer: LayerId(1),
            generation: Generation(1),
            epoch: placement.epoch,
            writer: WriterId(1),
            sequence: Sequence(self.sequence.into()),
            low_water: Sequence(self.sequence.into()),
            extents: vec![CommitExtent {
                first_block: self.sequence * 8,
                blocks: 8,
                target,
            }],
            acknowledged: holders.map(|member| member.store).collect(),
            stored_bytes: BLOB_BYTES,
        }));
    }

    fn placement(&self, index: u32) -> Placement {
        query::placement(&self.shard, container(index))
            .unwrap()
            .unwrap()
    }

    /// The nodes of the writable members, sorted.
    fn writable(&self, index: u32) -> Vec<u64> {
        let placement = self.placement(index);
        let nodes: BTreeSet<u64> = placement.writable().map(|member| member.node.0).collect();
        nodes.into_iter().collect()
    }

    /// The members by node: `4+` is filling, `(3)` rests.
    fn members(&self, index: u32) -> String {
        let mut members = self.placement(index).members;
        members.sort();
        let words = members.iter().map(|member| match member.state {
            MemberState::Active => format!("{}", member.node.0),
            MemberState::Filling => format!("{}+", member.node.0),
            MemberState::Resting => format!("({})", member.node.0),
        });
        words.collect::<Vec<_>>().join(" ")
    }

    fn walk(&mut self, is_exact: bool) -> Walk {
        let stores = self.stores();
        let cluster = Cluster {
            balance: self.fill_levels.observe(self.now, &stores),
            stores,
            rooms: self.claims.rooms.clone(),
            fill_limit_percent: self.state.settings.settings.fill_limit_percent(),
            has_current_rules: true,
            rebalances: self.state.settings.settings.rebalance,
            is_held: self.state.settings.settings.is_held(),
        };
        let mut policies = Policies::default();
        if !self.is_dropped {
            policies.add(DISK, &self.rules, Some(DOMAIN));
        }
        if let Some(rules) = &self.neighbour {
            policies.add(VirtualDiskId(2), rules, Some(DOMAIN));
        }
        let mut walk = Walk::new(Arc::new(cluster), Arc::new(policies), is_exact);
        walk.stuck_fills = self.stuck_fills.at(self.now);
        let tiers = self.state.settings.settings.tiers();
        self.heat.watch(self.now, &tiers, [DISK].into_iter());
        walk.tiering.go_by(self.heat.clone(), self.now, tiers);
        let mut cursor = Vec::new();
        loop {
            survey::step(&self.shard, &mut cursor, &self.shards, &mut walk).unwrap();
            if cursor.is_empty() {
                self.stuck_fills.observe(self.now, &walk.fills);
                return walk;
            }
        }
    }

    fn report(&mut self) -> DiskReplication {
        self.walk(true).disks[&DISK].clone()
    }

    fn activities(&mut self) -> Vec<ActivityKind> {
        self.walk(true).work.into_keys().collect()
    }

    /// What `store` answers to a claim.
    fn fill(&self, store: StoreId) -> PoolFill {
        let Some(mut fill) = self.small_pools.get(&store).copied() else {
            return PoolFill {
                size_bytes: u64::MAX,
                taken_bytes: 0,
            };
        };
        let blobs = inspect::contents(&self.shard).unwrap().blobs;
        let held = blobs.iter().filter(|blob| blob.holders.contains(&store));
        fill.taken_bytes += held.count() as u64 * BLOB;
        fill
    }

    /// One second and one walk; returns the containers that it changed.
    fn reconcile(&mut self) -> Vec<u32> {
        self.now = self.now + Duration::from_secs(1);
        while let Some(step) = work::sweeping(&self.shard).unwrap().pop() {
            self.apply(step);
        }
        let mut walk = self.walk(false);
        let (moves, incoming) = (std::mem::take(&mut walk.queue).admit(), &walk.incoming);
        let wishes = self.claims.wishes(self.now, incoming, &moves);
        let answers = BTreeMap::from_iter(wishes.keys().map(|it| (*it, self.fill(*it))));
        let admission = self.claims.decide((incoming, &wishes), moves, &answers);
        let commands = admission.commands;
        let changed = commands.into_iter().map(|command| {
            let ShardCommand::Place { container, .. } = command else {
                panic!("the reconciler only places: {command:?}");
            };
            self.apply(command);
            container.index.0
        });
        changed.collect()
    }

    /// The store handles its feed, and copies at most `limit` blobs; true if it did anything.
    fn catch_up(&mut self, store: StoreId, mut limit: usize) -> bool {
        let stores = self.stores();
        let pulled = query::pull(&self.shard, self.index, store, 0, query::PULL_CHANGES_MAX);
        let ShardReply::Changes { changes, .. } = pulled.unwrap() else {
            panic!("a pull is answered with changes");
        };
        let before = self.index;
        for change in changes {
            match change {
                Change::Incomplete {
                    blob,
                    epoch,
                    sources,
                } if limit > 0
                    && sources.iter().filter(|it| stores.is_up(**it)).count()
                        >= blob.container.read_quorum().into() =>
                {
                    limit -= 1;
                    self.copied += 1;
                    let names = vec![(blob, epoch)];
                    self.apply(ShardCommand::Confirm { store, names });
                }
                Change::Retire { container, epoch } => {
                    self.apply(ShardCommand::Retired {
                        container,
                        store,
                        epoch,
                    });
                }
                _ => {}
            }
        }
        self.index > before
    }

    fn catch_up_all(&mut self) -> bool {
        let (stores, mut is_busy) = (self.stores(), false);
        for store in stores.iter().filter(|store| store.is_up()) {
            is_busy |= self.catch_up(store.id, usize::MAX);
        }
        is_busy
    }

    /// Runs until nothing is left to do; returns the number of placements that were made.
    fn settle(&mut self) -> usize {
        let mut steps = 0;
        for _ in 0..100 {
            let changed = self.reconcile().len();
            steps += changed;
            if !self.catch_up_all() && changed == 0 {
                return steps;
            }
        }
        panic!("the placements do not converge");
    }

    /// For each blob, the nodes that are up and hold it.
    fn live_copies(&self) -> Vec<usize> {
        let stores = self.stores();
        let blobs = inspect::contents(&self.shard).unwrap().blobs;
        let copies = blobs.iter().map(|blob| {
            let holders = blob.holders.iter().filter_map(|holder| stores.get(*holder));
            let nodes = holders
                .filter(|store| store.is_up())
                .map(|store| store.node);
            nodes.collect::<BTreeSet<_>>().len()
        });
        copies.collect()
    }
}

/// One container of three blobs on nodes 1, 2 and 3, and `spares` more nodes.
fn three_and(spares: u64) -> World {
    let mut world = World::new(3);
    world.place(1, 3);
    for _ in 0..spares {
        world.add_node("dc1", "r1");
    }
    world
}
