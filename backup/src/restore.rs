//! Copies a backup into a new disk, bucket or share.
//!
//! Invariant: the disk is described as incomplete until every chunk has been checked and written,
//! and is deleted after a failure.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_admin::{
    AdminClient, AdminError, Disk, DiskDetails, DiskSpec, Extent, IncompleteDisk,
};
use hedgerow_env::BoxFuture;
use serde::Serialize;

use crate::catalog::Item;
use crate::keys::{self, MaybeCipher};
use crate::manifest::{Entry, INDEX_BYTES, LEAF_BYTES, Manifest, total_bytes};
use crate::repository::damage;
use crate::{Backup, BackupError, IN_FLIGHT, Progress, Repository, Result, access, bucket};

/// A backup, and the disk that now holds its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RestoredBackup {
    /// The backup.
    pub backup: Backup,
    /// The new disk.
    pub disk: DiskDetails,
}

/// `spec`, with what it leaves open taken from the backup. A class comes before the backup, except
/// for the block size, on which partition tables and file systems depend, and for encryption, which
/// only `spec` itself turns off.
fn completed(mut spec: DiskSpec, manifest: &Manifest) -> DiskSpec {
    let policy = &manifest.disk.policy;
    spec.size_bytes = manifest.disk_bytes();
    spec.block_size.get_or_insert(policy.block_size);
    spec.clustered |= policy.clustered;
    if spec.class.is_none() {
        (spec.replication_factor).get_or_insert(policy.replication_factor);
        spec.placement.get_or_insert(policy.placement);
        spec.residence.get_or_insert(policy.residence);
        spec.compression.get_or_insert(policy.compression);
        // Older nodes refuse a request that names these switches at all.
        spec.deduplication = spec.deduplication.or(policy.deduplication.then_some(true));
        spec.client_cache = spec.client_cache.or(policy.client_cache.then_some(true));
    }
    if policy.encryption != hedgerow_protocol::Encryption::None {
        spec.encryption.get_or_insert(policy.encryption);
    }
    if spec.description.is_empty() {
        spec.description.clone_from(&manifest.disk.description);
    }
    spec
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

/// Reads the chunks of one backup as plaintext.
pub(crate) struct Reader<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) manifest: &'a Manifest,
    cipher: MaybeCipher,
    pub(crate) progress: &'a Progress,
}

impl Reader<'_> {
    pub(crate) async fn chunk(&self, chunk: &Entry) -> Result<Bytes> {
        self.progress.check()?;
        let repository = self.repository;
        let stored = repository.chunk(chunk, self.manifest).await;
        let mut data = repository.marking(chunk, stored).await?;
        if let Some(cipher) = self.cipher.clone() {
            let opened = (repository.env).blocking("backup-open", move || cipher.open(&data));
            let wrong = || damage("chunk", chunk, "cannot be decrypted");
            data = opened.await.ok_or_else(wrong)?.into();
        }
        self.progress.advance(chunk.bytes);
        Ok(data)
    }
}

fn not_restored(id: &str, problem: &str) -> BackupError {
    BackupError::Damaged(format!("{id} is damaged and was not restored: {problem}"))
}

impl Repository {
    /// Restores the backup with the id `which`, or the newest of the disk of that name, into the
    /// new disk `spec`. Its size, and the policy that `spec` leaves open, are the backup's.
    ///
    /// # Errors
    /// The backup is damaged, the disk cannot be created, or the cluster or the store fails. An
    /// older backup is never taken in place of a damaged one.
    pub async fn restore(
        &self,
        client: &AdminClient,
        which: &str,
        spec: DiskSpec,
        progress: &Progress,
    ) -> Result<RestoredBackup> {
        self.restore_boxed(client, which, spec, progress).await
    }

    #[inline(never)]
    fn restore_boxed<'a>(
        &'a self,
        client: &'a AdminClient,
        which: &'a str,
        spec: DiskSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<RestoredBackup>> {
        Box::pin(async move {
            progress.doing("preparing the restore");
            // Outside `work`, which is dropped if the lock is lost.
            let created = OnceLock::new();
            let work = async {
                let item = self.choose(which).await?;
                let problem = item.problem.as_deref().unwrap_or_default();
                let manifest = item.good().ok_or_else(|| not_restored(&item.id, problem))?;
                let reader = Reader {
                    repository: self,
                    manifest,
                    cipher: keys::of_backup(client, manifest).await?,
                    progress,
                };
                let mut spec = completed(spec, manifest);
                let notes = access::inherit(&self.env, client, &manifest.disk, &mut spec).await?;
                let new = create(client, spec, manifest).await?;
                let disk = &created.get_or_init(|| new).disk;
                progress.doing(format!("restoring {}", item.id));
                progress.begin(total_bytes(&manifest.pages));
                let filled = match manifest.has_inventory() {
                    true => Box::pin(bucket::fill(&reader, client, disk)).await,
                    false => self.fill(&reader, client, disk).await.map(|()| Vec::new()),
                };
                match filled {
                    Err(BackupError::Damaged(problem)) => Err(not_restored(&item.id, &problem)),
                    result => result.map(|grants| (item.report(), [notes, grants].concat())),
                }
            };
            let result = self.reading("a restore", progress, Box::pin(work)).await;
            match (result, created.get()) {
                (Ok((backup, notes)), created) => {
                    let mut disk = (client.complete_disk(created.expect("it was filled"))).await?;
                    disk.warnings.extend(notes);
                    Ok(RestoredBackup { backup, disk })
                }
                (Err(error), Some(new)) if client.abandon_disk(new).await.is_err() => {
                    let name = &new.disk.name;
                    let text = format!("; the incomplete disk {name} is left: delete it");
                    Err(match error {
                        BackupError::Request(AdminError { code, message }) => {
                            AdminError::new(code, message + &text).into()
                        }
                        BackupError::Damaged(message) => BackupError::Damaged(message + &text),
                        other => BackupError::Store(format!("{other}{text}")),
                    })
                }
                (Err(error), _) => Err(error),
            }
        })
    }

    async fn choose(&self, which: &str) -> Result<Item> {
        if which.contains('_') {
            return self.finished(which).await;
        }
        let mut items = self.catalog(Some(which)).await?;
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

    async fn fill(&self, reader: &Reader<'_>, client: &AdminClient, disk: &Disk) -> Result<()> {
        let read = |chunk: Entry| async move {
            let (offset, data) = (chunk.offset, reader.chunk(&chunk).await?);
            Ok::<Extent, BackupError>(Extent { offset, data })
        };
        for index in &reader.manifest.pages {
            let leaves = self.page(index, INDEX_BYTES).await;
            for leaf in self.marking(index, leaves).await? {
                let chunks = self.page(&leaf, LEAF_BYTES).await;
                let chunks = stream::iter(self.marking(&leaf, chunks).await?);
                let extents = chunks.map(read).buffered(IN_FLIGHT).boxed();
                client.write_extents(disk, extents, drop).await?;
            }
        }
        Ok(())
    }
}
