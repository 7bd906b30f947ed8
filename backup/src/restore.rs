//! Copies a backup into a new disk, bucket or share.
//!
//! Invariants: the disk is described as incomplete until every chunk has been checked and written,
//! and is deleted after a failure; damage and zeros for lost data are accepted only on request.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_admin::{
    AdminClient, AdminError, Disk, DiskDetails, DiskSpec, Extent, IncompleteDisk,
};
use hedgerow_env::{BoxFuture, ByteCount};
use hedgerow_protocol::{FormerAccess, RefusalKind};
use serde::Serialize;

use crate::catalog::Item;
use crate::keys::{self, MaybeCipher};
use crate::manifest::{Entry, INDEX_BYTES, LEAF_BYTES, Manifest, total_bytes};
use crate::object::CHUNK_BYTES;
use crate::owner::Origin;
use crate::settings::{self, completed, keep_confined_class, keep_rdm};
use crate::{Backup, BackupError, IN_FLIGHT, Progress, Repository, Result, access, bucket};

/// What to restore a backup as.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoreRequest {
    /// The new disk. Without a tenant or data centres it gets the original's; the tenant `none` and
    /// the data centre `any` ask for none.
    pub disk: DiskSpec,
    /// Keeps the original's access rules or grants, also for another tenant.
    pub keep_access: bool,
    /// Gives it none of them.
    pub drop_access: bool,
}

impl From<DiskSpec> for RestoreRequest {
    fn from(disk: DiskSpec) -> Self {
        Self {
            disk,
            ..Self::default()
        }
    }
}

/// A backup, and the disk that now holds its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RestoredBackup {
    /// The backup.
    pub backup: Backup,
    /// The new disk.
    pub disk: DiskDetails,
    /// What was damaged and now reads as zeros, in ascending order.
    pub skipped: Vec<SkippedRange>,
}

/// Bytes of a disk that a restore has left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SkippedRange {
    /// The first byte.
    pub offset: u64,
    /// How many. All that a damaged page covers is listed, also what was never written.
    pub length: u64,
    /// The file, and what is wrong with it.
    pub problem: String,
}

async fn create(
    client: &AdminClient,
    mut spec: DiskSpec,
    manifest: &Manifest,
) -> Result<IncompleteDisk> {
    if !manifest.has_inventory() {
        return Ok(client.create_incomplete_disk(spec, "restore").await?);
    }
    let block_size = manifest.disk.policy.block_size;
    if spec.block_size != Some(block_size) {
        let kind = manifest.bucket.as_ref().map_or("share", |_| "bucket");
        let text = format!("a restored {kind} keeps its block size, which is {block_size}");
        return Err(BackupError::invalid(text));
    }
    let Some(bucket) = &manifest.bucket else {
        return Ok(client.create_incomplete_share(spec).await?);
    };
    // Deduplication aligns objects to its chunks, and a restore keeps their addresses.
    let deduplication = manifest.disk.policy.deduplication;
    if block_size < hedgerow_protocol::CHUNK_BYTES
        && *spec.deduplication.get_or_insert(deduplication) != deduplication
    {
        return Err(BackupError::invalid(format!(
            "a restored bucket with blocks of {block_size} bytes keeps its setting of \
             deduplication: to change it, copy the objects to a new bucket"
        )));
    }
    // A snapshot's id is above the id of every writer that it sees.
    let stamp_base = (bucket.stamp_base.unwrap_or(0)).saturating_add(manifest.snapshot.id);
    let creating = client.create_incomplete_bucket(spec, bucket.partitions, stamp_base);
    Ok(creating.await?)
}

/// A restore that has passed its checks.
struct Plan {
    spec: DiskSpec,
    inherits_data_centres: bool,
    /// For a bucket.
    drops_grants: bool,
    warnings: Vec<String>,
}

/// Decides who owns the copy, where it is stored and who may use it.
async fn plan(reader: &Reader<'_>, client: &AdminClient, request: RestoreRequest) -> Result<Plan> {
    let former = FormerAccess::from_flags(request.keep_access, request.drop_access);
    let (former, manifest) = (former.map_err(BackupError::invalid)?, reader.manifest);
    let (source, mut spec) = (&manifest.disk, request.disk);
    let origin = Origin::find(client, source).await?;
    let changes_tenant = origin.choose_tenant(source, &mut spec)?;
    let inherits_data_centres = origin.choose_data_centres(source, &mut spec)?;
    keep_confined_class(client, &mut spec, manifest).await?;
    let (mut spec, mut warnings) = (completed(spec, manifest), Vec::new());
    if manifest.bucket.is_none() {
        let (env, sources) = (&reader.repository.env, (source, origin.original.as_ref()));
        warnings = access::inherit(env, sources, (former, changes_tenant), &mut spec)?;
        keep_rdm(&mut spec, manifest);
    } else if changes_tenant && former == FormerAccess::Unstated {
        Box::pin(bucket::check_private(reader, &spec.name)).await?;
    }
    Ok(Plan {
        spec,
        inherits_data_centres,
        drops_grants: former.is_dropped(changes_tenant),
        warnings,
    })
}

/// The original's data centres may be the ones that were lost.
fn with_data_centre_advice(error: BackupError, inherits_data_centres: bool) -> BackupError {
    match error {
        BackupError::Request(mut error)
            if inherits_data_centres && error.case == Some(RefusalKind::CANNOT_PLACE) =>
        {
            let advice = "the copy has the original's data centres unless you choose others, or \
                 any (CLI: --data-centres) (REST: data_centres)";
            error.message = format!("{}; {advice}", error.message);
            error.into()
        }
        other => other,
    }
}

/// Reads the chunks of one backup as plaintext.
pub(crate) struct Reader<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) manifest: &'a Manifest,
    cipher: MaybeCipher,
    pub(crate) progress: &'a Progress,
    /// `None` unless damage is skipped.
    skipped: Option<Mutex<Vec<SkippedRange>>>,
}

impl Reader<'_> {
    /// What was read of `entry`, which covers `span` bytes; `None` if it is damaged and skipped.
    pub(crate) fn unless_skipped<T>(
        &self,
        entry: &Entry,
        span: u64,
        read: Result<T>,
    ) -> Result<Option<T>> {
        let (Err(BackupError::Damaged(problem)), Some(skipped)) = (&read, &self.skipped) else {
            return read.map(Some);
        };
        let range = SkippedRange {
            offset: entry.offset,
            length: span.min(self.manifest.size_bytes.saturating_sub(entry.offset)),
            problem: problem.clone(),
        };
        (skipped.lock().expect("no panic under this lock")).push(range);
        Ok(None)
    }

    /// The entries of a page; none if it is skipped.
    async fn page(&self, page: &Entry, span: u64) -> Result<Vec<Entry>> {
        let read = self.repository.page(page, span).await;
        let read = self.repository.marking(page, read).await;
        Ok(self.unless_skipped(page, span, read)?.unwrap_or_default())
    }

    fn into_skipped(self) -> Vec<SkippedRange> {
        let skipped = self.skipped.unwrap_or_default().into_inner();
        let mut skipped = skipped.expect("no panic under this lock");
        skipped.sort_by_key(|range| range.offset);
        skipped.dedup_by_key(|range| range.offset);
        skipped
    }

    pub(crate) async fn chunk(&self, chunk: &Entry) -> Result<Bytes> {
        self.progress.check()?;
        let data = (self
            .repository
            .plaintext(chunk, self.manifest, &self.cipher))
        .await?;
        self.progress.advance(chunk.bytes);
        Ok(data)
    }
}

/// `may_skip` if another restore could leave the damage out.
fn not_restored(id: &str, problem: &str, may_skip: bool) -> BackupError {
    let advice = match may_skip {
        true => {
            ". Restore an earlier backup, or skip the damaged data of this one (CLI: \
             --skip-damaged) (REST: skip_damaged)"
        }
        false => "",
    };
    BackupError::Damaged(format!(
        "{id} is damaged and was not restored: {problem}{advice}"
    ))
}

/// The manifest of `item`. One with a known flaw is restored only if the restore `skips` damage.
fn restorable(item: &Item, skips: bool) -> Result<&Manifest> {
    let (readable, flaw) = (item.manifest.as_ref(), item.flaw());
    let problem = flaw.as_deref().unwrap_or_default();
    let manifest = readable.filter(|_| skips || flaw.is_none());
    manifest.ok_or_else(|| not_restored(&item.id, problem, readable.is_some()))
}

fn skip_warning(skipped: &[SkippedRange]) -> Option<String> {
    let bytes = ByteCount(skipped.iter().map(|range| range.length).sum());
    let text = || format!("{bytes} of the backup were damaged, and read as zeros");
    (!skipped.is_empty()).then(text)
}

/// `error`, with the news that the disk `name` could not be deleted.
fn with_disk_left(error: BackupError, name: &str, cause: &AdminError) -> BackupError {
    let text = match cause.code {
        hedgerow_admin::ErrorCode::Changed => format!("; {}", cause.message),
        _ => format!("; the incomplete disk {name} is left: delete it"),
    };
    match error {
        BackupError::Request(mut error) => {
            error.message += &text;
            error.into()
        }
        BackupError::Damaged(message) => BackupError::Damaged(message + &text),
        other => BackupError::Store(format!("{other}{text}")),
    }
}

impl Repository {
    /// Restores the backup with the id `which`, or the newest of the disk of that name, into the
    /// new disk `spec`. Its size, and the policy that `spec` leaves open, are the backup's.
    ///
    /// # Errors
    /// The tenant, the data centres or the access rules of the copy need a choice. Or the backup
    /// is damaged, the disk cannot be created, or the cluster or the store fails. An older backup
    /// is never taken in place of a damaged one.
    pub async fn restore(
        &self,
        client: &AdminClient,
        which: &str,
        spec: impl Into<RestoreRequest>,
        progress: &Progress,
    ) -> Result<RestoredBackup> {
        (self.restore_boxed(client, which, spec.into(), false, progress)).await
    }

    /// As [`Repository::restore`], but damaged data reads as zeros, and is listed. It also takes a
    /// backup that has zeros for lost data.
    ///
    /// # Errors
    /// The same, except for damage to data, and to the pages of a disk's backup.
    pub async fn restore_skipping_damage(
        &self,
        client: &AdminClient,
        which: &str,
        spec: impl Into<RestoreRequest>,
        progress: &Progress,
    ) -> Result<RestoredBackup> {
        (self.restore_boxed(client, which, spec.into(), true, progress)).await
    }

    #[inline(never)]
    fn restore_boxed<'a>(
        &'a self,
        client: &'a AdminClient,
        which: &'a str,
        request: RestoreRequest,
        skips: bool,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<RestoredBackup>> {
        Box::pin(async move {
            progress.doing("preparing the restore");
            // Outside `work`, which is dropped if the lock is lost.
            let created = OnceLock::new();
            let work = async {
                let item = self.choose(Some(client), which).await?;
                let manifest = restorable(&item, skips)?;
                let reader = Reader {
                    repository: self,
                    manifest,
                    cipher: keys::of_backup(client, manifest).await?,
                    progress,
                    skipped: skips.then(Mutex::default),
                };
                let plan = Box::pin(plan(&reader, client, request)).await?;
                let new = (create(client, plan.spec, manifest).await)
                    .map_err(|error| with_data_centre_advice(error, plan.inherits_data_centres))?;
                let disk = &created.get_or_init(|| new).disk;
                progress.doing(format!("restoring {}", item.id));
                progress.begin(total_bytes(&manifest.pages));
                let filled = match manifest.has_inventory() {
                    true => Box::pin(bucket::fill(&reader, client, disk, plan.drops_grants)).await,
                    false => fill(&reader, client, disk).await.map(|()| Vec::new()),
                };
                let grants = filled.map_err(|error| match error {
                    BackupError::Damaged(problem) => not_restored(&item.id, &problem, !skips),
                    other => other,
                })?;
                let notes = [plan.warnings, grants].concat();
                let original = manifest.disk.clone();
                Ok((item.report(), notes, original, reader.into_skipped()))
            };
            let result = self.reading("a restore", progress, Box::pin(work)).await;
            match (result, created.get()) {
                (Ok((backup, notes, original, skipped)), created) => {
                    let mut disk = (client.complete_disk(created.expect("it was filled"))).await?;
                    disk.warnings.extend(notes);
                    let lacking = settings::warnings(&original, &disk);
                    disk.warnings.extend(lacking);
                    disk.warnings.extend(crate::create::loss_warning(&backup));
                    disk.warnings.extend(skip_warning(&skipped));
                    Ok(RestoredBackup {
                        backup,
                        disk,
                        skipped,
                    })
                }
                (Err(error), Some(new)) => match client.abandon_disk(new).await {
                    Ok(()) => Err(error),
                    Err(cause) => Err(with_disk_left(error, &new.disk.name, &cause)),
                },
                (Err(error), None) => Err(error),
            }
        })
    }

    /// With a `client` it also finds a disk's backups under a former name.
    pub(crate) async fn choose(&self, client: Option<&AdminClient>, which: &str) -> Result<Item> {
        if which.contains('_') {
            return self.finished(which).await;
        }
        let mut items = self.catalog(Some(which)).await?;
        if items.is_empty()
            && let Some(client) = client
            && let Ok(renamed) = client.find_disk(which).await
        {
            items = self
                .catalog_of(&client.cluster_id().await?, renamed.id, None)
                .await?;
        }
        items.retain(|item| item.is_finished);
        let manifests = items.iter().flat_map(|item| &item.manifest);
        let clusters: BTreeSet<&String> = manifests.map(|known| &known.disk.cluster).collect();
        if clusters.len() > 1 {
            return Err(BackupError::invalid(format!(
                "disks called {which} of {} clusters have backups here: name one by its id",
                clusters.len()
            )));
        }
        // Within a cluster, the ids of disks and snapshots rise even if its clocks disagree.
        if items.last().is_some_and(|last| last.manifest.is_some()) {
            let order = |known: &Manifest| (known.disk.id, known.snapshot.id);
            items.sort_by_key(|item| item.manifest.as_ref().map(order));
            let taken = |item: &Item| Some(item.manifest.as_ref()?.snapshot.created_ms);
            if items.iter().filter_map(taken).max() > items.last().and_then(taken) {
                return Err(BackupError::invalid(format!(
                    "the times and the snapshot ids of the backups of {which} disagree on which is \
                     the newest: name one by its id"
                )));
            }
        }
        items.pop().ok_or_else(|| self.no_such_backup(which))
    }
}

async fn fill(reader: &Reader<'_>, client: &AdminClient, disk: &Disk) -> Result<()> {
    let read = |chunk: Entry| async move {
        let data = reader.unless_skipped(&chunk, CHUNK_BYTES, reader.chunk(&chunk).await);
        let offset = chunk.offset;
        (data.transpose()).map(|data| data.map(|data| Extent { offset, data }))
    };
    for index in &reader.manifest.pages {
        for leaf in reader.page(index, INDEX_BYTES).await? {
            let chunks = stream::iter(reader.page(&leaf, LEAF_BYTES).await?);
            let extents = chunks.map(read).buffered(IN_FLIGHT);
            let extents = extents.filter_map(std::future::ready).boxed();
            client.write_extents(disk, extents, drop).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_on_data_centres_follows_the_case_of_a_refusal() {
        let advises = |kind, text: &str| {
            let error = AdminError::refused(kind, text.into()).into();
            (with_data_centre_advice(error, true).to_string()).contains("--data-centres")
        };
        assert!(advises(RefusalKind::CANNOT_PLACE, "reworded"));
        assert!(!advises(RefusalKind::INVALID, "\"data centre\" is no name"));
    }
}
