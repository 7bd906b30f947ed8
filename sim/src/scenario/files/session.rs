//! [`Session`]: one client in one view for one step, which repeats each call as Linux does on a
//! hard mount.
//!
//! Invariant: `None` means that an oracle has fired or the view is being deleted; the step then
//! ends.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_namespace::files::FileHandle;
use hedgerow_nfs::client::{CallError, Client, ClientError, Status};

use super::calls::{self, Call, Reply};
use super::workload::{View, Workload};
use crate::oracles::trees::{History, Tree};
use crate::scenario::failure::Failure;

/// The oracle on what clients are told about files.
const ORACLE: &str = "files";
/// The same for a call that was sent before.
const RETRIES: &str = "file-retries";
/// Short, so that calls are repeated while their first copies still run.
const REPLY_TIMEOUT: Duration = Duration::from_secs(6);
const RETRY_PAUSE_MS: u64 = 300;
/// After so long at one node, two leases, the clients go to the next.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Session<'a> {
    pub(super) workload: &'a Workload,
    pub(super) view: View,
    /// Which client this is.
    pub(super) number: usize,
    /// Some call of this step got no reply.
    pub(super) has_strays: bool,
    client: Client,
    /// The transaction id of the last call.
    xid: u32,
    /// When that was first sent.
    sent_ns: u64,
    /// The last call was sent more than once.
    is_retry: bool,
    _in_use: Arc<()>,
}

impl<'a> Session<'a> {
    pub(super) fn open(workload: &'a Workload, view: &View, number: usize) -> Option<Self> {
        let cluster = &workload.cluster;
        let env = cluster.world().env(cluster.machine())?;
        let mut client = Client::new(&env, "", 0);
        client.rpc.timeout = REPLY_TIMEOUT;
        Some(Self {
            workload,
            view: view.clone(),
            number,
            has_strays: false,
            client,
            xid: 0,
            sent_ns: 0,
            is_retry: false,
            _in_use: workload.share(view, |share| Arc::clone(&share.sessions))?,
        })
    }

    /// Reads or changes the history of this client's tree.
    pub(super) fn history<T>(&self, act: impl FnOnce(&mut History) -> T) -> Option<T> {
        (self.workload).trees(&self.view, |trees| act(&mut trees[self.number]))
    }

    /// This client's tree, once it has been read.
    pub(super) fn tree(&self) -> Option<Tree> {
        self.history(|history| history.present().cloned())?
    }

    pub(super) fn fail<T>(&self, text: &str) -> Option<T> {
        self.fail_as(ORACLE, text)
    }

    fn fail_as<T>(&self, oracle: &'static str, text: &str) -> Option<T> {
        self.history(|_| ())?;
        let snapshot = self.view.snapshot.iter().map(|name| format!("@{name}"));
        let (share, snapshot) = (&self.view.name, snapshot.collect::<String>());
        let text = format!("{share}{snapshot}, client {}: {text}", self.number);
        let failure = Failure::correctness(oracle, text);
        self.workload.cluster.alarm().raise(failure);
        None
    }

    pub(super) fn judge(&self, judged: Result<(), String>) -> Option<()> {
        judged.map_or_else(|wrong| self.fail(&wrong), Some)
    }

    pub(super) fn done(&self, step: &'static str) -> Option<()> {
        self.workload.count(step);
        Some(())
    }

    /// A call that must succeed.
    pub(super) async fn ask(&mut self, call: &Call) -> Option<Reply> {
        self.take_xid();
        match self.send(call, false).await? {
            Ok(reply) => Some(reply),
            Err(status) if self.is_retry => self.fail_as(RETRIES, &format!("{call}: {status:?}")),
            Err(status) => self.fail(&format!("{call}: {status:?}")),
        }
    }

    /// A call that must fail so. It must fail at any later time too, since a copy may be delayed.
    pub(super) async fn expect_error(&mut self, call: &Call, wanted: Status) -> Option<()> {
        self.take_xid();
        match self.send(call, false).await? {
            Err(status) if status == wanted => Some(()),
            other => self.fail(&format!("{call}: {other:?}, not {wanted:?}")),
        }
    }

    /// Sends the last call again as if `first` had been lost, which must be the reply again.
    pub(super) async fn repeat(&mut self, call: &Call, first: &Reply) -> Option<()> {
        self.client.rpc.disconnect();
        let again = self.send(call, true).await?;
        if again.as_ref() != Ok(first) {
            return self.fail_as(RETRIES, &format!("{call}: {first:?}, and then {again:?}"));
        }
        self.done("repeat")
    }

    /// The root of the view.
    pub(super) async fn mount(&mut self) -> Option<FileHandle> {
        let mount = Call::Mount(format!("/{}", self.view.name));
        let root = self.ask(&mount).await?.handle();
        let Some(snapshot) = self.view.snapshot.clone() else {
            return Some(root);
        };
        let snapshots = self.ask(&Call::lookup(root, ".snapshot")).await?.handle();
        Some(
            self.ask(&Call::lookup(snapshots, &snapshot))
                .await?
                .handle(),
        )
    }

    fn take_xid(&mut self) {
        self.xid = u32::try_from(self.workload.number()).expect("a run is short");
        self.sent_ns = self.workload.cluster.world().now_ns();
    }

    async fn send(&mut self, call: &Call, is_retry: bool) -> Option<Result<Reply, Status>> {
        let (workload, mut began_ns) = (self.workload, self.workload.cluster.world().now_ns());
        self.is_retry = is_retry;
        loop {
            self.history(|_| ())?;
            let server = workload.share(&self.view, |share| share.server)?;
            let (transport, address) = (&mut self.client.rpc, workload.cluster.nfs_address(server));
            if transport.address != address {
                transport.disconnect();
                (transport.address, began_ns) = (address, workload.cluster.world().now_ns());
            }
            transport.next_xid = self.xid;
            let result = calls::perform(&mut self.client, call).await;
            let (client, name, xid) = (self.number, &self.view.name, self.xid);
            let said = (result.as_ref()).map_or_else(ToString::to_string, ToString::to_string);
            let line = format!("client {client}, {name} at {server}, xid {xid}: {call}: {said}");
            workload.console.note(line);
            match result {
                Ok(reply) => return self.check_verifier(&reply).map(|()| Ok(reply)),
                // These end a call, so what follows is a new one. Faults fill the nodes' disks.
                Err(ClientError::Status(Status::Jukebox | Status::NoSpace)) => self.take_xid(),
                Err(ClientError::Status(Status::Io)) if self.may_be_damaged() => self.take_xid(),
                Err(ClientError::Status(_)) if workload.is_in_other_cluster(server) => {
                    workload.move_on(&self.view, server);
                }
                Err(ClientError::Status(status)) => return Some(Err(status)),
                Err(ClientError::Call(CallError::NoReply(_))) => {
                    (self.is_retry, self.has_strays) = (true, true);
                }
                Err(error) => return self.fail(&format!("{call}: {error}")),
            }
            let waited = Duration::from_nanos(workload.cluster.world().now_ns() - began_ns);
            // A pair's address would be at its active member.
            let serves = (workload.cluster.node(server)).is_some_and(|node| node.is_active());
            if waited >= PATIENCE || !serves {
                workload.move_on(&self.view, server);
            }
            workload.sleep_ms(RETRY_PAUSE_MS).await;
        }
    }

    fn may_be_damaged(&self) -> bool {
        let cluster = &self.workload.cluster;
        let mut nodes = cluster.indexes().into_iter();
        cluster.lost_disks() > 0 || nodes.any(|index| cluster.may_look_damaged(index))
    }

    /// An attachment knows nothing of another's unstable writes, so it must not have its verifier.
    fn check_verifier(&self, reply: &Reply) -> Option<()> {
        let Some(verifier) = reply.verifier else {
            return Some(());
        };
        let ended_ns = (self.workload).share(&self.view, |share| {
            *share.verifiers.entry(verifier).or_default()
        })?;
        match ended_ns.is_none_or(|ended_ns| self.sent_ns <= ended_ns) {
            true => Some(()),
            false => self.fail(&format!("two attachments have the verifier {verifier:?}")),
        }
    }
}
