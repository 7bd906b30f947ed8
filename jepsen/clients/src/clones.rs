//! Clients of the workload `clones`: blocks go over iSCSI, and disks are changed by asking some node.
//!
//! All clients share each volume's sessions, so that a revert can end them first.
//! Invariant: no request for a volume begins once its revert has begun.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hedgerow_env::BoxFuture;
use hedgerow_iscsi::target_name;
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::workload::block::{BlockPlan, Request, Span, answer};
use hedgerow_jepsen::run::workload::{DiskChange, DrawnPolicy};
use hedgerow_jepsen::run::{Client, Completion, Operation};
use hedgerow_net::admin::{self, AskError};
use hedgerow_net::{CallError, Rpc};
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskDeletion, DiskEdit, DiskRecord, DiskReport, Extensions, NewClone,
    Policy, PolicyChange, SetPolicy, SnapshotRecord, SnapshotRef, SnapshotReply, SnapshotRequest,
    TenancyReply, TrashRequest,
};

use crate::iscsi::{BlockClient, BlockClients, Portals};
use crate::{DISK, Ends, Services};

/// Between two looks whether a volume's requests have ended, and between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// A revert is refused until the nodes have seen the sessions end.
const REVERT_ATTEMPTS: u32 = 10;

struct Volume {
    record: DiskRecord,
    clients: BlockClients,
    /// Those that have no request under way.
    idle: Mutex<Vec<BlockClient>>,
}

#[derive(Default)]
struct State {
    volumes: BTreeMap<u64, Arc<Volume>>,
    /// Each with its disk.
    snapshots: BTreeMap<u64, (DiskRecord, SnapshotRecord)>,
    /// Chooses nodes, and names initiators: a revert may bar a name.
    turns: u64,
}

/// What the clients of a test have in common.
#[derive(Clone)]
pub struct CloneClients {
    /// What each volume's clients are made from.
    pub(crate) blocks: BlockClients,
    rpc: Rpc,
    ends: Arc<[Ends]>,
    copies_max: u8,
    /// What the nodes are set up for.
    services: Services,
    state: Arc<Mutex<State>>,
}

fn unexpected<T>(reply: impl std::fmt::Debug) -> Result<T, Completion> {
    Err(Completion::Unknown(format!("unexpected answer: {reply:?}")))
}

fn missing(what: &str, number: u64) -> Completion {
    Completion::Fail(format!("there is no {what} {number}"))
}

/// For a request that changes no block.
fn failed(ending: Completion) -> Completion {
    match ending {
        Completion::Unknown(text) => Completion::Fail(text),
        ending => ending,
    }
}

/// The answer `found` of a read, with the block numbers of the history.
fn renumbered(span: Span, found: &Value) -> Value {
    let mut values = found.sequence().unwrap_or_default().to_vec();
    if let (Some(first), Ok(number)) = (values.first_mut(), span.first.try_into()) {
        *first = Value::Int(number);
    }
    Value::Vector(values)
}

fn reference(disk: &DiskRecord, snapshot: &SnapshotRecord) -> SnapshotRef {
    SnapshotRef {
        id: snapshot.id,
        label: format!("{}@{}", disk.name, snapshot.name),
    }
}

impl CloneClients {
    pub(crate) fn new(
        blocks: BlockClients,
        rpc: &Rpc,
        ends: &[Ends],
        copies_max: u8,
        services: Services,
    ) -> Self {
        Self {
            blocks,
            rpc: rpc.clone(),
            ends: ends.into(),
            copies_max,
            services,
            state: Arc::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    fn turn(&self) -> u64 {
        let mut state = self.state();
        state.turns += 1;
        state.turns
    }

    fn nonce(&self) -> u64 {
        self.blocks.env.random("disk-nonce").bits()
    }

    fn volume(&self, number: u64) -> Result<Arc<Volume>, Completion> {
        (self.state().volumes.get(&number).cloned()).ok_or_else(|| missing("volume", number))
    }

    fn snapshot(&self, number: u64) -> Result<(DiskRecord, SnapshotRecord), Completion> {
        (self.state().snapshots.get(&number).cloned()).ok_or_else(|| missing("snapshot", number))
    }

    fn add(&self, number: u64, record: DiskRecord) {
        let clients = BlockClients {
            portals: Portals::new(self.ends.iter().map(|end| end.portal.clone()).collect()),
            target_name: Arc::from(target_name(&record.name).expect("a plain name")),
            plan: Arc::new(BlockPlan {
                // Each session of a clustered disk has a portal of its own.
                stray_one_in: record.policy.clustered.into(),
                ..BlockPlan::clone(&self.blocks.plan)
            }),
            ..self.blocks.clone()
        };
        let volume = Volume {
            record,
            clients,
            idle: Mutex::default(),
        };
        self.state().volumes.insert(number, Arc::new(volume));
    }

    /// Repeats a request, which is idempotent, at one node after the other until it is answered.
    /// After an attempt of unknown outcome a refusal proves nothing.
    async fn ask(&self, request: AdminRequest) -> Result<AdminReply, Completion> {
        let mut answer = self.ask_once(&request).await;
        while let Err(Completion::Unknown(text)) = answer {
            self.blocks.env.sleep(PAUSE).await;
            answer = match self.ask_once(&request).await {
                Err(Completion::Fail(_)) => return Err(Completion::Unknown(text)),
                answer => answer,
            };
        }
        answer
    }

    async fn ask_once(&self, request: &AdminRequest) -> Result<AdminReply, Completion> {
        let at =
            usize::try_from(self.turn() % self.ends.len() as u64).expect("less than the nodes");
        match admin::ask(&self.rpc, &self.ends[at].rpc, request).await {
            Ok(AdminReply::Refused(text)) => Err(Completion::Fail(text)),
            Err(error @ AskError::Call(CallError::Unreachable { .. })) => {
                Err(Completion::Fail(error.to_string()))
            }
            Ok(
                AdminReply::TryAgain(text) | AdminReply::Unknown(text) | AdminReply::Working(text),
            ) => Err(Completion::Unknown(text)),
            Ok(reply) => Ok(reply),
            Err(error) => Err(Completion::Unknown(error.to_string())),
        }
    }

    async fn ask_snapshots(&self, request: SnapshotRequest) -> Result<SnapshotReply, Completion> {
        match self.ask(AdminRequest::Snapshots(request)).await? {
            AdminReply::Snapshots(reply) => Ok(*reply),
            other => unexpected(other),
        }
    }

    async fn show(&self, disk: &DiskRecord) -> Result<Box<DiskReport>, Completion> {
        let name = disk.name.clone();
        match self
            .ask(AdminRequest::ReportDisk { name })
            .await
            .map_err(failed)?
        {
            AdminReply::DiskReport(report) => Ok(report),
            other => unexpected(other),
        }
    }

    fn policy(&self, drawn: DrawnPolicy) -> Policy {
        let [compression, deduplication, encrypts, caches, clustered] = drawn.switches();
        let services = Services {
            deduplication,
            encryption: encrypts && self.services.encryption,
            client_cache: caches && self.services.client_cache,
        };
        services.edit().applied_to(Policy {
            replication_factor: drawn.copies().min(self.copies_max),
            block_size: self.blocks.block_size,
            compression,
            clustered,
            ..Policy::default()
        })
    }

    /// What a clone or a later change takes of a drawn policy.
    fn policy_change(&self, drawn: DrawnPolicy) -> PolicyChange {
        let policy = self.policy(drawn);
        PolicyChange {
            replication_factor: Some(policy.replication_factor),
            compression: Some(policy.compression),
            ..PolicyChange::default()
        }
    }

    async fn request(&self, request: Request) -> Result<Value, Completion> {
        let (Request::Read(span) | Request::Write(span, _) | Request::Zero(span)) = request;
        let (number, own) = self.blocks.plan.volume_of(span);
        let volume = self.volume(number)?;
        let idle = || volume.idle.lock().expect("no panic under this lock");
        let client = idle().pop();
        let mut client =
            client.unwrap_or_else(|| BlockClient::new(volume.clients.clone(), self.turn()));
        let ending = client.request(match request {
            Request::Read(_) => Request::Read(own),
            Request::Write(_, tag) => Request::Write(own, tag),
            Request::Zero(_) => Request::Zero(own),
        });
        let found = match ending.await {
            Completion::Ok(found) => found,
            other => return Err(other),
        };
        idle().push(client);
        Ok(match request {
            Request::Read(_) => renumbered(span, &found),
            _ => found,
        })
    }

    async fn create(&self, number: u64, policy: DrawnPolicy) -> Result<(), Completion> {
        let (nonce, name) = (self.nonce(), format!("{DISK}-{}", self.turn()));
        let (size_bytes, policy) = (self.blocks.plan.disk_bytes, self.policy(policy));
        let request = AdminRequest::create_disk(nonce, name, size_bytes, &policy, String::new());
        match self.ask(request).await? {
            AdminReply::Tenancy(reply) => match *reply {
                TenancyReply::Disk(disk) => self.add(number, disk.view.record),
                other => return unexpected(other),
            },
            other => return unexpected(other),
        }
        Ok(())
    }

    async fn snapshot_and_read(&self, span: Span, number: u64) -> Result<Value, Completion> {
        let (volume, own) = self.blocks.plan.volume_of(span);
        let disk = self.volume(volume)?.record.clone();
        let request = SnapshotRequest::Create {
            nonce: self.nonce(),
            disks: vec![disk.name.clone()],
            name: format!("s{}", self.turn()),
            description: String::new(),
            keep_ms: None,
        };
        let snapshot = match self.ask_snapshots(request).await? {
            SnapshotReply::Snapshots(mut made) if made.len() == 1 => made.remove(0).record,
            other => return unexpected(other),
        };
        let size = self.blocks.block_size;
        let request = SnapshotRequest::Read {
            snapshot: reference(&disk, &snapshot),
            offset: own.first * u64::from(size),
            length: u32::try_from(own.count).expect("a checked plan") * size,
        };
        let SnapshotReply::Data(bytes) = self.ask_snapshots(request).await? else {
            return unexpected("no data");
        };
        self.state().snapshots.insert(number, (disk, snapshot));
        Ok(renumbered(span, &answer(own, &bytes, size)))
    }

    async fn clone_of(&self, number: u64, of: u64, policy: DrawnPolicy) -> Result<(), Completion> {
        let (disk, snapshot) = self.snapshot(of)?;
        let (mut edit, change) = (DiskEdit::default(), self.policy_change(policy));
        edit.policy.replication_factor = change.replication_factor;
        edit.policy.compression = change.compression;
        let request = SnapshotRequest::Clone(Box::new(NewClone {
            nonce: self.nonce(),
            disk: disk.name,
            snapshot: Some(snapshot.name),
            name: format!("{DISK}-{}", self.turn()),
            size_bytes: None,
            is_read_only: false,
            edit,
            extensions: Extensions::default(),
        }));
        match self.ask_snapshots(request).await? {
            SnapshotReply::Disk(report) => self.add(number, report.view.record),
            other => return unexpected(other),
        }
        Ok(())
    }

    async fn revert(&self, number: u64, to: u64) -> Result<(), Completion> {
        let (disk, snapshot) = self.snapshot(to)?;
        let is_its = |_: &u64, volume: &mut Arc<Volume>| volume.record.disk == disk.disk;
        let taken = self.state().volumes.extract_if(.., is_its).next();
        let (former, volume) = taken.ok_or_else(|| missing("volume of snapshot", to))?;
        while Arc::strong_count(&volume) > 1 {
            self.blocks.env.sleep(PAUSE).await;
        }
        drop(volume);
        let mut reverted = Ok(());
        for _ in 0..REVERT_ATTEMPTS {
            self.blocks.env.sleep(PAUSE).await;
            reverted = self.revert_once(&disk, &snapshot).await;
            if !matches!(reverted, Err(Completion::Fail(_))) {
                break;
            }
        }
        match reverted {
            Ok(()) => self.add(number, disk),
            Err(Completion::Fail(_)) => self.add(former, disk),
            Err(_) => {}
        }
        reverted
    }

    async fn revert_once(&self, disk: &DiskRecord, to: &SnapshotRecord) -> Result<(), Completion> {
        let request = SnapshotRequest::RevertDisk {
            nonce: self.nonce(),
            snapshot: reference(disk, to),
            generation: self.show(disk).await?.view.record.generation,
            takes_undo: false,
        };
        self.ask_snapshots(request).await.map(drop)
    }

    async fn set_policy(&self, number: u64, policy: DrawnPolicy) -> Result<(), Completion> {
        let disk = self.volume(number)?.record.clone();
        let request = SetPolicy {
            disk: disk.disk,
            revision: self.show(&disk).await?.revision,
            change: self.policy_change(policy),
        };
        self.ask(AdminRequest::SetPolicy(request)).await.map(drop)
    }

    async fn change(&self, change: DiskChange, argument: &Value) -> Result<Value, Completion> {
        let volume_of = |span| self.blocks.plan.volume_of(span).0;
        match change {
            DiskChange::Create(number, policy) => self.create(number, policy).await?,
            DiskChange::Snapshot(span, number) => {
                return self.snapshot_and_read(span, number).await.map_err(failed);
            }
            DiskChange::Clone(span, _, of, policy) => {
                self.clone_of(volume_of(span), of, policy).await?;
            }
            DiskChange::Revert(span, _, to) => self.revert(volume_of(span), to).await?,
            DiskChange::SetPolicy(number, policy) => self.set_policy(number, policy).await?,
            DiskChange::Flatten(number) => {
                let DiskRecord { name, disk, .. } = self.volume(number)?.record.clone();
                (self.ask_snapshots(SnapshotRequest::Flatten { name, disk })).await?;
            }
            DiskChange::Delete(number) => {
                // Purged, so that freeing its data races with the clones that still read it.
                let request = TrashRequest::Delete(DiskDeletion {
                    force: true,
                    purge: true,
                    ..DiskDeletion::of(&self.volume(number)?.record)
                });
                self.ask(AdminRequest::Trash(Box::new(request))).await?;
                self.state().volumes.remove(&number);
            }
            DiskChange::DeleteSnapshot(number) => {
                let (disk, snapshot) = self.snapshot(number)?;
                let (snapshot, force) = (reference(&disk, &snapshot), false);
                (self.ask_snapshots(SnapshotRequest::Delete { snapshot, force })).await?;
            }
        }
        Ok(argument.clone())
    }
}

impl Client for CloneClients {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            let result = match (Request::of(operation), DiskChange::of(operation)) {
                (Some(request), _) => self.request(request).await,
                (_, Some(change)) => self.change(change, &operation.argument).await,
                _ => Err(Completion::Fail("not an operation on disks".to_owned())),
            };
            result.map_or_else(|ending| ending, Completion::Ok)
        })
    }
}
