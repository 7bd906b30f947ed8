//! [`Image`]: reads any range of one backup, and fetches only the pages and chunks that it needs.
//!
//! Invariant: damaged and lost data is an error, and zeros only for a caller who skips damage.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_admin::{AdminClient, AdminError};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, ByteCount};

use crate::cache::Cache;
use crate::keys::{self, MaybeCipher};
use crate::manifest::{Entry, INDEX_BYTES, LEAF_BYTES, Manifest, entry_at};
use crate::object::CHUNK_BYTES;
use crate::{Backup, BackupError, IN_FLIGHT, Progress, Repository, Result};

/// 64 MiB, which holds the metadata that a guest's file system reads again and again.
const CHUNKS_CACHED: usize = 64;
/// Of each level. A page takes 48 KiB at most.
const PAGES_CACHED: usize = 256;

/// Which backup to read without a restore.
pub struct ImageRequest {
    /// Its id, or a disk's name for its newest backup.
    pub backup: String,
    /// Who unwraps its keys, or why nobody can. Only encrypted data needs it.
    pub cluster: std::result::Result<AdminClient, AdminError>,
    /// Damaged and lost data reads as zeros.
    pub skip_damaged: bool,
}

impl ImageRequest {
    pub(crate) fn client(&self, id: &str) -> Result<&AdminClient> {
        self.cluster.as_ref().map_err(|error| {
            let text = format!(
                "{id} is encrypted, so it needs a cluster: {}",
                error.message
            );
            AdminError::new(error.code, text).into()
        })
    }
}

/// The bytes of one backup's disk.
pub struct Image {
    repository: Repository,
    pub(crate) manifest: Manifest,
    report: Backup,
    cipher: MaybeCipher,
    skips_damage: bool,
    /// Ascending.
    lost: Vec<Range<u64>>,
    indexes: Cache<Arc<Vec<Entry>>>,
    leaves: Cache<Arc<Vec<Entry>>>,
    chunks: Cache<Bytes>,
}

impl Repository {
    /// Runs `work` on the image of a block disk's backup, which cannot expire meanwhile.
    ///
    /// # Errors
    /// There is no such backup, it is of a bucket or a share, its manifest is damaged, its key
    /// cannot be unwrapped, or the store fails. Else those of `work`.
    pub async fn with_image<'a>(
        &'a self,
        request: &'a ImageRequest,
        progress: &'a Progress,
        work: impl FnOnce(Arc<Image>) -> BoxFuture<'a, Result<()>> + Send + 'a,
    ) -> Result<()> {
        let work = async move {
            let image = self.open_image(request).await?;
            if image.manifest.has_inventory() {
                return Err(BackupError::invalid(format!(
                    "{} is of a bucket or a share, which has no image: use `hedgerow backup extract`",
                    image.manifest.id
                )));
            }
            work(Arc::new(image)).await
        };
        self.reading("an NBD server", progress, Box::pin(work))
            .await
    }

    /// Needs the lock.
    pub(crate) async fn open_image(&self, request: &ImageRequest) -> Result<Image> {
        let item = self.choose(None, &request.backup).await?;
        let (id, report) = (&item.id, item.report());
        let damaged = |why: &str| BackupError::Damaged(format!("{id} is damaged: {why}"));
        let Some(manifest) = item.manifest.clone() else {
            return Err(damaged(item.problem.as_deref().unwrap_or_default()));
        };
        let lost = manifest.lost_places();
        if let Some(gap) = manifest
            .gap()
            .filter(|_| lost.is_none() && !request.skip_damaged)
        {
            return Err(damaged(&format!(
                "{gap}, and does not record where. Take an earlier backup, or accept those zeros \
                 with --skip-damaged"
            )));
        }
        let cipher = match manifest.encryption {
            Some(_) => keys::of_chunks(request.client(id)?, &manifest).await?,
            None => None,
        };
        Ok(Image {
            repository: self.clone(),
            manifest,
            report,
            cipher,
            skips_damage: request.skip_damaged,
            lost: lost.unwrap_or_default(),
            indexes: Cache::new(PAGES_CACHED),
            leaves: Cache::new(PAGES_CACHED),
            chunks: Cache::new(CHUNKS_CACHED),
        })
    }
}

impl Image {
    /// The backup that it is of.
    #[must_use]
    pub fn backup(&self) -> &Backup {
        &self.report
    }

    /// Its length.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.manifest.size_bytes
    }

    /// The bytes of `range`. With them comes the damage that was skipped, and reads as zeros.
    ///
    /// # Errors
    /// `Damaged` if some of them are damaged, lost or beyond the image; or the store fails.
    pub async fn read(&self, range: Range<u64>) -> Result<(Bytes, Option<String>)> {
        if range.end > self.size_bytes() {
            let text = format!("the bytes up to {} are beyond the disk", range.end);
            return Err(BackupError::Damaged(text));
        }
        let chunks = range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES);
        let part = |chunk: u64| {
            let start = chunk * CHUNK_BYTES;
            self.read_part(range.start.max(start)..range.end.min(start + CHUNK_BYTES))
        };
        let reads = stream::iter(chunks).map(part).buffered(IN_FLIGHT).boxed();
        let (mut parts, skipped): (Vec<Bytes>, Vec<_>) = reads.try_collect().await?;
        let data = match parts.len() {
            1 => parts.remove(0),
            _ => parts.concat().into(),
        };
        Ok((data, skipped.into_iter().flatten().next()))
    }

    /// Whether the byte at `offset` is stored, and where its run ends at the earliest. The other
    /// bytes are zeros.
    ///
    /// # Errors
    /// The store fails.
    pub async fn allocation(&self, offset: u64) -> Result<(bool, u64)> {
        let start = offset - offset % CHUNK_BYTES;
        let (is_stored, end) = match self.leaf(offset).await {
            Err(BackupError::Damaged(_)) => (true, start + CHUNK_BYTES),
            Err(error) => return Err(error),
            Ok(chunks) => {
                let later = &chunks[chunks.partition_point(|chunk| chunk.offset < start)..];
                let starts = (0..).map(|index| start + index * CHUNK_BYTES);
                let adjacent = (later.iter().zip(starts)).take_while(|(it, at)| it.offset == *at);
                match (adjacent.count() as u64, later.first()) {
                    (0, Some(next)) => (false, next.offset),
                    (0, None) => (false, (offset + 1).next_multiple_of(LEAF_BYTES)),
                    (count, _) => (true, start + count * CHUNK_BYTES),
                }
            }
        };
        // Lost data must be read, so that the reader gets its error.
        let (is_stored, end) = match self.first_lost(&(offset..end)).filter(|_| !is_stored) {
            Some(lost) if lost.start <= offset => (true, lost.end.min(end)),
            Some(lost) => (false, lost.start),
            None => (is_stored, end),
        };
        Ok((is_stored, end.min(self.size_bytes())))
    }

    fn first_lost(&self, range: &Range<u64>) -> Option<&Range<u64>> {
        let first = self.lost.partition_point(|lost| lost.end <= range.start);
        self.lost.get(first).filter(|lost| lost.start < range.end)
    }

    /// `range` is within one chunk.
    async fn read_part(&self, range: Range<u64>) -> Result<(Bytes, Option<String>)> {
        let start = range.start - range.start % CHUNK_BYTES;
        let within = |offset: u64| usize::try_from(offset - start).expect("within a chunk");
        let part = within(range.start)..within(range.end);
        let lost = self.first_lost(&range);
        let lost = lost
            .filter(|_| !active(Mutant::LostRangeServed))
            .map(|lost| {
                let (length, offset) = (ByteCount(lost.end - lost.start), lost.start);
                format!("the disk had lost {length} from byte {offset}")
            });
        let (chunk, damage) = match self.chunk(start).await {
            Err(BackupError::Damaged(problem)) => (None, Some(problem)),
            chunk => (chunk?, lost),
        };
        match (chunk, damage) {
            (_, Some(problem)) if !self.skips_damage => Err(BackupError::Damaged(problem)),
            (Some(chunk), damage) => Ok((chunk.slice(part), damage)),
            (None, damage) => Ok((vec![0; part.len()].into(), damage)),
        }
    }

    async fn chunk(&self, offset: u64) -> Result<Option<Bytes>> {
        let Some(entry) = entry_at(&self.leaf(offset).await?, offset) else {
            return Ok(None);
        };
        self.chunks.get(offset, self.fetch(&entry)).await.map(Some)
    }

    /// The plaintext of a chunk, past the cache.
    pub(crate) async fn fetch(&self, chunk: &Entry) -> Result<Bytes> {
        (self
            .repository
            .plaintext(chunk, &self.manifest, &self.cipher))
        .await
    }

    /// The leaf pages of the TiB that has the byte at `offset`.
    pub(crate) async fn index(&self, offset: u64) -> Result<Arc<Vec<Entry>>> {
        (self.page(&self.manifest.pages, offset, INDEX_BYTES, &self.indexes)).await
    }

    /// The chunks of the GiB that has the byte at `offset`.
    pub(crate) async fn leaf(&self, offset: u64) -> Result<Arc<Vec<Entry>>> {
        let leaves = self.index(offset).await?;
        self.page(&leaves, offset, LEAF_BYTES, &self.leaves).await
    }

    async fn page(
        &self,
        siblings: &[Entry],
        offset: u64,
        span: u64,
        cache: &Cache<Arc<Vec<Entry>>>,
    ) -> Result<Arc<Vec<Entry>>> {
        let Some(page) = entry_at(siblings, offset - offset % span) else {
            return Ok(Arc::default());
        };
        let load = async {
            let read = self.repository.page(&page, span).await;
            Ok(Arc::new(self.repository.marking(&page, read).await?))
        };
        cache.get(page.offset, load).await
    }
}
