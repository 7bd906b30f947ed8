//! [`Inventory`]: finds rows in a backup by binary search over the chunks of its inventory, so a
//! look-up reads a number of chunks that grows with the logarithm of the number of names.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use hedgerow_env::BoxFuture;
use hedgerow_namespace::saved::{MalformedRows, SavedRows};

use super::INVENTORY;
use super::records::{self, Record};
use crate::cache::Cache;
use crate::image::Image;
use crate::manifest::Entry;
use crate::repository::damage;
use crate::{BackupError, Result};

/// A walk reads a few tables at once, each in order. A decoded chunk takes about 2 MiB.
const CHUNKS_CACHED: usize = 32;

/// A partition and a key.
type Place = (u16, Bytes);
type Rows = Arc<Vec<(Place, Bytes)>>;

pub(crate) struct Inventory<'a> {
    image: &'a Image,
    chunks: Vec<Entry>,
    /// The last row of each chunk that was read; `None` for a chunk of ranges, which come first.
    last_rows: Mutex<BTreeMap<usize, Option<Place>>>,
    decoded: Cache<Rows>,
}

impl From<MalformedRows> for BackupError {
    fn from(error: MalformedRows) -> Self {
        Self::Damaged(format!("its inventory is malformed: {error}"))
    }
}

impl<'a> Inventory<'a> {
    pub(crate) async fn open(image: &'a Image) -> Result<Self> {
        let mut chunks = Vec::new();
        for leaf in image.index(INVENTORY.start).await?.iter() {
            chunks.extend(image.leaf(leaf.offset).await?.iter());
        }
        Ok(Self {
            image,
            chunks,
            last_rows: Mutex::default(),
            decoded: Cache::new(CHUNKS_CACHED),
        })
    }

    async fn rows(&self, index: usize) -> Result<Rows> {
        let entry = &self.chunks[index];
        let load = async {
            let records = records::decode(self.image.fetch(entry).await?);
            let rows = records.map(|all| Vec::from_iter(all.into_iter().filter_map(row_of)));
            let rows = rows.filter(|rows| rows.is_sorted_by(|a, b| a.0 < b.0));
            let malformed = || damage("inventory chunk", entry, "is malformed");
            rows.map(Arc::new).ok_or_else(malformed)
        };
        self.decoded.get(entry.offset, load).await
    }

    /// Whether the chunk `index` has only ranges, and rows before `place`.
    async fn ends_before(&self, index: usize, place: &Place) -> Result<bool> {
        let known = || self.last_rows.lock().expect("no panic under this lock");
        if !known().contains_key(&index) {
            let last = self.rows(index).await?.last().map(|row| row.0.clone());
            // A copy, or each key would keep its whole chunk in memory.
            let last = last.map(|(partition, key)| (partition, Bytes::copy_from_slice(&key)));
            known().insert(index, last);
        }
        Ok(known()[&index].as_ref().is_none_or(|last| last < place))
    }
}

fn row_of(record: Record) -> Option<(Place, Bytes)> {
    match record {
        Record::Row {
            partition,
            key,
            value,
        } => Some(((partition, key), value)),
        Record::Range(_) => None,
    }
}

impl SavedRows for Inventory<'_> {
    type Error = BackupError;

    fn page<'a>(
        &'a self,
        partition: u16,
        prefix: &'a [u8],
        from: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<(Bytes, Bytes)>>> {
        Box::pin(async move {
            let first = (partition, Bytes::copy_from_slice(from.max(prefix)));
            let (mut low, mut high) = (0, self.chunks.len());
            while low < high {
                let middle = low.midpoint(high);
                match self.ends_before(middle, &first).await? {
                    true => low = middle + 1,
                    false => high = middle,
                }
            }
            if low == self.chunks.len() {
                return Ok(Vec::new());
            }
            let rows = self.rows(low).await?;
            let later = rows[rows.partition_point(|row| row.0 < first)..].iter();
            let matching =
                later.take_while(|(at, _)| at.0 == partition && at.1.starts_with(prefix));
            Ok(matching
                .map(|(at, value)| (at.1.clone(), value.clone()))
                .collect())
        })
    }
}
