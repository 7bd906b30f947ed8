//! A proxy in a cluster of three sites: whom it asks, what it waits for, and how it follows changes
//! of policy and placement.

use hedgerow_protocol::{ClusterState, ClusterView, NodeStatus, PlacementRule, StoreStatus};

use super::*;
use crate::transport::Nearest;

/// Data centre and rack of nodes 1 to 6. The proxy is on node 1; node `n` has stores `n0` and `n1`.
const LOCATIONS: [(&str, &str); 6] = [
    ("a", "r1"),
    ("a", "r1"),
    ("a", "r2"),
    ("b", "r1"),
    ("c", "r1"),
    ("c", "r2"),
];
/// The round trip from site `a` to site `b`, and to site `c`.
const NEAR: Duration = Duration::from_millis(4);
const FAR: Duration = Duration::from_millis(80);

fn three_sites() -> Topology {
    let node = |(id, (data_centre, rack)): (u64, (&str, &str))| {
        let mut record = topology().nodes.remove(0);
        record.node = NodeId(id);
        record.address = format!("node{id}:700");
        record.location.data_centre = data_centre.into();
        record.location.rack = rack.into();
        record.stores[0].store = StoreId(id * 10);
        record.stores[1].store = StoreId(id * 10 + 1);
        record
    };
    let nodes = (1..).zip(LOCATIONS).map(node).collect();
    Topology { index: 2, nodes }
}

/// Writable members on `stores` with a majority for W, and resting members on `resting`.
fn placed(epoch: u64, stores: &[u64], resting: &[u64]) -> Placement {
    let member = |store: &u64| PlacementMember {
        store: StoreId(*store),
        node: NodeId(store / 10),
        state: match resting.contains(store) {
            true => MemberState::Resting,
            false => MemberState::Active,
        },
    };
    let copies = u8::try_from(stores.len()).unwrap();
    Placement {
        epoch: PlacementEpoch(epoch),
        generation: Generation(1),
        members: resting.iter().chain(stores).map(member).collect(),
        layout: Layout::Replicated { copies },
        write_quorum: copies / 2 + 1,
    }
}

struct World {
    placement: Placement,
    policy: Policy,
    /// Nodes that answer nothing.
    dead: BTreeSet<u64>,
    /// The stores that the proxy sent a read to, and a write.
    read: Vec<u64>,
    coordinated: Vec<u64>,
    /// Of the newest write: its domains, and the bytes of its payload.
    domains: Vec<u16>,
    payload_bytes: usize,
    held: BTreeSet<StoreId>,
    committed: Vec<u64>,
    policy_queries: u32,
}

/// Plays the groups and every node's stores. What does not depend on sites is left to [`Other`].
#[derive(Clone)]
struct Cluster {
    other: Arc<Other>,
    world: Arc<Mutex<World>>,
}

fn round_trip(store: StoreId) -> Duration {
    match LOCATIONS[usize::try_from(store.0 / 10 - 1).unwrap()].0 {
        "a" => Duration::ZERO,
        "b" => NEAR,
        _ => FAR,
    }
}

impl Cluster {
    fn with<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        act(&mut self.world.lock().unwrap())
    }

    fn group(&self, body: GroupBody) -> GroupReply {
        let current = self.with(|world| world.placement.clone());
        let reply = match body {
            GroupBody::Root(RootRequest::Query(RootQuery::Tenancy(
                hedgerow_protocol::TenancyQuery::DiskById(_),
            ))) => {
                let mut listed = self.other.with(|state| state.history.entries());
                listed.entries[0].record.policy = self.with(|world| world.policy.clone());
                self.with(|world| world.policy_queries += 1);
                let page = hedgerow_protocol::TenancyAnswer::Page {
                    entries: listed,
                    total: 1,
                    has_more: false,
                };
                return GroupReply::Root(RootReply::Answer(RootAnswer::Tenancy(page)));
            }
            GroupBody::Root(request) => return GroupReply::Root(self.other.root(request)),
            GroupBody::Shard(ShardRequest::Propose(all)) => {
                ShardReply::Outcomes(all.iter().map(|one| self.apply(one, &current)).collect())
            }
            GroupBody::Shard(ShardRequest::Lookup { .. }) => ShardReply::View(MapView {
                placements: vec![(container(0), current)],
                ..self.other.view()
            }),
            GroupBody::Shard(request) => self.other.shard(request),
            other => panic!("not asked here: {other:?}"),
        };
        GroupReply::Shard(reply)
    }

    fn apply(&self, command: &ShardCommand, current: &Placement) -> ShardOutcome {
        match command {
            ShardCommand::Commit(commit) if commit.epoch != current.epoch => {
                let current = current.clone();
                ShardOutcome::Refused(ShardRefusal::StaleEpoch { current })
            }
            ShardCommand::Commit(commit) => {
                let stores = commit.acknowledged.iter().map(|store| store.0);
                self.with(|world| world.committed = stores.collect());
                ShardOutcome::Committed { index: 9 }
            }
            ShardCommand::Fence { .. } => ShardOutcome::Fenced {
                last_change: 1,
                placement: Some(current.clone()),
            },
            other => self.other.apply(other),
        }
    }

    /// The reply and how long it takes; `None` from a dead node.
    fn store(&self, message: &Message) -> Option<(Duration, HBlockReply, Bytes)> {
        let request: HBlockRequest = decode(&message.head).unwrap();
        let mut world = self.world.lock().unwrap();
        let (store, wait, (reply, payload)) = match &request {
            HBlockRequest::Read { store, .. } => {
                world.read.push(store.0);
                (store, Duration::ZERO, self.other.store(&request))
            }
            HBlockRequest::Write {
                store,
                targets,
                write_quorum,
                domains,
                ..
            } => {
                world.coordinated.push(store.0);
                world.domains.clone_from(domains);
                world.payload_bytes = message.payload.len();
                // As a coordinator does, it answers once the nearest W hold the blob.
                let mut acknowledged: Vec<_> = targets.iter().map(|to| to.member.store).collect();
                acknowledged.retain(|target| !world.dead.contains(&(target.0 / 10)));
                acknowledged.sort_by_key(|target| round_trip(*target));
                acknowledged.truncate(usize::from(*write_quorum));
                world.held.extend(&acknowledged);
                let wait = round_trip(*acknowledged.last().unwrap());
                let reply = HBlockReply::Written { acknowledged };
                (store, wait, (reply, Bytes::new()))
            }
            HBlockRequest::Acknowledge { store, names, .. } => {
                let held = names.iter().filter(|_| world.held.contains(store));
                let reply = HBlockReply::Held(held.map(|(name, _)| *name).collect());
                (store, Duration::ZERO, (reply, Bytes::new()))
            }
            other => panic!("not asked here: {other:?}"),
        };
        let is_dead = world.dead.contains(&(store.0 / 10));
        (!is_dead).then(|| (round_trip(*store) + wait, reply, payload))
    }
}

impl Service for Cluster {
    fn call(
        &self,
        _caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        if let Ok(GroupRequest { body, .. }) = decode(&request.head) {
            let reply = Message::new(encode(&self.group(body)), Bytes::new());
            return Box::pin(async move { Ok(reply) });
        }
        if let Some(refusal) = refuse_many(&request) {
            return Box::pin(async { Ok(refusal) });
        }
        let Some((delay, reply, payload)) = self.store(&request) else {
            return Box::pin(std::future::pending());
        };
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            Ok(Message::new(encode(&reply), payload))
        })
    }
}

struct Sites {
    stage: Stage,
    cluster: Cluster,
    disk: VirtualDisk,
    _nodes: Vec<Rpc>,
}

impl Sites {
    /// An attached disk whose container is on `stores`.
    async fn start(stores: &[u64]) -> Self {
        let network = MemoryNetwork::new(3);
        let stage = Stage::set_in(network.env()).await;
        let world = World {
            placement: placed(2, stores, &[]),
            policy: Policy::default(),
            dead: BTreeSet::new(),
            read: Vec::new(),
            coordinated: Vec::new(),
            domains: Vec::new(),
            payload_bytes: 0,
            held: BTreeSet::new(),
            committed: Vec::new(),
            policy_queries: 0,
        };
        let cluster = Cluster {
            other: Arc::clone(&stage.other),
            world: Arc::new(Mutex::new(world)),
        };
        // The groups move to node 2, which this module plays.
        let mut table = table();
        table.epoch = MapEpoch(2);
        table.root.members[0].node = NodeId(2);
        table.shards[0].members[0].node = NodeId(2);
        let mut nodes = Vec::new();
        for node in &three_sites().nodes[1..] {
            let identity = Identity {
                cluster: Some(ClusterId(1)),
                node: node.node,
                stores: Vec::new(),
                roles: RoleSet::PAGES,
                address: String::new(),
            };
            let rpc = Rpc::start(network.env(), identity, RpcConfig::default(), &node.address);
            let rpc = rpc.await.unwrap();
            rpc.serve(ServiceId(SERVICE_GROUP), Arc::new(cluster.clone()));
            rpc.serve(ServiceId(SERVICE_HBLOCK), Arc::new(cluster.clone()));
            nodes.push(rpc);
        }
        let directory = stage.proxy.groups().directory();
        directory.learn_topology(three_sites());
        directory.learn_table(table);
        let disk = stage.attach().await;
        disk.settled().await.unwrap();
        Self {
            stage,
            cluster,
            disk,
            _nodes: nodes,
        }
    }

    fn change_state(&self, change: impl FnOnce(&mut ClusterState)) {
        let directory = self.stage.proxy.groups().directory();
        let mut state = (*directory.view().state).clone();
        state.index += 1;
        change(&mut state);
        directory.learn_state(state);
    }

    /// Reads once: the stores that were asked, and the virtual time that it took.
    async fn read(&self) -> (Vec<u64>, Duration) {
        let began = self.stage.env.now();
        assert_eq!(self.disk.read(0, 4096).await.unwrap(), vec![7; 4096]);
        let asked = self.cluster.with(|world| std::mem::take(&mut world.read));
        (asked, self.stage.env.now().since(began))
    }

    /// Writes once: the stores that were asked to coordinate, and the virtual time that it took.
    async fn write(&self) -> (Vec<u64>, Duration) {
        let (began, data) = (self.stage.env.now(), Bytes::from(vec![7; 4096]));
        self.disk.write(8192, data, OperationTag(1)).await.unwrap();
        let take = |world: &mut World| std::mem::take(&mut world.coordinated);
        (self.cluster.with(take), self.stage.env.now().since(began))
    }

    fn committed(&self) -> Vec<u64> {
        self.cluster.with(|world| world.committed.clone())
    }
}

fn node_status(node: u64, change: impl FnOnce(&mut NodeStatus)) -> NodeStatus {
    let mut status = NodeStatus {
        node: NodeId(node),
        ..NodeStatus::default()
    };
    change(&mut status);
    status
}

#[tokio::test(start_paused = true)]
async fn writes_and_reads_go_to_the_own_site_and_never_wait_for_the_far_one() {
    let sites = Sites::start(&[50, 40, 30]).await;
    for _ in 0..4 {
        let (asked, took) = sites.write().await;
        assert_eq!((asked, sites.committed()), (vec![30], vec![30, 40]));
        assert!(took < 2 * NEAR, "{took:?}");
        assert_eq!(sites.read().await.0, [30]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_another_site_stops_nothing_even_before_it_is_noticed() {
    for (dead, holders, wait) in [(4, [30, 50], FAR), (5, [30, 40], NEAR)] {
        let sites = Sites::start(&[30, 40, 50]).await;
        sites.cluster.with(|world| world.dead.insert(dead));
        let (asked, took) = sites.write().await;
        assert_eq!((asked, sites.committed()), (vec![30], holders.into()));
        assert!(took < wait + NEAR, "{took:?}");
        assert_eq!(sites.read().await.0, [30]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_member_is_hedged_and_then_asked_last_once_it_is_marked_down() {
    let sites = Sites::start(&[30, 40, 50]).await;
    sites.read().await;
    sites.cluster.with(|world| world.dead.insert(3));
    let (asked, took) = sites.read().await;
    assert_eq!(asked, [30, 40]);
    assert!(took < Duration::from_millis(50), "{took:?}");
    assert_eq!(sites.write().await.0, [30, 40]);

    let down = node_status(3, |status| status.unreachable = true);
    sites.change_state(|state| state.nodes.push(down));
    assert_eq!(sites.read().await.0, [40]);
    assert_eq!(sites.write().await.0, [40]);
}

/// The reads of `count` that are hedged within 10 ms, once the first of `stores` has fallen silent.
async fn early_hedges(stores: &[u64], count: usize) -> usize {
    let sites = Sites::start(stores).await;
    for _ in 0..100 {
        assert_eq!(sites.read().await.0, stores[..1]);
    }
    sites
        .cluster
        .with(|world| world.dead.insert(stores[0] / 10));
    let mut early = 0;
    for _ in 0..count {
        let (asked, took) = sites.read().await;
        assert!(asked == stores[..2] && took < Duration::from_millis(50));
        early += usize::from(took < Duration::from_millis(10));
    }
    early
}

#[tokio::test(start_paused = true)]
async fn a_fast_member_is_hedged_early_within_the_budget_and_within_the_site() {
    assert_eq!(early_hedges(&[20, 30, 40], 3).await, 3);
    assert_eq!(early_hedges(&[20, 30, 40], 50).await, 7);
    assert_eq!(early_hedges(&[30, 40, 50], 3).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_only_reads_finds_a_new_member_in_its_site() {
    let sites = Sites::start(&[40, 50, 60]).await;
    assert_eq!(sites.read().await.0, [40]);
    let moved = placed(3, &[30, 40, 50], &[]);
    sites.cluster.with(|world| world.placement = moved);
    sites.stage.seconds(10).await;
    sites.stage.read(&sites.disk).await;
    sites.cluster.with(|world| world.read.clear());
    assert_eq!(sites.read().await.0, [30]);
}

#[tokio::test(start_paused = true)]
async fn a_write_in_flight_gathers_the_quorum_of_the_placement_that_commits_it() {
    // The policy says three copies throughout.
    let sites = Sites::start(&[30, 40, 50]).await;
    let five = placed(3, &[20, 30, 40, 50, 60], &[]);
    let raise = async {
        sites.stage.env.sleep(NEAR / 2).await;
        sites.cluster.with(|world| world.placement = five);
    };
    futures_util::future::join(sites.write(), raise).await;
    assert_eq!(sites.committed(), [20, 30, 40]);

    // One copy, on the node of a member that rests.
    let one = placed(4, &[31], &[30]);
    sites.cluster.with(|world| world.placement = one);
    sites.write().await;
    assert_eq!(sites.committed(), [31]);
    assert_eq!(sites.write().await.0, [31]);
    assert_eq!(sites.read().await.0, [31]);
    sites
        .stage
        .other
        .with(|state| state.lacks.insert(StoreId(31)));
    sites
        .stage
        .other
        .with(|state| state.incomplete.insert(StoreId(31)));
    assert_eq!(sites.read().await.0, [31, 30]);
}

#[tokio::test(start_paused = true)]
async fn an_attached_disk_follows_a_change_of_compression_and_rule() {
    let sites = Sites::start(&[20, 30, 40]).await;
    let sent = || {
        let sent = |world: &mut World| (world.payload_bytes < 4096, world.domains.clone());
        sites.cluster.with(sent)
    };
    sites.write().await;
    assert_eq!(sent(), (false, vec![0, 0, 0]));
    sites.cluster.with(|world| {
        world.policy.compression = true;
        world.policy.placement = PlacementRule::DataCentreAware;
    });
    sites.change_state(|state| state.policy_index = 7);
    sites.stage.seconds(5).await;
    // The two nearest members share a site now, which is no quorum under the new rule.
    sites.cluster.with(|world| world.dead.insert(3));
    sites.write().await;
    assert_eq!(sent(), (true, vec![0, 0, 1]));
    assert_eq!(sites.cluster.with(|world| world.policy_queries), 1);
    assert_eq!(sites.stage.other.with(|state| state.attached), 1);
}

/// The order of readers and of coordinators among a member on every node. Node 6 answers sooner
/// than node 5, and that sooner than node 4.
fn order(state: ClusterState, missing: &[u64]) -> (Vec<u64>, Vec<u64>) {
    let nearest = Nearest {
        view: ClusterView {
            topology: Arc::new(three_sites()),
            state: Arc::new(state),
        },
        own: NODE,
        latency_class: |node: NodeId| 10 - u32::try_from(node.0).unwrap(),
    };
    let placement = placed(1, &[30, 50, 10, 60, 20, 40], &[]);
    let missing = missing.iter().map(|store| StoreId(*store)).collect();
    let stores = |all: Vec<PlacementMember>| all.iter().map(|member| member.store.0).collect();
    (
        stores(nearest.readers(&placement, &missing)),
        stores(nearest.coordinators(&placement, Sequence(1))),
    )
}

#[test]
fn members_are_ordered_by_node_rack_site_and_then_latency() {
    let (readers, coordinators) = order(ClusterState::default(), &[]);
    assert_eq!(readers, [10, 20, 30, 60, 50, 40]);
    assert_eq!(coordinators, readers);
    // One that lacked the blob comes last, but a read does not leave the site for that reason.
    let (readers, _) = order(ClusterState::default(), &[10, 60]);
    assert_eq!(readers, [20, 30, 10, 50, 40, 60]);
}

#[test]
fn suspect_down_and_failed_members_come_last_however_near() {
    let store = |store: u64| StoreStatus {
        store: StoreId(store),
        node: NodeId(store / 10),
        ..StoreStatus::default()
    };
    let (mut failed, mut slow) = (store(10), store(60));
    failed.failure = Some("I/O error".into());
    slow.suspect = Some("slow".into());
    let state = ClusterState {
        nodes: vec![
            node_status(2, |status| status.unreachable = true),
            node_status(3, |status| status.suspect = Some("slow".into())),
        ],
        stores: vec![failed, slow],
        ..ClusterState::default()
    };
    let (readers, coordinators) = order(state, &[]);
    assert_eq!(readers, [50, 40, 30, 60, 20, 10]);
    assert_eq!(coordinators, readers);
}
