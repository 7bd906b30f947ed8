//! [`Gateways`]: several servers over the same shares in memory, of which one holds them all.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use hedgerow_env::{BoxFuture, NodeId, VirtualDiskId};
use hedgerow_namespace::files::{
    FileError, FileHandle, FileSystem, FormerGateway, Forwarded, ForwardedService, MemoryShares,
    RemoteHolder, Reply, Route, Share, ShareService,
};

use super::World;
use super::client::{Client, bare, named};
use crate::dispatch::Dispatcher;
use crate::v4::wire::{Opcode, Status};

#[derive(Default)]
pub(super) struct Cluster {
    holder: u64,
    services: BTreeMap<u64, Weak<dyn ForwardedService>>,
    /// The reply to the next forwarded request is lost.
    pub(super) loses_reply: bool,
    /// The next forwarded request is held up in `late`, and its gateway gives it up.
    pub(super) holds_up: bool,
    pub(super) late: Option<Reply<'static, Forwarded>>,
    /// The holder releases the share just before the next forwarded request.
    pub(super) releases: bool,
    /// Requests for this share are never answered.
    pub(super) stalled: Option<VirtualDiskId>,
    /// Of the last two nodes, if they are a pair.
    pub(super) tenure: Option<u64>,
    /// Of the gateways that are not in use.
    pub(super) fates: BTreeMap<u64, FormerGateway>,
}

/// One node's view.
struct Node {
    id: u64,
    shares: MemoryShares,
    cluster: Arc<Mutex<Cluster>>,
}

impl ShareService for Node {
    fn shares(&self) -> Reply<'static, Vec<Arc<Share>>> {
        self.shares.shares()
    }

    fn find(&self, name: &str) -> Reply<'static, Arc<Share>> {
        self.shares.find(name)
    }

    fn share(&self, id: VirtualDiskId) -> Reply<'static, Arc<Share>> {
        self.shares.share(id)
    }

    fn share_of(&self, file: FileHandle) -> Reply<'static, Arc<Share>> {
        self.shares.share_of(file)
    }

    fn open(&self, _id: VirtualDiskId) -> Reply<'static, FileSystem> {
        unreachable!("a gateway asks for a route")
    }

    fn route(&self, share: VirtualDiskId) -> Reply<'static, Route> {
        let (opening, own) = (self.shares.open(share), self.id);
        let holder = self.cluster.lock().unwrap().holder;
        Box::pin(async move {
            let files = opening.await?;
            Ok(match holder == own {
                true => Route::Here(files),
                false => Route::Away(RemoteHolder {
                    share,
                    node: NodeId(holder),
                    attachment: files.attachment(),
                }),
            })
        })
    }

    fn forward(&self, holder: RemoteHolder, request: Forwarded) -> Reply<'static, Forwarded> {
        let mut cluster = self.cluster.lock().unwrap();
        if cluster.stalled == Some(holder.share) {
            return Box::pin(std::future::pending());
        }
        if std::mem::take(&mut cluster.releases) {
            self.shares.crash(holder.share);
            return Box::pin(std::future::ready(Err(FileError::Unavailable(
                "released".into(),
            ))));
        }
        let service = cluster.services[&holder.node.0].upgrade().unwrap();
        let loses_reply = std::mem::take(&mut cluster.loses_reply);
        let opening = self.shares.open(holder.share);
        let serving = Box::pin(async move {
            let reply = service.serve(opening.await?, request).await;
            reply.and_then(|reply| (!loses_reply).then_some(reply).ok_or(FileError::Unknown))
        });
        if !std::mem::take(&mut cluster.holds_up) {
            return serving;
        }
        cluster.late = Some(serving);
        Box::pin(std::future::ready(Err(FileError::Unknown)))
    }

    fn serve_forwarded(&self, service: Weak<dyn ForwardedService>) {
        (self.cluster.lock().unwrap().services).insert(self.id, service);
    }

    fn gateway_id(&self) -> u64 {
        1 + if self.cluster.lock().unwrap().tenure.is_some() {
            self.id.min(1)
        } else {
            self.id
        }
    }

    fn former_gateway(
        &self,
        former: u64,
        _: u64,
        _: std::net::IpAddr,
    ) -> BoxFuture<'static, FormerGateway> {
        let fate = self.cluster.lock().unwrap().fates.get(&former).copied();
        Box::pin(std::future::ready(fate.unwrap_or(FormerGateway::InUse)))
    }

    fn tenure(&self) -> u64 {
        self.cluster.lock().unwrap().tenure.unwrap_or(0)
    }
}

/// Three nodes. The first holds the shares.
pub(super) struct Gateways {
    pub(super) world: World,
    pub(super) cluster: Arc<Mutex<Cluster>>,
    pub(super) nodes: Vec<Arc<Dispatcher>>,
}

impl Gateways {
    pub(super) fn new() -> Self {
        let mut this = Self {
            world: World::new(),
            cluster: Arc::default(),
            nodes: Vec::new(),
        };
        this.nodes = (0..3).map(|id| this.start(id)).collect();
        this
    }

    fn start(&self, id: usize) -> Arc<Dispatcher> {
        let node = Node {
            id: id as u64,
            shares: self.world.shares.clone(),
            cluster: Arc::clone(&self.cluster),
        };
        Dispatcher::new(&self.world.env, Arc::new(node), 2049, 111)
    }

    pub(super) async fn mount(&self, node: usize, name: &str) -> Client {
        let mut client = Client::new(&self.nodes[node].v4, name);
        client.connect().await.unwrap();
        client.complete_reclaim().await;
        client
    }

    /// A node that does not hold the shares dies, and starts again.
    pub(super) fn restart(&mut self, node: usize, client: &mut Client) {
        self.nodes[node] = self.start(node);
        client.server = Arc::clone(&self.nodes[node].v4);
    }

    /// The attachment of `home` ends, and `node` makes the next.
    pub(super) fn move_to(&self, node: u64) {
        self.world.shares.crash(self.world.share);
        self.cluster.lock().unwrap().holder = node;
    }
}

#[tokio::test(start_paused = true)]
async fn a_secure_export_takes_only_privileged_ports_at_the_holder_and_through_another_node() {
    let gateways = Gateways::new();
    let secure = hedgerow_namespace::files::Export {
        is_secure: true,
        ..hedgerow_namespace::files::Export::EVERYONE
    };
    (gateways.world.shares).set_exports(gateways.world.share, vec![secure]);
    for node in 0..2 {
        let mut client = gateways.mount(node, &format!("host-{node}")).await;
        let path = [
            bare(Opcode::PUTROOTFH),
            named(Opcode::LOOKUP, "home"),
            named(Opcode::LOOKUP, "none"),
        ];
        for (port, status) in [
            (1023, Status::NOENT),
            (1024, Status::ACCESS),
            (0, Status::ACCESS),
        ] {
            client.port = port;
            assert_eq!(
                client.run(&path).await.status,
                status,
                "node {node}, port {port}"
            );
        }
    }
}
