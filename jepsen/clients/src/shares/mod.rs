//! Clients of the workload `share`: hosts that mount one share, each through one node.
//!
//! Half of the hosts lock by NFSv4.1, and the others by NLM beside NFSv3. A host outlives its
//! processes, as a machine that reboots does, so that the locks of a crashed client are released.

mod client;
mod nfs3;
mod nfs4;
mod record;

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::Env;
use hedgerow_jepsen::run::{Client, Incident, TargetError, TestPlan, node_name};
use hedgerow_namespace::files::{CreateMode, FileHandle, NewFile, SetAttributes};
use hedgerow_net::Rpc;
use hedgerow_nfs::client::{CallError, ClientError};
use hedgerow_nfs::xdr::XdrError;

use self::client::ShareClient;
use self::nfs3::{Nfs3, StaleLocks};
use self::nfs4::Nfs4;
use self::record::RECORDS_PER_FILE;
use crate::formation::Formation;
use crate::iscsi::WrongAnswers;
use crate::{DISK, REPLICATION_FACTOR, Services};

/// A new share is served within seconds; a busy machine takes longer.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(60);
/// Before a request is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Makes the clients of the workload `share`.
pub struct ShareClients {
    env: Env,
    /// The NFS address of each node.
    addresses: Vec<String>,
    files: Arc<[FileHandle]>,
    /// For each host.
    stale_locks: Vec<StaleLocks>,
    wrong_answers: WrongAnswers,
}

/// Why a request did not succeed.
#[derive(Debug)]
enum Failed {
    /// The lock was not granted; why.
    Denied(&'static str),
    /// The server no longer knows the client's lock; its status.
    LockLost(u32),
    /// The reply does not decode.
    Malformed(XdrError),
    /// Any other error, after which a write may have taken effect.
    Other(String),
}

impl From<XdrError> for Failed {
    fn from(error: XdrError) -> Self {
        Self::Malformed(error)
    }
}

impl From<ClientError> for Failed {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Call(CallError::Malformed(error)) => Self::Malformed(error),
            other => Self::Other(other.to_string()),
        }
    }
}

impl ShareClients {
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
        let copies = u8::try_from(plan.nodes.min(REPLICATION_FACTOR)).expect("few copies");
        formation.create_share(DISK, copies, services).await?;
        let give_up = env.now() + PREPARE_TIMEOUT;
        let mut client = hedgerow_nfs::client::Client::new(env, &addresses[0], 1);
        let files = loop {
            match create_files(&mut client, keys.div_ceil(RECORDS_PER_FILE)).await {
                Ok(files) => break files,
                Err(error) if env.now() >= give_up => {
                    return Err(TargetError(format!("creating the share's files: {error}")));
                }
                Err(_) => env.sleep(RETRY_PAUSE).await,
            }
        };
        let hosts = 0..plan.clients.concurrency;
        Ok(Self {
            env: env.clone(),
            addresses: addresses.to_vec(),
            files: files.into(),
            stale_locks: hosts.map(|_| StaleLocks::default()).collect(),
            wrong_answers: WrongAnswers::default(),
        })
    }

    /// A new client for `process`, on the host of the process that it replaces.
    #[must_use]
    pub fn client(&self, process: u64) -> Box<dyn Client> {
        let host = usize::try_from(process % self.stale_locks.len() as u64).expect("few hosts");
        let (round, node) = (host / self.addresses.len(), host % self.addresses.len());
        let (address, name) = (&self.addresses[node], format!("jepsen-{host}"));
        // All hosts have one IP address, so their transaction ids must be far apart.
        let spread = (process + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        let first_xid = u32::try_from(spread).expect("32 bits");
        let stale_locks = self.stale_locks[host].clone();
        // The protocols alternate among the nodes, and among the hosts of one node.
        let has_nfs4 = (round + node).is_multiple_of(2);
        Box::new(ShareClient {
            env: self.env.clone(),
            node: node_name(u16::try_from(node).expect("few nodes")),
            files: Arc::clone(&self.files),
            nfs4: has_nfs4.then(|| Nfs4::new(&self.env, address, name.clone(), process)),
            nfs3: Nfs3::new(&self.env, (address, first_xid), name, stale_locks),
            confirmed: self.env.now(),
            wrong_answers: self.wrong_answers.clone(),
        })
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

/// Idempotent.
async fn create_files(
    client: &mut hedgerow_nfs::client::Client,
    count: u32,
) -> Result<Vec<FileHandle>, ClientError> {
    let root = client.mount(&format!("/{DISK}")).await?;
    let mut files = Vec::new();
    for number in 0..count {
        let name = format!("file-{number}");
        let (new, set) = (
            NewFile::Regular(CreateMode::Unchecked),
            SetAttributes::default(),
        );
        files.push(client.create(root, name.as_bytes(), new, set).await?.handle);
    }
    Ok(files)
}
