//! [`Session`]: one client in one view for one step, which repeats each call as Linux does on a
//! hard mount.
//!
//! Invariant: `None` means that an oracle has fired or the view is being deleted; the step then
//! ends.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_namespace::files::FileHandle;
use hedgerow_nfs::client::{CallError, Client, ClientError, Status, Transport};

use super::calls::{self, Call, Reply};
use super::channel::REPLY_TIMEOUT;
use super::nfs4::Client4;
use super::strays::Stray;
use super::workload::{View, Workload};
use crate::failure::Failure;
use crate::oracles::trees::{History, Tree};
use crate::world::NodeIndex;

/// The oracle on what clients are told about files.
const ORACLE: &str = "files";
/// The same for a call that was sent before.
const RETRIES: &str = "file-retries";
const RETRY_PAUSE_MS: u64 = 300;
/// After so long at one node, two leases, the clients go to the next.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Session<'a> {
    pub(super) workload: &'a Workload,
    pub(super) view: View,
    /// Which client this is.
    pub(super) number: usize,
    /// A copy of some call of this step may still run; see [`Stray`].
    pub(super) has_strays: bool,
    /// The next attempt waits only so long, and the clients then go to the next node.
    pub(super) impatience: Option<Duration>,
    client: Client,
    /// Taken from the share for the first call in version 4.
    client_4: Option<Client4>,
    /// The last call was in version 4.
    is_version_4: bool,
    /// The transaction id of the last call.
    xid: u32,
    /// When that was first sent.
    sent_ns: u64,
    /// The last call was sent more than once.
    is_retry: bool,
    _in_use: Arc<()>,
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        let idle = self.client_4.take();
        if let Some(client) = idle.filter(|client| !client.channel.retransmits) {
            (self.workload).share(&self.view, |share| share.idle_clients.push(client));
        }
    }
}

impl<'a> Session<'a> {
    pub(super) fn open(workload: &'a Workload, view: &View, number: usize) -> Option<Self> {
        let cluster = &workload.cluster;
        let env = cluster.world().env(cluster.machine())?;
        Some(Self {
            workload,
            view: view.clone(),
            number,
            has_strays: false,
            impatience: None,
            client: Client::new(&env, "", 0),
            client_4: None,
            is_version_4: false,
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

    /// A call of version 3 that must succeed.
    pub(super) async fn ask(&mut self, call: &Call) -> Option<Reply> {
        self.ask_in_version(call, false).await
    }

    /// A call that must succeed.
    pub(super) async fn ask_in_version(
        &mut self,
        call: &Call,
        is_version_4: bool,
    ) -> Option<Reply> {
        self.begin_call(is_version_4)?;
        match self.send(call, false).await? {
            Ok(reply) => Some(reply),
            Err(status) if self.is_retry => {
                self.fail_as(RETRIES, &format!("{call} failed with {status:?}"))
            }
            Err(status) => self.fail(&format!("{call} failed with {status:?}")),
        }
    }

    /// A call that must fail so. It must fail at any later time too, since a copy may be delayed.
    pub(super) async fn expect_error(&mut self, call: &Call, wanted: Status) -> Option<()> {
        self.begin_call(false)?;
        match self.send(call, false).await? {
            Err(status) if status == wanted => Some(()),
            other => self.fail(&format!(
                "{call} should fail with {wanted:?}, but returned {other:?}"
            )),
        }
    }

    /// Sends the last call again as if `first` had been lost, which must be the reply again.
    pub(super) async fn repeat(&mut self, call: &Call, first: &Reply) -> Option<()> {
        self.transport().disconnect();
        if let Some(client) = self.client_4.as_mut().filter(|_| self.is_version_4) {
            client.channel.retransmits = true;
        }
        let again = self.send(call, true).await?;
        if again.as_ref() != Ok(first) {
            return self.fail_as(
                RETRIES,
                &format!("{call} returned {first:?}, but its retransmission returned {again:?}"),
            );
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

    fn begin_call(&mut self, is_version_4: bool) -> Option<()> {
        self.is_version_4 = is_version_4;
        self.take_xid();
        if is_version_4 {
            let (workload, cluster) = (self.workload, &self.workload.cluster);
            let env = cluster.world().env(cluster.machine())?;
            let idle = || workload.share(&self.view, |share| share.idle_clients.pop())?;
            let client = self.client_4.take().or_else(idle);
            let client = client.unwrap_or_else(|| Client4::new(&env));
            self.client_4.insert(client).begin_call();
        }
        Some(())
    }

    /// That of the last call's version.
    fn transport(&mut self) -> &mut Transport {
        match &mut self.client_4 {
            Some(client) if self.is_version_4 => &mut client.channel.transport,
            _ => &mut self.client.rpc,
        }
    }

    /// Sends `call` to `server` once.
    async fn attempt(&mut self, call: &Call, server: NodeIndex) -> Result<Reply, ClientError> {
        let (address, xid) = (self.workload.cluster.nfs_address(server), self.xid);
        let transport = self.transport();
        if transport.address != address {
            transport.disconnect();
            transport.address = address;
        }
        transport.next_xid = xid;
        let (version, result) = match &mut self.client_4 {
            Some(client) if self.is_version_4 => {
                (4, client.perform(call, &format!("client-{xid}")).await)
            }
            _ => (3, calls::perform(&mut self.client, call).await),
        };
        let (client, name) = (self.number, &self.view.name);
        let said = (result.as_ref()).map_or_else(ToString::to_string, ToString::to_string);
        self.workload.console.note(format!(
            "client {client}, {name} at {server}, xid {xid}: v{version} {call}: {said}"
        ));
        result
    }

    fn take_xid(&mut self) {
        self.xid = u32::try_from(self.workload.number()).expect("a run is short");
        self.sent_ns = self.workload.cluster.world().now_ns();
    }

    async fn send(&mut self, call: &Call, is_retry: bool) -> Option<Result<Reply, Status>> {
        let (workload, mut began_ns) = (self.workload, self.workload.cluster.world().now_ns());
        self.is_retry = is_retry;
        let mut stray: Option<Stray> = None;
        loop {
            self.history(|_| ())?;
            let server = workload.share(&self.view, |share| share.server)?;
            if let Some(left) = stray.take_if(|stray| stray.server != server) {
                self.has_strays |= left.may_run(&workload.cluster);
                began_ns = workload.cluster.world().now_ns();
            }
            let new = || Stray::new(&workload.cluster, server);
            let copies = stray.get_or_insert_with(new);
            let impatience = self.impatience.take();
            self.transport().timeout = impatience.unwrap_or(REPLY_TIMEOUT);
            let result = self.attempt(call, server).await;
            if let Err(error) = &result {
                copies.note(&workload.cluster, error);
            }
            match result {
                Ok(reply) => return self.check_verifier(&reply).map(|()| Ok(reply)),
                // These end a call, so what follows is a new one. Faults fill the nodes' disks.
                Err(ClientError::Status(Status::Jukebox | Status::NoSpace)) => self.take_xid(),
                Err(ClientError::Status(Status::Io)) if self.may_be_damaged() => self.take_xid(),
                Err(ClientError::Status(_)) if workload.is_in_other_cluster(server) => {
                    workload.move_on(&self.view, server);
                }
                Err(ClientError::Status(status)) => return Some(Err(status)),
                Err(ClientError::Call(CallError::NoReply(_))) => self.is_retry = true,
                Err(error) => return self.fail(&format!("{call} failed: {error}")),
            }
            let waited = Duration::from_nanos(workload.cluster.world().now_ns() - began_ns);
            // A pair's address would be at its active member.
            let serves = (workload.cluster.node(server)).is_some_and(|node| node.is_active());
            if waited >= PATIENCE || !serves || impatience.is_some() {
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
            false => self.fail(&format!(
                "the write verifier {verifier:?} did not change with the share's holder"
            )),
        }
    }
}
