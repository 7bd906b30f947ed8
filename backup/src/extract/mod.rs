//! Copies files or objects out of a backup into a new local folder.
//!
//! Invariants: a file in the folder is complete and checked, unless damage is skipped; every entry
//! that is left out, renamed or has zeros for damage is reported.
//! Does not: need a cluster, except to unwrap a key.

mod folder;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BoxFuture, Env, Secret, WallTime};
use hedgerow_namespace::saved::{
    BucketWalk, SavedContents, SavedEntry, SavedFile, SavedRun, ShareWalk,
};
use hedgerow_namespace::sse::SavedDecryptor;
use serde::Serialize;
use tokio::sync::OnceCell;

use self::folder::{Attributes, Folder};
use crate::bucket::Inventory;
use crate::image::{Image, ImageRequest};
use crate::object::{CHUNK_BYTES, is_zero};
use crate::{Backup, BackupError, IN_FLIGHT, Progress, Repository, Result};

/// So many entries are sorted by address, so that small files which share a chunk fetch it once.
const BATCH_ENTRIES: usize = 100_000;

/// A file, folder or object in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ListedEntry {
    /// Its path or key. Bytes that are not UTF-8 are shown as U+FFFD.
    pub path: String,
    /// `file`, `folder`, `link` or `other`.
    pub kind: &'static str,
    /// Of a file.
    pub size_bytes: Option<u64>,
    /// When its contents last changed (RFC 3339); `null` before 1970.
    pub modified_at: Option<String>,
}

/// What an extraction did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Extraction {
    /// The backup.
    pub backup: Backup,
    /// The files and links that were written.
    pub files: u64,
    /// The sum of their sizes.
    pub bytes: u64,
    /// What has data, and was not written.
    pub left: Vec<LeftEntry>,
    /// Names that were changed, special files, and damage that was skipped.
    pub warnings: Vec<String>,
    #[serde(skip)]
    zeroed: BTreeSet<String>,
}

/// A file or an object that was not extracted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LeftEntry {
    /// Its path or key.
    pub path: String,
    /// Why.
    pub reason: String,
}

enum Walk<'a> {
    Share(ShareWalk<'a, Inventory<'a>>),
    Bucket(BucketWalk<'a, Inventory<'a>>),
}

impl<'a> Walk<'a> {
    async fn new(image: &Image, rows: &'a Inventory<'a>, path: &[u8]) -> Result<Self> {
        let (manifest, text) = (&image.manifest, String::from_utf8_lossy(path));
        let (walk, what) = match &manifest.bucket {
            Some(bucket) => {
                let saved = (bucket.partitions, WallTime(manifest.snapshot.created_ms));
                let walk = BucketWalk::new(rows, saved, &text).await?;
                (walk.map(Self::Bucket), "object or prefix")
            }
            None => (ShareWalk::new(rows, path).await?.map(Self::Share), "file"),
        };
        let id = &manifest.id;
        walk.ok_or_else(|| BackupError::not_found(format!("{id} has no {what} {text:?}")))
    }

    async fn next(&mut self) -> Result<Option<SavedEntry>> {
        match self {
            Self::Share(walk) => walk.next().await,
            Self::Bucket(walk) => walk.next().await,
        }
    }
}

fn shown(path: &[Bytes]) -> String {
    String::from_utf8_lossy(&path.join(&b'/')).into_owned()
}

impl ListedEntry {
    fn of(entry: &SavedEntry) -> Self {
        let (kind, size_bytes) = match &entry.contents {
            SavedContents::File(file) => ("file", Some(file.size)),
            SavedContents::Folder => ("folder", None),
            SavedContents::Link(_) => ("link", None),
            SavedContents::Special | SavedContents::Unreadable(_) => ("other", None),
        };
        let seconds = u64::try_from(entry.modified.seconds).ok();
        Self {
            path: shown(&entry.path),
            kind,
            size_bytes,
            modified_at: seconds.map(|it| WallTime(it.saturating_mul(1000)).to_string()),
        }
    }
}

impl Repository {
    /// Passes each entry at or below `path` in a bucket's or a share's backup to `found`.
    ///
    /// # Errors
    /// There is no such backup or path, the backup is of a block disk, its names are damaged, its
    /// key cannot be unwrapped, or the store fails.
    pub fn list_entries<'a>(
        &'a self,
        (request, path): (&'a ImageRequest, &'a [u8]),
        progress: &'a Progress,
        found: &'a mut (dyn FnMut(ListedEntry) + Send),
    ) -> BoxFuture<'a, Result<()>> {
        let work = async move {
            let image = self.open_names(request).await?;
            let inventory = Inventory::open(&image).await?;
            let mut walk = Walk::new(&image, &inventory, path).await?;
            while let Some(entry) = walk.next().await? {
                progress.check()?;
                found(ListedEntry::of(&entry));
            }
            Ok(())
        };
        Box::pin(self.reading("a listing of names", progress, Box::pin(work)))
    }

    /// Copies the file, folder, object or prefix `path` into the new folder `into`, under its whole
    /// path. It goes on after a file whose data is damaged, and lists that in the result.
    ///
    /// # Errors
    /// As [`Repository::list_entries`]; or `into` exists, or its file system is full.
    pub fn extract<'a>(
        &'a self,
        (request, path): (&'a ImageRequest, &'a [u8]),
        into: &'a Path,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Extraction>> {
        let work = async move {
            progress.doing("reading the names");
            let image = self.open_names(request).await?;
            let inventory = Inventory::open(&image).await?;
            let walk = Walk::new(&image, &inventory, path).await?;
            let root = into.to_owned();
            let folder = self.env.blocking("backup-extract", || Folder::create(root));
            let folder = folder.await.map_err(|error| {
                let into = into.display();
                BackupError::invalid(format!("cannot create the new folder {into}: {error}"))
            })?;
            let extractor = Extractor {
                env: &self.env,
                request,
                image: &image,
                progress,
                root: into.to_owned(),
                folder: Arc::new(Mutex::new(folder)),
                bucket_key: OnceCell::new(),
            };
            extractor.run(walk).await
        };
        Box::pin(self.reading("an extraction", progress, Box::pin(work)))
    }

    async fn open_names(&self, request: &ImageRequest) -> Result<Image> {
        let image = self.open_image(request).await?;
        match image.manifest.has_inventory() {
            true => Ok(image),
            false => Err(BackupError::invalid(format!(
                "{} is of a block disk: `hedgerow backup serve` lets a host read its files",
                image.manifest.id
            ))),
        }
    }
}

/// Why one entry was not written.
enum Failure {
    /// The next may succeed.
    Left(String),
    Stop(BackupError),
}

impl From<BackupError> for Failure {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Damaged(problem) => Self::Left(problem),
            other => Self::Stop(other),
        }
    }
}

/// The bytes of an entry that was written, and the damage that reads as zeros in it.
type Written = std::result::Result<(u64, Option<String>), Failure>;

struct Extractor<'a> {
    env: &'a Env,
    request: &'a ImageRequest,
    image: &'a Image,
    progress: &'a Progress,
    root: PathBuf,
    folder: Arc<Mutex<Folder>>,
    bucket_key: OnceCell<std::result::Result<Secret, String>>,
}

impl Extractor<'_> {
    async fn run(&self, mut walk: Walk<'_>) -> Result<Extraction> {
        let backup = self.image.backup().clone();
        let mut result = Extraction {
            warnings: Vec::from_iter(backup.problem.clone()),
            backup,
            files: 0,
            bytes: 0,
            left: Vec::new(),
            zeroed: BTreeSet::new(),
        };
        let (mut linked, mut is_over) = (BTreeMap::new(), false);
        while !is_over {
            let (mut first, mut further) = (Vec::new(), Vec::new());
            while !is_over && first.len() + further.len() < BATCH_ENTRIES {
                self.progress.check()?;
                match walk.next().await? {
                    Some(entry) => match entry.inode.as_ref().and_then(|it| it.linked_as) {
                        Some(inode) if linked.contains_key(&inode) => {
                            further.push((entry.path, inode))
                        }
                        inode => {
                            linked.extend(inode.map(|inode| (inode, shown(&entry.path))));
                            first.push(entry);
                        }
                    },
                    None => is_over = true,
                }
            }
            self.write_batch(first, &mut result).await?;
            for (path, inode) in further {
                let name = shown(&path);
                let added = self.in_folder(move |folder| folder.add_name(&path, inode));
                let zeros = result
                    .zeroed
                    .get(&linked[&inode])
                    .map(|it| format!("as {it:?}"));
                result.add(name, added.await.map(|()| (0, zeros)))?;
            }
        }
        let finished = self.in_folder(Folder::finish).await;
        if let Err(failure) = finished {
            result.add(".".into(), Err(failure))?;
        }
        let folder = self.folder.lock().expect("no panic under this lock");
        let renamed = folder.renamed.iter().map(|(path, place)| {
            format!(
                "{:?} is saved as {:?}",
                if path == &[""] {
                    "/".into()
                } else {
                    shown(path)
                },
                place.to_string_lossy()
            )
        });
        result
            .warnings
            .extend(renamed.chain(folder.warning.clone()));
        Ok(result)
    }

    async fn write_batch(&self, entries: Vec<SavedEntry>, result: &mut Extraction) -> Result<()> {
        let (mut files, mut parents) = (Vec::new(), BTreeSet::new());
        for SavedEntry {
            path,
            contents,
            modified,
            inode,
        } in entries
        {
            let (name, attributes) = (shown(&path), (modified, inode));
            match contents {
                SavedContents::File(file) => {
                    parents.insert(path[..path.len() - 1].to_vec());
                    files.push((path, file, attributes));
                }
                SavedContents::Folder => {
                    let added = self.in_folder(move |folder| folder.add_folder(&path, attributes));
                    if let Err(failure) = added.await {
                        result.add(name, Err(failure))?;
                    }
                }
                SavedContents::Link(to) => {
                    let added = self.in_folder(move |it| it.add_symlink(&path, &to, &attributes));
                    result.add(name, added.await.map(|()| (0, None)))?;
                }
                SavedContents::Special => (result.warnings).push(format!(
                    "{name:?} is a device, socket or pipe, and was left out"
                )),
                SavedContents::Unreadable(why) => {
                    result.add(name, Err(Failure::Left(why.into())))?
                }
            }
        }
        // A folder gets its name before an object of the same name. A failure recurs at its files.
        let create = move |folder: &mut Folder| {
            parents
                .iter()
                .for_each(|parent| drop(folder.folder(parent)));
            Ok(())
        };
        self.in_folder(create).await.ok();
        files.sort_by_key(|(_, file, _)| file.runs.first().map(|run| run.address));
        let runs = files.iter().flat_map(|(_, file, _)| &file.runs);
        (self.progress).begin(runs.map(|run| run.range.end - run.range.start).sum());
        let write = |(path, file, attributes): (Vec<Bytes>, SavedFile, Attributes)| async move {
            (shown(&path), self.write(path, &file, attributes).await)
        };
        let writes = stream::iter(files).map(write);
        let mut writes = writes.buffer_unordered(IN_FLIGHT).boxed();
        while let Some((name, written)) = writes.next().await {
            result.add(name, written)?;
            (self.progress).doing(format!("extracting, {} files done", result.files));
        }
        Ok(())
    }

    async fn write(&self, path: Vec<Bytes>, saved: &SavedFile, attributes: Attributes) -> Written {
        self.progress.check()?;
        let mut decryptor = self.decryptor(saved).await?;
        let (root, size, mut skipped) = (self.root.clone(), saved.size, None);
        let mut file = self.local(move || Folder::begin(&root, size)).await?;
        let read = |run: SavedRun| async move {
            let end = run.address.saturating_add(run.range.end - run.range.start);
            (run.range.start, self.image.read(run.address..end).await)
        };
        let pieces = Vec::from_iter(saved.runs.iter().flat_map(pieces));
        let mut reads = stream::iter(pieces).map(read).buffered(IN_FLIGHT).boxed();
        while let Some((offset, read)) = reads.next().await {
            self.progress.check()?;
            let (mut data, damage) = read?;
            if let Some(decryptor) = decryptor.as_mut() {
                data = match damage {
                    Some(_) => vec![0; data.len()].into(),
                    None => decryptor.decrypt(offset, data),
                };
            }
            self.progress.advance(data.len() as u64);
            skipped = skipped.or(damage.map(|why| format!("first near byte {offset}: {why}")));
            if !is_zero(&data) {
                let write = move || file.as_file().write_all_at(&data, offset).map(|()| file);
                file = self.local(write).await?;
            }
        }
        (self.in_folder(move |folder| folder.keep(file, &path, &attributes))).await?;
        Ok((size, skipped))
    }

    async fn decryptor(
        &self,
        file: &SavedFile,
    ) -> std::result::Result<Option<SavedDecryptor>, Failure> {
        let Some(seal) = &file.seal else {
            return Ok(None);
        };
        let unwrap = async {
            let manifest = &self.image.manifest;
            let lacking = || BackupError::invalid("the backup lacks the bucket's key");
            let wrapped = manifest.wrapped_bucket_key().ok_or_else(lacking)?;
            let client = self.request.client(&manifest.id)?;
            let key = client.open_backup_key(&manifest.id, wrapped).await?;
            Ok(Secret::new(key.0.to_vec()))
        };
        let why = |error: BackupError| format!("it is encrypted, and has no key: {error}");
        let key = self
            .bucket_key
            .get_or_init(|| async { unwrap.await.map_err(why) });
        let key = key
            .await
            .as_ref()
            .map_err(|why| Failure::Left(why.clone()))?;
        let wrong = || Failure::Left("the bucket's key does not fit it".into());
        seal.open(key).map(Some).ok_or_else(wrong)
    }

    async fn in_folder(
        &self,
        work: impl FnOnce(&mut Folder) -> io::Result<()> + Send + 'static,
    ) -> std::result::Result<(), Failure> {
        let folder = Arc::clone(&self.folder);
        (self.local(move || work(&mut folder.lock().expect("no panic under this lock")))).await
    }

    async fn local<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> std::result::Result<T, Failure> {
        let done = self.env.blocking("backup-extract", work).await;
        done.map_err(|error| match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Failure::Stop(
                BackupError::Store(format!("cannot write {}: {error}", self.root.display())),
            ),
            _ => Failure::Left(error.to_string()),
        })
    }
}

/// `run`, cut at the ends of the chunks.
fn pieces(run: &SavedRun) -> impl Iterator<Item = SavedRun> + use<> {
    let mut rest = run.clone();
    std::iter::from_fn(move || {
        let SavedRun { range, address } = rest.clone();
        let length = (range.end - range.start).min(CHUNK_BYTES - address % CHUNK_BYTES);
        rest.range.start += length;
        rest.address = address.saturating_add(length);
        let range = range.start..range.start + length;
        (length > 0).then_some(SavedRun { range, address })
    })
}

impl Extraction {
    fn add(&mut self, path: String, written: Written) -> Result<()> {
        match written {
            Ok((bytes, skipped)) => {
                (self.files, self.bytes) = (self.files + 1, self.bytes.saturating_add(bytes));
                let zeros = |why| format!("{path:?} has zeros for damaged data, {why}");
                self.zeroed.extend(skipped.is_some().then(|| path.clone()));
                self.warnings.extend(skipped.map(zeros));
            }
            Err(Failure::Left(reason)) => self.left.push(LeftEntry { path, reason }),
            Err(Failure::Stop(error)) => return Err(error),
        }
        Ok(())
    }
}
