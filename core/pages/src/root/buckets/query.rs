//! Questions on buckets.
//!
//! Invariant: a page reads the disks' records only of the buckets that it may list.

use hedgerow_env::{Knob, TenantId};
use hedgerow_protocol::{
    BUCKET_PAGE_MAX, BucketEntry, BucketPage, BucketQuery, DiskRecord, Extensions,
};

use super::row::{self, Row};
use crate::fields::after_prefix;
use crate::root::{keys, options, query, tables};
use crate::state::{StateError, View};

/// The most rows read at once while a page is filled.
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
            let names = match tenant.filter(|tenant| tenant.0 != 0) {
                Some(tenant) => Names::OfTenant(tenant),
                None => Names::Buckets,
            };
            page(view, (names, after), *limit, is_owned, |_| Ok(true))
        }
        BucketQuery::Due { now, after } => {
            let is_due = |row: &Row| !row.is_settled || row.due.is_some_and(|due| due <= *now);
            let is_free = |record: &DiskRecord| -> Result<bool, StateError> {
                let standby = options::read(view, record.disk)?.options.standby();
                Ok(record.attachments.is_empty() && standby.is_none())
            };
            page(
                view,
                (Names::Buckets, after),
                BUCKET_PAGE_MAX,
                is_due,
                is_free,
            )
        }
    }
}

fn with_record(view: &dyn View, row: Row) -> Result<(DiskRecord, Row), StateError> {
    let missing = || StateError::Damaged(format!("bucket {} has no disk", row.disk));
    Ok((tables::disk(view, row.disk)?.ok_or_else(missing)?, row))
}

/// The table whose names a page goes through.
#[derive(Clone, Copy)]
enum Names {
    Buckets,
    /// It has the tenant's disks and shares too, but nothing of other tenants.
    OfTenant(TenantId),
}

impl Names {
    fn key(self, name: &str) -> Vec<u8> {
        match self {
            Self::Buckets => row::key(name),
            Self::OfTenant(tenant) => keys::tenant_disk(tenant, name),
        }
    }

    /// The bucket that a row of the table names, if it is one.
    fn bucket(self, view: &dyn View, name: &[u8], value: &[u8]) -> Result<Option<Row>, StateError> {
        match self {
            Self::Buckets => Row::decode(value).map(Some),
            Self::OfTenant(_) => Row::named(view, &String::from_utf8_lossy(name)),
        }
    }
}

fn page(
    view: &dyn View,
    (names, after): (Names, &str),
    limit: u32,
    wants_row: impl Fn(&Row) -> bool,
    wants_record: impl Fn(&DiskRecord) -> Result<bool, StateError>,
) -> Result<BucketPage, StateError> {
    let limit = limit.clamp(1, BUCKET_PAGE_MAX) as usize;
    let prefix = names.key("");
    let (mut from, end) = (names.key(after), after_prefix(&prefix));
    let (mut found, mut wanted) = (Vec::<(DiskRecord, Row)>::new(), limit + 1);
    loop {
        from.push(0);
        let count = wanted.min(Knob::RootPage.of(SCAN_ROWS));
        let rows = view.scan(&from, &end, count)?;
        let is_last = rows.len() < count;
        wanted = 4 * count;
        for (key, value) in rows {
            let row = names.bucket(view, &key[prefix.len()..], &value)?;
            from = key;
            let Some(row) = row.filter(&wants_row) else {
                continue;
            };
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
