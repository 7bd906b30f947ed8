//! The rows and block map of a bucket or share agree: no name lacks its data, and at rest no range is leaked.
//!
//! Both are asked of the shards without a lease, so that looking attaches nothing: what a crashed
//! holder left must go without a client's help.

use std::ops::Range;

use bytes::Bytes;
use hedgerow_namespace::{files, open_row};
use hedgerow_protocol::{
    BucketEntry, BucketQuery, Encryption, HistoryAnswer, HistoryQuery, MapTarget, ReadSource,
    RootAnswer, RootQuery, RowAnswer, RowQuery, RowRead, RowScan, SCAN_ROWS_MAX, ShardReply,
    ShardRequest, SnapshotAnswer, SnapshotQuery,
};
use hedgerow_proxy::{IoError, RowCipher};

use super::census::ASK_TIMEOUT;
use super::images::joined;
use super::{history, map};
use crate::failure::Failure;
use crate::view::ReadOnlyCluster;
use crate::view::asking::on_node;

/// Bytes of a block of the map.
const BLOCK_BYTES: u64 = 512;
/// The first byte of the key of a queued event's row.
const EVENT_TABLE: u8 = b'q';

/// Byte ranges of a disk: ascending, and neither overlapping nor adjacent.
type Ranges = Vec<Range<u64>>;
/// The rows of each partition.
type Rows = Vec<Vec<(Bytes, Bytes)>>;
/// Takes the seal off a row's value.
type OpenRow = fn(&RowCipher, &[u8], Bytes) -> Result<Bytes, IoError>;

/// A bucket or a snapshot of one, while its rows stood still.
pub(crate) struct Survey {
    label: String,
    rows: Rows,
    problems: Vec<String>,
    named: Ranges,
    mapped: Ranges,
}

/// Every bucket that is not deleted.
pub(crate) async fn buckets(cluster: &ReadOnlyCluster) -> Result<Vec<BucketEntry>, String> {
    let query = RootQuery::Buckets(BucketQuery::Page {
        tenant: None,
        after: String::new(),
        limit: hedgerow_protocol::BUCKET_PAGE_MAX,
    });
    for (_, node) in cluster.nodes() {
        let (groups, query) = (node.groups().clone(), query.clone());
        let asking = async move { groups.root_query(query, ASK_TIMEOUT).await };
        if let Some(Ok(RootAnswer::Buckets(page))) = on_node(cluster.world(), &node, asking).await {
            return Ok(page.buckets);
        }
    }
    Err("the root does not list its buckets".into())
}

impl Survey {
    /// Fails, with the reason, if a group does not answer or the rows change meanwhile.
    pub(crate) async fn take(
        cluster: &ReadOnlyCluster,
        bucket: &BucketEntry,
        snapshot: Option<String>,
    ) -> Result<Self, String> {
        let (name, partitions) = (&bucket.disk.record.name, bucket.shape.partitions.into());
        let (label, rows, mapped) = read(cluster, name, snapshot, partitions, open_row).await?;
        let audit = hedgerow_namespace::audit(&rows);
        Ok(Self {
            label,
            rows,
            problems: audit.problems,
            named: joined(audit.named),
            mapped,
        })
    }

    /// Oracle `names`: the rows are consistent, and every range that they name is mapped.
    pub(crate) fn check_names(&self) -> Result<(), Failure> {
        let hole = first_outside(&self.named, &self.mapped);
        let hole = hole.map(|hole| {
            format!(
                "an object's data is lost: a row refers to the range {hole:?}, which is not \
                 mapped"
            )
        });
        match self.problems.first().or(hole.as_ref()) {
            Some(text) => Err(Failure::correctness(
                "names",
                format!("{}: {text}", self.label),
            )),
            None => Ok(()),
        }
    }

    /// Succeeds if nothing else is mapped.
    pub(crate) fn has_no_leak(&self) -> Result<(), String> {
        match first_outside(&self.mapped, &self.named) {
            Some(leak) => Err(format!(
                "{}: space is leaked: the range {leak:?} is mapped, but no row refers to it",
                self.label
            )),
            None => Ok(()),
        }
    }

    /// Whether some event is queued.
    pub(crate) fn has_events(&self) -> bool {
        (self.rows.iter().flatten()).any(|(key, _)| key.first() == Some(&EVENT_TABLE))
    }

    /// Whether some row is of an object whose key begins with `prefix`.
    pub(crate) fn has_key_in(&self, prefix: &str) -> bool {
        // Behind the table's byte, a row's key has each byte of the object's key plus one.
        let shifted = Vec::from_iter(prefix.bytes().map(|byte| byte + 1));
        let has = |key: &Bytes| key.get(1..).is_some_and(|key| key.starts_with(&shifted));
        self.rows.iter().flatten().any(|(key, _)| has(key))
    }
}

/// Oracle `file-rows`: the rows of a share, or of a snapshot of it, are consistent, give no range to two
/// files, and name no hole. The inner error says what is yet to be freed, or why nothing was read.
pub(crate) async fn audit_share(
    cluster: &ReadOnlyCluster,
    share: &str,
    snapshot: Option<String>,
) -> Result<Result<(), String>, Failure> {
    let may_keep_garbage = snapshot.is_some();
    let (label, rows, mapped) = match read(cluster, share, snapshot, 1, files::open_row).await {
        Ok(read) => read,
        Err(reason) => return Ok(Err(reason)),
    };
    let mut audit = files::audit(&rows[0]);
    let hole = first_outside(&audit.named, &mapped);
    let hole = hole.map(|hole| {
        format!("a file's data is lost: it owns the range {hole:?}, which is not mapped")
    });
    if let Some(problem) = audit.problems.first().or(hole.as_ref()) {
        let text = format!("{label}: {problem}");
        return Err(Failure::correctness("file-rows", text));
    }
    if !may_keep_garbage && audit.unfinished > 0 {
        let count = audit.unfinished;
        return Ok(Err(format!(
            "{label}: the space of {count} removed or truncated files has not been freed"
        )));
    }
    // Once nothing is unfinished, these are the blocks of preallocated files.
    audit.named.extend(audit.garbage);
    Ok(match first_outside(&mapped, &joined(audit.named)) {
        Some(leak) => Err(format!(
            "{label}: space is leaked: the range {leak:?} is mapped, but no file owns it"
        )),
        None => Ok(()),
    })
}

/// The label, unsealed rows and mapped ranges of a disk or snapshot, while its rows stood still.
async fn read(
    cluster: &ReadOnlyCluster,
    disk: &str,
    snapshot: Option<String>,
    partitions: u32,
    open_row: OpenRow,
) -> Result<(String, Rows, Ranges), String> {
    let disk = disk.to_owned();
    let label = (snapshot.as_ref()).map_or(disk.clone(), |name| format!("{disk}@{name}"));
    let answer = history::ask_root(cluster, SnapshotQuery::Named { disk, snapshot }).await;
    let Ok(SnapshotAnswer::Source(Some(source))) = answer else {
        return Err(format!(
            "asked where to read {label}, the root replied {answer:?}"
        ));
    };
    let before = rows(cluster, &source, partitions).await?;
    let mapped = mapped(cluster, &source).await?;
    let mut rows = rows(cluster, &source, partitions).await?;
    if rows != before {
        return Err(format!(
            "the rows of {label} still change, though its clients have stopped"
        ));
    }
    if source.disk.policy.encryption != Encryption::None {
        open(cluster, &source, &mut rows, open_row).await?;
    }
    Ok((label, rows, mapped))
}

async fn rows(
    cluster: &ReadOnlyCluster,
    source: &ReadSource,
    partitions: u32,
) -> Result<Rows, String> {
    let mut rows = Rows::new();
    for container in (0..partitions).map(|index| map::container(&source.disk, index)) {
        let (mut own, mut next) = (Vec::new(), Some(Bytes::new()));
        while let Some(from) = next {
            let request = ShardRequest::Rows(Box::new(RowQuery {
                container,
                chain: source.chain.clone(),
                generation: None,
                read: RowRead::Scan(RowScan {
                    from,
                    limit: SCAN_ROWS_MAX,
                    ..RowScan::default()
                }),
            }));
            let reply = map::ask(cluster, container, request).await;
            let Some(ShardReply::Rows(RowAnswer::Page(page))) = reply else {
                return Err(format!(
                    "asked to read container {container}, its shard replied {reply:?}"
                ));
            };
            own.extend(page.rows);
            next = page.next;
        }
        rows.push(own);
    }
    Ok(rows)
}

/// Takes the seals off an encrypted disk's rows. One that lacks its seal fails.
async fn open(
    cluster: &ReadOnlyCluster,
    source: &ReadSource,
    rows: &mut Rows,
    open_row: OpenRow,
) -> Result<(), String> {
    let mut failure = String::from("no node runs");
    for (_, node) in cluster.nodes() {
        let Some(proxy) = node.proxy() else { continue };
        let record = source.disk.clone();
        let asking = async move { proxy.row_cipher(&record).await };
        match on_node(cluster.world(), &node, asking).await {
            Some(Ok(cipher)) => {
                for (row, value) in rows.iter_mut().flatten() {
                    let opened = open_row(&cipher, row, value.clone());
                    *value = opened
                        .map_err(|error| format!("the row {row:?} cannot be decrypted: {error}"))?;
                }
                return Ok(());
            }
            Some(Err(error)) => failure = error.to_string(),
            None => {}
        }
    }
    Err(format!(
        "no node could get the encryption keys of {}: {failure}",
        source.disk.name
    ))
}

/// What reads as data through the views of `source`, be it inherited or not.
async fn mapped(cluster: &ReadOnlyCluster, source: &ReadSource) -> Result<Ranges, String> {
    let users: Vec<_> = source.chain.iter().map(|view| view.disk).collect();
    let mut ranges = Vec::new();
    for container in map::used_containers(cluster, &source.disk, &users).await? {
        let base = u64::from(container.index.0) * source.disk.container_bytes;
        for (first_block, blocks) in map::pages(&source.disk) {
            let request = ShardRequest::History(HistoryQuery::Lookup {
                container,
                chain: source.chain.clone(),
                first_block,
                blocks,
            });
            let reply = map::ask(cluster, container, request).await;
            let Some(ShardReply::History(HistoryAnswer::View { view, .. })) = reply else {
                return Err(format!(
                    "asked to read container {container}, its shard replied {reply:?}"
                ));
            };
            for extent in view.extents {
                let start = base + u64::from(extent.first_block) * BLOCK_BYTES;
                let range = start..start + u64::from(extent.blocks) * BLOCK_BYTES;
                ranges.extend((extent.target != MapTarget::Hole).then_some(range));
            }
        }
    }
    Ok(joined(ranges))
}

/// The first part of `ranges` that `cover` lacks.
fn first_outside(ranges: &Ranges, cover: &Ranges) -> Option<Range<u64>> {
    ranges.iter().find_map(|range| {
        let covering = cover.iter().find(|one| one.contains(&range.start));
        let start = covering.map_or(range.start, |one| one.end);
        let next = cover.iter().find(|one| one.start > start);
        let end = next.map_or(range.end, |one| one.start.min(range.end));
        (start < end).then_some(start..end)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_uncovered_part_is_found() {
        let cover = vec![2..4, 6..9];
        let outside = |range| first_outside(&vec![2..3, range], &cover);
        assert_eq!(outside(6..9), None);
        assert_eq!(outside(3..7), Some(4..6));
        assert_eq!(outside(5..8), Some(5..6));
        assert_eq!(outside(7..11), Some(9..11));
    }
}
