//! Clients of the workload `disk-lifecycle`: disks are created, resized, shown and deleted as the
//! command line does it, by asking some node.

use std::convert::identity;

use hedgerow_env::{BoxFuture, Env};
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::workload::DiskRequest;
use hedgerow_jepsen::run::{Client, Completion, Operation};
use hedgerow_net::admin::{self, AskError};
use hedgerow_net::{CallError, Rpc};
use hedgerow_protocol::{AdminReply, AdminRequest, DiskRecord, DiskState, Policy};

/// What the clients of a test have in common.
#[derive(Clone)]
pub struct DiskClients {
    pub(crate) env: Env,
    pub(crate) rpc: Rpc,
    pub(crate) addresses: Vec<String>,
    pub(crate) replication_factor: u8,
    pub(crate) services: crate::Services,
}

/// A client that stays with one node.
pub(crate) struct DiskClient {
    shared: DiskClients,
    address: String,
}

impl DiskClient {
    pub(crate) fn new(shared: DiskClients, process: u64) -> Self {
        let count = shared.addresses.len() as u64;
        let at = usize::try_from(process % count).expect("less than the nodes");
        let address = shared.addresses[at].clone();
        Self { shared, address }
    }

    async fn ask(&self, operation: &Operation) -> Result<Value, Completion> {
        let Some((name, request)) = DiskRequest::of(operation) else {
            return Err(Completion::Fail("not an operation on disks".to_owned()));
        };
        let missing = || Completion::Fail("no such disk".to_owned());
        let change = match request {
            DiskRequest::Show => {
                let disk = self.show(name).await?;
                return Ok(disk.map_or(Value::Nil, |disk| int(disk.size_bytes)));
            }
            DiskRequest::Create(size_bytes) => self.creation(name, size_bytes),
            DiskRequest::Resize(size_bytes) => {
                let seen = self.show(name).await?.ok_or_else(missing)?;
                AdminRequest::resize_disk(&seen, size_bytes)
            }
            DiskRequest::Delete => {
                let disk = self.show(name).await?.ok_or_else(missing)?.disk;
                AdminRequest::DeleteDiskById { disk }
            }
        };
        self.change(&change).await?;
        Ok(operation.argument.clone())
    }

    fn creation(&self, name: String, size_bytes: u64) -> AdminRequest {
        let policy = self.shared.services.edit().applied_to(Policy {
            replication_factor: self.shared.replication_factor,
            ..Policy::default()
        });
        let nonce = self.shared.env.random("disk-nonce").bits();
        AdminRequest::create_disk(nonce, name, size_bytes, &policy, String::new())
    }

    async fn show(&self, name: String) -> Result<Option<DiskRecord>, Completion> {
        let request = AdminRequest::ShowDisk { name };
        match admin::ask(&self.shared.rpc, &self.address, &request).await {
            // A deleted disk's name is taken until its data is gone, but it is no disk any more.
            Ok(AdminReply::Disk(disk)) => {
                Ok(Some(disk.record).filter(|disk| disk.state == DiskState::Ready))
            }
            // Names are never refused for another reason than that there is no such disk.
            Ok(AdminReply::Refused(_)) => Ok(None),
            Ok(AdminReply::TryAgain(text) | AdminReply::Unknown(text)) => {
                Err(Completion::Fail(text))
            }
            Ok(other) => Err(Completion::Fail(format!("unexpected answer: {other:?}"))),
            Err(error) => Err(Completion::Fail(error.to_string())),
        }
    }

    async fn change(&self, request: &AdminRequest) -> Result<(), Completion> {
        Err(
            match admin::ask(&self.shared.rpc, &self.address, request).await {
                Ok(AdminReply::Disk(_) | AdminReply::Tenancy(_)) => return Ok(()),
                Ok(AdminReply::Refused(text)) => Completion::Fail(text),
                // Another client has deleted it, or the node has repeated its own proposal.
                Ok(AdminReply::Done) => Completion::Unknown("the disk is gone".to_owned()),
                Ok(
                    AdminReply::TryAgain(text)
                    | AdminReply::Unknown(text)
                    | AdminReply::Working(text),
                ) => Completion::Unknown(text),
                Ok(other) => Completion::Unknown(format!("unexpected answer: {other:?}")),
                Err(error @ AskError::Call(CallError::Unreachable { .. })) => {
                    Completion::Fail(error.to_string())
                }
                Err(error) => Completion::Unknown(error.to_string()),
            },
        )
    }
}

fn int(number: u64) -> Value {
    Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

impl Client for DiskClient {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            self.ask(operation)
                .await
                .map_or_else(identity, Completion::Ok)
        })
    }
}
