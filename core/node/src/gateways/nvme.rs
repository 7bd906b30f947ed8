//! The NVMe/TCP gateway: each exported disk is a subsystem with one namespace.
//!
//! It shares the port number, the exports and the standby state of the node's iSCSI portal.
//! Invariants: a disk that has only another protocol's login is neither listed nor opened; a disk with
//! an NVMe secret is opened only for a host that has proved it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hedgerow_env::{Env, event};
use hedgerow_net::GroupClient;
use hedgerow_nvme::{
    Catalog, Listing, NvmeServer, Opened, Refusal, Secret, Secrets, Subsystem, subsystem_nqn,
};
use hedgerow_ports::{AccessState, BlockDevice, BlockError, Claim, Geometry, OpenError, Peer};
use hedgerow_protocol::{DiskRecord, HostLogins, NvmeKey, NvmeSecret, RefusedHost};
use hedgerow_proxy::{Listed, VolumeCatalog, Volumes};

use super::{Gateway, catalog, reachable};
use crate::config::nvme::NvmeConfig;
use crate::config::{IscsiConfig, NodeConfig};
use crate::error::RolesError;

const SERVICE: &str = "nvme";
/// Linux cannot use blocks that are larger than a page.
const BLOCK_BYTES_MAX: u32 = 4096;
/// How long Identify Namespace waits for a fresh list of disks. A root election fits into it.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(4);
/// How long it waits for the disk's usage. The host's scan must not wait for a slow shard.
const USAGE_TIMEOUT: Duration = Duration::from_millis(500);
/// After so many refused claims, a second apart, the holder is asked whether the host has a path there.
/// The disk is handed over for a host that has none.
const CLAIMS_PER_PATH_CHECK: u32 = 5;

/// Starts the gateway, after the node's `portal`.
pub(crate) async fn start(
    env: &Env,
    (node, portal): (&NodeConfig, &IscsiConfig),
    config: &NvmeConfig,
    (volumes, groups): (&Volumes, &GroupClient),
) -> Result<Arc<dyn Gateway>, RolesError> {
    let disks = Disks {
        env: env.clone(),
        catalog: catalog(volumes, &portal.exports),
        volumes: volumes.clone(),
        groups: groups.clone(),
        has_chap: portal.chap.is_some(),
    };
    let mut server = NvmeServer::new(env, Arc::new(disks.clone()));
    let listening = server.listen(&config.listen).await;
    let listening = listening.map_err(RolesError::Nvme)?;
    if let Some(address) = &config.discovery_listen
        && let Err(error) = server.listen(address).await
    {
        event!(
            env,
            Warn,
            SERVICE,
            "{error}: discovery is only at {listening}"
        );
    }
    let own = || reachable(&listening, &node.advertise);
    let address = config.advertise.clone().unwrap_or_else(own);
    volumes.set_nvme_address(&address);
    Ok(Arc::new(NvmeGateway {
        server,
        address,
        disks,
    }))
}

struct NvmeGateway {
    server: NvmeServer,
    address: String,
    disks: Disks,
}

impl Gateway for NvmeGateway {
    fn service(&self) -> &'static str {
        SERVICE
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn exports(&self, names: Option<&[String]>) -> Vec<(DiskRecord, String)> {
        let records = self.disks.catalog.narrowed(names).records().into_iter();
        let exports = records.filter_map(|record| {
            let nqn = subsystem_nqn(&record.name, self.disks.served(&record.name).ok()?.identity);
            Some((record, format!("{SERVICE}://{}/{nqn}", self.address)))
        });
        exports.collect()
    }

    fn refused_hosts(&self) -> Vec<RefusedHost> {
        self.disks.catalog.refused_hosts(SERVICE)
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        self.server.stop()
    }
}

/// The exported disks as subsystems.
#[derive(Clone)]
struct Disks {
    env: Env,
    catalog: VolumeCatalog,
    volumes: Volumes,
    groups: GroupClient,
    /// The portal has CHAP. Below feature level 25 the rules of its disks do not show that.
    has_chap: bool,
}

impl Disks {
    /// The disk `name`, if this protocol can serve it to anybody.
    fn served(&self, name: &str) -> Result<Listed, Refusal> {
        let listed = self.catalog.find(name).ok_or(OpenError::NotFound)?;
        let rules = self.catalog.rules(name).ok_or(OpenError::NotFound)?;
        let policy = &listed.record.policy;
        if !rules.serves_nvme() || (self.has_chap && !rules.has_own_login()) {
            Err(Refusal::NeedsAuthentication)
        } else if policy.clustered {
            Err(Refusal::Unsupported("clustered disks"))
        } else if policy.block_size > BLOCK_BYTES_MAX {
            Err(Refusal::Unsupported("disks with blocks of 64 KiB"))
        } else if listed.device.paths().is_none() {
            // The root gives out the port numbers, on which controller ids depend.
            Err(Refusal::NoControllerId)
        } else {
            Ok(listed)
        }
    }

    /// The disk that has this name and identity, if `host` may use it. Masking is checked first, so
    /// that a refusal says nothing about a hidden disk.
    fn allowed(&self, name: &str, identity: [u8; 16], host: &Peer) -> Result<Listed, Refusal> {
        let is_same = |listed: Listed| listed.identity == identity;
        if !self.catalog.find(name).is_some_and(is_same) {
            return Err(OpenError::NotFound.into());
        }
        if !self.catalog.is_visible(name, host) {
            return Err(Refusal::Masked);
        }
        self.served(name)
    }

    /// The logins of the disk `name` as the root stores them, with nothing but its NVMe secrets.
    fn stored_secrets(&self, name: &str) -> HostLogins {
        let rules = self.catalog.rules(name).unwrap_or_default();
        let (all, mut stored) = (rules.logins().unwrap_or_default(), HostLogins::default());
        stored.nvme_secret = all.nvme_secret;
        stored.nvme_controller_secret = all.nvme_controller_secret;
        stored
    }

    /// `None` if there is no secret, or this node does not hold the key that unwraps it.
    fn unwrapped(&self, mut stored: HostLogins) -> Option<Secrets> {
        self.volumes.secret_keys().unwrap_held(&mut stored);
        let parse = |secret: NvmeSecret| {
            let key = NvmeKey::parse(&secret.0).ok()?;
            Some(Secret::new(key.transform, key.bytes))
        };
        let controller = match stored.nvme_controller_secret {
            Some(secret) => Some(parse(secret)?),
            None => None,
        };
        Some(Secrets::new(parse(stored.nvme_secret?)?, controller))
    }

    /// Opens a session on the disk of the last list, if `proven` are its secrets.
    fn admit(
        &self,
        (disk, identity): (&str, [u8; 16]),
        host: &Peer,
        proven: Option<&Secrets>,
    ) -> Result<Opened, Refusal> {
        // Before the rules are checked, so that a secret which comes in between ends the session.
        let stored = self.stored_secrets(disk);
        let device = self.allowed(disk, identity, host)?.device;
        let is_proven = match proven {
            Some(_) => self.unwrapped(stored.clone()).as_ref() == proven,
            None => stored.nvme_secret.is_none() && self.stored_secrets(disk) == stored,
        };
        if !is_proven {
            return Err(Refusal::NeedsAuthentication);
        }
        let port = device.paths().ok_or(Refusal::NoControllerId)?.own.id;
        let client = host.initiator.as_deref().ok_or(OpenError::NotFound)?;
        let session = self.catalog.admit(disk, identity, client)?;
        let subsystem: Arc<dyn Subsystem> = Arc::new(OpenDisk {
            disks: self.clone(),
            name: disk.to_owned(),
            identity,
            host: host.clone(),
            login: (stored, proven.cloned()),
            device,
            port,
            claims: AtomicU32::new(0),
        });
        Ok((subsystem, session))
    }

    /// The subsystems in the last list of disks that `host` may use.
    fn listings(&self, host: &Peer) -> Vec<Listing> {
        let mut records = self.catalog.records();
        records.retain(|record| self.catalog.is_visible(&record.name, host));
        let listings = records.iter().filter_map(|DiskRecord { name, .. }| {
            let nqn = subsystem_nqn(name, self.served(name).ok()?.identity);
            Some(Listing::new(nqn, self.catalog.nvme_ports(name)))
        });
        listings.collect()
    }
}

impl Catalog for Disks {
    fn open<'a>(
        &'a self,
        disk: &'a str,
        identity: [u8; 16],
        host: &'a Peer,
    ) -> BoxFuture<'a, Result<Opened, Refusal>> {
        Box::pin(async move {
            self.catalog.refresh_for(Some(disk), host).await?;
            self.admit((disk, identity), host, None)
        })
    }

    fn secrets<'a>(
        &'a self,
        disk: &'a str,
        identity: [u8; 16],
        host: &'a Peer,
    ) -> BoxFuture<'a, Result<(Secrets, u16), Refusal>> {
        Box::pin(async move {
            let device = self.allowed(disk, identity, host)?.device;
            let port = device.paths().ok_or(Refusal::NoControllerId)?.own.id;
            let mut stored = self.stored_secrets(disk);
            // Without their key, the host is told to retry.
            self.volumes.secret_keys().unwrap(&mut stored).await.ok();
            Ok((self.unwrapped(stored).ok_or(OpenError::Unavailable)?, port))
        })
    }

    fn open_proven<'a>(
        &'a self,
        disk: &'a str,
        identity: [u8; 16],
        host: &'a Peer,
        proven: &'a Secrets,
    ) -> BoxFuture<'a, Result<Opened, Refusal>> {
        Box::pin(async move { self.admit((disk, identity), host, Some(proven)) })
    }

    fn discover<'a>(&'a self, host: &'a Peer) -> BoxFuture<'a, Result<Vec<Listing>, OpenError>> {
        Box::pin(async move {
            self.catalog.refresh_for(None, host).await?;
            Ok(self.listings(host))
        })
    }

    fn last_listings(&self, host: &Peer) -> Option<Vec<Listing>> {
        Some(self.listings(host))
    }
}

/// One disk as one host sees it.
struct OpenDisk {
    disks: Disks,
    name: String,
    identity: [u8; 16],
    host: Peer,
    /// The secrets as they were stored when the host connected, and as it proved them.
    login: (HostLogins, Option<Secrets>),
    /// The port's handle, for the disk's shape and paths. I/O goes through a claim.
    device: Arc<dyn BlockDevice>,
    port: u16,
    /// Its attempts to claim the disk.
    claims: AtomicU32,
}

impl Subsystem for OpenDisk {
    fn port(&self) -> u16 {
        self.port
    }

    fn geometry(&self) -> Geometry {
        self.device.geometry()
    }

    fn refresh(&self) -> BoxFuture<'_, bool> {
        Box::pin(self.disks.volumes.refresh(REFRESH_TIMEOUT))
    }

    fn used_bytes(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async {
            let record = self.disks.catalog.find(&self.name)?.record;
            let usage = self.disks.groups.disk_usage(&record, USAGE_TIMEOUT).await;
            Some(usage.ok()?.logical_bytes())
        })
    }

    fn listed(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.disks.volumes.listed())
    }

    fn is_allowed(&self) -> bool {
        (self.disks.allowed(&self.name, self.identity, &self.host)).is_ok()
    }

    fn has_new_secrets(&self) -> bool {
        let (stored, (former, proven)) = (self.disks.stored_secrets(&self.name), &self.login);
        // The same secret is stored in another form once it has been wrapped. A host may stay on a
        // disk that no longer has a secret.
        stored != *former
            && stored.nvme_secret.is_some()
            && (proven.is_none() || self.disks.unwrapped(stored) != *proven)
    }

    fn is_standby(&self) -> bool {
        let paths = self.device.paths();
        paths.is_some_and(|paths| paths.own.state == AccessState::Standby)
    }

    fn has_other_paths(&self) -> bool {
        let (paths, ports) = (
            self.device.paths(),
            self.disks.catalog.nvme_ports(&self.name),
        );
        let mut others = paths.iter().flat_map(|paths| &paths.others);
        others.any(|other| {
            other.state != AccessState::Unavailable && ports.iter().any(|(id, _)| *id == other.id)
        })
    }

    fn note_namesake(&self, namesake: Option<&Peer>) {
        (self.disks.catalog).note_namesake(&self.name, &self.host, namesake);
    }

    fn claim(&self) -> BoxFuture<'static, Result<Arc<dyn Claim>, BlockError>> {
        let (catalog, host) = (&self.disks.catalog, self.host.initiator.as_deref());
        let claiming = catalog.claim(&self.name, self.identity);
        let attempts = self.claims.fetch_add(1, Ordering::Relaxed) + 1;
        let host = host.filter(|_| attempts.is_multiple_of(CLAIMS_PER_PATH_CHECK));
        let checking = host.map(|host| catalog.check_path(&self.name, host));
        let env = self.disks.env.clone();
        Box::pin(async move {
            let claimed = claiming.await;
            if let (Err(_), Some(checking)) = (&claimed, checking) {
                // Beside the next attempts, which must not wait for a dead holder's answer.
                env.spawn("nvme-path-check", checking);
            }
            claimed
        })
    }
}
