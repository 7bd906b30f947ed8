//! Clients of the workload `share`: hosts that mount one share, each through one server.
//!
//! Half of the hosts lock by NFSv4.1, and the others by NLM beside NFSv3, if the server has both. A
//! host outlives its processes, as a machine that reboots does, so that the locks of a crashed
//! client are released.

mod client;
mod export;
mod failed;
mod local;
mod names;
mod nfs3;
mod nfs4;
mod record;
mod server;
mod url;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Env, event};
use hedgerow_jepsen::run::{Client, Incident, TargetError, TestPlan, node_name};
use hedgerow_net::Rpc;
use hedgerow_nfs::rpc::User;

use self::client::{Locker, ShareClient};
pub use self::export::NfsExport;
use self::failed::Failed;
use self::local::Local;
use self::names::{Names, mount};
use self::nfs3::{Nfs3, StaleLocks};
use self::nfs4::Nfs4;
use self::record::file_count;
use self::server::Server;
pub use self::url::NfsUrl;
use crate::formation::Formation;
use crate::iscsi::WrongAnswers;
use crate::{DISK, REPLICATION_FACTOR, Services};

/// A new share is served within seconds; a busy machine takes longer.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);
/// Before a request is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Before a step of the set-up or the removal is tried again.
const STEP_PAUSE: Duration = Duration::from_millis(500);
/// `NFS4_FHSIZE`; NFSv3 allows half of it.
const HANDLE_BYTES_MAX: usize = 128;

/// The handle of each file.
type Files = Arc<[Bytes]>;

/// Where the test's files are, and which protocols reach them.
struct Layout {
    servers: Vec<Server>,
    /// A host's name is this and its number.
    host_prefix: String,
    /// `None` without NFSv3. A server may have other handles in each version.
    files3: Option<Files>,
    /// `None` without NFSv4.1.
    files4: Option<Files>,
    has_nlm: bool,
}

impl Layout {
    fn protocols(&self) -> &'static str {
        match (self.files3.is_some(), self.has_nlm, self.files4.is_some()) {
            (false, ..) => "NFSv4.1",
            (true, true, true) => "NFSv3 with NLM, and NFSv4.1",
            (true, true, false) => "NFSv3 with NLM",
            (true, false, true) => "NFSv4.1, and reads by NFSv3",
            (true, false, false) => "NFSv3 without locks",
        }
    }
}

/// Makes the clients of the workload `share`.
pub struct ShareClients {
    layout: Layout,
    /// For each host.
    stale_locks: Vec<StaleLocks>,
    local: Local,
    wrong_answers: WrongAnswers,
}

impl ShareClients {
    fn new(layout: Layout, hosts: u32) -> Self {
        Self {
            layout,
            stale_locks: (0..hosts).map(|_| StaleLocks::default()).collect(),
            local: Local::default(),
            wrong_answers: WrongAnswers::default(),
        }
    }

    /// Waits until the cluster of the node at `address` has formed, and creates the share with files
    /// for `keys` records. `addresses` are those of the nodes' NFS servers, in the nodes' order.
    ///
    /// # Errors
    /// The cluster did not form, or does not serve the share.
    pub async fn prepare(
        env: &Env,
        (rpc, address): (&Rpc, &str),
        addresses: &[String],
        (plan, keys): (&TestPlan, u32),
        services: Services,
    ) -> Result<Self, TargetError> {
        let formation = Formation { env, rpc, address };
        formation.wait(plan.nodes).await?;
        formation.open_new_disks().await?;
        let copies = u8::try_from(plan.nodes.min(REPLICATION_FACTOR)).expect("few copies");
        formation.create_share(DISK, copies, services).await?;
        let mut gateways = Vec::new();
        for (node, address) in (0..).zip(addresses) {
            let url = format!("nfs://{address}/{DISK}").parse::<NfsUrl>();
            let url = url.map_err(|why| TargetError(format!("{address}: {why}")))?;
            gateways.push((node_name(node), url));
        }
        Self::of_share(env, gateways, plan.clients.concurrency, keys).await
    }

    /// Creates files for `keys` records in a new Hedgerow share. `gateways` has a name and the
    /// share's URL for each node that hosts mount through.
    ///
    /// # Errors
    /// There is no gateway, or one does not serve the share.
    pub async fn of_share(
        env: &Env,
        gateways: Vec<(String, NfsUrl)>,
        hosts: u32,
        keys: u32,
    ) -> Result<Self, TargetError> {
        let server = |(name, url)| Server {
            env: env.clone(),
            url,
            name,
            user: User::default(),
            is_foreign: false,
        };
        let servers = Vec::from_iter(gateways.into_iter().map(server));
        let first = servers.first();
        let first = first.ok_or_else(|| TargetError("no node serves NFS".to_owned()))?;
        let created = persist(env, PREPARE_TIMEOUT, |_| true, || create_files(first, keys)).await;
        let files = created
            .map_err(|failed| TargetError(format!("creating files in {}: {failed}", first.url)))?;
        // Each gateway learns of the share and its exports by itself.
        for server in &servers[1..] {
            let mounted = persist(env, PREPARE_TIMEOUT, |_| true, || mount(server)).await;
            mounted.map_err(|failed| TargetError(format!("mounting {}: {failed}", server.url)))?;
        }
        let layout = Layout {
            // Two tests of one cluster must not take each other's hosts for their own.
            host_prefix: first.url.components().concat(),
            servers,
            files3: Some(Arc::clone(&files)),
            files4: Some(files),
            has_nlm: true,
        };
        Ok(Self::new(layout, hosts))
    }

    /// A new client for `process`, on the host of the process that it replaces.
    #[must_use]
    pub fn client(&self, process: u64) -> Box<dyn Client> {
        let host = usize::try_from(process % self.stale_locks.len() as u64).expect("few hosts");
        Box::new(self.client_on(host))
    }

    fn client_on(&self, host: usize) -> ShareClient {
        let layout = &self.layout;
        let (round, node) = (host / layout.servers.len(), host % layout.servers.len());
        let (server, name) = (
            &layout.servers[node],
            format!("{}-{host}", layout.host_prefix),
        );
        let stale_locks = self.stale_locks[host].clone();
        let nfs3 = |files| Nfs3::new(server, files, name.clone(), stale_locks);
        // The protocols alternate among the nodes, and among the hosts of one node.
        let prefers_nfs4 = (round + node).is_multiple_of(2) || !layout.has_nlm;
        let locker = match layout.files4.clone().filter(|_| prefers_nfs4) {
            Some(files) => Locker::Nfs4(Box::new(Nfs4::new(server, files, name.clone()))),
            None if layout.has_nlm => Locker::Nlm,
            None => Locker::Tester(None),
        };
        let files = layout.files3.as_ref().or(layout.files4.as_ref());
        ShareClient {
            server: server.clone(),
            file_count: files.map_or(0, |files| files.len()),
            nfs3: layout.files3.clone().map(nfs3),
            locker,
            local: self.local.clone(),
            confirmed: server.env.now(),
            wrong_answers: self.wrong_answers.clone(),
        }
    }

    /// Has the server forget every host and its locks, as far as it answers. No client may be left.
    async fn release(&self) {
        for host in 0..self.stale_locks.len() {
            self.client_on(host).release().await;
        }
    }

    /// Answers that clients got and must not get, whatever strikes: defects.
    #[must_use]
    pub fn wrong_answers(&self) -> Vec<Incident> {
        let incident = |text| Incident {
            node: "nfs".to_owned(),
            text,
            defect: true,
        };
        let known = self.wrong_answers.known();
        known.into_iter().map(incident).collect()
    }
}

async fn create_files(server: &Server, keys: u32) -> Result<Files, Failed> {
    let top = mount(server).await?;
    Names::v3(server).create_files(&top, file_count(keys)).await
}

/// Repeats `attempt` for at most `limit`, while it fails with what `is_worth_a_retry`.
async fn persist<T, F>(
    env: &Env,
    limit: Duration,
    is_worth_a_retry: fn(&Failed) -> bool,
    attempt: impl Fn() -> F,
) -> Result<T, Failed>
where
    F: Future<Output = Result<T, Failed>>,
{
    let (give_up, mut last) = (env.now() + limit, None);
    loop {
        let failed = match env.deadline(give_up, attempt()).await {
            Ok(Err(failed)) if is_worth_a_retry(&failed) && env.now() < give_up => failed,
            Ok(outcome) => return outcome,
            Err(elapsed) => return Err(last.unwrap_or(Failed::NoReply(elapsed.to_string()))),
        };
        if matches!(failed, Failed::Grace) && !matches!(last, Some(Failed::Grace)) {
            event!(
                env,
                Info,
                "jepsen",
                "waiting for the server's grace period to end"
            );
        }
        last = Some(failed);
        env.sleep(STEP_PAUSE).await;
    }
}
