//! A volume's copy of its reservations, and the gate that checks requests against it.
//!
//! Invariants: a request is checked against a record that was read after its attachment was
//! granted, or a newer one; a write is checked after it is entered in the table of tags, and a new
//! record is installed before that table is searched, so a rejected write is either refused or
//! waited for; a version is confirmed to the root only when no write that it rejects can take
//! effect.
//! Does not: read a record. The gateway's guards do.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Generation};
use hedgerow_ports::{
    BlockError, Exclusion, ReservationChange, ReservationGuard, ReservationRecord,
};
use hedgerow_protocol::{PathCommand, ReservationStatus, RootCommand, StoredReservations};

use super::LIST_TIMEOUT;
use super::exclusion::ExclusionReader;
use super::path_client::PathClient;
use super::volume::{ATTACH_TIMEOUT, Volume};
use crate::attachment::VirtualDisk;
use crate::gate::Gate;
use crate::proxy::Admission;
use crate::volumes::path_client::record_of;

/// For reading or changing the record: the lease of a dead holder and its floor fit into it several
/// times, and a host waits for 30 s or longer.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(25);

/// The reservations of one volume.
#[derive(Default)]
pub(super) struct Reservations {
    pub(super) reader: Option<ExclusionReader>,
    state: Mutex<KnownReservations>,
    loading: tokio::sync::Mutex<()>,
    enforcing: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct KnownReservations {
    /// `None` on a node without a portal.
    record: Option<ReservationRecord>,
    /// What `record` keeps NBD and NVMe hosts from.
    exclusion: Exclusion,
    /// The feature level lets `exclusion` refuse them.
    is_strict: bool,
    /// As the last list has it.
    listed: ReservationStatus,
    /// The first generation of the newest attachment after whose grant the record was read.
    loaded_under: Option<Generation>,
}

impl Reservations {
    pub(super) fn new(reader: Option<ExclusionReader>) -> Self {
        Self {
            reader,
            ..Self::default()
        }
    }

    fn state(&self) -> MutexGuard<'_, KnownReservations> {
        self.state.lock().expect("no panic under this lock")
    }

    pub(super) fn record(&self) -> Option<ReservationRecord> {
        self.state().record.clone()
    }

    /// Takes in the status from a list.
    pub(super) fn listed(&self, status: ReservationStatus, is_strict: bool) {
        let mut state = self.state();
        state.record.get_or_insert_default();
        (state.listed, state.is_strict) = (status, is_strict);
    }

    fn install(&self, record: &ReservationRecord) {
        let mut state = self.state();
        if (state.record.as_ref()).is_none_or(|known| known.version < record.version) {
            state.record = Some(record.clone());
            state.exclusion = (self.reader.map(|read| read(&record.bytes))).unwrap_or_default();
        }
    }

    /// The version of the copy, and what it keeps NBD and NVMe hosts from at feature level 25.
    pub(super) fn exclusion(&self) -> (u64, Exclusion) {
        let state = self.state();
        let version = state.record.as_ref().map_or(0, |record| record.version);
        (version, state.exclusion.clone())
    }

    /// Whether the copy `excludes` a request of such a host at the present feature level.
    pub(super) fn enforces(&self, excludes: fn(&Exclusion) -> bool) -> bool {
        let state = self.state();
        state.is_strict && excludes(&state.exclusion)
    }

    fn version(&self) -> u64 {
        let state = self.state();
        state.record.as_ref().map_or(0, |record| record.version)
    }

    /// Whether `guard` accepts the present copy.
    pub(super) fn admit(&self, guard: &ReservationGuard) -> bool {
        self.record().is_none_or(|record| guard(&record))
    }

    pub(super) fn is_loaded(&self, disk: &VirtualDisk) -> bool {
        self.state().loaded_under >= Some(disk.record().generation)
    }
}

/// A gateway's guard, with the volume whose reservations it is asked about.
#[derive(Clone)]
pub(crate) struct ReservationGate {
    pub(super) volume: Arc<Volume>,
    pub(super) guard: ReservationGuard,
    /// The gateway has checked the request itself, and explains a refusal from the record.
    pub(super) is_scsi: bool,
}

impl fmt::Debug for ReservationGate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ReservationGate")
    }
}

impl ReservationGate {
    /// Whether the present copy refuses a request that no gateway has checked.
    pub(super) fn needs_review(&self) -> bool {
        !self.is_scsi && self.check().is_err()
    }

    /// Checks such a request again, before the disk is attached for it.
    pub(super) fn review(&self) -> BoxFuture<'_, Result<(), BlockError>> {
        Box::pin(async move {
            self.volume.review_exclusion().await;
            self.check()
        })
    }

    /// Checks a request that is about to run under `disk`.
    pub(crate) async fn pass(&self, disk: &VirtualDisk) -> Result<(), BlockError> {
        self.load(disk).await?;
        self.check()
    }

    /// Makes [`ReservationGate::check`] valid for requests under `disk`.
    pub(super) async fn load(&self, disk: &VirtualDisk) -> Result<(), BlockError> {
        if self.volume.reservations.is_loaded(disk) {
            return Ok(());
        }
        Box::pin(self.volume.load_reservations(disk)).await
    }

    pub(super) fn check(&self) -> Result<(), BlockError> {
        match self.volume.reservations.admit(&self.guard) {
            true => Ok(()),
            false if self.is_scsi => Err(BlockError::Cancelled),
            false => Err(BlockError::Reserved),
        }
    }
}

impl Volume {
    pub(super) fn path_client(&self) -> PathClient {
        PathClient::new(self.env().clone(), self.proxy.groups().clone())
    }

    /// A change from before the grant did not wait for this node, so the copy may lack it.
    async fn load_reservations(&self, disk: &VirtualDisk) -> Result<(), BlockError> {
        let loading = async {
            let _one = self.reservations.loading.lock().await;
            if self.reservations.is_loaded(disk) || active(Mutant::ReservationNotReloaded) {
                return Some(());
            }
            let listed = (self.proxy.groups()).disk_entries(Some(self.name()), ATTACH_TIMEOUT);
            let listed = listed.await.ok()?;
            let mut versions = listed.entries.iter().map(|one| one.reservations().version);
            if versions.next()? > self.reservations.version() {
                self.fetch_reservations().await?;
            }
            self.reservations.state().loaded_under = Some(disk.record().generation);
            Some(())
        };
        let loaded = self.env().timeout(ATTACH_TIMEOUT, loading).await;
        loaded.ok().flatten().ok_or(BlockError::Unavailable)
    }

    pub(super) fn has_stale_reservations(&self) -> bool {
        let listed = self.reservations.state().listed.version;
        listed > self.reservations.version()
    }

    /// Whether it has the listed reservations, and need not confirm them.
    pub(super) fn has_settled_reservations(&self) -> bool {
        let listed = self.reservations.state().listed.clone();
        !self.has_stale_reservations() && !self.lags(&listed)
    }

    /// Updates the copy; `None` if the root did not answer, or the disk is gone.
    pub(super) async fn fetch_reservations(&self) -> Option<StoredReservations> {
        let client = self.path_client();
        let stored = client.stored(self.id(), LIST_TIMEOUT).await.ok()??;
        self.reservations.install(&record_of(stored.clone()));
        Some(stored)
    }

    pub(super) async fn read_reservations(&self) -> Result<ReservationRecord, BlockError> {
        let client = self.path_client();
        let reading = Box::pin(client.read(self.id()));
        let read = self.env().timeout(RESERVATION_TIMEOUT, reading).await;
        let record = read.unwrap_or(Err(BlockError::Unavailable))?;
        self.reservations.install(&record);
        Ok(record)
    }

    pub(super) async fn change_reservations(
        &self,
        version: u64,
        bytes: Bytes,
    ) -> Result<ReservationChange, BlockError> {
        let (client, disk) = (self.path_client(), (self.id(), self.name()));
        let nonce = self.env().random("reservation-nonce").bits();
        let changing = client.change(disk, (version, nonce), bytes, RESERVATION_TIMEOUT);
        // A deposed member of a pair would take its partner's sessions for ended.
        let change = Gate::guard(self.proxy.gate(), Box::pin(changing)).await;
        let change = change.unwrap_or(Err(BlockError::OutcomeUnknown))?;
        let (ReservationChange::Stored(record) | ReservationChange::Outdated(record)) = &change;
        self.reservations.install(record);
        Ok(change)
    }

    fn lags(&self, status: &ReservationStatus) -> bool {
        let mut lagging = status.lagging.iter();
        lagging.any(|(session, _)| *session == self.proxy.session())
    }

    /// Starts enforcing if the last list says that a change waits for this node.
    pub(super) fn enforce_if_lagging(self: &Arc<Self>) {
        let listed = self.reservations.state().listed.clone();
        if self.lags(&listed) && self.reservations.enforcing.try_lock().is_ok() {
            let this = Arc::clone(self);
            let enforcing = async move { this.enforce_reservations().await };
            self.env().spawn("volume-reservations", enforcing);
        }
    }

    /// Fetches the record, ends the writes that it rejects, and confirms it. After a failure the
    /// next list starts this again.
    pub(super) async fn enforce_reservations(self: &Arc<Self>) {
        let enforcing = async {
            let _one = self.reservations.enforcing.lock().await;
            let (status, session) = (
                self.fetch_reservations().await?.status,
                self.proxy.session(),
            );
            if !self.lags(&status) {
                return None;
            }
            self.end_rejected_writes().await;
            // A write under a lost attachment may still commit, until the next has fenced it.
            let disk = match self.proxy.current_session().unreleased(self.id())? {
                lost if lost.is_lost() => self.attach().await.ok()?,
                present => present,
            };
            disk.settled().await.ok()?;
            let command = RootCommand::Paths(PathCommand::Enforced {
                disk: self.id(),
                session,
                version: status.version,
            });
            let groups = self.proxy.groups();
            groups.root_command(command, LIST_TIMEOUT).await.ok()
        };
        let _confirmed = (self.env().timeout(RESERVATION_TIMEOUT, Box::pin(enforcing))).await;
    }
}

impl Admission for ReservationGate {
    fn admits<'a>(&'a self, disk: &'a VirtualDisk) -> BoxFuture<'a, bool> {
        Box::pin(async move { self.pass(disk).await.is_ok() })
    }
}
