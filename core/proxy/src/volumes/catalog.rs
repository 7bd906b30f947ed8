//! [`VolumeCatalog`]: one gateway's view of [`Volumes`], limited to the disks that it exports.
//!
//! Every open fetches the disk list first, so a disk can be opened at any node as soon as it is
//! created. While the root is unreachable, known disks open from the last list, under its rules.
//! Invariant: a disk that is masked from a client gives it the answers of one that does not exist.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, HostSecurity, event};
use hedgerow_ports::{
    BlockCatalog, BlockDevice, BlockError, BlockSession, Claim, DiskInfo, OpenError, Peer,
};
use hedgerow_protocol::{AccessRules, DiskRecord, RefusedHost};

use super::Volumes;
use super::access::Client;
use super::cut_off::{ISCSI_WAIT_MAX, NBD_WAIT_MAX, Progress};
use super::device::Device;
use super::proof::Proof;
use super::volume::{SessionGuard, Volume};
use crate::attachment::VirtualDisk;

/// How long a client waits for a fresh list when the last one cannot answer it. A root election
/// fits into it, and so does the rest of an iSCSI login into the initiator's 15 s.
const UNKNOWN_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a client waits for a fresh list before the last one answers it.
const KNOWN_TIMEOUT: Duration = Duration::from_secs(2);

type Filter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// The disks that one gateway exports.
#[derive(Clone)]
pub struct VolumeCatalog {
    volumes: Volumes,
    is_exported: Filter,
    /// See [`VolumeCatalog::narrowed`].
    only: Option<Arc<[String]>>,
    /// The namespace of operation tags for [`Listed::device`].
    scope: u64,
}

/// A disk as the last list shows it, for a gateway whose sessions share one device.
pub struct Listed {
    /// Its record.
    pub record: DiskRecord,
    /// 128 bits that name it on every node, for as long as it exists.
    pub identity: [u8; 16],
    /// The disk. Operation tags must be unique among all devices of one catalog. It does not keep
    /// the disk attached: that takes a session ([`VolumeCatalog::admit`]).
    pub device: Arc<dyn BlockDevice>,
}

impl VolumeCatalog {
    pub(super) fn new(volumes: Volumes, is_exported: Filter) -> Self {
        Self {
            scope: volumes.new_scope(),
            volumes,
            is_exported,
            only: None,
        }
    }

    /// The exported disks of the last list, by name.
    #[must_use]
    pub fn records(&self) -> Vec<DiskRecord> {
        self.exported().map(|volume| volume.record()).collect()
    }

    /// This view, listing only the disks of these `names` if there are any. Its lists cost nothing
    /// for the other disks.
    #[must_use]
    pub fn narrowed(&self, names: Option<&[String]>) -> Self {
        Self {
            only: names.map(Arc::from),
            ..self.clone()
        }
    }

    /// Those of [`VolumeCatalog::records`] that demand neither an initiator name nor a login.
    #[must_use]
    pub fn records_without_login(&self) -> Vec<DiskRecord> {
        let has_no_login = |rules: AccessRules| !rules.needs_iscsi() && !rules.has_logins();
        let is_open = |volume: &Arc<Volume>| volume.rules().is_some_and(has_no_login);
        self.exported()
            .filter(is_open)
            .map(|volume| volume.record())
            .collect()
    }

    /// The clients of `protocol` that feature level 25 would refuse.
    #[must_use]
    pub fn refused_hosts(&self, protocol: &str) -> Vec<RefusedHost> {
        let has_chap = self.volumes.state().chap.is_some();
        let refused = |volume: Arc<Volume>| volume.refused_hosts(protocol, has_chap);
        self.exported().flat_map(refused).collect()
    }

    /// The access rules of the exported disk called `name`.
    #[must_use]
    pub fn rules(&self, name: &str) -> Option<AccessRules> {
        self.volume(name)?.rules()
    }

    /// Whether the disk `name` is exported, and not masked from `peer`.
    #[must_use]
    pub fn is_visible(&self, name: &str, peer: &Peer) -> bool {
        self.visible(name, peer, &HostSecurity::Plaintext).is_some()
    }

    fn visible(&self, name: &str, peer: &Peer, security: &HostSecurity) -> Option<Arc<Volume>> {
        self.volume(name).filter(|it| it.allows(peer, security))
    }

    /// The exported disk called `name` in the last list.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<Listed> {
        let volume = self.volume(name)?;
        Some(Listed {
            record: volume.record(),
            identity: volume.identity(),
            device: Arc::new(Device::of_port(volume, self.scope)),
        })
    }

    /// Brings the list up to date for a client that asks for the disk `name`, or for all disks.
    ///
    /// # Errors
    /// [`OpenError::Unavailable`]: there is no fresh list, and the last one lacks the answer.
    pub async fn refresh(&self, name: Option<&str>) -> Result<(), OpenError> {
        self.refresh_boxed(name).await
    }

    #[inline(never)]
    fn refresh_boxed<'a>(&'a self, name: Option<&'a str>) -> BoxFuture<'a, Result<(), OpenError>> {
        Box::pin(async move {
            self.refresh_unless(name, |name| self.volume(name).is_some())
                .await
        })
    }

    /// [`VolumeCatalog::refresh`] for `peer`, to whom a masked disk is unknown.
    ///
    /// # Errors
    /// As [`VolumeCatalog::refresh`].
    pub async fn refresh_for(&self, name: Option<&str>, peer: &Peer) -> Result<(), OpenError> {
        self.refresh_for_boxed(name, peer).await
    }

    #[inline(never)]
    fn refresh_for_boxed<'a>(
        &'a self,
        name: Option<&'a str>,
        peer: &'a Peer,
    ) -> BoxFuture<'a, Result<(), OpenError>> {
        Box::pin(async move {
            self.refresh_unless(name, |name| self.is_visible(name, peer))
                .await
        })
    }

    /// Insists on a fresh list unless the last one `has` the disk.
    async fn refresh_unless(
        &self,
        name: Option<&str>,
        has: impl FnOnce(&str) -> bool,
    ) -> Result<(), OpenError> {
        let is_known = match name {
            Some(name) if !(self.is_exported)(name) => return Ok(()),
            Some(name) => has(name),
            None => self.volumes.is_loaded(),
        };
        if !is_known {
            let is_fresh = self.volumes.refresh(UNKNOWN_TIMEOUT).await;
            return is_fresh.then_some(()).ok_or(OpenError::Unavailable);
        }
        if !self.volumes.is_cut_off() {
            self.volumes.refresh(KNOWN_TIMEOUT).await;
        }
        Ok(())
    }

    /// Opens a session of `client` on the disk `name` of the last list, if it has this `identity`.
    /// The gateway enforces [`VolumeCatalog::is_visible`] and CHAP, at login and afterwards.
    ///
    /// # Errors
    /// [`OpenError::NotFound`] or [`OpenError::NotAdmitted`].
    pub fn admit(
        &self,
        name: &str,
        identity: [u8; 16],
        client: &str,
    ) -> Result<BlockSession, OpenError> {
        let (volume, client) = (
            self.identified(name, identity)?,
            client.to_ascii_lowercase(),
        );
        let guard = self.enter(&volume, &client)?;
        volume.takeover.opened_at_port();
        let device = Device::new(Arc::clone(&volume), self.volumes.new_scope(), Some(guard));
        Ok(BlockSession {
            device: Arc::new(device),
            withdrawn: async move { volume.withdrawn(&client, None).await }.boxed(),
        })
    }

    /// As [`VolumeCatalog::admit`], for a session whose commands go to [`Listed::device`]. It is also
    /// withdrawn when those have waited for 20 s while this node cannot reach the root, and when
    /// the disk's logins rule iSCSI out.
    ///
    /// # Errors
    /// As [`VolumeCatalog::admit`]; [`OpenError::Unavailable`] from then on, until the root answers.
    pub fn admit_to_port(
        &self,
        name: &str,
        identity: [u8; 16],
        client: &str,
    ) -> Result<BlockSession, OpenError> {
        let (volume, client) = (
            self.identified(name, identity)?,
            client.to_ascii_lowercase(),
        );
        if volume.refuses_sessions() {
            return Err(OpenError::Unavailable);
        }
        let guard = self.enter(&volume, &client)?;
        volume.takeover.opened_at_port();
        let wait = (Arc::clone(&volume.port_progress), ISCSI_WAIT_MAX);
        let withdrawn = self.withdrawn(Arc::clone(&volume), &guard, (client, None), wait);
        // The gateway would take the disk for deleted, and keep the session and so the attachment.
        let followed = Arc::clone(&volume);
        let withdrawn = Box::pin(async move {
            let closed = pin!(followed.closed_to_iscsi());
            select(withdrawn, closed).await;
        });
        let device = Arc::new(Device::new(volume, self.volumes.new_scope(), Some(guard)));
        Ok(BlockSession { device, withdrawn })
    }

    fn identified(&self, name: &str, identity: [u8; 16]) -> Result<Arc<Volume>, OpenError> {
        let volume = self.volume(name).filter(|it| it.identity() == identity);
        volume.ok_or(OpenError::NotFound)
    }

    /// Attaches the disk `name` if it has this `identity`, and returns a claim on that attachment.
    /// It waits for the lease of a dead holder, and never takes the disk from a live one that has
    /// clients. The caller keeps the disk attached with a session ([`VolumeCatalog::admit`]).
    ///
    /// # Errors
    /// [`BlockError::Unavailable`] while the disk is in use at another port, [`BlockError::Gone`]
    /// or [`BlockError::Key`].
    pub fn claim(
        &self,
        name: &str,
        identity: [u8; 16],
    ) -> BoxFuture<'static, Result<Arc<dyn Claim>, BlockError>> {
        let volume = self.volume(name).filter(|it| it.identity() == identity);
        let scope = self.volumes.new_scope();
        Box::pin(async move { volume.ok_or(BlockError::Gone)?.claim(scope).await })
    }

    /// Reports in the cluster's health whether `client`, whose claim on the disk `name` was refused,
    /// has no session at the disk's holder either. If that lasts for 5 s, it asks the holder to
    /// hand the disk over. Call it every few seconds while claims are refused.
    pub fn check_path(&self, name: &str, client: &str) -> BoxFuture<'static, ()> {
        let (volume, client) = (self.volume(name), client.to_ascii_lowercase());
        Box::pin(async move {
            if let Some(volume) = volume {
                volume.check_path(&client).await;
            }
        })
    }

    /// Reports in the cluster's health that `host` waits for the disk `name` behind another
    /// machine, `namesake`, which has the same name. Repeat it while that lasts; `None` ends the
    /// report.
    pub fn note_namesake(&self, name: &str, host: &Peer, namesake: Option<&Peer>) {
        if let Some(volume) = self.volume(name) {
            (volume.proxy)
                .hosts()
                .note_namesake((volume.id(), name), host, namesake);
        }
    }

    /// The number and the NVMe/TCP address of each port that exports the disk `name`, by number.
    #[must_use]
    pub fn nvme_ports(&self, name: &str) -> Vec<(u16, String)> {
        self.volume(name)
            .map_or_else(Vec::new, |volume| volume.nvme_ports())
    }

    /// Opens a session of `client`, whose name is in lower case, unless it is barred.
    fn enter(&self, volume: &Arc<Volume>, client: &str) -> Result<Arc<SessionGuard>, OpenError> {
        let name = volume.name();
        let entered = if self.volumes.bars_locally(name, client) && !active(Mutant::BarAwaitsReport)
        {
            Err(OpenError::NotAdmitted)
        } else {
            volume.enter(client)
        };
        if let Err(OpenError::NotAdmitted) = entered {
            event!(
                self.volumes.env(),
                Warn,
                "volumes",
                "{name}: refused {client:?}, which was connected when a disk of this name was \
                 deleted or reverted; once it has dropped that disk, run \
                 `hedgerow disk admit {name} CLIENT`"
            );
        }
        entered.map(Arc::new)
    }

    /// Resolves as [`Volume::withdrawn`] does, or when the node is cut off and the session's commands
    /// have waited for too long.
    fn withdrawn(
        &self,
        volume: Arc<Volume>,
        session: &Arc<SessionGuard>,
        (client, peer): (String, Option<Client>),
        (progress, limit): (Arc<Progress>, Duration),
    ) -> BoxFuture<'static, ()> {
        let (volumes, session) = (self.volumes.clone(), Arc::downgrade(session));
        Box::pin(async move {
            let stalled = pin!(volumes.stalled(&volume, &progress, limit));
            if let Either::Right(_) = select(pin!(volume.withdrawn(&client, peer)), stalled).await
                && let Some(session) = session.upgrade()
            {
                session.lose();
            }
        })
    }

    /// Opens the session of a connection that has no pings.
    async fn connect(
        &self,
        volume: Arc<Volume>,
        client: String,
        peer: Client,
    ) -> Result<BlockSession, OpenError> {
        if volume.refuses_sessions() {
            return Err(OpenError::Unavailable);
        }
        let guard = self.enter(&volume, &client)?;
        let kept = volume.idle_sharer.keep_attached();
        let proof = match volume.is_clustered() && !volume.is_read_only {
            true => Proof::of_clustered(&attach_at_open(&volume).await?, &client, kept),
            false => Proof::of_ordinary(&volume, &client, kept),
        };
        let progress = Arc::<Progress>::default();
        let wait = (Arc::clone(&progress), NBD_WAIT_MAX);
        let withdrawn = self.withdrawn(Arc::clone(&volume), &guard, (client, Some(peer)), wait);
        let device = Device::new(volume, self.volumes.new_scope(), Some(guard));
        let device = Arc::new(device.proven_by(proof, progress));
        Ok(BlockSession { device, withdrawn })
    }

    fn is_served(&self, volume: &Volume) -> bool {
        (self.is_exported)(volume.name()) && volume.unserved().is_none()
    }

    fn volume(&self, name: &str) -> Option<Arc<Volume>> {
        self.volumes
            .find(name)
            .filter(|volume| self.is_served(volume))
    }

    fn exported(&self) -> impl Iterator<Item = Arc<Volume>> {
        let volumes = match &self.only {
            Some(names) => names
                .iter()
                .filter_map(|name| self.volumes.find(name))
                .collect(),
            None => self.volumes.volumes(),
        };
        volumes.into_iter().filter(|volume| self.is_served(volume))
    }
}

async fn attach_at_open(volume: &Arc<Volume>) -> Result<VirtualDisk, OpenError> {
    // The client may go away at any time, and nobody would release an attachment in mid-adoption.
    let (this, env) = (Arc::clone(volume), volume.env());
    let attached = env.to_the_end("volume-open", async move { this.attach().await });
    attached.await.map_err(|error| match error {
        BlockError::Gone => OpenError::NotFound,
        BlockError::Key(error) => OpenError::Key(error),
        _ => OpenError::Unavailable,
    })
}

/// Clients of this port have no initiator name, so their address and their certificate count.
impl BlockCatalog for VolumeCatalog {
    fn list(&self) -> BoxFuture<'static, Result<Vec<DiskInfo>, OpenError>> {
        self.list_for("")
    }

    fn list_for(&self, client: &str) -> BoxFuture<'static, Result<Vec<DiskInfo>, OpenError>> {
        self.list_over(client, &HostSecurity::Plaintext)
    }

    fn list_over(
        &self,
        client: &str,
        security: &HostSecurity,
    ) -> BoxFuture<'static, Result<Vec<DiskInfo>, OpenError>> {
        let (this, peer, security) = (self.clone(), Peer::at(client), security.clone());
        Box::pin(async move {
            this.refresh(None).await?;
            let info = |volume: Arc<Volume>| DiskInfo {
                name: volume.name().to_owned(),
                description: volume.record().description,
                geometry: volume.geometry(),
            };
            let visible = this.exported().filter(|it| it.allows(&peer, &security));
            Ok(visible.map(info).collect())
        })
    }

    fn open(
        &self,
        name: &str,
        client: &str,
    ) -> BoxFuture<'static, Result<BlockSession, OpenError>> {
        self.open_over(name, client, &HostSecurity::Plaintext)
    }

    fn open_over(
        &self,
        name: &str,
        client: &str,
        security: &HostSecurity,
    ) -> BoxFuture<'static, Result<BlockSession, OpenError>> {
        let (this, name, client) = (self.clone(), name.to_owned(), client.to_owned());
        let security = security.clone();
        Box::pin(async move {
            let peer = Peer::at(&client);
            let visible = |name: &str| this.visible(name, &peer, &security);
            (this.refresh_unless(Some(&name), |name| visible(name).is_some())).await?;
            let volume = visible(&name).ok_or(OpenError::NotFound)?;
            volume.check_keys().await?;
            (this.connect(volume, client.to_ascii_lowercase(), (peer, security))).await
        })
    }
}
