//! Makes a backup: chooses the snapshot and the base, and looks after their holds.
//!
//! Invariants: a base is a backup of the same disk identity in which no damage is known, and which has no
//! zeros for corrupt data; a hold is released only after the backup that replaces its snapshot as the base is complete.

use bytes::Bytes;
use hedgerow_admin::{AdminClient, AdminError, ErrorCode, NewSnapshot, Snapshot};
use hedgerow_env::WallTime;
use hedgerow_env::{BoxFuture, ByteCount};
use hedgerow_protocol::{BACKUP_HOLD_PREFIX, DamagedBytes, Encryption};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::access::SourceAccess;
use crate::catalog::{BACKUPS, COMPLETED, Item, UNFINISHED};
use crate::changes::Changes;
use crate::copy::{Run, Transferred};
use crate::keys::{self, MaybeCipher};
use crate::lock::{Lock, Mode};
use crate::manifest::{
    EXTENDED_VERSION, FORMAT_VERSION, HOST_LOGINS_VERSION, LOST_RANGES_MAX, MANIFEST_BYTES_MAX,
    MANUAL, Manifest, OPTIONS_VERSION, SHARE_VERSION, SourceBucket, SourceDisk, SourceShare,
    SourceSnapshot, Unfinished, backup_id, image_bytes,
};
use crate::repository::{MARKS_MAX, Marks};
use crate::settings::settings_of;
use crate::{Backup, BackupError, Progress, Repository, Result};

/// A backup to be made.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewBackup {
    /// The name of the disk, the bucket or the share.
    #[schema(pattern = "^[a-z0-9.-]{1,128}$", example = "db-1")]
    pub disk: String,
    /// The name of its snapshot. By default one is taken, unless an interrupted backup has one.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9_.:-]{0,127}$")]
    pub snapshot: Option<String>,
    /// Read and store every chunk, also those that the target has.
    #[serde(default)]
    pub full: bool,
}

/// How a backup is made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupOptions {
    /// Encrypt it even if its disk is not. The disk's later backups in this repository then are too.
    pub encrypt: bool,
    /// Take data that is lost or corrupt beyond repair for zeros, instead of failing.
    pub skip_lost: bool,
}

/// Says that a backup lacks data.
pub(crate) fn loss_warning(backup: &Backup) -> Option<String> {
    let bytes = ByteCount(backup.lost_bytes);
    let text = || {
        format!(
            "{bytes} of {} were lost, and may be zeros in this backup",
            backup.disk
        )
    };
    (backup.lost_bytes > 0).then(text)
}

/// A backup that was made, and what that took.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CreatedBackup {
    /// The backup.
    pub backup: Backup,
    /// Whether it continued an interrupted run.
    pub resumed: bool,
    /// Whether the repository had it already.
    pub existed: bool,
    /// Bytes that this run read from the cluster.
    pub read_bytes: u64,
    /// Bytes of chunks that this run sent, after compression.
    pub stored_bytes: u64,
    /// What could not be cleaned up.
    pub warnings: Vec<String>,
    /// The time of its snapshot.
    #[serde(skip)]
    pub(crate) taken: WallTime,
}

impl CreatedBackup {
    /// One line for people.
    #[must_use]
    pub fn summary(&self) -> String {
        let id = &self.backup.id;
        if self.existed {
            return format!("{id} exists already");
        }
        let kind = (self.backup.base.as_ref()).map_or("full", |_| "incremental");
        let resumed = if self.resumed { ", resumed" } else { "" };
        let (read, stored) = (ByteCount(self.read_bytes), ByteCount(self.stored_bytes));
        format!("{id} ({kind}{resumed}): read {read}, stored {stored}")
    }
}

/// One backup under its lock, with what it found at its start.
struct Job<'a> {
    repository: &'a Repository,
    client: &'a AdminClient,
    lock: &'a Lock<'a>,
    progress: &'a Progress,
    disk: SourceDisk,
    bucket: Option<SourceBucket>,
    cipher: MaybeCipher,
    skips_lost: bool,
    made_by: &'a str,
    /// Of the chosen snapshot, if they are skipped or were in some earlier backup.
    lost: Vec<DamagedBytes>,
    /// The name of our holds, and the start of the names of the snapshots that we take.
    hold: String,
    marks: Marks,
    /// The disk's backups and checkpoints.
    items: Vec<Item>,
    snapshots: Vec<Snapshot>,
}

impl Repository {
    /// Backs a snapshot up: incrementally if an earlier backup's snapshot still exists, and from
    /// its checkpoint if it was interrupted. Creates the repository if there is none.
    ///
    /// # Errors
    /// The cluster or the store fails, or the disk is being backed up here already. The same
    /// request then continues where this one stopped.
    pub async fn create(
        &self,
        client: &AdminClient,
        new: &NewBackup,
        progress: &Progress,
    ) -> Result<CreatedBackup> {
        (self.create_with(client, new, BackupOptions::default(), progress)).await
    }

    /// As [`Repository::create`], with `options`.
    ///
    /// # Errors
    /// The same.
    pub async fn create_with(
        &self,
        client: &AdminClient,
        new: &NewBackup,
        options: BackupOptions,
        progress: &Progress,
    ) -> Result<CreatedBackup> {
        self.create_boxed(client, new, (options, MANUAL), progress)
            .await
    }

    /// `made_by` is the maker's mark.
    #[inline(never)]
    pub(crate) fn create_boxed<'a>(
        &'a self,
        client: &'a AdminClient,
        new: &'a NewBackup,
        (options, made_by): (BackupOptions, &'a str),
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<CreatedBackup>> {
        Box::pin(async move {
            progress.doing("preparing the backup");
            let details = client.show_disk(&new.disk).await?;
            let (revision, settings) = (details.revision(), settings_of(client, &details).await);
            let access = Some(SourceAccess::for_backup(client, &details).await?);
            let disk = details.disk;
            let bucket = (client.shape_for_backup(&disk).await?).map(|shape| SourceBucket {
                partitions: shape.partitions,
                stamp_base: shape.stamp_offset(),
            });
            if let Some(name) = &new.snapshot {
                client.find_snapshot(&disk.name, name).await?;
            }
            let disk = SourceDisk {
                cluster: client.cluster_id().await?,
                id: disk.id,
                name: disk.name,
                description: disk.description,
                policy: disk.policy,
                access,
                erasure: details.erasure.map(|scheme| scheme.to_string()),
                erasure_after_seconds: details.erasure_after_seconds,
                settings,
            };
            let (id, warning) = self.id_for(client, &disk.name, new.full, progress).await?;
            let hold = format!("{BACKUP_HOLD_PREFIX}{id}");
            let (mode, work) = (
                Mode::Backup(disk.identity()),
                format!("a backup of {}", disk.name),
            );
            let lock = &self.lock(mode, &work, progress).await?;
            let work = async move {
                self.keep_reserve().await?;
                let marks = self.marks().await?;
                let list = || client.list_snapshots(&disk.name, false);
                let snapshots = client.with_retries(list).await?;
                let mut items = self.earlier(&disk, revision, &snapshots).await?;
                self.apply_marks(&mut items, &marks).await?;
                let cipher =
                    keys::for_backup(client, &disk, &mut items, (new.full, options.encrypt))
                        .await?;
                let job = Job {
                    repository: self,
                    client,
                    lock,
                    progress,
                    disk,
                    bucket,
                    cipher,
                    skips_lost: options.skip_lost,
                    made_by,
                    lost: Vec::new(),
                    hold,
                    marks,
                    items,
                    snapshots,
                };
                job.run(new).await
            };
            let mut created = lock.during(Box::pin(work)).await?;
            created.warnings.extend(warning);
            Ok(created)
        })
    }

    /// The earlier backups of `disk`. After a rename, its base and its key are under a former name.
    async fn earlier(
        &self,
        disk: &SourceDisk,
        revision: u64,
        snapshots: &[Snapshot],
    ) -> Result<Vec<Item>> {
        let named = self
            .catalog_of(&disk.cluster, disk.id, Some(&disk.name))
            .await?;
        let mut manifests = named.iter().flat_map(|item| &item.manifest);
        // The search reads every manifest. A rename raises the revision, so most disks are spared.
        match revision == 0 || manifests.any(|it| it.snapshot.among(snapshots).is_some()) {
            true => Ok(named),
            false => self.catalog_of(&disk.cluster, disk.id, None).await,
        }
    }

    /// The id of the repository, which is created unless an earlier one of `disk` has vanished from
    /// this place. With it a warning, if the disk has backups in a repository that was here before.
    async fn id_for(
        &self,
        client: &AdminClient,
        disk: &str,
        is_full: bool,
        progress: &Progress,
    ) -> Result<(String, Option<String>)> {
        let (found, at) = (self.id().await?, &self.location);
        let snapshots = client.with_retries(|| client.list_snapshots(disk, false));
        let digits = self.location_digits.as_str();
        let is_former = |hold: &String| {
            let id = hold.strip_prefix(BACKUP_HOLD_PREFIX);
            id.is_some_and(|id| id.starts_with(digits) && Some(id) != found.as_deref())
        };
        let snapshots = snapshots.await?;
        let former = (snapshots.iter()).find(|one| one.holds.iter().any(is_former));
        let former = former.map(Snapshot::label);
        if let Some(label) = former.as_ref().filter(|_| found.is_none() && !is_full) {
            return Err(BackupError::not_found(format!(
                "{label} was backed up to {at}, but there is no repository now. Mount its file \
                 system, or begin a new one with a full backup (CLI: --full) (REST: full)"
            )));
        }
        if found.is_none() && !is_full {
            self.refuse_if_expected()?;
        }
        let warning = former.map(|label| {
            format!(
                "{label} was backed up to another repository at {at}. If that is given up, run \
                 `hedgerow snapshot delete --force` on this snapshot"
            )
        });
        match found {
            Some(id) => Ok((id, warning)),
            None => Ok((self.new_id(progress).await?, warning)),
        }
    }

    pub(crate) async fn new_id(&self, progress: &Progress) -> Result<String> {
        match (self.lock(Mode::Exclusive, "its first backup", progress)).await {
            Ok(lock) => lock.during(Box::pin(self.initialize())).await,
            // A backup that started at the same time may have created it.
            Err(error) => self.id().await?.ok_or(error),
        }
    }
}

impl Job<'_> {
    async fn run(mut self, new: &NewBackup) -> Result<CreatedBackup> {
        let snapshot = self.choose_snapshot(new).await?;
        if snapshot.disk_id != self.disk.id {
            let message = format!("{} was replaced by another disk meanwhile", self.disk.name);
            return Err(AdminError::new(ErrorCode::Changed, message).into());
        }
        if let Some(bucket) = &mut self.bucket {
            // A mirror's round may have raised the offset before the snapshot was taken.
            let client = self.client;
            let shape = client.with_retries(|| client.bucket_shape(&snapshot.disk));
            bucket.stamp_base = shape.await?.stamp_offset();
        }
        let hold = || self.client.set_hold(&snapshot, &self.hold, true);
        let snapshot = self.client.with_retries(hold).await?;
        self.snapshots.retain(|other| other.id != snapshot.id);
        self.release_abandoned().await;
        self.snapshots.push(snapshot.clone());

        let id = backup_id(&self.disk, &SourceSnapshot::of(&snapshot));
        let will_do = |known: &&Manifest| !new.full && (self.skips_lost || known.gap().is_none());
        let existing = self.good(&id).filter(will_do).cloned();
        let existed = existing.is_some();
        if !existed {
            self.find_lost(&snapshot).await?;
        }
        let (mut manifest, transferred, resumed) = match existing {
            Some(manifest) => (manifest, Transferred::default(), false),
            None => self.copy(&snapshot, new.full).await?,
        };
        self.progress.doing("finishing the backup");
        let store = &self.repository.store;
        // What somebody has asked for is never a schedule's to delete, whoever began it.
        let is_claimed = self.made_by == MANUAL && manifest.made_by.as_deref() != Some(MANUAL);
        if is_claimed {
            manifest.made_by = Some(MANUAL.to_owned());
        }
        if !existed || is_claimed {
            let file = manifest.encode();
            if file.len() > MANIFEST_BYTES_MAX {
                return Err(BackupError::invalid(
                    "the disk has too much data for one backup",
                ));
            }
            self.lock.confirm().await?;
            store.put(&format!("{BACKUPS}/{id}"), file.into()).await?;
        }
        store
            .put(&format!("{COMPLETED}/{id}"), Bytes::new())
            .await?;
        let item = Item::of(manifest);
        let backup = item.report();
        self.items.push(item);
        let mut warnings = self.clean_up(&id).await;
        warnings.extend(loss_warning(&backup));
        Ok(CreatedBackup {
            taken: WallTime(snapshot.created_ms),
            backup,
            resumed,
            existed,
            read_bytes: transferred.read_bytes,
            stored_bytes: transferred.stored_bytes,
            warnings,
        })
    }

    /// Zeros that a base or a checkpoint has for lost ranges are not read again, so those are looked up.
    async fn find_lost(&mut self, snapshot: &Snapshot) -> Result<()> {
        let mut earlier = self.items.iter().flat_map(|item| &item.manifest);
        if self.skips_lost || earlier.any(|known| known.lost_bytes.is_some()) {
            self.progress.doing("looking for lost ranges");
            self.lost = self.client.lost_ranges(&snapshot.label()).await?;
        }
        match self
            .lost_bytes()
            .filter(|_| !self.skips_lost)
            .map(ByteCount)
        {
            Some(bytes) => Err(BackupError::invalid(format!(
                "{bytes} of {} is lost; a backup that skips lost data has zeros there (CLI: \
                 --skip-lost) (REST: skip_lost)",
                self.disk.name
            ))),
            None => Ok(()),
        }
    }

    fn lost_bytes(&self) -> Option<u64> {
        self.lost
            .iter()
            .map(|range| range.length)
            .reduce(u64::saturating_add)
    }

    fn version(&self, snapshot: &Snapshot) -> u32 {
        let is_plain_disk = self.disk.policy.encryption == Encryption::None;
        let has_logins = (self.disk.access.as_ref()).is_some_and(|it| it.has_host_logins());
        match self.bucket.is_some() || self.cipher.is_some() {
            _ if has_logins => HOST_LOGINS_VERSION,
            _ if !self.lost.is_empty() || is_plain_disk && self.cipher.is_some() => OPTIONS_VERSION,
            _ if snapshot.is_share => SHARE_VERSION,
            true => EXTENDED_VERSION,
            false => FORMAT_VERSION,
        }
    }

    fn good(&self, id: &str) -> Option<&Manifest> {
        (self.items.iter().filter_map(Item::good)).find(|manifest| manifest.id == id)
    }

    fn was_taken_by_us(&self, snapshot: &Snapshot) -> bool {
        snapshot.name.starts_with(&format!("{}-", self.hold))
    }

    async fn choose_snapshot(&mut self, new: &NewBackup) -> Result<Snapshot> {
        let (client, disk) = (self.client, &self.disk.name.clone());
        if let Some(name) = &new.snapshot {
            return Ok(client.find_snapshot(disk, name).await?);
        }
        let interrupted = (self.items.iter())
            .filter(|item| !item.is_finished && self.good(&item.id).is_none())
            .filter_map(|item| item.manifest.as_ref())
            // `--full` is the way past a snapshot that cannot be read.
            .filter(|known| {
                !new.full || known.unfinished.as_ref().is_some_and(|state| state.rewrite)
            })
            .filter_map(|known| known.snapshot.among(&self.snapshots))
            .filter(|snapshot| self.was_taken_by_us(snapshot))
            .max_by_key(|snapshot| snapshot.id);
        if let Some(snapshot) = interrupted.cloned()
            && !self.give_up_if_damaged(&snapshot).await?
        {
            return Ok(snapshot);
        }
        let nonce = self.repository.env.random("backup-snapshot").bits();
        let new = NewSnapshot {
            name: format!("{}-{:08x}", self.hold, nonce >> 32),
            description: "taken by a backup; the next one is compared with it".into(),
            keep_seconds: None,
        };
        let take = || client.create_snapshot(disk, new.clone(), Some(nonce));
        Ok(client.with_retries(take).await?)
    }

    /// Deletes the checkpoint of a snapshot with unreadable ranges: the disk may have been healed since.
    async fn give_up_if_damaged(&mut self, snapshot: &Snapshot) -> Result<bool> {
        let ranges = self.client.damaged_ranges(&snapshot.label()).await;
        let telling = (ranges.unwrap_or_default().into_iter()).min_by_key(|it| !it.is_lost);
        let Some(range) = telling.filter(|_| !self.skips_lost) else {
            return Ok(false);
        };
        if !self.client.is_beyond_repair(snapshot, range).await {
            return Ok(false);
        }
        let id = backup_id(&self.disk, &SourceSnapshot::of(snapshot));
        (self.repository.store.delete(&format!("{UNFINISHED}/{id}"))).await?;
        self.items.retain(|item| item.id != id);
        Ok(true)
    }

    /// The newest good backup before the snapshot `before` whose own snapshot exists. Corrupt data may
    /// be repaired without showing as a change, so a backup with zeros for such data is no base.
    fn newest_base(&self, before: u64) -> Option<(&Manifest, &Snapshot)> {
        (self.items.iter().filter_map(Item::good))
            .filter(|manifest| manifest.snapshot.id < before && manifest.corrupt_bytes.is_none())
            .filter_map(|manifest| Some((manifest, manifest.snapshot.among(&self.snapshots)?)))
            .max_by_key(|(_, snapshot)| snapshot.id)
    }

    /// The checkpoint from which a backup of `snapshot` starts.
    fn start(&self, snapshot: &Snapshot, base: Option<&Manifest>, is_full: bool) -> Manifest {
        let source = SourceSnapshot::of(snapshot);
        let size_bytes = snapshot.size_bytes;
        Manifest {
            version: self.version(snapshot),
            lost_bytes: self.lost_bytes(),
            corrupt_bytes: None,
            lost_ranges: Vec::new(),
            corrupt_ranges: Vec::new(),
            made_by: Some(self.made_by.to_owned()),
            bucket: self.bucket.clone(),
            share: snapshot.is_share.then_some(SourceShare { size_bytes }),
            encryption: None,
            bucket_key: None,
            id: backup_id(&self.disk, &source),
            disk: self.disk.clone(),
            snapshot: source,
            size_bytes: image_bytes(snapshot),
            written_ms: 0,
            base: base.map(|base| base.id.clone()),
            pages: base.map(|base| base.pages.clone()).unwrap_or_default(),
            unfinished: Some(Unfinished {
                base_snapshot: base.map(|base| base.snapshot.clone()),
                rewrite: is_full,
                ..Unfinished::default()
            }),
        }
    }

    /// The stored checkpoint of the backup `id`, if it can be continued.
    fn checkpoint(&self, id: &str, is_full: bool) -> Option<&Manifest> {
        let item = (self.items.iter()).find(|item| item.id == id && !item.is_finished)?;
        let checkpoint = item.manifest.as_ref().filter(|_| item.problem.is_none())?;
        let state = checkpoint.unfinished.as_ref()?;
        let has_base =
            (state.base_snapshot.iter()).all(|base| base.among(&self.snapshots).is_some());
        let is_allowed = self.skips_lost || checkpoint.corrupt_bytes.is_none();
        (has_base && is_allowed && (state.rewrite || !is_full)).then_some(checkpoint)
    }

    /// Also returns whether it resumed.
    async fn copy(
        &self,
        snapshot: &Snapshot,
        is_full: bool,
    ) -> Result<(Manifest, Transferred, bool)> {
        // Some damaged chunks may have no mark.
        let is_full = is_full || self.marks.len() >= MARKS_MAX;
        let base = self.newest_base(snapshot.id).filter(|_| !is_full);
        let fresh = self.start(snapshot, base.map(|(manifest, _)| manifest), is_full);
        let stored = self.checkpoint(&fresh.id, is_full).cloned();
        let resumed = stored.is_some();
        let first = self.copy_from(stored.unwrap_or(fresh), snapshot, &self.marks);
        match first.await {
            // A page of the base has just been found damaged, and was marked.
            Err(BackupError::Damaged(_)) => {
                let marks = self.repository.marks().await?;
                let fresh = self.start(snapshot, None, is_full);
                let (manifest, transferred) = self.copy_from(fresh, snapshot, &marks).await?;
                Ok((manifest, transferred, false))
            }
            result => result.map(|(manifest, transferred)| (manifest, transferred, resumed)),
        }
    }

    async fn copy_from(
        &self,
        mut checkpoint: Manifest,
        snapshot: &Snapshot,
        marks: &Marks,
    ) -> Result<(Manifest, Transferred)> {
        (checkpoint.version, checkpoint.lost_bytes) = (self.version(snapshot), self.lost_bytes());
        let lost = self.lost.iter().take(LOST_RANGES_MAX);
        checkpoint.lost_ranges = lost.map(|range| (range.offset, range.length)).collect();
        let corrupt_bytes = checkpoint.corrupt_bytes.take();
        checkpoint.add_corrupt_bytes(corrupt_bytes.unwrap_or(0));
        let state = checkpoint.unfinished.as_ref();
        let base = state.and_then(|state| state.base_snapshot.as_ref()?.among(&self.snapshots));
        if let Some(base) = base.filter(|base| !base.holds.contains(&self.hold)) {
            let hold = || self.client.set_hold(base, &self.hold, true);
            self.client.with_retries(hold).await?;
        }
        let changes = Changes {
            client: self.client,
            snapshot,
            base,
            has_rows: checkpoint.has_inventory(),
            lost: &self.lost,
            skips_corrupt: self.skips_lost,
            offset: 0,
        };
        let run = Run::new(
            self.repository,
            marks,
            checkpoint,
            self.cipher.clone(),
            self.progress,
        );
        run.finish(changes).await
    }

    /// Removes the disk's checkpoints, and lets go of every snapshot but the next base. Whatever
    /// fails here, the next backup tries again.
    async fn clean_up(&self, id: &str) -> Vec<String> {
        let mut warnings = Vec::new();
        let others = (self.items.iter()).filter(|item| !item.is_finished && item.id != id);
        let mut ids: Vec<&str> = others.map(|item| item.id.as_str()).collect();
        ids.push(id);
        for id in ids {
            let key = format!("{UNFINISHED}/{id}");
            if let Err(error) = self.repository.store.delete(&key).await {
                warnings.push(error.to_string());
            }
        }
        let next_base = self.newest_base(u64::MAX).map(|(_, snapshot)| snapshot.id);
        // Again, since this run may have put a hold on its base.
        let snapshots = match self.client.list_snapshots(&self.disk.name, false).await {
            Ok(snapshots) => snapshots,
            Err(error) => {
                warnings.push(format!("earlier snapshots were not released: {error}"));
                return warnings;
            }
        };
        for snapshot in &snapshots {
            if snapshot.disk_id != self.disk.id || Some(snapshot.id) == next_base {
                continue;
            }
            if let Err(error) = self.release(snapshot).await {
                warnings.push(format!("{} was kept: {error}", snapshot.label()));
            }
        }
        warnings
    }

    /// Lets go of what runs took that failed before their first checkpoint: retries must not pile them up.
    async fn release_abandoned(&mut self) {
        let mut kept = Vec::new();
        for snapshot in std::mem::take(&mut self.snapshots) {
            let mut known = self.items.iter().flat_map(|item| &item.manifest);
            let is_abandoned = self.was_taken_by_us(&snapshot)
                && snapshot.disk_id == self.disk.id
                && known.all(|manifest| manifest.snapshot.id < snapshot.id);
            if !is_abandoned || self.release(&snapshot).await.is_err() {
                kept.push(snapshot);
            }
        }
        self.snapshots = kept;
    }

    async fn release(&self, snapshot: &Snapshot) -> std::result::Result<(), AdminError> {
        if snapshot.holds.contains(&self.hold) {
            self.client.set_hold(snapshot, &self.hold, false).await?;
        }
        // Another hold, such as that of a second repository, keeps it.
        if self.was_taken_by_us(snapshot) && snapshot.holds.iter().all(|hold| *hold == self.hold) {
            self.client.delete_snapshot(snapshot, false).await?;
        }
        Ok(())
    }
}
