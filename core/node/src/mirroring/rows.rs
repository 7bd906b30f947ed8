//! Reads the changed rows of a mirrored share or bucket, and writes them at the secondary.
//! `hedgerow_namespace::mirrored` decides what travels.
//!
//! Invariants: rows travel unsealed, and a bucket's key unwrapped; neither is stored that way.
//! Does not: check that a point still exists after its rows were read. The caller does.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{ContainerIndex, KeyError, Secret};
use hedgerow_namespace::mirrored::{self, CONFIG_ROW};
use hedgerow_namespace::open_row;
use hedgerow_namespace::sse::{ConfigRow, KEY_BYTES};
use hedgerow_protocol::{
    MemberKind, ObjectError, ReadSource, RefusalKind, RowAnswer, RowChange, RowChanges, RowPage,
    RowRead, RowScan, SCAN_ROWS_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_ROWS_MAX, Transaction,
    encode,
};
use hedgerow_proxy::{IoError, VirtualDisk};

use super::MirrorDriver;
use crate::control::{AdminError, unexpected_answer};
use crate::objects::bucket_keys;

/// A page asks its shard for no further step after this long, well within the peer's time-out.
const PAGE_TIME: Duration = Duration::from_secs(1);
/// With its last row, the configuration and the rows' lengths, a page stays near 1 MiB.
const PAGE_BYTES_MAX: u32 = 768 << 10;
static CONFIG: Bytes = Bytes::from_static(CONFIG_ROW);

/// What `verify` compares of a row from [`MirrorDriver::changed_rows`]; `None` to skip the row.
pub(super) fn comparable(kind: MemberKind, key: &Bytes, value: Bytes) -> Option<Bytes> {
    mirrored::comparable(kind, key, value)
}

fn check_partition(kind: MemberKind, partition: u16) -> Result<(), AdminError> {
    let missing = || AdminError::invalid(format!("there is no partition {partition}"));
    ((partition < kind.partitions()).then_some(())).ok_or_else(missing)
}

/// Whether the rows' diff alone decides what the secondary has under `key`.
fn is_copied(kind: MemberKind, key: &[u8]) -> bool {
    !mirrored::is_local(kind, key) && !mirrored::is_config(kind, key)
}

/// What a page of changes adds to the secondary's metadata. 0 if it deletes at least half as many
/// rows as it writes, since a deletion also updates a directory or a counter.
pub(super) fn growth_bytes(kind: MemberKind, rows: &[(Bytes, Option<Bytes>)]) -> u64 {
    let (mut written, mut deleted, mut bytes) = (0, 0, 0);
    for (key, value) in rows.iter().filter(|(key, _)| is_copied(kind, key)) {
        match value {
            Some(value) => (written, bytes) = (written + 1, bytes + key.len() + value.len()),
            None => deleted += 1,
        }
    }
    if 2 * deleted >= written {
        0
    } else {
        bytes as u64
    }
}

fn io_failure(disk: &VirtualDisk, error: &IoError) -> AdminError {
    let text = format!("the rows of {}: {error}", disk.record().name);
    match error {
        IoError::OutOfRange | IoError::Damaged(_) => AdminError::Refused(RefusalKind::OTHER, text),
        _ => AdminError::TryAgain(text),
    }
}

fn row_failure(name: &str, error: &ObjectError) -> AdminError {
    AdminError::Refused(RefusalKind::OTHER, format!("{name}: {error}"))
}

/// Another node may have the key service that this one lacks.
fn key_failure(name: &str, error: &ObjectError) -> AdminError {
    AdminError::TryAgain(match error {
        ObjectError::Key(KeyError::NotConfigured) => format!(
            "bucket {name} uses server-side encryption, so the proxies of its cluster need their key \
             service (KMS): restore their [kms] section"
        ),
        _ => format!("the key of bucket {name}: {error}"),
    })
}

/// Cuts `changes` into transactions within their limits.
fn transactions(changes: Vec<(Bytes, RowChange)>) -> Vec<Transaction> {
    let (mut all, mut last, mut bytes) = (Vec::new(), Transaction::default(), 0);
    for (key, change) in changes {
        let more = key.len() + change.bytes();
        if last.rows() == TRANSACTION_ROWS_MAX || bytes + more > TRANSACTION_BYTES_MAX {
            all.push(std::mem::take(&mut last));
            bytes = 0;
        }
        bytes += more;
        last.changes.push((key, change));
    }
    all.extend((last.rows() > 0).then_some(last));
    all
}

async fn write(
    disk: &VirtualDisk,
    partition: u16,
    changes: Vec<(Bytes, RowChange)>,
) -> Result<(), AdminError> {
    for transaction in transactions(changes) {
        let applied = disk.transact(ContainerIndex(partition.into()), transaction);
        applied.await.map_err(|error| io_failure(disk, &error))?;
    }
    Ok(())
}

impl MirrorDriver {
    /// One page of the rows in which `point` differs from `base`, in the form that travels.
    pub(super) async fn changed_rows(
        &self,
        kind: MemberKind,
        (point, base): (&ReadSource, Option<&ReadSource>),
        (partition, from): (u16, Bytes),
        page_bytes: u32,
    ) -> Result<RowChanges, AdminError> {
        check_partition(kind, partition)?;
        if let Err(error) = self.control.check_readable(&point.disk) {
            // The peer then asks another node.
            return Err(AdminError::TryAgain(error.text().into()));
        }
        let may_have_config = kind != MemberKind::Share && partition == 0 && from <= CONFIG;
        let reading = self.stored_row_changes((point, base), (partition, from), page_bytes);
        let RowChanges { rows, next } = Box::pin(reading).await?;
        let (mut changes, mut stored) = (BTreeMap::new(), RowPage::default());
        for (key, value) in rows {
            if is_copied(kind, &key) {
                stored.rows.extend(value.map(|value| (key.clone(), value)));
                changes.insert(key, None);
            }
        }
        let opening = self
            .control
            .opened((&point.disk, kind == MemberKind::Share), stored);
        let mut opened = Box::pin(opening).await?.rows;
        // A revert skips the configuration, so the secondary's need not be that of the base.
        if may_have_config && next.as_ref().is_none_or(|next| *next > CONFIG) {
            opened.push((CONFIG.clone(), Box::pin(self.config_to_send(point)).await?));
        }
        for (key, value) in opened {
            let value = mirrored::portable(kind, &key, value);
            let value = value.map_err(|error| row_failure(&point.disk.name, &error))?;
            changes.insert(key, Some(value));
        }
        let rows = changes.into_iter().collect();
        Ok(RowChanges { rows, next })
    }

    /// Joins several steps of the shard, since one over unchanged rows is not worth a round trip.
    async fn stored_row_changes(
        &self,
        (point, base): (&ReadSource, Option<&ReadSource>),
        (partition, mut from): (u16, Bytes),
        page_bytes: u32,
    ) -> Result<RowChanges, AdminError> {
        let (mut rows, mut left) = (Vec::new(), page_bytes.min(PAGE_BYTES_MAX));
        let end = self.env.now() + PAGE_TIME;
        loop {
            let read = RowRead::Diff {
                base: base.map(|base| base.chain.clone()).unwrap_or_default(),
                from,
                page_bytes: left,
            };
            let answer = self
                .control
                .ask_partition(point, partition.into(), read)
                .await?;
            let RowAnswer::Changes(step) = answer else {
                return Err(unexpected_answer());
            };
            for (key, value) in step.rows {
                let bytes = key.len() + value.as_ref().map_or(0, Bytes::len);
                left = left.saturating_sub(u32::try_from(bytes).unwrap_or(u32::MAX));
                rows.push((key, value));
            }
            match step.next {
                Some(next) if left > 0 && self.env.now() < end => from = next,
                next => return Ok(RowChanges { rows, next }),
            }
        }
    }

    /// A bucket's configuration, with its key in hexadecimal.
    async fn config_to_send(&self, point: &ReadSource) -> Result<Bytes, AdminError> {
        let value = encode(self.control.access_rows(point).await?.config());
        let Some(row) = ConfigRow::of(&CONFIG, &value) else {
            return Ok(value);
        };
        let key = bucket_keys::unwrap(&self.secret_keys, row.key().into()).await;
        let key = key.map_err(|error| key_failure(&point.disk.name, &error))?;
        Ok(row.with_key(hex::encode(key.expose())))
    }

    /// Writes rows from the peer's [`Self::changed_rows`]. Idempotent.
    pub(super) async fn apply_rows(
        &self,
        kind: MemberKind,
        disk: &VirtualDisk,
        partition: u16,
        rows: Vec<(Bytes, Option<Bytes>)>,
    ) -> Result<(), AdminError> {
        check_partition(kind, partition)?;
        let (cipher, mut changes) = (disk.row_cipher(), Vec::with_capacity(rows.len()));
        for (key, value) in rows {
            let value = value
                .map(|value| mirrored::portable(kind, &key, value))
                .transpose();
            let value = match value.map_err(|error| row_failure(&disk.record().name, &error))? {
                value if is_copied(kind, &key) => value,
                Some(received) if partition == 0 && mirrored::is_config(kind, &key) => {
                    match Box::pin(self.config_to_store(disk, received)).await? {
                        None => continue,
                        merged => merged,
                    }
                }
                _ => continue,
            };
            let sealed = value.map(|value| mirrored::sealed(kind, &cipher, &key, value));
            changes.push((key, sealed.map_or(RowChange::Delete, RowChange::Put)));
        }
        write(disk, partition, changes).await
    }

    /// The bucket's next configuration; `None` if `received` changes nothing.
    async fn config_to_store(
        &self,
        disk: &VirtualDisk,
        mut received: Bytes,
    ) -> Result<Option<Bytes>, AdminError> {
        let name = &disk.record().name;
        if let Some(row) = ConfigRow::of(&CONFIG, &received) {
            let key = hex::decode(row.key())
                .ok()
                .filter(|key| key.len() == KEY_BYTES);
            let malformed =
                || AdminError::invalid(format!("the peer's key of {name} is malformed"));
            let key = Secret::new(key.ok_or_else(malformed)?);
            received = match bucket_keys::wrap(&self.secret_keys, &key).await {
                Ok(wrapped) => row.with_key(wrapped),
                // Only encrypted objects need the key, and every later round brings it again.
                Err(ObjectError::Key(KeyError::NotConfigured)) => row.with_missing_key(),
                Err(error) => return Err(key_failure(name, &error)),
            };
        }
        let stored = disk.get_rows(ContainerIndex(0), vec![CONFIG.clone()]).await;
        let open = |value| open_row(&disk.row_cipher(), CONFIG_ROW, value);
        let present = stored.and_then(|mut values| values.pop().flatten().map(open).transpose());
        let present = present.map_err(|error| io_failure(disk, &error))?;
        let merged = mirrored::merged_config(present.as_deref(), &received);
        merged.map_err(|error| row_failure(name, &error))
    }

    /// Deletes the rows that a round without a base copies. Idempotent.
    pub(super) async fn clear_rows(
        &self,
        kind: MemberKind,
        disk: &VirtualDisk,
    ) -> Result<(), AdminError> {
        for partition in 0..kind.partitions() {
            let mut next = Some(Bytes::new());
            while let Some(from) = next {
                let scan = RowScan {
                    from,
                    limit: SCAN_ROWS_MAX,
                    ..RowScan::default()
                };
                let page = disk.scan_rows(ContainerIndex(partition.into()), scan).await;
                let mut page = page.map_err(|error| io_failure(disk, &error))?;
                page.rows.retain(|(key, _)| is_copied(kind, key));
                let rows = page.rows.into_iter();
                let deletions = rows.map(|(key, _)| (key, RowChange::Delete)).collect();
                write(disk, partition, deletions).await?;
                next = page.next;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_cut_into_transactions_within_both_limits() {
        let cut = |count: u32, bytes: usize| {
            let put = RowChange::Put(vec![0; bytes].into());
            let changes = (0..count).map(|key| (Bytes::from(key.to_string()), put.clone()));
            let all = transactions(changes.collect());
            assert!(all.iter().all(|one| one.check().is_ok()));
            Vec::from_iter(all.iter().map(Transaction::rows))
        };
        assert!(cut(0, 1).is_empty());
        assert_eq!(cut(513, 1), [256, 256, 1]);
        assert_eq!(cut(5, 64 << 10), [3, 2]);
    }
}
