//! [`Repository`]: its marker, its objects, and the marks on objects that were found damaged.
//!
//! Invariant: an object's contents are returned only if they match its name.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use hedgerow_admin::BackupTarget;
use hedgerow_env::{BoxFuture, Env};
use hedgerow_protocol::BackupTargetRecord;
use serde::{Deserialize, Serialize};

use crate::cipher::plain_length;
use crate::keys::MaybeCipher;
use crate::manifest::{Entry, FORMAT_VERSION, LEAF_BYTES, Manifest, decode_page};
use crate::object::{self, CHUNK_BYTES, Contents, Hash, STORED_BYTES_MAX, is_hex};
use crate::store::{self, Store};
use crate::target::Place;
use crate::{BackupError, Result, Target};

pub(crate) const MARKER: &str = "hedgerow-backup.json";
pub(crate) const GONE: &str = "is gone: is its file system still mounted?";
/// Also bounds a lock, and leaves room for an S3 error in place of either.
pub(crate) const SMALL_FILE_BYTES_MAX: usize = 64 << 10;
/// The folder of the marks.
pub(crate) const DAMAGED: &str = "damaged";
/// No more marks are written. A backup that finds this many trusts no stored chunk.
pub(crate) const MARKS_MAX: usize = 100_000;

/// The objects that were found damaged, and have not been stored again since.
pub(crate) type Marks = BTreeSet<Hash>;

#[derive(Serialize, Deserialize)]
struct Marker {
    version: u32,
    /// 16 hexadecimal digits, which name the repository in holds and snapshots.
    id: String,
}

/// The backups at one target. Any number of processes may use it at once.
#[derive(Clone)]
pub struct Repository {
    pub(crate) env: Env,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) location: String,
    pub(crate) is_directory: bool,
    /// Other processes may use it, so a lock names its own.
    pub(crate) is_shared: bool,
    /// How the id of a repository that is created here begins. So a hold tells where its backup went.
    pub(crate) location_digits: String,
    /// It is known to exist, so its absence means a missing mount.
    is_expected: bool,
}

impl Repository {
    /// The repository at `target`. Nothing is read yet; the first backup creates it.
    #[must_use]
    pub fn new(env: Env, target: &Target) -> Self {
        let place = match &target.0 {
            Place::Directory(path) => path.components().collect::<PathBuf>().display().to_string(),
            Place::Bucket(bucket) => format!("{bucket} {}", bucket.endpoint.address()),
        };
        Self {
            location_digits: hex::encode(&Hash::of(place.as_bytes()).0[..4]),
            store: store::open(&env, target),
            location: target.to_string(),
            is_directory: matches!(target.0, Place::Directory(_)),
            is_expected: false,
            is_shared: true,
            env,
        }
    }

    /// An empty repository that ends with this value. It reaches the world only through `env`, so it
    /// runs in the simulator.
    #[must_use]
    pub fn in_memory(env: Env, name: &str) -> Self {
        Self {
            location_digits: hex::encode(&Hash::of(name.as_bytes()).0[..4]),
            store: Arc::new(store::Memory::default()),
            location: format!("memory:{name}"),
            is_directory: false,
            is_shared: false,
            is_expected: false,
            env,
        }
    }

    /// The repository of a named target.
    ///
    /// # Errors
    /// As [`Target::new`].
    pub fn of_record(env: Env, record: BackupTargetRecord) -> Result<Self> {
        let is_expected = BackupTarget::expects_repository(&record);
        Ok(Self::new(env, &Target::new(&record.url, record.s3)?).expected(is_expected))
    }

    /// If it `is_expected`, only a full backup of a disk may create it.
    #[must_use]
    pub fn expected(mut self, is_expected: bool) -> Self {
        self.is_expected |= is_expected;
        self
    }

    /// Call it when no repository was found, before one is created.
    pub(crate) fn refuse_if_expected(&self) -> Result<()> {
        match self.is_expected {
            true => Err(BackupError::not_found(format!(
                "{} had a repository, and has none now. Mount its file system, or begin a new one \
                 with `hedgerow backup create --full`",
                self.location
            ))),
            false => Ok(()),
        }
    }

    /// The error for a repository that was here, and is not now.
    #[must_use]
    pub fn missing(&self) -> BackupError {
        BackupError::Store(format!("the repository {} {GONE}", self.location))
    }

    /// Its directory or its URL.
    #[must_use]
    pub fn location(&self) -> &str {
        &self.location
    }

    /// Its id; `None` if no backup was ever begun here.
    pub(crate) async fn id(&self) -> Result<Option<String>> {
        let at = &self.location;
        let damaged = |cause| {
            BackupError::Damaged(format!(
                "{at}/{MARKER} {cause}; docs/format/backup.md says how to write it again"
            ))
        };
        // In this order, because the marker is written before any backup.
        let has_backups = !self.store.list(crate::catalog::BACKUPS).await?.is_empty();
        let Some(file) = self.store.get(MARKER, SMALL_FILE_BYTES_MAX).await? else {
            return match has_backups {
                true => Err(damaged("is missing")),
                false => Ok(None),
            };
        };
        match serde_json::from_slice(&file) {
            Ok(Marker { version, .. }) if version != FORMAT_VERSION => {
                Err(BackupError::invalid(format!(
                    "{at} has format version {version}, and this release knows {FORMAT_VERSION}"
                )))
            }
            Ok(Marker { id, .. }) if id.len() == 16 && is_hex(&id) => Ok(Some(id)),
            _ => Err(damaged("cannot be read")),
        }
    }

    /// Whether a backup was ever begun here.
    ///
    /// # Errors
    /// The store fails, or the repository's marker is damaged or of a later version.
    pub async fn exists(&self) -> Result<bool> {
        self.exists_boxed().await
    }

    #[inline(never)]
    fn exists_boxed(&self) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async move { Ok(self.id().await?.is_some()) })
    }

    /// Its id, which is the same wherever the same repository is reached. If it `creates`, a target
    /// without a repository gets an empty one.
    ///
    /// # Errors
    /// As [`Repository::exists`].
    pub async fn identify(&self, creates: bool) -> Result<Option<String>> {
        match self.id().await? {
            None if creates => Ok(Some(
                Box::pin(self.new_id(&crate::Progress::default())).await?,
            )),
            id => Ok(id),
        }
    }

    /// Makes the target cease to be a repository, unless a backup was ever begun there.
    ///
    /// # Errors
    /// The store fails.
    pub async fn discard_if_empty(&self) -> Result<()> {
        match self.store.list(crate::catalog::BACKUPS).await?.is_empty() {
            true => self.store.delete(MARKER).await,
            false => Ok(()),
        }
    }

    pub(crate) async fn require(&self) -> Result<()> {
        let absent = || format!("{} is not a backup repository", self.location);
        let id = self.id().await?;
        id.map(drop).ok_or_else(|| BackupError::not_found(absent()))
    }

    /// Needs the exclusive lock.
    pub(crate) async fn initialize(&self) -> Result<String> {
        if let Some(id) = self.id().await? {
            return Ok(id);
        }
        let random = self.env.random("repository-id").bits() >> 32;
        let id = format!("{}{random:08x}", self.location_digits);
        let version = FORMAT_VERSION;
        let marker = Marker { version, id };
        let line = serde_json::to_string(&marker).expect("it has only string keys") + "\n";
        self.store.put(MARKER, line.into()).await?;
        Ok(marker.id)
    }

    async fn object(&self, kind: &str, entry: &Entry) -> Result<Vec<u8>> {
        let hash = entry.sha256;
        let unpacked = match self.store.get(&hash.key(), STORED_BYTES_MAX).await? {
            Some(stored) => {
                let unpack = move || object::unpack(&stored, hash);
                self.env.blocking("backup-unpack", unpack).await
            }
            None if self.store.exists(MARKER).await? => Err("is missing"),
            None => return Err(BackupError::Store(format!("{} {GONE}", self.location))),
        };
        unpacked.map_err(|cause| damage(kind, entry, cause))
    }

    /// A chunk of the backup `manifest`; still sealed, if that is encrypted.
    pub(crate) async fn chunk(&self, chunk: &Entry, manifest: &Manifest) -> Result<Bytes> {
        let data = self.object("chunk", chunk).await?;
        let expected = (manifest.size_bytes.saturating_sub(chunk.offset)).min(CHUNK_BYTES);
        let length = match manifest.encryption {
            Some(_) => plain_length(&data),
            None => Some(data.len() as u64),
        };
        match length == Some(expected) && chunk.bytes == expected {
            true => Ok(data.into()),
            false => Err(damage("chunk", chunk, "has the wrong length")),
        }
    }

    /// The same without its seal. A damaged chunk is marked.
    pub(crate) async fn plaintext(
        &self,
        chunk: &Entry,
        manifest: &Manifest,
        cipher: &MaybeCipher,
    ) -> Result<Bytes> {
        let data = self
            .marking(chunk, self.chunk(chunk, manifest).await)
            .await?;
        let Some(cipher) = cipher.clone() else {
            return Ok(data);
        };
        let opened = self.env.blocking("backup-open", move || cipher.open(&data));
        let wrong = || damage("chunk", chunk, "cannot be decrypted");
        Ok(opened.await.ok_or_else(wrong)?.into())
    }

    /// The entries of a page that covers `span` bytes of the disk.
    pub(crate) async fn page(&self, page: &Entry, span: u64) -> Result<Vec<Entry>> {
        let kind = if span == LEAF_BYTES { "leaf" } else { "index" };
        let kind = format!("{kind} page");
        let contents = self.object(&kind, page).await?;
        decode_page(&contents, page, span).ok_or_else(|| damage(&kind, page, "is malformed"))
    }

    /// Stores an object, and then removes its mark. Returns the bytes that were sent.
    pub(crate) async fn put(
        &self,
        hash: Hash,
        (contents, kind): (Bytes, Contents),
        marks: &Marks,
    ) -> Result<u64> {
        let pack = move || object::pack(&contents, kind);
        let stored = self.env.blocking("backup-pack", pack).await;
        let length = stored.len() as u64;
        self.store.put(&hash.key(), stored.into()).await?;
        if marks.contains(&hash) {
            self.unmark(hash).await?;
        }
        Ok(length)
    }

    pub(crate) async fn marks(&self) -> Result<Marks> {
        let files = self.store.list(DAMAGED).await?.into_iter();
        Ok(files.filter_map(|file| Hash::parse(&file.name)).collect())
    }

    pub(crate) async fn mark(&self, hash: Hash) -> Result<()> {
        let key = format!("{DAMAGED}/{hash}");
        self.store.put(&key, Bytes::new()).await
    }

    pub(crate) async fn unmark(&self, hash: Hash) -> Result<()> {
        self.store.delete(&format!("{DAMAGED}/{hash}")).await
    }

    /// Passes on the result of reading `entry`, and marks it if it is damaged.
    pub(crate) async fn marking<T>(&self, entry: &Entry, result: Result<T>) -> Result<T> {
        if matches!(result, Err(BackupError::Damaged(_))) {
            // The damage is the news, also in a repository that cannot be written.
            self.mark(entry.sha256).await.ok();
        }
        result
    }
}

pub(crate) fn damage(kind: &str, entry: &Entry, cause: &str) -> BackupError {
    let (key, offset) = (entry.sha256.key(), entry.offset);
    BackupError::Damaged(format!("the {kind} at offset {offset} ({key}) {cause}"))
}
