//! Idempotency keys: their records, and what each step does to one.
//!
//! Invariants: at most one attempt holds a key; a stored response never changes; one principal's
//! keys cannot fill the table, and a full table refuses no new key.
//!
//! A record's key is a hash of the principal, then a hash of the client's key. The first byte of the
//! latter selects one of the principal's 256 buckets. A new key prunes its own bucket and the rows
//! after it, so no request reads the whole table.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    Extensions, IDEMPOTENCY_BODY_BYTES_MAX, IDEMPOTENCY_KEPT_SECONDS, IDEMPOTENCY_KEY_BYTES_MAX,
    IDEMPOTENCY_LEASE_SECONDS, IdempotencyAnswer, IdempotencyRecord, IdempotencyRequest,
    IdempotencyStep, Principal, RecordTable, RefusalKind, Sha256Hash,
};

use super::Access;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::IDEMPOTENCY;
/// Bytes of each of the two hashes in a record's key.
const HASH_BYTES: usize = 16;
/// Keys of one bucket; beyond that its oldest is dropped. A principal keeps 2,048 keys at most, and
/// loses hardly any of its last 500.
const BUCKET_KEYS_MAX: usize = 8;
/// Rows that a new key examines: its bucket, and as many again.
const EXAMINED_ROWS: u32 = 16;
/// Rows that it deletes at most. More than one, so that pruning outpaces creation.
const PRUNED_MAX: usize = 4;

type Row = (Vec<u8>, IdempotencyRecord);

/// The role counts too: a token may be revoked, and its name given to another tenant.
fn record_key(principal: &Principal, key: &str) -> Vec<u8> {
    let tenant = principal.tenant().map_or(0, |tenant| tenant.0);
    let owner = Sha256Hash::of(format!("{tenant} {}", principal.name).as_bytes());
    let key = Sha256Hash::of(key.as_bytes());
    [&owner.0[..HASH_BYTES], &key.0[..HASH_BYTES]].concat()
}

fn has_passed(seconds: u64, since: WallTime, now: WallTime) -> bool {
    now.0.saturating_sub(since.0) >= seconds * 1000
}

fn is_expired(record: &IdempotencyRecord, now: WallTime) -> bool {
    has_passed(IDEMPOTENCY_KEPT_SECONDS, record.created, now)
}

fn check(request: &IdempotencyRequest) -> Result<(), AdminError> {
    let is_printable = |byte: u8| (b' '..=b'~').contains(&byte);
    let key = &request.key;
    if !(1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) || !key.bytes().all(is_printable) {
        return Err(AdminError::invalid(format!(
            "an idempotency key has 1 to {IDEMPOTENCY_KEY_BYTES_MAX} printable ASCII characters"
        )));
    }
    match &request.step {
        IdempotencyStep::Complete(response) if response.body.len() > IDEMPOTENCY_BODY_BYTES_MAX => {
            Err(AdminError::invalid(format!(
                "an idempotency key stores at most {IDEMPOTENCY_BODY_BYTES_MAX} bytes"
            )))
        }
        _ => Ok(()),
    }
}

/// Applies a step to a key's record.
fn step(
    slot: &mut Option<IdempotencyRecord>,
    request: &IdempotencyRequest,
    now: WallTime,
) -> IdempotencyAnswer {
    let is_free = |record: &IdempotencyRecord| {
        let is_released = record.holder.is_none() && record.response.is_none();
        is_expired(record, now) || (is_released && record.fingerprint != request.fingerprint)
    };
    if request.step != IdempotencyStep::Release && slot.as_ref().is_none_or(is_free) {
        *slot = Some(IdempotencyRecord {
            fingerprint: request.fingerprint,
            nonce: request.attempt,
            created: now,
            holder: None,
            response: None,
            extensions: Extensions::default(),
        });
    }
    let Some(record) = slot else {
        return IdempotencyAnswer::Released;
    };
    if record.fingerprint != request.fingerprint {
        return IdempotencyAnswer::Reused;
    }
    if let Some(response) = &record.response {
        return IdempotencyAnswer::Completed(response.clone());
    }
    let is_held_by_another = record.holder.is_some_and(|(attempt, since)| {
        attempt != request.attempt && !has_passed(IDEMPOTENCY_LEASE_SECONDS, since, now)
    });
    match &request.step {
        IdempotencyStep::Complete(response) => {
            (record.holder, record.response) = (None, Some(response.clone()));
            IdempotencyAnswer::Completed(response.clone())
        }
        _ if is_held_by_another => IdempotencyAnswer::InProgress,
        IdempotencyStep::Claim => {
            record.holder = Some((request.attempt, now));
            let nonce = record.nonce;
            IdempotencyAnswer::Claimed { nonce }
        }
        IdempotencyStep::Release => {
            record.holder = None;
            IdempotencyAnswer::Released
        }
    }
}

/// Of `rows`, which start at `bucket`, those to delete before `key` is added to it.
fn prunable(mut rows: Vec<Row>, bucket: &[u8], key: &[u8], now: WallTime) -> Vec<Row> {
    if rows.iter().any(|(present, _)| present == key) {
        return Vec::new();
    }
    rows.sort_by_key(|(key, record)| (!key.starts_with(bucket), record.created));
    let in_bucket = rows.iter().filter(|row| row.0.starts_with(bucket)).count();
    let surplus = (in_bucket + 1).saturating_sub(BUCKET_KEYS_MAX);
    let rows = rows.into_iter().enumerate();
    rows.filter(|(position, (_, record))| *position < surplus || is_expired(record, now))
        .map(|(_, row)| row)
        .take(PRUNED_MAX)
        .collect()
}

impl Access {
    pub(in crate::admin) async fn step_idempotency_key(
        &self,
        principal: &Principal,
        request: &IdempotencyRequest,
    ) -> Result<IdempotencyAnswer, AdminError> {
        check(request)?;
        let (key, now) = (record_key(principal, &request.key), self.env.cluster_time());
        if request.step != IdempotencyStep::Release {
            self.prune_idempotency_keys(&key, now.earliest).await?;
        }
        let mut answer = IdempotencyAnswer::Released;
        let mut change = |mut record| {
            answer = step(&mut record, request, now.estimate);
            Ok(record)
        };
        match self.cluster.update_record(TABLE, &key, &mut change).await {
            Err(AdminError::Refused(RefusalKind::QUOTA_EXCEEDED, _)) => {
                self.evict_idempotency_key().await?;
                self.cluster.update_record(TABLE, &key, &mut change).await?
            }
            result => result?,
        };
        Ok(answer)
    }

    /// Makes room in a full table: drops the oldest of a few keys from a random place.
    async fn evict_idempotency_key(&self) -> Result<(), AdminError> {
        let mut random = self.env.random("idempotency-eviction");
        let mut sample: Vec<Row> = Vec::new();
        for from in [&random.bits().to_be_bytes()[..], &[]] {
            if sample.is_empty() {
                sample = self
                    .cluster
                    .records_from(TABLE, from, EXAMINED_ROWS)
                    .await?;
            }
        }
        if let Some((key, seen)) = sample.into_iter().min_by_key(|(_, record)| record.created) {
            let change = |row: Option<IdempotencyRecord>| Ok(row.filter(|row| *row != seen));
            self.cluster.update_record(TABLE, &key, change).await?;
        }
        Ok(())
    }

    async fn prune_idempotency_keys(&self, key: &[u8], now: WallTime) -> Result<(), AdminError> {
        let bucket = &key[..=HASH_BYTES];
        let mut rows: Vec<Row> = self
            .cluster
            .records_from(TABLE, bucket, EXAMINED_ROWS)
            .await?;
        if rows.len() < EXAMINED_ROWS as usize {
            // Wraps around, to reach the keys of principals that make no more requests.
            let first: Vec<Row> = self.cluster.records_from(TABLE, &[], EXAMINED_ROWS).await?;
            rows.extend(first.into_iter().filter(|(key, _)| key.as_slice() < bucket));
        }
        for (key, seen) in prunable(rows, bucket, key, now) {
            let change = |row: Option<IdempotencyRecord>| Ok(row.filter(|row| *row != seen));
            self.cluster.update_record(TABLE, &key, change).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_protocol::StoredResponse;

    use super::IdempotencyAnswer::{Claimed, Completed, InProgress, Released, Reused};
    use super::IdempotencyStep::{Claim, Complete, Release};
    use super::*;

    #[derive(Default)]
    struct Key(Option<IdempotencyRecord>);

    impl Key {
        fn at(
            &mut self,
            second: u64,
            (body, attempt): (&str, u64),
            what: IdempotencyStep,
        ) -> IdempotencyAnswer {
            let request = IdempotencyRequest {
                key: "k".into(),
                fingerprint: Sha256Hash::of(body.as_bytes()),
                attempt,
                step: what,
            };
            step(&mut self.0, &request, WallTime(second * 1000))
        }
    }

    fn response(status: u16) -> StoredResponse {
        let body = b"{}".to_vec();
        StoredResponse { status, body }
    }

    #[test]
    fn the_first_response_is_replayed_for_a_day() {
        let (mut key, first) = (Key::default(), Completed(response(201)));
        assert_eq!(key.at(0, ("a", 1), Claim), Claimed { nonce: 1 });
        assert_eq!(key.at(0, ("a", 1), Claim), Claimed { nonce: 1 });
        assert_eq!(key.at(1, ("a", 2), Claim), InProgress);
        assert_eq!(key.at(1, ("b", 3), Claim), Reused);
        assert_eq!(key.at(2, ("a", 1), Complete(response(201))), first);
        assert_eq!(key.at(3, ("a", 2), Complete(response(500))), first);
        assert_eq!(key.at(3, ("a", 1), Release), first);
        assert_eq!(key.at(86_399, ("a", 4), Claim), first);
        assert_eq!(key.at(86_399, ("b", 5), Claim), Reused);
        assert_eq!(key.at(86_400, ("b", 6), Claim), Claimed { nonce: 6 });
    }

    #[test]
    fn a_retry_after_a_crash_or_a_release_gets_the_first_nonce() {
        let mut key = Key::default();
        key.at(0, ("a", 1), Claim);
        assert_eq!(key.at(59, ("a", 2), Claim), InProgress);
        assert_eq!(key.at(60, ("a", 2), Claim), Claimed { nonce: 1 });
        assert_eq!(key.at(61, ("a", 1), Release), InProgress);
        assert_eq!(key.at(61, ("a", 2), Release), Released);
        assert_eq!(key.at(61, ("a", 3), Claim), Claimed { nonce: 1 });
        assert_eq!(key.at(61, ("a", 3), Release), Released);
        assert_eq!(key.at(62, ("b", 4), Claim), Claimed { nonce: 4 });
    }

    #[test]
    fn a_new_key_prunes_expired_rows_and_the_oldest_of_a_full_bucket() {
        let row = |bucket: u8, number: u8, second| {
            let mut key = Key::default();
            key.at(second, ("a", 1), Claim);
            (vec![bucket, number], key.0.unwrap())
        };
        let mut rows: Vec<Row> = (0..8).map(|n| row(1, n, 100 - u64::from(n))).collect();
        rows.extend([row(2, 0, 0), row(2, 1, 50)]);
        let pruned = |key: &[u8], second: u64| -> Vec<Vec<u8>> {
            let pruned = prunable(rows.clone(), &key[..1], key, WallTime(second * 1000));
            pruned.into_iter().map(|(key, _)| key).collect()
        };
        assert_eq!(pruned(&[1, 9], 200), [[1, 7]]);
        assert_eq!(pruned(&[1, 9], 86_400), [[1, 7], [2, 0]]);
        assert_eq!(pruned(&[0, 9], 86_400), [[2, 0]]);
        assert!(pruned(&[1, 7], 200).is_empty(), "a replay adds no row");
    }
}
