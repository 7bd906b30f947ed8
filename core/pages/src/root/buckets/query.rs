//! Questions on buckets.
//!
//! Invariant: a page reads the disks' records only of the buckets that it may list.

use hedgerow_env::Knob;
use hedgerow_protocol::{
    BUCKET_PAGE_MAX, BucketEntry, BucketPage, BucketQuery, DiskRecord, Extensions,
};

use super::row::{self, Row};
use crate::fields::after_prefix;
use crate::root::{options, query, tables};
use crate::state::{StateError, View};

/// Rows read at once while a page is filled.
const SCAN_ROWS: usize = 1024;

/// Whether the cluster has a bucket.
///
/// # Errors
/// [`StateError`].
pub fn has_buckets(view: &dyn View) -> Result<bool, StateError> {
    let all = row::key("");
    Ok(!view.scan(&all, &after_prefix(&all), 1)?.is_empty())
}

pub(in crate::root) fn answer(
    view: &dyn View,
    question: &BucketQuery,
) -> Result<BucketPage, StateError> {
    match question {
        BucketQuery::Named(name) => {
            let found = Row::named(view, name)?.map(|row| with_record(view, row));
            page_of(view, found.transpose()?.into_iter().collect(), None)
        }
        BucketQuery::Page {
            tenant,
            after,
            limit,
        } => {
            let is_owned = |row: &Row| tenant.is_none_or(|tenant| tenant == row.tenant);
            page(view, after, *limit, is_owned, |_| Ok(true))
        }
        BucketQuery::Due { now, after } => {
            let is_due = |row: &Row| !row.is_settled || row.due.is_some_and(|due| due <= *now);
            let is_free = |record: &DiskRecord| -> Result<bool, StateError> {
                let standby = options::read(view, record.disk)?.options.standby();
                Ok(record.attachments.is_empty() && standby.is_none())
            };
            page(view, after, BUCKET_PAGE_MAX, is_due, is_free)
        }
    }
}

fn with_record(view: &dyn View, row: Row) -> Result<(DiskRecord, Row), StateError> {
    let missing = || StateError::Damaged(format!("bucket {} has no disk", row.disk));
    Ok((tables::disk(view, row.disk)?.ok_or_else(missing)?, row))
}

fn page(
    view: &dyn View,
    after: &str,
    limit: u32,
    wants_row: impl Fn(&Row) -> bool,
    wants_record: impl Fn(&DiskRecord) -> Result<bool, StateError>,
) -> Result<BucketPage, StateError> {
    let limit = limit.clamp(1, BUCKET_PAGE_MAX) as usize;
    let (mut from, end) = (row::key(after), after_prefix(&row::key("")));
    let mut found: Vec<(DiskRecord, Row)> = Vec::new();
    loop {
        from.push(0);
        let rows = view.scan(&from, &end, Knob::RootPage.of(SCAN_ROWS))?;
        let is_last = rows.len() < Knob::RootPage.of(SCAN_ROWS);
        for (key, value) in rows {
            from = key;
            let row = Row::decode(&value)?;
            if !wants_row(&row) {
                continue;
            }
            let (record, row) = with_record(view, row)?;
            if !wants_record(&record)? {
                continue;
            }
            if found.len() == limit {
                let next = found.last().map(|(record, _)| record.name.clone());
                return page_of(view, found, next);
            }
            found.push((record, row));
        }
        if is_last {
            return page_of(view, found, None);
        }
    }
}

fn page_of(
    view: &dyn View,
    found: Vec<(DiskRecord, Row)>,
    next: Option<String>,
) -> Result<BucketPage, StateError> {
    let (records, rows): (Vec<_>, Vec<_>) = found.into_iter().unzip();
    let mut buckets = Vec::with_capacity(rows.len());
    let entries = query::entries_of(view, records)?.entries;
    for (disk, row) in entries.into_iter().zip(rows) {
        let damaged = || StateError::Damaged(format!("bucket {} has no shape", row.disk));
        let mut extensions = Extensions::default();
        super::locks::flag_unlocked(view, row.disk, &mut extensions)?;
        buckets.push(BucketEntry {
            shape: disk.options.bucket().ok_or_else(damaged)?,
            disk,
            usage: row.totals.usage,
            reserved_bytes: row.totals.reserved_bytes,
            extensions,
        });
    }
    Ok(BucketPage { buckets, next })
}
