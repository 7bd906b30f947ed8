//! What a test creates in a running cluster: one disk or share, or one bucket and an access key.
//!
//! Invariants: all of it has one random name, and nothing of another name is changed; a creation is
//! noted for removal before it is sent.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use hedgerow_env::{Env, event};
use hedgerow_jepsen::run::workload::BlockPlan;
use hedgerow_jepsen_clients::{Device, DeviceAccess, DeviceUrl, NvmeHosts, Services};
use hedgerow_protocol::{S3Access, S3Secret};
use serde_json::{Value as Json, json};

use super::api::{Api, RECOVERY_TIME};
use super::block_protocol::{BlockProtocol, source_addresses};
use super::fault_file::FaultFile;
use super::snapshots::RestSnapshots;
use crate::options::Options;
use crate::s3::S3Clients;

/// Copies, unless the cluster has fewer nodes with pools.
const REPLICATION_FACTOR: usize = 3;
/// Gateways learn of a new disk or key within seconds.
const EXPORT_TIME: Duration = Duration::from_secs(15);
const EXPORT_POLL: Duration = Duration::from_millis(500);
/// No connection comes from this address.
pub(super) const NO_HOST: &str = "0.0.0.0/32";

pub(super) struct Scratch {
    pub(super) env: Env,
    pub(super) api: Api,
    pub(super) name: String,
    /// The number of nodes, if the token may list them.
    pub(super) nodes: Option<usize>,
    /// Only for a cluster that is too small for the default.
    replication_factor: Option<usize>,
    services: Services,
    protocol: BlockProtocol,
    s3: (Vec<String>, S3Access),
    /// `disk`, `share`, `bucket` or `key`, for each that may exist.
    created: Mutex<Vec<&'static str>>,
}

/// A name that nothing has yet.
pub(super) fn new_name(env: &Env) -> String {
    format!("jepsen-{}", random_hex(env, 8))
}

/// The API's path for things of this `kind`. A share is a disk there.
fn collection(kind: &str) -> String {
    match kind {
        "share" => "/disks".to_owned(),
        _ => format!("/{kind}s"),
    }
}

fn random_hex(env: &Env, bytes: usize) -> String {
    hex::encode(env.secret(bytes))
}

impl Scratch {
    /// Checks the token, and that the fault file is of this cluster. Changes nothing.
    pub(super) async fn open(
        env: &Env,
        options: &Options,
        file: &FaultFile,
    ) -> anyhow::Result<Self> {
        let api = Api::new(env, &options.remote)?;
        let caller = api.ask(("GET", "/whoami"), None, Duration::ZERO).await;
        let caller = caller.and_then(|answer| answer.body()).context("the API")?;
        let nodes = match caller["role"].as_str() {
            None => bail!("--api is not the REST API of a cluster"),
            Some("viewer") => bail!("a viewer's token cannot create a scratch disk or bucket"),
            Some("tenant") => None,
            Some(_) => Some(api.list("/nodes").await.context("listing the nodes")?),
        };
        let mut stores = REPLICATION_FACTOR;
        if let Some(nodes) = &nodes {
            for name in file.names() {
                let is_known = nodes.iter().any(|node| node["name"] == name);
                ensure!(
                    is_known,
                    "the fault file names {name}; the cluster has no such node"
                );
            }
            let roles = nodes.iter().filter_map(|node| node["roles"].as_array());
            stores = roles.flatten().filter(|role| **role == "hblock").count();
        }
        Ok(Self {
            env: env.clone(),
            api,
            name: new_name(env),
            nodes: nodes.map(|nodes| nodes.len()),
            replication_factor: (stores < REPLICATION_FACTOR).then_some(stores),
            services: options.services(),
            protocol: options.remote.protocol.unwrap_or_default(),
            s3: (
                options.remote.s3_endpoint.clone(),
                options.remote.s3_settings()?,
            ),
            created: Mutex::default(),
        })
    }

    pub(super) async fn create(&self, kind: &'static str, mut body: Json) -> anyhow::Result<Json> {
        body["name"] = json!(self.name);
        if kind != "key" {
            body["description"] = json!("scratch space of `hedgerow jepsen run`");
            body["replication_factor"] = json!(self.replication_factor);
            body["deduplication"] = json!(self.services.deduplication.then_some(true));
            body["client_cache"] = json!(self.services.client_cache.then_some(true));
            body["encryption"] = json!(self.services.encryption.then_some("xchacha20-poly1305"));
        }
        event!(
            self.env,
            Info,
            "jepsen",
            "creating the {kind} {}",
            self.name
        );
        (self.created.lock().expect("no panic under this lock")).push(kind);
        let path = collection(kind);
        let answer = self
            .api
            .ask(("POST", &path), Some(&body), EXPORT_TIME)
            .await;
        (answer.and_then(|answer| answer.body())).with_context(|| format!("creating a {kind}"))
    }

    /// Creates the disk for that many `clients`. Other hosts are kept out by a CHAP login, which
    /// overrides the nodes', by random host NQNs, or over NBD by their addresses.
    pub(super) async fn disk(&self, plan: &BlockPlan, clients: u32) -> anyhow::Result<Device> {
        let (user, secret) = (self.name.clone(), random_hex(&self.env, 8));
        let hosts = NvmeHosts::new(&format!("nqn.2026-11.io.hedgerow:{secret}"), clients);
        let access = match self.protocol {
            BlockProtocol::Iscsi => json!({ "chap": { "user": user, "secret": secret } }),
            BlockProtocol::Nvme => json!({ "initiators": hosts.unused() }),
            BlockProtocol::Nbd => json!({ "ip_ranges": [NO_HOST] }),
        };
        let spec = json!({
            "size_bytes": plan.disk_bytes,
            "block_size": plan.block_size,
            "compression": plan.compression,
            "access": access,
        });
        let mut disk = self.create("disk", spec).await?;
        let (give_up, scheme) = (self.env.now() + EXPORT_TIME, self.protocol.scheme());
        let (path, mut admitted) = (format!("/disks/{}", self.name), BTreeSet::new());
        loop {
            let opening = async {
                let paths = self.protocol.paths(&disk);
                ensure!(
                    !paths.is_empty(),
                    "no node exports it; check [{scheme}] in the nodes' configuration"
                );
                if self.protocol == BlockProtocol::Nbd {
                    self.admit(&paths, &mut admitted).await?;
                }
                let access = DeviceAccess {
                    paths,
                    chap: Some((user.clone(), secret.clone())),
                    is_hedgerow: true,
                };
                let opened = Device::open_as(&self.env, access, hosts.clone()).await;
                opened.map_err(|why| anyhow!(why))
            };
            match opening.await {
                Ok(device) => return Ok(device),
                Err(why) if self.env.now() >= give_up => {
                    bail!("the scratch disk cannot be reached over {scheme}://: {why:#}")
                }
                Err(_) => self.env.sleep(EXPORT_POLL).await,
            }
            disk = (self.api.ask(("GET", &path), None, EXPORT_TIME).await?).body()?;
        }
    }

    /// Opens the disk to this machine's addresses, which are known only once its `paths` are.
    async fn admit(
        &self,
        paths: &[DeviceUrl],
        admitted: &mut BTreeSet<IpAddr>,
    ) -> anyhow::Result<()> {
        let sources = source_addresses(&self.env, paths).await?;
        if sources != *admitted {
            let ranges = Vec::from_iter(sources.iter().map(IpAddr::to_string));
            let change = json!({ "access": { "ip_ranges": ranges } });
            let path = format!("/disks/{}", self.name);
            let answer = self.api.ask(("PATCH", &path), Some(&change), EXPORT_TIME);
            answer.await?.body()?;
            *admitted = sources;
        }
        Ok(())
    }

    /// The snapshots of the disk.
    pub(super) fn snapshots(&self) -> RestSnapshots {
        RestSnapshots::new(&self.api, &self.name)
    }

    /// Creates the bucket and a key.
    pub(super) async fn bucket(&self) -> anyhow::Result<S3Clients> {
        self.create("bucket", json!({})).await?;
        let key = self.create("key", json!({})).await?;
        let lost = || anyhow!("the answer with the key's secret was lost; run the test again");
        let text = |field: &str| key[field].as_str().map(str::to_owned).ok_or_else(lost);
        let access = S3Access {
            access_key_id: text("id")?,
            secret_access_key: S3Secret(text("secret")?),
            ..self.s3.1.clone()
        };
        let clients = S3Clients::at(&self.env, &self.name, &self.s3.0, &access, false)?;
        let give_up = self.env.now() + EXPORT_TIME;
        loop {
            match clients.reach().await {
                Err(_) if self.env.now() < give_up => self.env.sleep(EXPORT_POLL).await,
                reached => return reached.map(|()| clients),
            }
        }
    }

    /// Removes all that was created. Returns what is left, with the commands that remove it.
    pub(super) async fn remove(&self) -> Vec<String> {
        let created = self
            .created
            .lock()
            .expect("no panic under this lock")
            .clone();
        let (name, mut left) = (&self.name, Vec::new());
        for kind in created {
            match self.delete(kind).await {
                Ok(()) => {
                    event!(self.env, Info, "jepsen", "removed the {kind} {name}");
                    let mut created = self.created.lock().expect("no panic under this lock");
                    created.retain(|other| *other != kind);
                }
                Err(error) => left.push(format!(
                    "the {kind} {name} may be left ({error:#}): hedgerow {kind} delete {name}"
                )),
            }
        }
        left
    }

    async fn delete(&self, kind: &str) -> anyhow::Result<()> {
        let mut path = format!("{}/{}?force=true", collection(kind), self.name);
        if kind == "key" {
            let keys = self.api.list("/keys").await?;
            let own = keys.iter().find(|key| key["name"] == self.name.as_str());
            let Some(id) = own.and_then(|key| key["id"].as_str()) else {
                return Ok(());
            };
            path = format!("/keys/{id}");
        }
        match self.api.ask(("DELETE", &path), None, RECOVERY_TIME).await? {
            answer if answer.status == 404 => Ok(()),
            answer => answer.body().map(drop),
        }
    }
}
