//! [`AdminSnapshots`]: takes and reads snapshots by asking some node, as the command line does it.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env};
use hedgerow_jepsen::run::Completion;
use hedgerow_net::admin::{self, AskError};
use hedgerow_net::{CallError, Rpc};
use hedgerow_protocol::{
    AdminReply, AdminRequest, SnapshotId, SnapshotRef, SnapshotReply, SnapshotRequest,
};

use super::SnapshotService;
use crate::{DISK, Ends};

/// The snapshots of [`DISK`], through the nodes' RPC ports.
#[derive(Clone)]
pub struct AdminSnapshots {
    env: Env,
    rpc: Rpc,
    addresses: Arc<[String]>,
}

fn reference((name, id): (String, SnapshotId)) -> SnapshotRef {
    let label = format!("{DISK}@{name}");
    SnapshotRef { id, label }
}

/// The id in the answer to a creation or a look-up.
fn id_of(reply: SnapshotReply) -> Result<SnapshotId, Completion> {
    match reply {
        SnapshotReply::Snapshots(found) if found.len() == 1 => Ok(found[0].record.id),
        other => Err(Completion::Unknown(format!("unexpected answer: {other:?}"))),
    }
}

impl AdminSnapshots {
    pub(crate) fn new(env: &Env, rpc: &Rpc, ends: &[Ends]) -> Self {
        Self {
            env: env.clone(),
            rpc: rpc.clone(),
            addresses: ends.iter().map(|end| end.rpc.clone()).collect(),
        }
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
}

impl SnapshotService for AdminSnapshots {
    type Id = SnapshotId;

    fn create(&self, turn: u64, name: String) -> BoxFuture<'_, Result<SnapshotId, Completion>> {
        let request = SnapshotRequest::Create {
            nonce: self.env.random("snapshot-nonce").bits(),
            disks: vec![DISK.into()],
            name,
            description: String::new(),
            keep_ms: None,
        };
        Box::pin(async move { id_of(self.ask(turn, request).await?) })
    }

    fn find(&self, turn: u64, name: String) -> BoxFuture<'_, Result<SnapshotId, Completion>> {
        let disk = DISK.into();
        let request = SnapshotRequest::Show { disk, name };
        Box::pin(async move { id_of(self.ask(turn, request).await?) })
    }

    fn delete(&self, turn: u64, snapshot: (String, SnapshotId)) -> BoxFuture<'_, ()> {
        let (snapshot, force) = (reference(snapshot), false);
        let request = SnapshotRequest::Delete { snapshot, force };
        Box::pin(async move { drop(self.ask(turn, request).await) })
    }

    fn read(
        &self,
        turn: u64,
        snapshot: (String, SnapshotId),
        (offset, length): (u64, u32),
    ) -> BoxFuture<'_, Result<Bytes, Completion>> {
        let request = SnapshotRequest::Read {
            snapshot: reference(snapshot),
            offset,
            length,
        };
        Box::pin(async move {
            match self.ask(turn, request).await? {
                SnapshotReply::Data(bytes) => Ok(bytes),
                _ => Err(Completion::Fail("the answer has no data".to_owned())),
            }
        })
    }
}
