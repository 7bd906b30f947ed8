//! Takes snapshots: pauses each disk at its holders, has the root grant the watermark, and resumes.
//!
//! Invariants: nothing is paused for a request that is known to be refused or done; every pause is
//! followed by a resume, also when the caller has gone; after one proposal with an unknown outcome
//! the request ends as done or as unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{join_all, try_join, try_join_all};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{Backoff, Generation, TenantId, VirtualDiskId, WallTime};
use hedgerow_pages::root::DESCRIPTION_BYTES_MAX;
use hedgerow_protocol::{
    DiskRecord, GROUP_DISKS_MAX, HolderAction, HolderReply, LEASE_WAIT_MS, NewSnapshots,
    PAUSE_MS_MAX, RefusalKind, RootCommand, RootOutcome, SnapshotCommand, SnapshotOutcome,
    SnapshotRecord, SnapshotReport, check_snapshot_name,
};
use tokio::sync::Semaphore;

use super::{Snapshots, point, report};
use crate::admin::cluster::unexpected;
use crate::admin::holders::HolderRef;
use crate::admin::lookup::{no_such_disk, refuse_unfinished};
use crate::control::AdminError;

/// No attempt begins after this long. A dead holder's lease has ended by then, and its floor has
/// reached the shards; the last attempt still ends within the client's time-out of 20 s.
pub(super) const RETRY_WINDOW: Duration = Duration::from_millis(LEASE_WAIT_MS + 6_000);
/// For an attach and the fences. Short enough for two attempts after a holder has hung, and
/// longer than the holder's 3 s for a silent key service, so that its refusal gives the cause.
const PREPARE_TIMEOUT: Duration = Duration::from_millis(3250);
/// A pause ends by itself after this long, so a later answer to it or to its resume is of no use.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(PAUSE_MS_MAX);
/// A holder releases a disk one second after the last request for it.
const KEEP_EVERY: Duration = Duration::from_millis(300);
/// The first backoff: about as long as another coordinator's pause.
const BACKOFF_FIRST: Duration = Duration::from_millis(20);
/// The backoff doubles up to this.
const BACKOFF_MAX: Duration = Duration::from_millis(640);

/// Snapshots of some disks at one instant.
#[derive(Debug, Clone)]
pub(in crate::admin) struct SnapshotSpec {
    pub(in crate::admin) nonce: u64,
    /// Each disk's name, and its id once that is known: a successor of that name is not found.
    pub(in crate::admin) disks: Vec<(String, Option<VirtualDiskId>)>,
    pub(in crate::admin) name: String,
    pub(in crate::admin) owner: Option<TenantId>,
    pub(in crate::admin) keep_ms: Option<u64>,
    pub(in crate::admin) is_scheduled: bool,
    pub(in crate::admin) description: String,
    /// Set if they are to be a point of a mirror.
    pub(in crate::admin) point: Option<point::PointTarget>,
}

impl SnapshotSpec {
    /// The root checks this too, but only after the disks were paused.
    fn check(&self) -> Result<(), String> {
        check_snapshot_name("snapshot", &self.name)?;
        if !(1..=GROUP_DISKS_MAX).contains(&self.disks.len()) {
            return Err(format!("a snapshot is of 1 to {GROUP_DISKS_MAX} disks"));
        }
        let mut seen = BTreeSet::new();
        if let Some((name, _)) = self.disks.iter().find(|(name, _)| !seen.insert(name)) {
            return Err(format!("disk {name:?} is named twice"));
        }
        if self.description.len() > DESCRIPTION_BYTES_MAX {
            return Err(format!(
                "the description is longer than {DESCRIPTION_BYTES_MAX} bytes"
            ));
        }
        if self.keep_ms == Some(0) {
            return Err("the time to keep a snapshot must be more than 0".into());
        }
        Ok(())
    }

    fn command(&self, disks: Vec<(VirtualDiskId, Generation)>, now: WallTime) -> RootCommand {
        let new = NewSnapshots {
            nonce: self.nonce,
            name: self.name.clone(),
            disks,
            owner: self.owner,
            created: now,
            expires: (self.keep_ms).map(|keep_ms| WallTime(now.0.saturating_add(keep_ms))),
            is_scheduled: self.is_scheduled,
            description: self.description.clone(),
        };
        match self.point {
            Some(point) => point.command(new),
            None => RootCommand::Snapshots(SnapshotCommand::Create(Box::new(new))),
        }
    }

    /// In the order of the request.
    fn reports(&self, records: &[SnapshotRecord]) -> Vec<SnapshotReport> {
        let of_disk = |(name, disk): &(String, Option<VirtualDiskId>)| {
            let record = records.iter().find(|one| Some(one.id.disk) == *disk)?;
            Some(report(name, record.clone()))
        };
        self.disks.iter().filter_map(of_disk).collect()
    }
}

/// Why snapshots were not taken.
pub(in crate::admin) struct SnapshotFailure {
    pub(in crate::admin) error: AdminError,
    /// The disks that could not be paused although others could, each with its cause.
    pub(in crate::admin) obstacles: BTreeMap<VirtualDiskId, AdminError>,
}

impl From<AdminError> for SnapshotFailure {
    fn from(error: AdminError) -> Self {
        let obstacles = BTreeMap::new();
        Self { error, obstacles }
    }
}

impl From<SnapshotFailure> for AdminError {
    fn from(failure: SnapshotFailure) -> Self {
        failure.error
    }
}

/// The `answers` of the `holders`, if none has failed.
fn all_succeeded<T>(
    holders: &[HolderRef],
    answers: Vec<Result<T, AdminError>>,
) -> Result<Vec<T>, SnapshotFailure> {
    let failed = (holders.iter().zip(&answers))
        .filter_map(|(holder, answer)| Some((holder.disk, answer.as_ref().err()?.clone())));
    let mut obstacles = BTreeMap::from_iter(failed);
    if holders.iter().all(|it| obstacles.contains_key(&it.disk)) {
        obstacles.clear();
    }
    let all: Result<_, _> = answers.into_iter().collect();
    all.map_err(|error| SnapshotFailure { error, obstacles })
}

/// What a reply other than the expected one means for the attempt.
fn failure(holder: &HolderRef, reply: HolderReply) -> AdminError {
    let cause = match reply {
        HolderReply::Gone => return no_such_disk(&holder.name),
        HolderReply::Refused(text) => return AdminError::Refused(RefusalKind::OTHER, text),
        // No snapshot is proposed after either, so the request's outcome is known.
        HolderReply::TryAgain(text) | HolderReply::Unknown(text) => text,
        HolderReply::HeldBy(_) => "it is moving to another node".into(),
        _ => "unexpected answer of its holder".into(),
    };
    AdminError::TryAgain(format!("disk {} could not be paused: {cause}", holder.name))
}

/// The generation under which each disk is paused. Every holder of a clustered disk must have
/// answered with the one in `generations`, for only then are they all of its writers.
fn agreed(
    disks: &[DiskRecord],
    mut generations: BTreeMap<VirtualDiskId, Generation>,
    paused: Vec<(VirtualDiskId, Generation)>,
) -> Result<Vec<(VirtualDiskId, Generation)>, AdminError> {
    for (disk, generation) in paused {
        if *generations.entry(disk).or_insert(generation) != generation {
            let text = "a holder of a clustered disk has come or gone while it was being paused";
            return Err(AdminError::TryAgain(text.into()));
        }
    }
    let in_order = disks.iter().map(|one| (one.disk, generations[&one.disk]));
    Ok(in_order.collect())
}

impl Snapshots {
    /// Takes the snapshots, or returns those that an earlier request with this nonce took.
    pub(in crate::admin) async fn take_snapshots(
        self: &Arc<Self>,
        wanted: SnapshotSpec,
    ) -> Result<Vec<SnapshotReport>, AdminError> {
        Ok(self.take_or_blame(wanted).await?)
    }

    /// As [`Self::take_snapshots`], and a failure names the disks that caused it.
    pub(in crate::admin) async fn take_or_blame(
        self: &Arc<Self>,
        mut wanted: SnapshotSpec,
    ) -> Result<Vec<SnapshotReport>, SnapshotFailure> {
        wanted.check().map_err(AdminError::invalid)?;
        let give_up = self.env.now() + RETRY_WINDOW;
        let (mut backoff, mut unknown) = (Backoff::new(BACKOFF_FIRST, BACKOFF_MAX), None);
        let failure = loop {
            let failure = match self.attempt_snapshots(&mut wanted).await {
                Ok(records) => return Ok(wanted.reports(&records)),
                Err(failure) => failure,
            };
            match &failure.error {
                AdminError::Refused(..) => break failure,
                AdminError::Unknown(text) => unknown = Some(text.clone()),
                AdminError::TryAgain(_) => {}
            }
            // Groups that overlap each hold a pause that the other needs; the jitter parts them.
            let random = self.env.random("snapshot-backoff").bits();
            let retry_at = self.env.now() + backoff.next_jittered(random);
            if retry_at >= give_up {
                break failure;
            }
            self.env.sleep_until(retry_at).await;
        };
        Err(unknown.map_or(failure, |text| AdminError::Unknown(text).into()))
    }

    async fn attempt_snapshots(
        self: &Arc<Self>,
        wanted: &mut SnapshotSpec,
    ) -> Result<Vec<SnapshotRecord>, SnapshotFailure> {
        let looks = (wanted.disks.iter()).map(|disk| self.look_before_snapshot(wanted, disk));
        let (disks, existing): (Vec<_>, Vec<_>) = try_join_all(looks).await?.into_iter().unzip();
        for ((_, id), record) in wanted.disks.iter_mut().zip(&disks) {
            *id = Some(record.disk);
        }
        let existing = existing.into_iter().flatten();
        let (own, others): (Vec<_>, Vec<_>) = existing.partition(|one| one.nonce == wanted.nonce);
        // The root must hear of a scheduled one all the same, or its interval would stay due.
        if own.len() == disks.len() && !wanted.is_scheduled {
            return Ok(own);
        }
        if let Some(taken) = wanted.reports(&others).first() {
            let text = format!("snapshot {}@{} exists", taken.disk, wanted.name);
            return Err(AdminError::Refused(RefusalKind::EXISTS, text).into());
        }
        let holders = try_join_all(disks.iter().map(|disk| self.holders.holders_of(disk))).await?;
        let holders = holders.concat();
        let (this, wanted) = (Arc::clone(self), wanted.clone());
        let coordinate = async move { this.coordinate(&wanted, &disks, holders).await };
        self.env.to_the_end("snapshot", coordinate).await
    }

    /// The disk, and its snapshot of the wanted name.
    async fn look_before_snapshot(
        &self,
        wanted: &SnapshotSpec,
        (name, id): &(String, Option<VirtualDiskId>),
    ) -> Result<(DiskRecord, Option<SnapshotRecord>), AdminError> {
        let (disk, snapshot) = try_join(
            self.lookup.find_for(wanted.owner, name),
            self.lookup.snapshot_named(wanted.owner, name, &wanted.name),
        )
        .await?;
        if id.is_some_and(|id| id != disk.disk) {
            return Err(no_such_disk(name));
        }
        refuse_unfinished(&disk, None)?;
        let snapshot = snapshot.filter(|snapshot| snapshot.id.disk == disk.disk);
        Ok((disk, snapshot))
    }

    /// Must not be dropped half-way: the disks would stay paused until their holders give up.
    async fn coordinate(
        &self,
        wanted: &SnapshotSpec,
        disks: &[DiskRecord],
        mut holders: Vec<HolderRef>,
    ) -> Result<Vec<SnapshotRecord>, SnapshotFailure> {
        let prepared = self.prepare_all(&mut holders).await;
        // A mirror's next attempt follows at once, and large disks would be fenced all over again.
        if prepared.iter().any(Result::is_err) && wanted.point.is_none() {
            let ready = holders.iter().zip(&prepared).filter(|(_, one)| one.is_ok());
            join_all(ready.map(|(holder, _)| self.holders.release_at(holder))).await;
        }
        all_succeeded(&holders, prepared)?;
        let propose = |paused| {
            self.cluster
                .command(wanted.command(paused, self.env.cluster_time().latest))
        };
        let outcome = self.while_paused(wanted.owner, disks, holders, propose);
        let taken = match outcome.await? {
            RootOutcome::Snapshots(SnapshotOutcome::Snapshots(records)) => Ok(records),
            RootOutcome::Snapshots(SnapshotOutcome::NotQuiescent) => Err(AdminError::TryAgain(
                "a disk was attached anew, or an earlier writer is not fenced in every shard yet"
                    .into(),
            )),
            // A mirror's round is writing to a standby copy.
            RootOutcome::Refused(refusal)
                if wanted.point.is_none()
                    && RefusalKind::from(&refusal) == RefusalKind::CHANGED =>
            {
                Err(AdminError::TryAgain(refusal.to_string()))
            }
            RootOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        };
        Ok(taken?)
    }

    /// Pauses `disks` at their prepared `holders`, runs `act` with the generations under which they
    /// are paused, and resumes them. Must not be dropped half-way.
    pub(super) async fn while_paused<T, F: Future<Output = Result<T, AdminError>>>(
        &self,
        owner: Option<TenantId>,
        disks: &[DiskRecord],
        mut holders: Vec<HolderRef>,
        act: impl FnOnce(Vec<(VirtualDiskId, Generation)>) -> F,
    ) -> Result<T, SnapshotFailure> {
        let mut generations = BTreeMap::new();
        for disk in disks.iter().filter(|disk| disk.policy.clustered) {
            // Read again: preparing may have attached it.
            let (generation, all) = self.all_holders(owner, disk).await?;
            holders.retain(|holder| holder.disk != disk.disk);
            holders.extend(all);
            generations.insert(disk.disk, generation);
        }
        let nonce = self.env.random("pause-nonce").bits();
        let paused = join_all(holders.iter().map(|holder| self.pause(holder, nonce))).await;
        let acting = async {
            let paused = agreed(disks, generations, all_succeeded(&holders, paused)?)?;
            self.check_still_ordinary(owner, disks, &paused).await?;
            Ok(act(paused).await?)
        };
        let outcome = acting.await;
        let resume = |holder| {
            self.holders
                .ask_holder(holder, HolderAction::Resume { nonce }, PAUSE_TIMEOUT)
        };
        join_all(holders.iter().map(resume)).await;
        outcome
    }

    /// A disk that has become clustered since `disks` were read may have a holder that is not paused.
    /// A second holder needs at least two more generations.
    async fn check_still_ordinary(
        &self,
        owner: Option<TenantId>,
        disks: &[DiskRecord],
        paused: &[(VirtualDiskId, Generation)],
    ) -> Result<(), AdminError> {
        for (disk, (_, generation)) in disks.iter().zip(paused) {
            if !disk.policy.clustered
                && generation.0 >= disk.generation.0 + 2
                && (self.lookup.find_for(owner, &disk.name).await?.policy).clustered
            {
                let text = format!("disk {} has just become clustered", disk.name);
                return Err(AdminError::TryAgain(text));
            }
        }
        Ok(())
    }

    /// The generation of a clustered disk, and every holder that it admits.
    async fn all_holders(
        &self,
        owner: Option<TenantId>,
        disk: &DiskRecord,
    ) -> Result<(Generation, Vec<HolderRef>), AdminError> {
        let record = self.lookup.find_for(owner, &disk.name).await?;
        if record.disk != disk.disk {
            return Err(no_such_disk(&disk.name));
        }
        let mut holders = self.holders.holders_of(&record).await?;
        // A node answers only for its present process.
        if holders.len() != record.attachments.len() {
            return Err(AdminError::TryAgain(format!(
                "disk {} could not be paused: it was released, or a holder's lease from before \
                 its restart still runs",
                disk.name
            )));
        }
        if active(Mutant::SnapshotPausesOneHolder) {
            holders.truncate(1);
        }
        Ok((record.generation, holders))
    }

    /// A disk that was attached for the snapshot is kept attached while it waits for slower ones.
    pub(super) async fn prepare_all(
        &self,
        holders: &mut [HolderRef],
    ) -> Vec<Result<(), AdminError>> {
        let (pending, all_ended) = (&AtomicUsize::new(holders.len()), &Semaphore::new(0));
        let preparing = holders.iter_mut().map(|holder| async move {
            let prepared = self.prepare(holder).await;
            if pending.fetch_sub(1, Ordering::Relaxed) == 1 {
                all_ended.close();
            }
            while prepared.is_ok()
                && self
                    .env
                    .timeout(KEEP_EVERY, all_ended.acquire())
                    .await
                    .is_err()
            {
                self.holders
                    .ask_holder(holder, HolderAction::Prepare, KEEP_EVERY)
                    .await;
            }
            prepared
        });
        join_all(preparing).await
    }

    async fn prepare(&self, holder: &mut HolderRef) -> Result<(), AdminError> {
        let reply = self
            .holders
            .follow_holder(holder, HolderAction::Prepare, PREPARE_TIMEOUT);
        match reply.await {
            HolderReply::Done => Ok(()),
            reply => Err(failure(holder, reply)),
        }
    }

    async fn pause(
        &self,
        holder: &HolderRef,
        nonce: u64,
    ) -> Result<(VirtualDiskId, Generation), AdminError> {
        let reply = self
            .holders
            .ask_holder(holder, HolderAction::Pause { nonce }, PAUSE_TIMEOUT);
        match reply.await {
            HolderReply::Paused(generation) => Ok((holder.disk, generation)),
            reply => Err(failure(holder, reply)),
        }
    }
}
