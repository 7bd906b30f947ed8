//! Clients of the workload `snapshot`: blocks go over iSCSI, and snapshots are taken and read by
//! asking some node, as the command line does it.
//!
//! Old snapshots are deleted in the background, so pruning runs beside the reads of the others.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::{BoxFuture, Env};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::workload::block::{Span, answer};
use hedgerow_jepsen::run::workload::{SNAPSHOTS_KEPT, SnapshotOperation};
use hedgerow_jepsen::run::{Client, Completion, Operation};
use hedgerow_net::admin::{self, AskError};
use hedgerow_net::{CallError, Rpc};
use hedgerow_protocol::{
    AdminReply, AdminRequest, SnapshotId, SnapshotRef, SnapshotReply, SnapshotRequest,
};

use crate::iscsi::BlockClient;
use crate::{DISK, Ends};

/// What the clients of a test have in common.
#[derive(Clone)]
pub struct SnapshotClients {
    env: Env,
    rpc: Rpc,
    addresses: Arc<[String]>,
    block_size: u32,
    /// The first id that was seen for each number: a delayed request may take a deleted snapshot again.
    ids: Arc<Mutex<BTreeMap<u64, SnapshotId>>>,
}

fn name(number: u64) -> String {
    format!("s{number}")
}

fn reference(number: u64, id: SnapshotId) -> SnapshotRef {
    let label = format!("{DISK}@{}", name(number));
    SnapshotRef { id, label }
}

impl SnapshotClients {
    pub(crate) fn new(env: &Env, rpc: &Rpc, ends: &[Ends], block_size: u32) -> Self {
        Self {
            env: env.clone(),
            rpc: rpc.clone(),
            addresses: ends.iter().map(|end| end.rpc.clone()).collect(),
            block_size,
            ids: Arc::default(),
        }
    }

    fn ids(&self) -> MutexGuard<'_, BTreeMap<u64, SnapshotId>> {
        self.ids.lock().expect("no panic under this lock")
    }

    /// Asks the node that is `turn`'s, once.
    async fn ask(&self, turn: u64, request: SnapshotRequest) -> Result<SnapshotReply, Completion> {
        let at = usize::try_from(turn % self.addresses.len() as u64).expect("less than the nodes");
        let is_read_only = request.is_read_only();
        let request = AdminRequest::Snapshots(request);
        let text = match admin::ask(&self.rpc, &self.addresses[at], &request).await {
            Ok(AdminReply::Snapshots(reply)) => return Ok(*reply),
            Ok(AdminReply::Refused(text)) => return Err(Completion::Fail(text)),
            Err(error @ AskError::Call(CallError::Unreachable { .. })) => {
                return Err(Completion::Fail(error.to_string()));
            }
            Ok(AdminReply::TryAgain(text) | AdminReply::Unknown(text)) => text,
            Ok(other) => format!("unexpected answer: {other:?}"),
            Err(error) => error.to_string(),
        };
        Err(match is_read_only {
            true => Completion::Fail(text),
            false => Completion::Unknown(text),
        })
    }

    /// Notes the id in the answer to a creation or a look-up.
    fn learn(&self, number: u64, reply: SnapshotReply) -> Result<SnapshotId, Completion> {
        match reply {
            SnapshotReply::Snapshots(found) if found.len() == 1 => {
                Ok(*self.ids().entry(number).or_insert(found[0].record.id))
            }
            other => Err(Completion::Unknown(format!("unexpected answer: {other:?}"))),
        }
    }

    async fn take(&self, turn: u64, number: u64) -> Result<(), Completion> {
        let request = SnapshotRequest::Create {
            nonce: self.env.random("snapshot-nonce").bits(),
            disks: vec![DISK.into()],
            name: name(number),
            description: String::new(),
            keep_ms: None,
        };
        self.learn(number, self.ask(turn, request).await?)?;
        let old = number.checked_sub(SNAPSHOTS_KEPT);
        if let Some(snapshot) = old.and_then(|old| Some(reference(old, *self.ids().get(&old)?))) {
            let (this, force) = (self.clone(), false);
            self.env.spawn("delete-snapshot", async move {
                // One that stays does no harm.
                drop(
                    this.ask(turn, SnapshotRequest::Delete { snapshot, force })
                        .await,
                );
            });
        }
        Ok(())
    }

    async fn read(&self, turn: u64, number: u64, span: Span) -> Result<Value, Completion> {
        let known = self.ids().get(&number).copied();
        let id = match known {
            Some(id) => id,
            None => {
                let (disk, name) = (DISK.into(), name(number));
                let shown = self.ask(turn, SnapshotRequest::Show { disk, name });
                self.learn(number, shown.await?)?
            }
        };
        let size = u64::from(self.block_size);
        let request = SnapshotRequest::Read {
            snapshot: reference(number, id),
            offset: span.first * size,
            length: u32::try_from(span.count * size).expect("a request has few blocks"),
        };
        let SnapshotReply::Data(bytes) = self.ask(turn, request).await? else {
            return Err(Completion::Fail("the answer has no data".to_owned()));
        };
        let number = Value::Int(i64::try_from(number).expect("it came from an operation"));
        let blocks = answer(span, &bytes, self.block_size);
        let blocks = blocks.sequence().unwrap_or_default().iter().cloned();
        Ok(Value::Vector([number].into_iter().chain(blocks).collect()))
    }
}

/// One client, which asks one node after the other about snapshots.
pub(crate) struct SnapshotClient {
    shared: SnapshotClients,
    blocks: BlockClient,
    turn: u64,
}

impl SnapshotClient {
    pub(crate) fn new(shared: SnapshotClients, blocks: BlockClient, process: u64) -> Self {
        let turn = process;
        Self {
            shared,
            blocks,
            turn,
        }
    }
}

impl Client for SnapshotClient {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        let Some(request) = SnapshotOperation::of(operation) else {
            return self.blocks.perform(operation);
        };
        self.turn += 1;
        let (shared, turn) = (&self.shared, self.turn);
        Box::pin(async move {
            let result = match request {
                SnapshotOperation::Take(number) => {
                    (shared.take(turn, number).await).map(|()| operation.argument.clone())
                }
                SnapshotOperation::Read(number, span) => shared.read(turn, number, span).await,
            };
            result.map_or_else(|ending| ending, Completion::Ok)
        })
    }
}
