//! The backups of a repository, and what is known of their state without reading their chunks.
//!
//! Invariant: a backup whose manifest is unreadable or missing is listed as damaged.

use std::collections::btree_map::Entry::Vacant;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_env::{BoxFuture, Scheme, WallTime};
use hedgerow_protocol::Policy;
use serde::Serialize;
use utoipa::ToSchema;

use crate::manifest::{
    Entry, INDEX_BYTES, LEAF_BYTES, MANIFEST_BYTES_MAX, Manifest, id_parts, total_bytes,
};
use crate::repository::{Marks, damage};
use crate::{BackupError, IN_FLIGHT, Repository, Result};

/// The folder of the manifests.
pub(crate) const BACKUPS: &str = "backups";
/// The folder with an empty file for each manifest, which shows when one is lost.
pub(crate) const COMPLETED: &str = "completed";
/// The folder of the checkpoints.
pub(crate) const UNFINISHED: &str = "unfinished";

/// What is known of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    /// It was finished, and no damage is known. Only `verify` reads its data.
    Complete,
    /// It is running, or was interrupted and can be resumed.
    Unfinished,
    /// It has damaged files, or zeros for lost data. Only a restore that skips damage takes it.
    Damaged,
}

/// A copy of one snapshot. What only its manifest says is `None` if that is unreadable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Backup {
    /// Its id: the disk's name, the snapshot's time, and 12 hexadecimal digits.
    pub id: String,
    /// What is known of it.
    pub state: BackupState,
    /// Why it is damaged.
    pub problem: Option<String>,
    /// The name of its disk.
    pub disk: String,
    /// The id of its disk.
    pub disk_id: Option<u64>,
    /// The id of its disk's cluster.
    pub cluster: Option<String>,
    /// The name of its snapshot.
    pub snapshot: Option<String>,
    /// When the snapshot was taken (RFC 3339).
    pub taken_at: Option<String>,
    /// When it was finished (RFC 3339).
    pub finished_at: Option<String>,
    /// The size of the disk.
    pub size_bytes: Option<u64>,
    /// The bytes of its chunks before compression, shared ones included.
    pub data_bytes: Option<u64>,
    /// The backup that an incremental one was compared with. It restores without that one.
    pub base: Option<String>,
    /// The policy of its disk.
    #[schema(value_type = Option<hedgerow_admin::schema::Policy>)]
    pub policy: Option<Policy>,
    /// The erasure scheme of its disk, if it had one that this release knows.
    #[schema(value_type = Option<hedgerow_admin::schema::ErasureScheme>)]
    pub erasure: Option<Scheme>,
    /// Whether its disk is a bucket.
    pub bucket: bool,
    /// Whether its disk is a share.
    pub share: bool,
    /// The master key that a restore needs; `null` if neither it nor any of its objects is under one.
    pub master_key: Option<String>,
    /// Bytes that the cluster had lost when it was made. They may read as zeros.
    pub lost_bytes: u64,
    /// `manual`, or the `mark` of the schedule that made it; `null` if 1.0.0 or an earlier release did.
    pub made_by: Option<String>,
}

/// A backup as the repository has it.
#[derive(Debug, Clone)]
pub(crate) struct Item {
    pub(crate) id: String,
    pub(crate) is_finished: bool,
    /// `None` if it is unreadable.
    pub(crate) manifest: Option<Manifest>,
    pub(crate) problem: Option<String>,
}

impl Item {
    pub(crate) fn of(manifest: Manifest) -> Self {
        Self {
            id: manifest.id.clone(),
            is_finished: manifest.unfinished.is_none(),
            manifest: Some(manifest),
            problem: None,
        }
    }

    pub(crate) fn disk_name(&self) -> &str {
        id_parts(&self.id).map_or("", |(disk, _)| disk)
    }

    /// Its manifest, if it is finished and no damage is known.
    pub(crate) fn good(&self) -> Option<&Manifest> {
        (self.manifest.as_ref()).filter(|_| self.is_finished && self.problem.is_none())
    }

    /// Its damage, or else its [`Manifest::gap`]. Without either it restores its whole disk.
    pub(crate) fn flaw(&self) -> Option<String> {
        (self.problem.clone()).or_else(|| self.good()?.gap())
    }

    pub(crate) fn report(&self) -> Backup {
        let problem = self.flaw();
        let manifest = self.manifest.as_ref();
        let finished = manifest.filter(|_| self.is_finished);
        Backup {
            id: self.id.clone(),
            state: match (self.is_finished, &problem) {
                (false, _) => BackupState::Unfinished,
                (true, Some(_)) => BackupState::Damaged,
                (true, None) => BackupState::Complete,
            },
            problem,
            disk: self.disk_name().to_owned(),
            disk_id: manifest.map(|known| known.disk.id),
            cluster: manifest.map(|known| known.disk.cluster.clone()),
            snapshot: manifest.map(|known| known.snapshot.name.clone()),
            taken_at: manifest.map(|known| WallTime(known.snapshot.created_ms).to_string()),
            finished_at: finished.map(|known| WallTime(known.written_ms).to_string()),
            size_bytes: manifest.map(Manifest::disk_bytes),
            data_bytes: finished.map(|known| total_bytes(&known.pages)),
            base: manifest.and_then(|known| known.base.clone()),
            policy: manifest.map(|known| known.disk.policy.clone()),
            erasure: manifest.and_then(|known| known.disk.erasure.as_ref()?.parse().ok()),
            lost_bytes: manifest.and_then(|known| known.lost_bytes).unwrap_or(0),
            made_by: manifest.and_then(|known| known.made_by.clone()),
            bucket: manifest.is_some_and(|known| known.bucket.is_some()),
            share: manifest.is_some_and(|known| known.share.is_some()),
            master_key: manifest
                .and_then(|known| known.wrapped_key().or_else(|| known.wrapped_bucket_key()))
                .map(|key| key.master),
        }
    }
}

/// For each page that was searched, the first damage that it leads to.
type Searched = BTreeMap<Entry, Option<String>>;

fn marked(kind: &str, entry: &Entry, marks: &Marks) -> Option<String> {
    let problem = || damage(kind, entry, "was found damaged").to_string();
    marks.contains(&entry.sha256).then(problem)
}

impl Repository {
    /// The backups, or those of the disks of one name, by name and then oldest first.
    ///
    /// # Errors
    /// The store fails, or there is no repository.
    pub async fn list(&self, disk: Option<&str>) -> Result<Vec<Backup>> {
        self.list_boxed(disk).await
    }

    #[inline(never)]
    fn list_boxed<'a>(&'a self, disk: Option<&'a str>) -> BoxFuture<'a, Result<Vec<Backup>>> {
        Box::pin(async move {
            self.require().await?;
            let mut items = self.catalog(disk).await?;
            self.apply_marks(&mut items, &self.marks().await?).await?;
            let finished = items.iter().filter(|item| item.is_finished);
            let finished: BTreeSet<&String> = finished.map(|item| &item.id).collect();
            let shown =
                (items.iter()).filter(|item| item.is_finished || !finished.contains(&item.id));
            Ok(shown.map(Item::report).collect())
        })
    }

    /// Manifests and checkpoints, in the order of [`Repository::list`].
    pub(crate) async fn catalog(&self, disk: Option<&str>) -> Result<Vec<Item>> {
        let mut ids = BTreeSet::new();
        // In the order of writing, so that a backup which finishes meanwhile is seen.
        for folder in [UNFINISHED, BACKUPS, COMPLETED] {
            for file in self.store.list(folder).await? {
                let name = id_parts(&file.name).map(|(name, _)| name);
                if name.is_some() && (disk.is_none() || name == disk) {
                    ids.insert((file.name, folder != UNFINISHED));
                }
            }
        }
        let reads = stream::iter(ids).map(|(id, is_finished)| self.item(id, is_finished));
        let items: Vec<Option<Item>> = reads.buffered(IN_FLIGHT).boxed().try_collect().await?;
        let mut items: Vec<Item> = items.into_iter().flatten().collect();
        items.sort_by_cached_key(|item| {
            let parts = id_parts(&item.id).map(|(disk, time)| (disk.to_owned(), time.to_owned()));
            let known = item.manifest.as_ref();
            (parts, known.map_or(u64::MAX, |known| known.snapshot.id))
        });
        Ok(items)
    }

    /// The readable items of the disk with this identity, under `name` or under any name.
    pub(crate) async fn catalog_of(
        &self,
        cluster: &str,
        id: u64,
        name: Option<&str>,
    ) -> Result<Vec<Item>> {
        let mut items = self.catalog(name).await?;
        let is_ours = |known: &Manifest| known.disk.cluster == cluster && known.disk.id == id;
        items.retain(|item| item.manifest.as_ref().is_some_and(is_ours));
        Ok(items)
    }

    /// `None` if there is no such backup, or it was deleted meanwhile.
    pub(crate) async fn item(&self, id: String, is_finished: bool) -> Result<Option<Item>> {
        let folder = if is_finished { BACKUPS } else { UNFINISHED };
        let key = format!("{folder}/{id}");
        let decoded = match self.store.get(&key, MANIFEST_BYTES_MAX).await? {
            Some(file) => Manifest::decode(&file, &id),
            None if is_finished && self.store.exists(&format!("{COMPLETED}/{id}")).await? => {
                Err("its manifest is missing".into())
            }
            None => return Ok(None),
        };
        let problem = match decoded {
            Ok(manifest) if manifest.unfinished.is_none() == is_finished => {
                return Ok(Some(Item::of(manifest)));
            }
            Ok(_) => "its manifest and its checkpoint were exchanged".into(),
            Err(problem) => problem,
        };
        Ok(Some(Item {
            id,
            is_finished,
            manifest: None,
            problem: Some(problem),
        }))
    }

    pub(crate) fn no_such_backup(&self, id: &str) -> BackupError {
        let id: String = id.chars().take(200).collect();
        BackupError::not_found(format!(
            "{} has no backup {id:?}; `hedgerow backup list` shows those that it has",
            self.location
        ))
    }

    /// Sets the problem of each item that needs a marked object. Without marks it reads nothing.
    pub(crate) async fn apply_marks(&self, items: &mut [Item], marks: &Marks) -> Result<()> {
        let mut searched = Searched::new();
        for item in items {
            if let Some(manifest) = item.manifest.as_ref().filter(|_| !marks.is_empty()) {
                item.problem = self.first_marked(manifest, marks, &mut searched).await?;
            }
        }
        Ok(())
    }

    async fn first_marked(
        &self,
        manifest: &Manifest,
        marks: &Marks,
        searched: &mut Searched,
    ) -> Result<Option<String>> {
        let (leaves, chunks) = manifest.open_entries();
        let mut leaves = leaves.to_vec();
        for index in &manifest.pages {
            if let Some(problem) = marked("index page", index, marks) {
                return Ok(Some(problem));
            }
            match self.page(index, INDEX_BYTES).await {
                Err(BackupError::Damaged(problem)) => return Ok(Some(problem)),
                entries => leaves.extend(entries?),
            }
        }
        for leaf in leaves {
            if let Vacant(place) = searched.entry(leaf) {
                let problem = match self.page(&leaf, LEAF_BYTES).await {
                    Err(BackupError::Damaged(problem)) => Some(problem),
                    chunks => (chunks?.iter()).find_map(|chunk| marked("chunk", chunk, marks)),
                };
                place.insert(problem.or_else(|| marked("leaf page", &leaf, marks)));
            }
            if searched[&leaf].is_some() {
                return Ok(searched[&leaf].clone());
            }
        }
        Ok((chunks.iter()).find_map(|chunk| marked("chunk", chunk, marks)))
    }
}
