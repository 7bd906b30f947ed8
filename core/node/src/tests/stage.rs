//! A real proxy, and a node that plays the root and the shard of one disk that has holes alone.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{
    BoxFuture, ContainerId, ContainerIndex, Env, Generation, GroupId, Instant, MapEpoch, NodeId,
    StoreId, VirtualDiskId, WriterId,
};
use hedgerow_net::testing::MemoryNetwork;
use hedgerow_net::{
    Caller, Directory, GroupClient, Message, Refusal, Rpc, RpcConfig, Service, ServiceId,
};
use hedgerow_protocol::{
    ClientReport, DiskEntries, DiskEntry, DiskRecord, Extensions, Grant, GroupBody, GroupReply,
    GroupRequest, MapExtent, MapTarget, MapView, PathAnswer, PathCommand, PathQuery, PortalRecord,
    PortalTable, ROOT_GROUP, RootAnswer, RootCommand, RootOutcome, RootQuery, RootReply,
    RootRequest, SERVICE_GROUP, ShardCommand, ShardOutcome, ShardRefusal, ShardReply, ShardRequest,
    ShardTable, TenancyAnswer, TenancyQuery, decode, encode,
};
use hedgerow_proxy::{Proxy, ProxyConfig, Volumes};

use super::{ADDRESS, group_of_one, identity, record};

pub(super) const NODE: NodeId = NodeId(1);

/// The disk.
pub(super) fn demo() -> DiskRecord {
    record(1, "demo")
}

/// What the groups know, and how they answer.
#[derive(Default)]
pub(super) struct State {
    /// The disk list; none: the root does not give it.
    pub(super) listed: Option<Vec<DiskRecord>>,
    /// The identity of every listed disk.
    pub(super) identity: Option<[u8; 16]>,
    /// Every listed disk refuses writes.
    pub(super) is_read_only: bool,
    /// The access rules of every listed disk.
    pub(super) rules: hedgerow_protocol::AccessRules,
    pub(super) proxies: hedgerow_protocol::DedicatedProxies,
    /// The newest client report of each disk. Those of disks that are not listed bar their clients.
    pub(super) reports: BTreeMap<VirtualDiskId, ClientReport>,
    /// The clients that a revert has barred from every listed disk.
    pub(super) barred: Vec<String>,
    /// Client reports are not answered, and have no effect.
    pub(super) loses_reports: bool,
    /// The end of a shrink is not answered.
    pub(super) delays_cut_done: bool,
    /// How often the list was requested.
    pub(super) lists: u32,
    /// So often the disk was attached.
    pub(super) grants: u64,
    /// Who has it.
    pub(super) holder: Option<WriterId>,
    /// Older generations neither read nor commit.
    pub(super) floor: Generation,
    /// The shard does not tell which containers there are to fence.
    pub(super) hides_containers: bool,
    portals: PortalTable,
    /// Commits that took effect.
    pub(super) commits: u32,
    /// What resizes are answered, and how many were asked for.
    pub(super) resized: Option<RootOutcome>,
    pub(super) resizes: u32,
}

impl State {
    fn disk(&self) -> DiskRecord {
        let mut disk = demo();
        disk.generation.0 += self.grants;
        disk
    }

    /// The present attachment is fenced, and the next one is not.
    pub(super) fn raise_floor(&mut self) {
        self.floor = Generation(self.disk().generation.0 + 1);
    }

    fn root(&mut self, request: RootRequest) -> RootReply {
        match request {
            RootRequest::Propose(commands)
                if self.loses_reports
                    && matches!(commands[..], [RootCommand::ReportClients(_)]) =>
            {
                RootReply::Outcomes(Vec::new())
            }
            RootRequest::Propose(commands)
                if self.delays_cut_done
                    && matches!(commands[..], [RootCommand::CutDone { .. }]) =>
            {
                RootReply::Outcomes(Vec::new())
            }
            RootRequest::Propose(commands) => {
                RootReply::Outcomes(commands.iter().map(|one| self.decide(one)).collect())
            }
            RootRequest::Query(RootQuery::Table) => RootReply::Answer(RootAnswer::Table(table())),
            RootRequest::Query(RootQuery::Paths(PathQuery::Portals)) => {
                RootReply::Answer(RootAnswer::Paths(PathAnswer::Portals(self.portals.clone())))
            }
            RootRequest::Query(RootQuery::Entries { name: None }) if self.listed.is_some() => {
                self.lists += 1;
                RootReply::Answer(RootAnswer::Entries(self.entries()))
            }
            RootRequest::Query(RootQuery::Entries { name: Some(name) })
                if self.listed.is_some() =>
            {
                let mut named = self.entries();
                named.entries.retain(|entry| entry.record.name == name);
                RootReply::Answer(RootAnswer::Entries(named))
            }
            RootRequest::Query(RootQuery::Entries { name: None }) if self.resized.is_some() => {
                let mut listed = self.entries();
                listed.entries.push(self.disk().into());
                RootReply::Answer(RootAnswer::Entries(listed))
            }
            RootRequest::Query(RootQuery::Tenancy(TenancyQuery::DiskById(disk))) => {
                let mut entries = self.entries();
                if self.listed.is_none() {
                    entries.entries.push(self.disk().into());
                }
                entries.entries.retain(|entry| entry.record.disk == disk);
                RootReply::Answer(RootAnswer::Tenancy(TenancyAnswer::Page {
                    total: entries.entries.len() as u64,
                    entries,
                    has_more: false,
                }))
            }
            RootRequest::Query(RootQuery::Entries { name: None }) => {
                RootReply::Outcomes(Vec::new())
            }
            RootRequest::Query(RootQuery::DiskByName(name)) if self.listed.is_some() => {
                let found = self.listed.iter().flatten().find(|disk| disk.name == name);
                RootReply::Answer(RootAnswer::Disk(found.cloned()))
            }
            RootRequest::Query(_) => RootReply::Answer(RootAnswer::Disk(Some(self.disk()))),
        }
    }

    fn entries(&self) -> DiskEntries {
        let entry = |record: &DiskRecord| {
            let mut entry = DiskEntry::from(record.clone());
            entry.options.identity = self.identity;
            if self.is_read_only {
                let tag = hedgerow_protocol::TAG_READ_ONLY;
                entry.options.extensions.set(tag, Vec::new());
            }
            entry.set_access_rules(&self.rules);
            let named = self.reports.values().filter(|one| one.name == record.name);
            let deleted = named.filter(|one| one.disk != record.disk);
            entry.barred = deleted.flat_map(|one| one.clients.clone()).collect();
            entry.barred.extend(self.barred.clone());
            entry
        };
        let mut entries = DiskEntries {
            feature_level: hedgerow_protocol::OLDEST_SERVING_LEVEL,
            entries: self.listed.iter().flatten().map(entry).collect(),
            extensions: Extensions::default(),
        };
        entries.set_dedicated_proxies(&self.proxies);
        entries
    }

    fn decide(&mut self, command: &RootCommand) -> RootOutcome {
        match command {
            RootCommand::Attach { .. } => {
                self.grants += 1;
                let (disk, writer) = (self.disk(), WriterId(self.grants));
                self.holder = Some(writer);
                RootOutcome::Granted(Grant { disk, writer })
            }
            RootCommand::Detach { writer, .. } => {
                self.holder.take_if(|holder| holder == writer);
                RootOutcome::Done
            }
            RootCommand::Resize { .. } => {
                self.resizes += 1;
                self.resized
                    .clone()
                    .expect("the test says what comes of it")
            }
            RootCommand::ReportClients(report) => {
                self.reports.insert(report.disk, report.clone());
                RootOutcome::Done
            }
            RootCommand::Paths(PathCommand::SetPortal { node, portal }) => {
                self.portals.records = vec![PortalRecord {
                    node: *node,
                    port: 1,
                    portal: portal.clone(),
                }];
                RootOutcome::Done
            }
            RootCommand::Renew(_) => RootOutcome::Renewed { renewed_at: 1 },
            _ => RootOutcome::Done,
        }
    }

    fn shard(&mut self, request: ShardRequest) -> ShardReply {
        match request {
            ShardRequest::Propose(commands) => {
                ShardReply::Outcomes(commands.iter().map(|one| self.apply(one)).collect())
            }
            ShardRequest::Names { .. } => {
                ShardReply::Names(vec![hedgerow_protocol::NameState::Unknown])
            }
            ShardRequest::ContainersAfter { family, disk, .. } if !self.hides_containers => {
                // The second lies beyond the end, where clearing would find it.
                let container = |index| ContainerId {
                    family,
                    disk,
                    index: ContainerIndex(index),
                };
                let found = vec![(container(0), None), (container(1), None)];
                ShardReply::ContainersAfter { found, more: false }
            }
            ShardRequest::Lookup {
                first_block,
                blocks,
                ..
            } => ShardReply::View(MapView {
                index: 1,
                last_change: 1,
                generation: Some(self.floor.max(self.disk().generation)),
                extents: vec![MapExtent {
                    first_block,
                    blocks,
                    target: MapTarget::Hole,
                    version: None,
                }],
                placements: Vec::new(),
                incomplete: Vec::new(),
            }),
            _ => ShardReply::Refused(ShardRefusal::NotServing),
        }
    }

    fn apply(&mut self, command: &ShardCommand) -> ShardOutcome {
        let current = self.floor;
        match command {
            ShardCommand::Fence { .. } => ShardOutcome::Fenced {
                last_change: 1,
                placement: None,
            },
            ShardCommand::Commit(commit) if commit.generation < current => {
                ShardOutcome::Refused(ShardRefusal::StaleGeneration { current })
            }
            ShardCommand::Commit(_) => {
                self.commits += 1;
                ShardOutcome::Committed { index: 2 }
            }
            _ => ShardOutcome::Done,
        }
    }
}

#[derive(Default)]
struct Played(Mutex<State>);

impl Service for Played {
    fn call(
        &self,
        _caller: Caller,
        request: Message,
        _deadline: Instant,
    ) -> BoxFuture<'static, Result<Message, Refusal>> {
        let mut state = self.0.lock().unwrap();
        let reply = match decode::<GroupRequest>(&request.head).unwrap().body {
            GroupBody::Root(request) => GroupReply::Root(state.root(request)),
            GroupBody::Shard(request) => GroupReply::Shard(state.shard(request)),
            other => panic!("not asked here: {other:?}"),
        };
        Box::pin(async move { Ok(Message::new(encode(&reply), Bytes::new())) })
    }
}

fn table() -> ShardTable {
    ShardTable {
        epoch: MapEpoch(1),
        root: group_of_one(ROOT_GROUP, NODE, StoreId(10)),
        shards: vec![group_of_one(GroupId(1), NODE, StoreId(10))],
    }
}

pub(super) struct Stage {
    pub(super) env: Env,
    pub(super) rpc: Rpc,
    pub(super) groups: GroupClient,
    pub(super) proxy: Proxy,
    played: Arc<Played>,
}

impl Stage {
    pub(super) async fn set() -> Self {
        let env = MemoryNetwork::new(1).env();
        let rpc = Rpc::start(env.clone(), identity(NODE), RpcConfig::default(), ADDRESS)
            .await
            .unwrap();
        let played = Arc::new(Played::default());
        rpc.serve(ServiceId(SERVICE_GROUP), played.clone());
        let directory = Arc::new(Directory::new(vec![ADDRESS.into()]));
        directory.learn_table(table());
        let groups = GroupClient::new(env.clone(), rpc.clone(), directory);
        let config = ProxyConfig::default();
        let proxy = Proxy::start(env.clone(), rpc.clone(), groups.clone(), NODE, config);
        Self {
            env,
            rpc,
            groups,
            proxy,
            played,
        }
    }

    pub(super) fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.played.0.lock().unwrap())
    }

    /// A registry that follows the disk list.
    pub(super) fn volumes(&self) -> Volumes {
        let volumes = Volumes::new(self.proxy.clone());
        volumes.start();
        volumes
    }

    pub(super) fn list(&self, disks: &[DiskRecord]) {
        self.with(|state| state.listed = Some(disks.to_vec()));
    }

    pub(super) async fn second(&self) {
        self.env.sleep(Duration::from_secs(1)).await;
    }
}
