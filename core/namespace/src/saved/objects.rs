//! [`BucketWalk`]: an object of a saved bucket, or the objects under a prefix.

use bytes::Bytes;
use hedgerow_env::WallTime;

use super::{MalformedRows, SavedContents, SavedEntry, SavedFile, SavedRows, SavedRun, get};
use crate::format::keys::{self, Table, followed_by};
use crate::format::records::{Body, Extent, Manifest, Newest, PartRecord, Version};
use crate::format::records::{read, read_object_key};
use crate::sse::{SavedSeal, Sealing};

/// The notes of Swift's static and dynamic large objects, whose bytes are not their contents.
pub const SWIFT_LARGE_OBJECT_NOTES: [&str; 2] = ["swift.slo", "swift.dlo"];

/// Returns the objects that were current, partition by partition.
pub struct BucketWalk<'a, R> {
    rows: &'a R,
    /// Objects that had expired by then are left out.
    saved: WallTime,
    prefix: Bytes,
    /// Those that have more rows; the first is being read.
    partitions: std::ops::Range<u16>,
    from: Bytes,
    /// Keys and versions with their partitions; the last is next.
    waiting: Vec<(u16, String, Version)>,
}

impl<'a, R: SavedRows> BucketWalk<'a, R> {
    /// The walk of the object `name` if there is one, and else of the keys that begin with it. A name
    /// that ends in `/` is always a prefix. `None` if no object matches a name that is not empty.
    ///
    /// # Errors
    /// Those of `rows`, or the rows are malformed.
    pub async fn new(
        rows: &'a R,
        (partitions, saved): (u16, WallTime),
        name: &str,
    ) -> Result<Option<Self>, R::Error> {
        let mut walk = Self {
            rows,
            saved,
            prefix: Table::Current.named(name),
            partitions: 0..partitions,
            from: Bytes::new(),
            waiting: Vec::new(),
        };
        if partitions > 0 && !name.ends_with('/') {
            let partition = keys::partition_of(name, partitions).0;
            let partition = u16::try_from(partition).expect("below the number of partitions");
            if let Some(value) = get(rows, partition, &walk.prefix).await? {
                walk.add(partition, &walk.prefix.clone(), &value)?;
            }
            if !walk.waiting.is_empty() {
                walk.partitions = 0..0;
            }
        }
        walk.fill().await?;
        Ok(Some(walk).filter(|walk| name.is_empty() || !walk.waiting.is_empty()))
    }

    /// `None` at the end.
    ///
    /// # Errors
    /// As [`BucketWalk::new`].
    pub async fn next(&mut self) -> Result<Option<SavedEntry>, R::Error> {
        self.fill().await?;
        let Some((partition, key, version)) = self.waiting.pop() else {
            return Ok(None);
        };
        let folder = key.strip_suffix('/').filter(|_| version.size == 0);
        let names = folder.unwrap_or(&key).split('/');
        Ok(Some(SavedEntry {
            path: names.map(|name| name.to_owned().into()).collect(),
            contents: match folder {
                Some(_) => SavedContents::Folder,
                None => self.contents(partition, &version).await?,
            },
            modified: version.modified.into(),
            inode: None,
        }))
    }

    fn add(&mut self, partition: u16, row: &[u8], value: &[u8]) -> Result<(), MalformedRows> {
        let key = read_object_key(row).map_err(MalformedRows::of)?;
        let newest: Newest = read(value).map_err(MalformedRows::of)?;
        if newest.version.is_object(self.saved) {
            self.waiting.push((partition, key, newest.version));
        }
        Ok(())
    }

    /// Reads on until an object is waiting, or no row is left.
    async fn fill(&mut self) -> Result<(), R::Error> {
        while self.waiting.is_empty() && !self.partitions.is_empty() {
            let partition = self.partitions.start;
            let page = self.rows.page(partition, &self.prefix, &self.from).await?;
            match page.last() {
                Some((last, _)) => self.from = followed_by(last, 0),
                None => (self.partitions.start, self.from) = (partition + 1, Bytes::new()),
            }
            for (row, value) in page.iter().rev() {
                self.add(partition, row, value)?;
            }
        }
        Ok(())
    }

    async fn contents(&self, partition: u16, version: &Version) -> Result<SavedContents, R::Error> {
        let notes = &version.attributes.notes;
        if (SWIFT_LARGE_OBJECT_NOTES.iter()).any(|note| notes.contains_key(*note)) {
            let why = "it is a Swift large object, whose segments are other objects";
            return Ok(SavedContents::Unreadable(why));
        }
        let mut seal = match SavedSeal::of(&version.attributes).map_err(MalformedRows::of)? {
            Sealing::Clear => None,
            Sealing::BucketKey(seal) => Some(seal),
            Sealing::CustomerKey => {
                let why = "it is encrypted with a client's own key";
                return Ok(SavedContents::Unreadable(why));
            }
        };
        let (mut runs, mut size) = (Vec::new(), 0_u64);
        for (bytes, extents, note) in self.parts(partition, version).await? {
            let (start, end) = (size, size.saturating_add(bytes));
            for extent in extents {
                let range = size..end.min(size.saturating_add(extent.bytes));
                size = range.end;
                let address = extent.address;
                runs.push(SavedRun { range, address });
            }
            if let Some(seal) = &mut seal {
                (seal.add_part(start..end, note.as_deref())).map_err(MalformedRows::of)?;
            }
        }
        if size != version.size {
            return Err(MalformedRows::of("an object's extents do not add up to its size").into());
        }
        Ok(SavedContents::File(SavedFile { size, runs, seal }))
    }

    /// The size and the extents of each part, and its note. An object without parts is one.
    async fn parts(
        &self,
        partition: u16,
        version: &Version,
    ) -> Result<Vec<(u64, Vec<Extent>, Option<String>)>, R::Error> {
        let upload = match &version.body {
            Body::Marker => unreachable!("only objects are waiting"),
            Body::Extents(extents) => return Ok(vec![(version.size, extents.clone(), None)]),
            Body::Parts { upload, .. } => *upload,
        };
        let required = async |key: Bytes| -> Result<Bytes, R::Error> {
            let lacking = || MalformedRows::of("a multipart object lacks a row").into();
            get(self.rows, partition, &key).await?.ok_or_else(lacking)
        };
        let manifest = required(keys::manifest(upload)).await?;
        let mut parts = Vec::new();
        for (number, size) in Manifest::decode(&manifest).map_err(MalformedRows::of)?.0 {
            let value = required(keys::part(upload, number)).await?;
            let record: PartRecord = read(&value).map_err(MalformedRows::of)?;
            parts.push((size, record.extents, Some(record.part.note)));
        }
        Ok(parts)
    }
}
