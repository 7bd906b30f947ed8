//! [`audit`]: what a bucket's rows say about its addresses, and whether they agree with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use hedgerow_protocol::{BucketUsage, ObjectError};

use super::keys::{self, Table};
use super::records::{
    Body, EventRecord, Extent, Freed, Garbage, Manifest, Newest, PartRecord, Totals, UploadRecord,
    Version, damaged, read, read_object_key,
};

/// What the rows of a bucket say. Ranges are byte addresses of its disk, in ascending order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audit {
    /// The ranges of versions and parts. All of them must hold data.
    pub named: Vec<Range<u64>>,
    /// The ranges that are still to be zeroed, or have just been.
    pub garbage: Vec<Range<u64>>,
    /// The open arenas. Only there may data lie that is neither named nor garbage.
    pub arenas: Vec<Range<u64>>,
    /// The totals, counted from the versions and parts.
    pub usage: BucketUsage,
    /// Where rows contradict each other. There is none at any instant.
    pub problems: Vec<String>,
}

/// Checks all rows of a bucket, given by the index of their partition.
#[must_use]
pub fn audit(partitions: &[Vec<(Bytes, Bytes)>]) -> Audit {
    let mut audit = Audit::default();
    let mut totals = Totals::default();
    for (index, rows) in partitions.iter().enumerate() {
        let rows = rows.iter().cloned().collect();
        let mut partition = Partition {
            rows: &rows,
            audit: &mut audit,
            totals: Totals::default(),
            accounted: BTreeSet::new(),
        };
        let checked = partition.check();
        totals.add(partition.totals);
        if let Err(error) = checked {
            audit.problems.push(format!("partition {index}: {error}"));
        }
    }
    audit.usage = totals.usage();
    let mut owned = [&audit.named[..], &audit.garbage].concat();
    for ranges in [&mut audit.named, &mut audit.garbage, &mut audit.arenas] {
        ranges.sort_by_key(|range| range.start);
    }
    owned.sort_by_key(|range| range.start);
    let neighbours = owned.windows(2).chain(audit.arenas.windows(2));
    let overlaps = neighbours.filter(|pair| pair[0].end > pair[1].start);
    (audit.problems).extend(overlaps.map(|pair| format!("{:?} overlaps {:?}", pair[0], pair[1])));
    audit
}

type Rows = BTreeMap<Bytes, Bytes>;

struct Partition<'a> {
    rows: &'a Rows,
    audit: &'a mut Audit,
    totals: Totals,
    /// The rows that another row calls for.
    accounted: BTreeSet<Bytes>,
}

fn within(rows: &Rows, prefix: Bytes) -> impl Iterator<Item = (&Bytes, &Bytes)> {
    let later = rows.range(prefix.clone()..);
    later.take_while(move |(row, _)| row.starts_with(&prefix))
}

fn require(holds: bool, problem: impl FnOnce() -> String) -> Result<(), ObjectError> {
    holds.then_some(()).ok_or_else(|| damaged(&problem()))
}

impl<'a> Partition<'a> {
    fn check(&mut self) -> Result<(), ObjectError> {
        for (row, value) in within(self.rows, Table::Arena.prefix()) {
            self.audit.arenas.push(Extent::of_row(row, value)?.range());
        }
        let mut by_key: BTreeMap<String, Vec<Version>> = BTreeMap::new();
        for (row, value) in within(self.rows, Table::Version.prefix()) {
            let versions = by_key.entry(read_object_key(row)?).or_default();
            versions.push(read(value)?);
        }
        for (key, versions) in &by_key {
            self.check_newest(key, versions)?;
            for version in versions {
                self.check_version(key, version)?;
            }
        }
        for (_, value) in within(self.rows, Table::Upload.prefix()) {
            let upload: UploadRecord = read(value)?;
            for (row, _) in within(self.rows, keys::parts_of(upload.id)) {
                self.totals.total_bytes += self.check_part(row, false)?.cast_signed();
            }
        }
        for (_, value) in within(self.rows, Table::Garbage.prefix()) {
            self.check_garbage(read(value)?)?;
        }
        for (_, value) in within(self.rows, Table::Event.prefix()) {
            read::<EventRecord>(value)?;
            self.totals.events += 1;
        }
        let dependent = [
            Table::Used,
            Table::Current,
            Table::Deleted,
            Table::Manifest,
            Table::Part,
            Table::Expires,
        ];
        for row in self.rows.keys() {
            let needs_owner = dependent.iter().any(|table| table.holds(row));
            require(!needs_owner || self.accounted.contains(row), || {
                format!("row {row:?} has no owner")
            })?;
        }
        let stored = self.rows.get(&Table::Totals.prefix());
        let stored = stored.map_or_else(Totals::default, |value| Totals::decode(value));
        require(stored == self.totals, || {
            format!("the totals are {stored:?}, the rows {:?}", self.totals)
        })
    }

    /// The value of a row that must exist.
    fn account(&mut self, row: Bytes) -> Result<&'a Bytes, ObjectError> {
        let value = self.rows.get(&row);
        let value = value.ok_or_else(|| damaged(&format!("row {row:?} is missing")))?;
        self.accounted.insert(row);
        Ok(value)
    }

    fn check_newest(&mut self, key: &str, versions: &[Version]) -> Result<(), ObjectError> {
        let table = if versions[0].is_marker() {
            Table::Deleted
        } else {
            self.totals.objects += 1;
            self.totals.bytes += versions[0].size.cast_signed();
            Table::Current
        };
        let newest: Newest = read(self.account(table.named(key))?)?;
        let nulls = versions.iter().filter(|version| version.is_null);
        let agrees = newest.version == versions[0]
            && nulls.map(|version| version.stamp).eq(newest.null)
            && versions[0].superseded.is_none()
            && versions[1..].iter().all(|older| older.superseded.is_some());
        require(agrees, || format!("the versions of {key:?} disagree"))
    }

    fn check_version(&mut self, key: &str, version: &Version) -> Result<(), ObjectError> {
        self.totals.versions += 1;
        self.totals.total_bytes += version.size.cast_signed();
        if let Some(due) = version.due() {
            self.account(keys::expires(due, version.stamp))?;
        }
        let mut bytes = 0;
        match &version.body {
            Body::Marker => {}
            Body::Extents(extents) => bytes = self.check_extents(extents, false)?,
            Body::Parts { upload, .. } => {
                for (number, _) in Manifest::decode(self.account(keys::manifest(*upload))?)?.0 {
                    bytes += self.check_part(&keys::part(*upload, number), false)?;
                }
            }
        }
        require(bytes >= version.size, || format!("{key:?} lacks bytes"))
    }

    fn check_garbage(&mut self, garbage: Garbage) -> Result<(), ObjectError> {
        let upload = match garbage.freed {
            Freed::Extents(extents) => return self.check_extents(&extents, true).map(drop),
            Freed::UnusedParts(upload) => upload,
            Freed::AllParts(upload) => {
                let is_first = self.accounted.insert(keys::manifest(upload));
                require(is_first, || format!("upload {upload} is named and garbage"))?;
                upload
            }
        };
        // Those that a version names have been accounted for.
        for (row, _) in within(self.rows, keys::parts_of(upload)) {
            if !self.accounted.contains(row) {
                self.check_part(row, true)?;
            }
        }
        Ok(())
    }

    /// Returns the part's size.
    fn check_part(&mut self, row: &Bytes, is_garbage: bool) -> Result<u64, ObjectError> {
        let record: PartRecord = read(self.account(row.clone())?)?;
        let bytes = self.check_extents(&record.extents, is_garbage)?;
        require(bytes >= record.part.size, || format!("{row:?} lacks bytes"))?;
        Ok(record.part.size)
    }

    /// Returns their bytes.
    fn check_extents(&mut self, extents: &[Extent], is_garbage: bool) -> Result<u64, ObjectError> {
        for extent in extents {
            if is_garbage {
                self.audit.garbage.push(extent.range());
            } else {
                self.audit.named.push(extent.range());
            }
            let row = Table::Used.at(extent.address);
            let used = Extent::of_row(&row, self.account(row.clone())?)?;
            require(used == *extent, || {
                format!("{extent:?} is used as {used:?}")
            })?;
        }
        Ok(extents.iter().map(|extent| extent.bytes).sum())
    }
}
