//! Listing objects, versions and uploads.
//!
//! Invariant: each listing reads a table that has a row for each of its entries and no others, so
//! delete markers and old versions cost a listing of objects nothing.

use std::sync::Mutex;

use bytes::Bytes;
use hedgerow_env::ContainerIndex;
use hedgerow_protocol::{
    Attributes, LISTED_MAX, ListRange, Listing, OBJECT_KEY_BYTES_MAX, ObjectError, ObjectHead,
    RowScan, Upload, VersionChoice,
};

use super::Holder;
use super::edit::{check_key, measure};
use super::io::run_all;
use super::merge::{Merge, Merged};
use crate::format::keys::{self, Table};
use crate::format::records::{Newest, UploadRecord, Version, read, read_object_key};

/// A page ends early after this many bytes of keys and attributes.
const PAGE_BYTES_MAX: usize = 2 << 20;
/// Expired objects that one page leaves out. If their deletion lags further behind, they are listed.
const EXPIRED_SKIPPED_MAX: usize = 10_000;

/// The common prefix that `key` is listed as, if any.
fn common_prefix<'a>(range: &ListRange, key: &'a str) -> Option<&'a str> {
    let rest = key.strip_prefix(&range.prefix)?;
    let found = (rest.find(&range.delimiter)).filter(|_| !range.delimiter.is_empty())?;
    Some(&key[..range.prefix.len() + found + range.delimiter.len()])
}

/// Where a listing begins. `within` is where it would within the rows of the key `range.after`.
fn start(table: Table, range: &ListRange, within: Option<Bytes>) -> Bytes {
    // Bytes beyond the longest key decide no comparison.
    let named = |text: &str| {
        let row = table.named(text);
        row.slice(..row.len().min(OBJECT_KEY_BYTES_MAX + 2))
    };
    let from = match common_prefix(range, &range.after) {
        Some(common) => keys::followed_by(&named(common), u8::MAX),
        None => within.unwrap_or_else(|| keys::followed_by(&named(&range.after), 1)),
    };
    from.max(table.named(&range.prefix))
}

/// The attributes that a listing shows.
fn listed(mut attributes: Attributes) -> Attributes {
    let content_type = attributes.headers.remove_entry("content-type");
    Attributes {
        headers: content_type.into_iter().collect(),
        notes: attributes.notes,
        expires: attributes.expires,
        ..Attributes::default()
    }
}

/// A listing reads this much within the memory of its request: a page of ordinary rows.
const FREE_ROW_BYTES: usize = 512 << 10;

/// Pays for the rows that a listing has read, and what it may still read for nothing.
type RowMemory = Mutex<(hedgerow_env::Expansion, usize)>;

impl Holder {
    pub(super) async fn list_objects(
        &self,
        range: &ListRange,
        versions: bool,
    ) -> Result<Listing<ObjectHead>, ObjectError> {
        let (now, mut skipped) = (self.env.cluster_time().earliest, 0);
        let entry = |key, value: &[u8]| {
            let mut version: Version = match versions {
                true => read(value)?,
                false => read::<Newest>(value)?.version,
            };
            if version.has_expired(now) && skipped < EXPIRED_SKIPPED_MAX {
                skipped += 1;
                return Ok(None);
            }
            version.attributes = listed(version.attributes);
            let bytes = measure(&version.attributes).0;
            Ok(Some((version.into_head(key), bytes)))
        };
        if !versions {
            return self.list(Table::Current, range, None, entry).await;
        }
        let within = self.after_version(range).await?;
        self.list(Table::Version, range, within, entry).await
    }

    async fn after_version(&self, range: &ListRange) -> Result<Option<Bytes>, ObjectError> {
        let key = &range.after;
        let stamp = match range.after_version.filter(|_| check_key(key).is_ok()) {
            None => return Ok(None),
            Some(VersionChoice::Exactly(stamp)) => stamp,
            Some(choice) => match self.find(key, choice).await? {
                Some(version) => version.stamp,
                // Its place is not known any more. Repeating versions is safer than missing some.
                None => return Ok(Some(Table::Version.of_key(key))),
            },
        };
        Ok(Some(keys::followed_by(&keys::version(key, stamp), 0)))
    }

    pub(super) async fn list_uploads(
        &self,
        range: &ListRange,
    ) -> Result<Listing<Upload>, ObjectError> {
        let within = match range.after_version {
            Some(VersionChoice::Exactly(id)) if check_key(&range.after).is_ok() => {
                Some(keys::followed_by(&keys::upload(&range.after, id), 0))
            }
            _ => None,
        };
        let entry = |key, value: &[u8]| {
            let mut upload: UploadRecord = read(value)?;
            upload.attributes = listed(upload.attributes);
            let bytes = measure(&upload.attributes).0;
            Ok(Some((upload.into_upload(key), bytes)))
        };
        self.list(Table::Upload, range, within, entry).await
    }

    /// One page of `table`. `entry` makes an entry of a row, with the bytes of its attributes.
    async fn list<T>(
        &self,
        table: Table,
        range: &ListRange,
        within: Option<Bytes>,
        mut entry: impl FnMut(String, &[u8]) -> Result<Option<(T, usize)>, ObjectError>,
    ) -> Result<Listing<T>, ObjectError> {
        let mut page = Listing {
            entries: Vec::new(),
            prefixes: Vec::<String>::new(),
            is_truncated: false,
        };
        let limit = range.limit.min(LISTED_MAX) as usize;
        if limit == 0 || range.prefix.len() > OBJECT_KEY_BYTES_MAX {
            return Ok(page);
        }
        let from = start(table, range, within);
        if !from.starts_with(&table.named(&range.prefix)) {
            return Ok(page);
        }
        let (mut merge, mut bytes) = (Merge::new(self.geometry.partitions, &from), 0);
        let memory = Mutex::new((self.env.client_memory().expansion(), FREE_ROW_BYTES));
        while !page.is_truncated {
            let count = page.entries.len() + page.prefixes.len();
            let (row, value) = match merge.pop() {
                Merged::Row(row, value) => (row, value),
                Merged::End => break,
                Merged::Starved => {
                    // One more than fits tells whether the page is the last.
                    let scans = merge.scans(count, limit + 1 - count);
                    self.refill((&mut merge, &memory), table, range, scans)
                        .await?;
                    continue;
                }
            };
            let is_full = count == limit || bytes >= PAGE_BYTES_MAX;
            let key = read_object_key(&row)?;
            let key_bytes = key.len();
            match common_prefix(range, &key) {
                Some(common) if page.prefixes.last().is_some_and(|last| last == common) => {}
                Some(_) if is_full => page.is_truncated = true,
                Some(common) => page.prefixes.push(common.into()),
                None => match entry(key, &value)? {
                    None => {}
                    Some(_) if is_full => page.is_truncated = true,
                    Some((entry, attribute_bytes)) => {
                        bytes += key_bytes + attribute_bytes;
                        page.entries.push(entry);
                    }
                },
            }
        }
        Ok(page)
    }

    async fn refill(
        &self,
        (merge, memory): (&mut Merge, &RowMemory),
        table: Table,
        range: &ListRange,
        scans: Vec<(usize, Bytes, u32)>,
    ) -> Result<(), ObjectError> {
        let prefix = table.named(&range.prefix);
        let delimiter = match range.delimiter.len() {
            ..=OBJECT_KEY_BYTES_MAX => keys::shifted(&range.delimiter).into(),
            _ => Bytes::new(),
        };
        let mut reads = Vec::new();
        for (index, from, limit) in scans {
            let partition = ContainerIndex(u32::try_from(index).expect("a partition"));
            let scan = RowScan {
                prefix: prefix.clone(),
                from,
                delimiter: delimiter.clone(),
                limit,
            };
            reads.push(async move {
                let _own_turn = self.own_scans.acquire().await;
                let _turn = self.scans.acquire().await;
                let page = self.scan(partition, scan).await?;
                let bytes: usize = page.rows.iter().map(|it| it.0.len() + it.1.len()).sum();
                let (expansion, free) = &mut *memory.lock().expect("no panic under this lock");
                expansion.add(bytes.saturating_sub(*free))?;
                *free = free.saturating_sub(bytes);
                Ok((index, page))
            });
        }
        for (index, page) in run_all(reads).await? {
            merge.fill(index, page);
        }
        Ok(())
    }
}
