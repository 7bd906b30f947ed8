//! The drivers against one node that plays the root, a shard and two stores: real RPC, virtual
//! time.

mod attachments;
mod batches;
mod caching;
mod changes;
mod clones;
mod compaction;
mod dedup;

mod fan_out;
mod flattening;
mod holders;
mod leases;
mod merging;
mod modes;
mod reads;
mod recovery;
mod rows;
mod sites;
mod unreadable;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{
    BlobName, BoxFuture, ClusterId, ContainerId, ContainerIndex, Env, FamilyId, Generation,
    GroupId, Instant, LayerId, MapEpoch, NodeId, PlacementEpoch, ReplicaNumber, Sequence, StoreId,
    TenantId, VirtualDiskId, WriterId,
};
use hedgerow_net::testing::MemoryNetwork;
use hedgerow_net::{
    Caller, Directory, GroupClient, Identity, Message, Refusal, RoleSet, Rpc, RpcConfig, Service,
    ServiceId,
};
use hedgerow_protocol::{
    AttemptEnd, BlobHeader, Commit, DiskRecord, DiskState, Grant, GroupBody, GroupMember,
    GroupRecord, GroupReply, GroupRequest, HBlockRefusal, HBlockReply, HBlockRequest, Layout,
    Location, MapExtent, MapTarget, MapView, MemberId, MemberState, MovedRange, NodeRecord,
    NodeState, Placement, PlacementMember, Policy, ProxySession, ROOT_GROUP, Relocate, Residence,
    Roles, RootAnswer, RootCommand, RootOutcome, RootQuery, RootRefusal, RootReply, RootRequest,
    SERVICE_GROUP, SERVICE_HBLOCK, ShardCommand, ShardOutcome, ShardRefusal, ShardReply,
    ShardRequest, ShardTable, StoreRecord, Topology, UnitRecord, Version, decode, encode,
};

use crate::{IoError, OperationTag, Proxy, ProxyConfig, VirtualDisk, encode_units};

const ADDRESS: &str = "node1:700";
const NODE: NodeId = NodeId(1);
const SHARD: GroupId = GroupId(1);

fn container(index: u32) -> ContainerId {
    ContainerId {
        family: FamilyId(1),
        disk: VirtualDiskId(1),
        index: ContainerIndex(index),
    }
}

fn blob() -> BlobName {
    BlobName {
        container: container(0),
        writer: WriterId(9),
        sequence: Sequence(1),
    }
}

fn placement() -> Placement {
    let member = |store| PlacementMember {
        store: StoreId(store),
        node: NODE,
        state: MemberState::Active,
    };
    Placement {
        epoch: PlacementEpoch(1),
        generation: Generation(1),
        members: vec![member(10), member(20)],
        layout: Layout::Replicated { copies: 2 },
        write_quorum: 2,
    }
}

#[derive(Default)]
struct State {
    /// FENCE of these containers is not answered with success yet.
    unfenceable: BTreeSet<u32>,
    fenced: BTreeSet<u32>,
    detached: bool,
    /// Low-water marks that were told without a commit.
    marks: Vec<Sequence>,
    /// Commands to the root are not answered.
    mute_root: bool,
    /// They are answered after a while, not at once.
    slow_root: bool,
    /// So long stores take to answer.
    store_delay: Duration,
    /// Renewals are refused.
    lease_ended: bool,
    /// So often the disk was attached.
    attached: u64,
    /// Rises of the generation that are not of our attachments.
    foreign_rises: u64,
    /// Another proxy holds the disk.
    held: bool,
    /// Commits of older generations are refused.
    floor: Generation,
    /// So are fences.
    fence_floor: Generation,
    /// Stores that have no room.
    full: BTreeSet<StoreId>,
    /// Fences and commits that took effect, with their generations.
    applied: Vec<String>,
    /// Committed holes: container, first block, blocks.
    holes: Vec<(u32, u32, u32)>,
    /// Stores that do not have the blob.
    lacks: BTreeSet<StoreId>,
    /// Whose copies are rotten.
    rotten: BTreeSet<StoreId>,
    /// Stores that the shard counts as lacking it.
    incomplete: BTreeSet<StoreId>,
    suspected: Vec<StoreId>,
    look_ups: u32,
    /// The epoch of the placement, beyond the first.
    later_epochs: u64,
    /// Who stands in the first member's place in it.
    substitute: Option<StoreId>,
    /// Stores that hold the blob of a write, and those that would say so when they are asked.
    written: BTreeSet<StoreId>,
    /// What proxies asked stores about a write, in order.
    asked: Vec<&'static str>,
    /// The acknowledgements of the commit that was applied.
    committed: Vec<StoreId>,
    /// The block that was written belongs to a mostly dead blob.
    sparse: bool,
    /// It is a hole by now.
    is_zeroed: bool,
    /// Compaction passes, each of which begins with a count of the garbage.
    passes: u32,
    relocated: Vec<Relocate>,
    /// The newest blob that was written.
    header: Option<BlobHeader>,
    caching: caching::Played,
    compaction: compaction::Played,
    history: clones::Played,
    flattening: flattening::Played,
    merging: merging::Played,
    recovery: recovery::Played,
    rows: rows::Played,
    unreadable: unreadable::Played,
}

/// The node that plays everybody else.
struct Other {
    state: Mutex<State>,
    units: Vec<UnitRecord>,
    payload: Bytes,
}

impl Other {
    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.state.lock().unwrap())
    }

    fn record() -> DiskRecord {
        DiskRecord {
            disk: VirtualDiskId(1),
            family: FamilyId(1),
            name: "demo".into(),
            size_bytes: 8 << 20,
            container_bytes: 1 << 20,
            policy: Policy::default(),
            layers: vec![LayerId(1)],
            generation: Generation(1),
            attachments: Vec::new(),
            state: DiskState::Ready,
            tenant: TenantId(0),
            qos_class: 0,
            description: String::new(),
        }
    }

    fn root(&self, request: RootRequest) -> RootReply {
        let family = self.answer_family(&request);
        if let Some(answer) = family.or_else(|| self.answer_snapshots(&request)) {
            return RootReply::Answer(answer);
        }
        let commands = match request {
            RootRequest::Propose(commands) => commands,
            RootRequest::Query(RootQuery::Table) => {
                return RootReply::Answer(RootAnswer::Table(table()));
            }
            RootRequest::Query(_) => {
                return RootReply::Answer(RootAnswer::Disk(Some(Self::record())));
            }
        };
        let outcome = |command: &RootCommand| match command {
            RootCommand::Attach { .. } => self.grant(),
            RootCommand::Paths(command) => self.grant_shared(command),
            RootCommand::GrantCompactor { .. } => self.grant_compactor(),
            RootCommand::Snapshots(command) => self.with(|state| state.flattening.root(command)),
            RootCommand::Detach { .. } => {
                self.with(|state| state.detached = true);
                RootOutcome::Done
            }
            RootCommand::Renew(_) if self.with(|state| state.lease_ended) => {
                RootOutcome::Refused(RootRefusal::LeaseEnded)
            }
            _ => RootOutcome::Renewed { renewed_at: 1 },
        };
        RootReply::Outcomes(commands.iter().map(outcome).collect())
    }

    fn grant(&self) -> RootOutcome {
        self.with(|state| {
            if state.held {
                let holder = ProxySession {
                    node: NodeId(2),
                    incarnation: 7,
                };
                return RootOutcome::Refused(RootRefusal::Held { holder });
            }
            state.attached += 1;
            let mut disk = Self::record();
            disk.policy.client_cache = state.caching.is_on();
            disk.generation.0 += state.attached + state.foreign_rises;
            if state.flattening.is_retained {
                disk.state = DiskState::Deleting;
            }
            let writer = WriterId(9 + state.attached);
            state.history.granted(Grant { disk, writer })
        })
    }

    fn shard(&self, request: ShardRequest) -> ShardReply {
        if let Some(reply) = self.with(|state| state.rows.answer(&request)) {
            return reply;
        }
        let unreadable = self.answer_unreadable(&request);
        if let Some(reply) = unreadable.or_else(|| self.answer_flattening(&request)) {
            return reply;
        }
        let merging = self.answer_merging(&request);
        if let Some(reply) = merging.or_else(|| self.answer_compaction(&request)) {
            return reply;
        }
        match request {
            ShardRequest::History(query) => self.answer_history(query),
            ShardRequest::Propose(commands) => {
                let apply = |command: &ShardCommand| match command {
                    ShardCommand::Rows(command) => self.with(|state| state.rows.apply(command)),
                    ShardCommand::CommitIf(conditional) => self.apply_if(&conditional.commit),
                    _ if let Some(done) = self.with(|state| state.recovery.apply(command)) => done,
                    _ => self.apply(command),
                };
                ShardReply::Outcomes(commands.iter().map(apply).collect())
            }
            ShardRequest::Names { .. } => {
                ShardReply::Names(vec![hedgerow_protocol::NameState::Unknown])
            }
            // A page for each: the second has only holes.
            ShardRequest::ContainersAfter { after: None, .. } => ShardReply::ContainersAfter {
                found: vec![(container(0), Some(placement()))],
                more: true,
            },
            ShardRequest::ContainersAfter { .. } => ShardReply::ContainersAfter {
                found: vec![(container(7), None)],
                more: false,
            },
            ShardRequest::Lookup { .. } => {
                let view = self.view();
                ShardReply::View(self.with(|state| state.caching.complete(view)))
            }
            // There is no substitute.
            ShardRequest::Substitute { .. } => ShardReply::Refused(ShardRefusal::NotPlaced),
            ShardRequest::Sparse { .. } => self.sparse(),
            other => panic!("not asked here: {other:?}"),
        }
    }

    fn apply(&self, command: &ShardCommand) -> ShardOutcome {
        let command = &self.with(|state| state.history.plain(command));
        if let ShardCommand::Commit(commit) = command
            && !commit.acknowledged.is_empty()
        {
            return self.apply_data(commit);
        }
        if let ShardCommand::Commit(commit) = command {
            let extent = &commit.extents[0];
            let hole = (commit.container.index.0, extent.first_block, extent.blocks);
            return self.with(|state| {
                let current = state.floor;
                if commit.generation < current {
                    return ShardOutcome::Refused(ShardRefusal::StaleGeneration { current });
                }
                state.holes.push(hole);
                let (generation, first, blocks) = (commit.generation.0, hole.1, hole.2);
                let text = format!("g{generation} commit {first}+{blocks}");
                state.applied.push(text);
                ShardOutcome::Committed { index: 9 }
            });
        }
        if let ShardCommand::Relocate(relocate) = command {
            self.with(|state| state.relocated.push(relocate.clone()));
            return ShardOutcome::Committed { index: 9 };
        }
        if let ShardCommand::Void {
            sequences,
            low_water,
            ..
        } = command
        {
            self.with(|state| state.marks.push(*low_water));
            let ends = sequences.iter().map(|sequence| {
                let text = format!("void {sequence}");
                self.with(|state| state.applied.push(text));
                (*sequence, AttemptEnd::Void)
            });
            return ShardOutcome::Ended(ends.collect());
        }
        let ShardCommand::Fence {
            container,
            generation,
            ..
        } = command
        else {
            return ShardOutcome::Done;
        };
        let index = container.index.0;
        self.with(|state| {
            let current = state.fence_floor;
            if *generation < current {
                return ShardOutcome::Refused(ShardRefusal::StaleGeneration { current });
            }
            if !state.unfenceable.contains(&index) {
                state
                    .applied
                    .push(format!("g{} fence {index}", generation.0));
            }
            if state.unfenceable.contains(&index) {
                return ShardOutcome::Refused(ShardRefusal::NotPlaced);
            }
            state.fenced.insert(index);
            ShardOutcome::Fenced {
                last_change: state.caching.last_change(),
                placement: (index == 0).then(placement),
            }
        })
    }

    /// A commit under an epoch that has passed is told the placement that stands.
    fn apply_data(&self, commit: &Commit) -> ShardOutcome {
        self.with(|state| {
            let mut current = placement();
            current.epoch.0 += state.later_epochs;
            if let Some(store) = state.substitute {
                current.members[0].store = store;
            }
            if commit.epoch != current.epoch {
                return ShardOutcome::Refused(ShardRefusal::StaleEpoch { current });
            }
            state.committed.clone_from(&commit.acknowledged);
            ShardOutcome::Committed { index: 9 }
        })
    }

    fn sparse(&self) -> ShardReply {
        let mut view = self.view();
        self.with(|state| {
            state.look_ups -= 1;
            if !state.sparse {
                view.extents.clear();
            }
        });
        ShardReply::Sparse { view, next: None }
    }

    fn view(&self) -> MapView {
        let incomplete: Vec<StoreId> = self.with(|state| {
            state.look_ups += 1;
            state.incomplete.iter().copied().collect()
        });
        let target = MapTarget::Data {
            blob: blob(),
            unit: 0,
            unit_offset_blocks: 0,
            digest: self.units[0].digest,
        };
        let is_zeroed = self.with(|state| state.is_zeroed);
        let target = if is_zeroed { MapTarget::Hole } else { target };
        MapView {
            index: 5,
            last_change: 5,
            generation: Some(Generation(2)),
            extents: vec![MapExtent {
                first_block: 0,
                blocks: 8,
                target,
                version: Some(Version {
                    writer: WriterId(9),
                    sequence: Sequence(1),
                }),
            }],
            placements: vec![(container(0), placement())],
            incomplete: vec![(blob(), incomplete)],
        }
    }

    fn store(&self, request: &HBlockRequest) -> (HBlockReply, Bytes) {
        match request {
            _ if let Some(answer) = self.with(|state| state.recovery.answer(request)) => answer,
            HBlockRequest::Read { name, .. }
                if self.with(|state| state.unreadable.refuses(*name)) =>
            {
                (HBlockReply::Refused(HBlockRefusal::Damaged), Bytes::new())
            }
            HBlockRequest::Read { store, .. } if self.with(|state| state.lacks.contains(store)) => {
                (HBlockReply::Refused(HBlockRefusal::Missing), Bytes::new())
            }
            HBlockRequest::Read { store, .. } => {
                let mut payload = self.payload.to_vec();
                if self.with(|state| state.rotten.contains(store)) {
                    payload[0] ^= 1;
                }
                let units = HBlockReply::Units(self.units.clone());
                (units, payload.into())
            }
            HBlockRequest::Suspect { store, .. } => {
                self.with(|state| state.suspected.push(*store));
                (HBlockReply::Done, Bytes::new())
            }
            HBlockRequest::Write {
                header, targets, ..
            } => self.with(|state| {
                state.header = Some(header.clone());
                state.asked.push("write");
                let stores = targets.iter().map(|target| target.member.store);
                let acknowledged: Vec<_> =
                    stores.filter(|store| !state.full.contains(store)).collect();
                state.written.extend(&acknowledged);
                let reply = if state.full.is_empty() {
                    HBlockReply::Written { acknowledged }
                } else {
                    HBlockReply::Refused(HBlockRefusal::NoRoom { acknowledged })
                };
                (reply, Bytes::new())
            }),
            HBlockRequest::Acknowledge { store, names, .. } => self.with(|state| {
                state.asked.push("held?");
                let holds = state.written.contains(store) && !state.lacks.contains(store);
                let names = names.iter().filter(|_| holds);
                let held = names.map(|(name, _)| *name).collect();
                (HBlockReply::Held(held), Bytes::new())
            }),
            other => panic!("not asked here: {other:?}"),
        }
    }
}

struct Groups(Arc<Other>);
struct Stores(Arc<Other>);

impl Service for Groups {
    fn call(
        &self,
        _caller: Caller,
        message: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let request: GroupRequest = decode(&message.head).unwrap();
        let delay = self.0.with(|state| state.rows.delay_of(&request.body));
        if !delay.is_zero() {
            let later = Self(Arc::clone(&self.0));
            return Box::pin(async move {
                tokio::time::sleep(delay).await;
                later.call(_caller, message, _deadline).await
            });
        }
        let proposes = matches!(&request.body, GroupBody::Root(RootRequest::Propose(_)));
        if proposes && self.0.with(|state| state.mute_root) {
            return Box::pin(std::future::pending());
        }
        let reply = match request.body {
            GroupBody::Root(request) => GroupReply::Root(self.0.root(request)),
            GroupBody::Shard(request) => GroupReply::Shard(self.0.shard(request)),
            other => panic!("not asked here: {other:?}"),
        };
        let is_slow = proposes && self.0.with(|state| state.slow_root);
        Box::pin(async move {
            if is_slow {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Ok(Message::new(encode(&reply), Bytes::new()))
        })
    }
}

impl Service for Stores {
    fn call(
        &self,
        _caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        if let Some(refusal) = refuse_many(&request) {
            return Box::pin(async { Ok(refusal) });
        }
        let (reply, payload) = self.0.store(&decode(&request.head).unwrap());
        let delay = self.0.with(|state| state.store_delay);
        Box::pin(async move {
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            Ok(Message::new(encode(&reply), payload))
        })
    }
}

/// The played stores refuse at once a request that can name several blobs, so that a write goes to a
/// coordinator and each blob is read alone. `fan_out` and `batches` play stores that serve them.
fn refuse_many(request: &Message) -> Option<Message> {
    let refusal = HBlockRefusal::NoSuchStore;
    let reply = match decode(&request.head).ok()? {
        HBlockRequest::StoreMany { blobs, .. } => {
            HBlockReply::StoredMany(vec![Err(refusal); blobs.len()])
        }
        HBlockRequest::ReadMany { .. } => HBlockReply::Refused(refusal),
        _ => return None,
    };
    Some(Message::new(encode(&reply), Bytes::new()))
}

fn group(group: GroupId) -> GroupRecord {
    GroupRecord {
        group,
        members: vec![GroupMember {
            member: MemberId {
                store: StoreId(10),
                replica: ReplicaNumber(1),
            },
            node: NODE,
            address: ADDRESS.into(),
        }],
    }
}

fn table() -> ShardTable {
    ShardTable {
        epoch: MapEpoch(1),
        root: group(ROOT_GROUP),
        shards: vec![group(SHARD)],
    }
}

fn topology() -> Topology {
    let store = |id| StoreRecord {
        store: StoreId(id),
        capacity_bytes: 1 << 40,
        residence: Residence::Hdd,
        system: id == 10,
    };
    Topology {
        index: 1,
        nodes: vec![NodeRecord {
            node: NODE,
            name: "node1".into(),
            address: ADDRESS.into(),
            roles: Roles::ALL,
            location: Location::default(),
            stores: vec![store(10), store(20)],
            state: NodeState::Up,
            reason: String::new(),
        }],
    }
}

struct Stage {
    env: Env,
    rpc: Rpc,
    other: Arc<Other>,
    proxy: Proxy,
}

impl Stage {
    async fn set() -> Self {
        Self::set_in(MemoryNetwork::new(3).env()).await
    }

    async fn set_in(env: Env) -> Self {
        Self::set_merging(env, false).await
    }

    /// The played shard has no write log, so the proxy logs no write.
    async fn set_merging(env: Env, merge_blobs: bool) -> Self {
        let mut tuning = *env.tuning();
        (tuning.parallel_commits, tuning.merge_blobs) = (false, merge_blobs);
        let env = env.with_tuning(tuning);
        let identity = Identity {
            cluster: Some(ClusterId(1)),
            node: NODE,
            stores: Vec::new(),
            roles: RoleSet::PAGES,
            address: String::new(),
        };
        let rpc = Rpc::start(env.clone(), identity, RpcConfig::default(), ADDRESS)
            .await
            .unwrap();
        let (units, payload) = encode_units(&Bytes::from(vec![7; 4096]), false);
        let other = Arc::new(Other {
            state: Mutex::default(),
            units,
            payload,
        });
        rpc.serve(ServiceId(SERVICE_GROUP), Arc::new(Groups(other.clone())));
        rpc.serve(ServiceId(SERVICE_HBLOCK), Arc::new(Stores(other.clone())));
        let directory = Arc::new(Directory::new(vec![ADDRESS.into()]));
        directory.learn_topology(topology());
        directory.learn_table(table());
        let groups = GroupClient::new(env.clone(), rpc.clone(), directory);
        let proxy = Proxy::start(
            env.clone(),
            rpc.clone(),
            groups,
            NODE,
            ProxyConfig::default(),
        );
        Self {
            env,
            rpc,
            other,
            proxy,
        }
    }

    async fn attach(&self) -> VirtualDisk {
        self.proxy.attach("demo").await.unwrap()
    }

    async fn seconds(&self, seconds: u64) {
        self.env.sleep(Duration::from_secs(seconds)).await;
    }

    /// Reads the one block that was written, and lets what follows in the background end.
    async fn read(&self, disk: &VirtualDisk) {
        let bytes = disk.read(0, 4096).await.unwrap();
        assert_eq!(bytes, Bytes::from(vec![7; 4096]));
        self.seconds(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lacks_what_the_shard_counts_it_for_is_told() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    stage.read(&disk).await;
    stage.other.with(|state| state.lacks = [StoreId(10)].into());
    // Answered by the other store, and from a cached look-up: the copy is found all the same.
    stage.read(&disk).await;
    let suspected = stage.other.with(|state| state.suspected.clone());
    assert_eq!(suspected, [StoreId(10)]);
}

#[tokio::test(start_paused = true)]
async fn a_rotten_copy_is_not_believed_but_told_and_another_one_read() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    stage
        .other
        .with(|state| state.rotten = [StoreId(10)].into());
    stage.read(&disk).await;
    let suspected = stage.other.with(|state| state.suspected.clone());
    assert_eq!(suspected, [StoreId(10)]);
    // With no sound copy there is no answer.
    stage
        .other
        .with(|state| state.rotten = [StoreId(10), StoreId(20)].into());
    let answer = stage
        .env
        .timeout(Duration::from_secs(9), disk.read(0, 4096))
        .await;
    assert!(!matches!(answer, Ok(Ok(_))), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_the_shard_knows_to_lack_the_blob_is_left_alone() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    stage.read(&disk).await;
    // The cached look-up still says that store 10 has it; a fresh one does not.
    let before = stage.other.with(|state| {
        state.lacks = [StoreId(10)].into();
        state.incomplete = [StoreId(10)].into();
        state.look_ups
    });
    stage.read(&disk).await;
    assert!(
        stage.other.with(|state| state.look_ups) > before,
        "looked up again"
    );
    assert!(stage.other.with(|state| state.suspected.is_empty()));
}

/// Writes one block while the placement changes between the members' word and the commit.
async fn write_across_an_epoch(stage: &Stage) -> (Vec<&'static str>, Vec<StoreId>) {
    let disk = stage.attach().await;
    stage.other.with(|state| state.later_epochs = 1);
    let data = Bytes::from(vec![7; 4096]);
    disk.write(0, data, OperationTag(1)).await.unwrap();
    stage
        .other
        .with(|state| (state.asked.clone(), state.committed.clone()))
}

#[tokio::test(start_paused = true)]
async fn members_answer_under_a_new_epoch_by_the_name_without_the_bytes() {
    let stage = Stage::set().await;
    let (asked, committed) = write_across_an_epoch(&stage).await;
    assert_eq!(asked, ["write", "held?", "held?"]);
    assert_eq!(committed, [StoreId(10), StoreId(20)]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_names_those_alone_who_answered_under_its_epoch() {
    let stage = Stage::set().await;
    stage
        .other
        .with(|state| state.substitute = Some(StoreId(30)));
    let (_, committed) = write_across_an_epoch(&stage).await;
    assert_eq!(committed, [StoreId(20), StoreId(30)]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_lacks_the_name_under_the_new_epoch_gets_the_frame_again() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.lacks = [StoreId(20)].into());
    let (asked, committed) = write_across_an_epoch(&stage).await;
    assert_eq!(asked, ["write", "held?", "held?", "write"]);
    assert_eq!(committed, [StoreId(10), StoreId(20)]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_attachment_moves_what_is_left_of_a_mostly_dead_blob() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.sparse = true);
    let disk = stage.attach().await;
    stage.seconds(3).await;
    let moved = stage.other.with(|state| state.relocated.clone());
    let [relocate] = &moved[..] else {
        panic!("one relocation: {moved:?}");
    };
    let [one] = relocate.moves[..] else {
        panic!("one range: {relocate:?}");
    };
    assert_eq!(one.from, blob());
    assert_eq!((one.first_block, one.blocks), (0, 8));
    assert_eq!(relocate.writer, disk.writer());
    assert_eq!(relocate.acknowledged, [StoreId(10), StoreId(20)]);
    let header = stage.other.with(|state| state.header.clone()).unwrap();
    assert_eq!(header.units[usize::from(one.unit)].digest, one.digest);
    let written_by = Version {
        writer: WriterId(9),
        sequence: Sequence(1),
    };
    let kept = MovedRange {
        first_block: 0,
        blocks: 8,
        unit: 0,
        unit_offset_blocks: 0,
        version: written_by,
    };
    assert_eq!(header.moved, [kept], "the client's version");
}

#[tokio::test(start_paused = true)]
async fn a_container_that_nobody_writes_is_walked_once_and_a_lost_attachment_walks_no_more() {
    let stage = Stage::set().await;
    let disk = stage.attach().await;
    stage.seconds(30).await;
    let walks = |stage: &Stage| stage.other.with(|state| state.passes);
    assert_eq!(walks(&stage), 2, "each container once");
    disk.zero(0, 4096, OperationTag(1)).await.unwrap();
    stage.seconds(10).await;
    assert_eq!(walks(&stage), 3, "again after a write");
    disk.zero(0, 4096, OperationTag(2)).await.unwrap();
    disk.lose("told so");
    stage.seconds(10).await;
    assert_eq!(walks(&stage), 3);
}
