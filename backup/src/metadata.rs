//! Backups of a cluster's metadata: a dump of every group, encrypted (docs/format/backup.md).
//!
//! Invariants: the manifest is written after all parts, and covers their order and their number; the
//! root is dumped last, so that it knows every disk that the shards' dumps have.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_admin::{
    AdminClient, AdminError, DumpReader, ErrorCode, METADATA_BACKUP, METADATA_KEY_SUFFIX,
};
use hedgerow_env::{BoxFuture, GroupId, WallTime};
use hedgerow_protocol::{DumpPage, ROOT_GROUP, WrappedBackupKey, decode, encode};
use serde::{Deserialize, Serialize};

use crate::cipher::Cipher;
use crate::expire::Scope;
use crate::lock::Mode;
use crate::manifest::{MANUAL, Protection, compact_time};
use crate::object::{Hash, STORED_BYTES_MAX, is_hex, unhex};
use crate::presence::SAMPLE_FILES;
use crate::repository::SMALL_FILE_BYTES_MAX;
use crate::{BackupError, ExpiryRule, Progress, Removal, Repository, Result};

/// The folder of the manifests.
const MANIFESTS: &str = "metadata";
/// The folder of the parts, each named `ID.NUMBER`.
const PARTS: &str = "metadata-parts";
/// A part ends with the page that brings it to so many bytes.
const PART_BYTES: usize = 1 << 20;
/// The digits of a cluster's id that a recovery keeps. A backup's id begins with them.
const LINEAGE_DIGITS: usize = 16;
const VERSION: u32 = 1;

/// What the MAC of a manifest covers.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Contents {
    version: u32,
    id: String,
    cluster: String,
    taken_ms: u64,
    parts: u64,
    stored_bytes: u64,
    /// Of the hash so far and the next part's, for each part.
    chain: Hash,
}

impl Contents {
    fn add(&mut self, sealed: &[u8]) {
        self.chain = Hash::of(&[self.chain.0, Hash::of(sealed).0].concat());
        self.parts += 1;
        self.stored_bytes += sealed.len() as u64;
    }

    fn without_parts(&self) -> Self {
        Self {
            parts: 0,
            stored_bytes: 0,
            chain: Hash([0; 32]),
            ..self.clone()
        }
    }

    fn next_key(&self) -> String {
        format!("{PARTS}/{}.{}", self.id, self.parts)
    }

    fn signed(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only string keys")
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Manifest {
    #[serde(flatten)]
    contents: Contents,
    encryption: Protection,
    /// Outside of the MAC, so that 1.0.0 can still verify it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    made_by: Option<String>,
}

/// A backup of a cluster's metadata. What only its manifest says is `None` if that is unreadable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MetadataBackup {
    /// Its id: the start of the cluster's id, the time, and 4 hexadecimal digits.
    pub id: String,
    /// The id of its cluster.
    pub cluster: Option<String>,
    /// When it began (RFC 3339).
    pub taken_at: Option<String>,
    /// Its size at the target.
    pub stored_bytes: Option<u64>,
    /// The master key that a recovery needs.
    pub master_key: Option<String>,
    /// Why it is damaged.
    pub problem: Option<String>,
    /// `manual`, or the mark of the schedule that made it; `None` if 1.0.0 or an earlier release did.
    pub made_by: Option<String>,
    /// Whether its key shows that an admin made it. Known only once it is staged for a recovery.
    #[serde(skip)]
    pub is_of_admin: bool,
    #[serde(skip)]
    pub(crate) taken: WallTime,
}

impl MetadataBackup {
    fn new(id: &str, manifest: std::result::Result<&Manifest, &BackupError>) -> Self {
        let contents = manifest.ok().map(|it| &it.contents);
        Self {
            id: id.to_owned(),
            cluster: contents.map(|it| it.cluster.clone()),
            taken_at: contents.map(|it| WallTime(it.taken_ms).to_string()),
            stored_bytes: contents.map(|it| it.stored_bytes),
            master_key: manifest.ok().map(|it| it.encryption.master_key.clone()),
            problem: manifest.err().map(ToString::to_string),
            made_by: manifest.ok().and_then(|it| it.made_by.clone()),
            is_of_admin: false,
            taken: WallTime(contents.map_or(0, |it| it.taken_ms)),
        }
    }
}

/// The start of `id`; `None` if it is no id.
fn lineage(id: &str) -> Option<&str> {
    let is_plain = id
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let (digits, _) = id.split_once('_')?;
    (is_plain && digits.len() == LINEAGE_DIGITS && is_hex(digits)).then_some(digits)
}

/// The start of the ids of a cluster's backups. The cluster's own id is a letter and 32 digits.
fn lineage_of_cluster(cluster: &str) -> String {
    cluster.chars().skip(1).take(LINEAGE_DIGITS).collect()
}

/// An empty file that says that the backup `id` was found damaged. It is deleted with the parts.
fn damage_mark(id: &str) -> String {
    format!("{PARTS}/{id}.damaged")
}

fn damaged(id: &str, cause: &str) -> BackupError {
    BackupError::Damaged(format!("the metadata backup {id} is damaged: {cause}"))
}

/// The pages in a part, each after its length.
fn pages_of(mut part: &[u8]) -> Option<Vec<DumpPage>> {
    let mut pages = Vec::new();
    while let Some((length, rest)) = part.split_first_chunk() {
        let (page, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        pages.push(decode(page).ok()?);
        part = rest;
    }
    Some(pages)
}

/// The shards, while none is being split.
async fn shards(client: &AdminClient) -> Result<Vec<GroupId>> {
    let listed = client.with_retries(|| client.list_shards()).await?;
    match listed.split {
        Some(_) => Err(splitting()),
        None => Ok(listed
            .shards
            .iter()
            .map(|it| GroupId(it.summary.shard))
            .collect()),
    }
}

fn splitting() -> BackupError {
    AdminError::new(ErrorCode::Unavailable, "a shard is being split").into()
}

impl Repository {
    /// Backs the metadata of the cluster up. Creates the repository if there is none.
    ///
    /// # Errors
    /// The cluster has no key service, or it or the store fails.
    pub fn back_up_metadata<'a>(
        &'a self,
        client: &'a AdminClient,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<MetadataBackup>> {
        self.back_up_metadata_as(client, MANUAL, progress)
    }

    /// `made_by` is the maker's mark.
    pub(crate) fn back_up_metadata_as<'a>(
        &'a self,
        client: &'a AdminClient,
        made_by: &'a str,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<MetadataBackup>> {
        Box::pin(async move {
            progress.doing("preparing the backup");
            let cluster = client.cluster_id().await?;
            let (key, wrapped) = client.wrap_backup_key(METADATA_BACKUP, None).await?;
            let cipher = Arc::new(Cipher::new(&key, wrapped));
            if !self.exists().await? {
                self.refuse_if_expected()?;
                self.new_id(progress).await?;
            }
            let digits = lineage_of_cluster(&cluster);
            let mode = Mode::Backup(format!("{digits}/metadata"));
            let lock = &self
                .lock(mode, "a backup of the metadata", progress)
                .await?;
            let taken = self.env.cluster_time().latest;
            let random = self.env.random("metadata-backup").bits() >> 48;
            let mut contents = Contents {
                version: VERSION,
                id: format!("{digits}_{}_{random:04x}", compact_time(taken)),
                cluster,
                taken_ms: taken.0,
                parts: 0,
                stored_bytes: 0,
                chain: Hash([0; 32]),
            };
            let work = async move {
                // What an interrupted one has left may be what fills the target.
                self.remove_stray_parts(&digits).await?;
                self.keep_reserve().await?;
                self.dump(client, &cipher, &mut contents, progress).await?;
                let encryption = cipher.sign(&contents.signed());
                let (id, manifest) = (
                    contents.id.clone(),
                    Manifest {
                        contents,
                        encryption,
                        made_by: Some(made_by.to_owned()),
                    },
                );
                let line =
                    serde_json::to_string(&manifest).expect("it has only string keys") + "\n";
                let file = format!("{line}{}\n", Hash::of(line.as_bytes()));
                lock.confirm().await?;
                self.store
                    .put(&format!("{MANIFESTS}/{id}"), file.into())
                    .await?;
                Ok(MetadataBackup::new(&id, Ok(&manifest)))
            };
            lock.during(Box::pin(work)).await
        })
    }

    async fn dump(
        &self,
        client: &AdminClient,
        cipher: &Arc<Cipher>,
        contents: &mut Contents,
        progress: &Progress,
    ) -> Result<()> {
        let (listed, mut part) = (shards(client).await?, Vec::new());
        let ticket = self.env.random("metadata-dump").bits();
        for (done, group) in listed.iter().copied().chain([ROOT_GROUP]).enumerate() {
            let mut reader = DumpReader::new(group, ticket);
            while let Some(page) = client.read_dump(&mut reader).await? {
                progress.doing(format!(
                    "backing up the metadata: part {} of {}, page {}",
                    done + 1,
                    listed.len() + 1,
                    page.number
                ));
                progress.check()?;
                let encoded = encode(&page);
                part.extend(
                    u32::try_from(encoded.len())
                        .expect("one page")
                        .to_le_bytes(),
                );
                part.extend_from_slice(&encoded);
                if part.len() >= PART_BYTES || group == ROOT_GROUP && page.rows.is_last {
                    let (cipher, part) = (Arc::clone(cipher), std::mem::take(&mut part));
                    let sealed = self
                        .env
                        .blocking("backup-seal", move || cipher.seal(&part))
                        .await;
                    let key = contents.next_key();
                    contents.add(&sealed);
                    self.store.put(&key, sealed.into()).await?;
                }
            }
        }
        (shards(client).await? == listed)
            .then_some(())
            .ok_or_else(splitting)
    }

    async fn metadata_manifest(&self, id: &str) -> Result<Manifest> {
        let file = match lineage(id) {
            Some(_) => {
                self.store
                    .get(&format!("{MANIFESTS}/{id}"), SMALL_FILE_BYTES_MAX)
                    .await?
            }
            None => None,
        };
        let absent = || format!("{} has no metadata backup {id:?}", self.location);
        let file = file.ok_or_else(|| BackupError::not_found(absent()))?;
        let (line, sum) = file.split_at(file.len().saturating_sub(65));
        let is_whole = sum == format!("{}\n", Hash::of(line)).as_bytes();
        let manifest = serde_json::from_slice::<Manifest>(line).ok();
        let is_own =
            |it: &Manifest| is_whole && it.contents.id == id && it.contents.version == VERSION;
        manifest
            .filter(is_own)
            .ok_or_else(|| damaged(id, "its manifest cannot be read"))
    }

    /// The backups of metadata, by cluster and then oldest first. If it `verifies`, all parts are read.
    ///
    /// # Errors
    /// The store fails, or there is no repository.
    pub fn list_metadata<'a>(
        &'a self,
        verifies: bool,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Vec<MetadataBackup>>> {
        Box::pin(async move {
            self.require().await?;
            let mut backups = Vec::new();
            for id in self.metadata_ids().await? {
                let mut manifest = self.metadata_manifest(&id).await;
                if let Some(found) = manifest.as_ref().ok().filter(|_| verifies) {
                    let read = self.verify_parts(&found.contents, progress).await;
                    manifest = read.and(manifest);
                }
                match manifest {
                    Ok(_) | Err(BackupError::Damaged(_)) => {
                        backups.push(MetadataBackup::new(&id, manifest.as_ref()))
                    }
                    // It has just been deleted.
                    Err(BackupError::Request(_)) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(backups)
        })
    }

    async fn metadata_ids(&self) -> Result<BTreeSet<String>> {
        let names = self
            .store
            .list(MANIFESTS)
            .await?
            .into_iter()
            .map(|file| file.name);
        Ok(names.filter(|name| lineage(name).is_some()).collect())
    }

    /// Reads every part of the backup `id`.
    pub(crate) async fn verify_metadata(&self, id: &str, progress: &Progress) -> Result<()> {
        let manifest = self.metadata_manifest(id).await?;
        self.verify_parts(&manifest.contents, progress).await
    }

    /// Fails if the backup `id` is gone or is known to be damaged, or lacks one of the few parts
    /// whose `turn` it is.
    pub(crate) async fn check_metadata(&self, id: &str, turn: usize) -> Result<()> {
        let contents = self.metadata_manifest(id).await?.contents;
        if self.store.exists(&damage_mark(id)).await? {
            return Err(damaged(id, "a check has found a part changed or missing"));
        }
        let samples = contents.parts.div_ceil(SAMPLE_FILES as u64).max(1);
        let mut sought = contents.without_parts();
        sought.parts = turn as u64 % samples * SAMPLE_FILES as u64;
        let end = (contents.parts).min(sought.parts.saturating_add(SAMPLE_FILES as u64));
        while sought.parts < end {
            if !self.store.exists(&sought.next_key()).await? {
                return self.verify_parts(&contents, &Progress::default()).await;
            }
            sought.parts += 1;
        }
        Ok(())
    }

    /// Reads every part, and records the verdict if the repository can be written.
    async fn verify_parts(&self, contents: &Contents, progress: &Progress) -> Result<()> {
        let read = self.read_parts(contents, None, progress).await;
        let mark = damage_mark(&contents.id);
        match &read {
            Err(BackupError::Damaged(_)) => drop(self.store.put(&mark, Bytes::new()).await),
            Ok(()) if self.store.exists(&mark).await? => drop(self.store.delete(&mark).await),
            _ => {}
        }
        read
    }

    /// Reads and checks every part. With `stage` it sends their pages for the recovery with that nonce.
    async fn read_parts(
        &self,
        contents: &Contents,
        stage: Option<(&AdminClient, &Cipher, u64)>,
        progress: &Progress,
    ) -> Result<()> {
        let (id, mut read) = (&contents.id, contents.without_parts());
        progress.doing(format!("reading {id}"));
        progress.begin(contents.stored_bytes);
        while read.parts < contents.parts {
            progress.check()?;
            let key = read.next_key();
            let Some(sealed) = self.store.get(&key, STORED_BYTES_MAX).await? else {
                self.require().await?;
                return Err(damaged(id, &format!("{key} is missing")));
            };
            read.add(&sealed);
            if let Some((client, cipher, nonce)) = stage {
                let pages = cipher.open(&sealed).and_then(|part| pages_of(&part));
                for page in
                    pages.ok_or_else(|| damaged(id, &format!("{key} cannot be decrypted")))?
                {
                    client.stage_dump(nonce, page).await?;
                }
            }
            progress.advance(sealed.len() as u64);
        }
        (read.chain == contents.chain)
            .then_some(())
            .ok_or_else(|| damaged(id, "a part was changed"))
    }

    /// Sends the backup `id`, or the newest, to a node in recovery mode, for the run with this `nonce`.
    ///
    /// # Errors
    /// It is damaged, or of another cluster; the node lacks its master key; or the store fails.
    pub fn stage_metadata<'a>(
        &'a self,
        client: &'a AdminClient,
        (id, nonce): (Option<&'a str>, u64),
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<MetadataBackup>> {
        Box::pin(async move {
            self.require().await?;
            let ids = self.metadata_ids().await?;
            let id = match (id, ids.first().zip(ids.last())) {
                (Some(id), _) => id,
                (None, Some((first, last))) if lineage(first) == lineage(last) => last,
                (None, Some(_)) => {
                    let text = "several clusters have metadata backups here: name one by its id";
                    return Err(BackupError::invalid(text));
                }
                (None, None) => {
                    let text = format!("{} has no backup of metadata", self.location);
                    return Err(BackupError::not_found(text));
                }
            };
            let manifest = self.metadata_manifest(id).await?;
            let Manifest {
                contents,
                encryption,
                ..
            } = &manifest;
            let wrapped = WrappedBackupKey {
                master: encryption.master_key.clone(),
                wrapped: unhex(&encryption.wrapped_key).unwrap_or_default(),
            };
            let key = client.open_backup_key(id, wrapped.clone()).await?;
            let cipher = Cipher::new(&key, wrapped);
            if !cipher.verifies(&contents.signed(), encryption) {
                return Err(damaged(
                    id,
                    "its manifest was changed by somebody without its key",
                ));
            }
            self.read_parts(contents, Some((client, &cipher, nonce)), progress)
                .await?;
            Ok(MetadataBackup {
                is_of_admin: key.0.ends_with(&METADATA_KEY_SUFFIX),
                ..MetadataBackup::new(id, Ok(&manifest))
            })
        })
    }

    /// Deletes those of the metadata backups of `newest`'s cluster that `rule` does not keep. Returns their ids.
    ///
    /// # Errors
    /// The rule keeps nothing, or the store fails.
    pub fn expire_metadata<'a>(
        &'a self,
        newest: &'a MetadataBackup,
        rule: &'a ExpiryRule,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let rule = ExpiryRule {
                cluster: newest.cluster.clone(),
                ..rule.clone()
            };
            let expiry = self.expire_metadata_in(Scope::Request, Some(&newest.id), &rule, progress);
            Ok(expiry.await?.deleted)
        })
    }

    /// Deletes those of the metadata backups of `rule`'s cluster that it does not keep.
    ///
    /// # Errors
    /// The rule names no cluster or keeps nothing, the newest backup is damaged, or the store fails.
    pub fn expire_cluster_metadata<'a>(
        &'a self,
        rule: &'a ExpiryRule,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Removal>> {
        self.expire_metadata_in(Scope::Request, None, rule, progress)
    }

    /// The backup `newest` counts as the newest, whatever the clocks said.
    pub(crate) fn expire_metadata_in<'a>(
        &'a self,
        scope: Scope,
        newest: Option<&'a str>,
        rule: &'a ExpiryRule,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Removal>> {
        Box::pin(async move {
            rule.check()?;
            let unnamed = || BackupError::invalid("name the cluster whose metadata backups expire");
            let digits = &lineage_of_cluster(rule.cluster.as_deref().ok_or_else(unnamed)?);
            self.require().await?;
            let plan = self.plan_metadata_expiry(scope, newest, rule, progress);
            if rule.dry_run {
                return plan.await;
            }
            let mode = Mode::Backup(format!("{digits}/metadata"));
            let lock = &self.lock(mode, "an expiry of metadata", progress).await?;
            let work = async move {
                let removal = plan.await?;
                for id in &removal.deleted {
                    self.store.delete(&format!("{MANIFESTS}/{id}")).await?;
                }
                self.remove_stray_parts(digits).await.map(|()| removal)
            };
            lock.during(Box::pin(work)).await
        })
    }

    /// The backups that are to go. Before any does, the newest is read, since it may be the only one left.
    async fn plan_metadata_expiry(
        &self,
        scope: Scope,
        newest: Option<&str>,
        rule: &ExpiryRule,
        progress: &Progress,
    ) -> Result<Removal> {
        let mut backups = self.list_metadata(false, progress).await?;
        backups
            .retain(|it| it.cluster == rule.cluster && scope.counts(rule, it.made_by.as_deref()));
        backups.sort_by_key(|it| std::cmp::Reverse((Some(it.id.as_str()) == newest, it.taken)));
        let candidates = Vec::from_iter(backups.iter().map(MetadataBackup::candidate));
        let (order, now) = (Vec::from_iter(0..backups.len()), self.env.cluster_time());
        let verdicts = rule.reasons(&candidates, &[&order], now.earliest.0);
        let mut removal = Removal {
            dry_run: rule.dry_run,
            ..Removal::default()
        };
        for (backup, reasons) in backups.iter().zip(verdicts) {
            let id = backup.id.clone();
            if reasons.is_empty() {
                removal.deleted.push(id);
                removal.freed_bytes += backup.stored_bytes.filter(|_| !rule.dry_run).unwrap_or(0);
            } else if rule.dry_run {
                removal
                    .kept
                    .push(hedgerow_admin::KeptBackup { id, reasons });
            }
        }
        if !removal.deleted.is_empty() {
            let survivor = self.metadata_manifest(&backups[0].id).await?;
            self.verify_parts(&survivor.contents, progress).await?;
        }
        Ok(removal)
    }

    /// Deletes a cluster's parts that have no manifest. Needs that cluster's lock.
    async fn remove_stray_parts(&self, digits: &str) -> Result<()> {
        let ids = self.metadata_ids().await?;
        for file in self.store.list(PARTS).await? {
            let id = file.name.split('.').next().unwrap_or_default();
            if lineage(id) == Some(digits) && !ids.contains(id) {
                self.store.delete(&format!("{PARTS}/{}", file.name)).await?;
            }
        }
        Ok(())
    }
}
