//! Typed access to the root's management records.

use hedgerow_protocol::{
    Envelope, Expectation, RECORD_PAGE_MAX, RecordChange, RecordPage, RecordQuery, RecordTable,
    RefusalKind, RootAnswer, RootCommand, RootOutcome, RootQuery, RootRefusal, decode, encode,
};

use super::errors::{check_expected, unexpected};
use super::{ClusterClient, GROUP_TIMEOUT};
use crate::control::{AdminError, unexpected_answer};

/// Attempts of a compare-and-set before the caller is told to try again.
const ATTEMPTS_MAX: usize = 16;

fn value<T: Envelope>(bytes: &[u8]) -> Result<T, AdminError> {
    decode(bytes).map_err(|error| AdminError::TryAgain(format!("unreadable record: {error}")))
}

impl ClusterClient {
    async fn record_page(
        &self,
        table: RecordTable,
        from: &[u8],
        limit: u32,
    ) -> Result<RecordPage, AdminError> {
        let from = from.to_vec();
        let query = RootQuery::Records(RecordQuery { table, from, limit });
        match self.groups.root_query(query, GROUP_TIMEOUT).await? {
            RootAnswer::Records(page) => Ok(page),
            _ => Err(unexpected_answer()),
        }
    }

    /// The record `key`, and the revision to name in a change of it. Linearizable.
    pub(crate) async fn record<T: Envelope>(
        &self,
        table: RecordTable,
        key: &[u8],
    ) -> Result<(Option<T>, u64), AdminError> {
        let page = self.record_page(table, key, 1).await?;
        match page.rows.first().filter(|(found, _)| found == key) {
            Some((_, row)) => Ok((Some(value(&row.value)?), row.revision)),
            None => Ok((None, page.absent_revision)),
        }
    }

    /// Up to `limit` records whose keys are `from` or later, by key.
    pub(in crate::admin) async fn records_from<T: Envelope>(
        &self,
        table: RecordTable,
        from: &[u8],
        limit: u32,
    ) -> Result<Vec<(Vec<u8>, T)>, AdminError> {
        let rows = self.record_page(table, from, limit).await?.rows.into_iter();
        rows.map(|(key, row)| Ok((key, value(&row.value)?)))
            .collect()
    }

    /// The records whose keys start with `prefix`, by key.
    pub(crate) async fn records<T: Envelope>(
        &self,
        table: RecordTable,
        prefix: &[u8],
    ) -> Result<Vec<(Vec<u8>, T)>, AdminError> {
        let mut found = Vec::new();
        let mut from = prefix.to_vec();
        loop {
            let page = self.record_page(table, &from, RECORD_PAGE_MAX).await?;
            let before = found.len();
            for (key, row) in page.rows {
                if key.starts_with(prefix) {
                    from = [&key[..], &[0]].concat();
                    found.push((key, value(&row.value)?));
                }
            }
            if found.len() - before < RECORD_PAGE_MAX as usize {
                return Ok(found);
            }
        }
    }

    /// Replaces the record `key`, which is `what`, by `wanted` if it is as `expected`. `tag_of`
    /// gives the entity tag of the present record, or `None` if the object counts as absent.
    pub(in crate::admin) async fn replace_record<T: Envelope + Clone + PartialEq>(
        &self,
        (table, key): (RecordTable, &[u8]),
        wanted: Option<T>,
        (expected, what): (&Expectation, &str),
        tag_of: impl Fn(Option<T>) -> Option<String>,
    ) -> Result<Option<T>, AdminError> {
        let mut is_retry = false;
        let replace = |present: Option<T>| {
            // After a conflict the record may be the result of this request's first attempt.
            let is_own = std::mem::replace(&mut is_retry, true) && present == wanted;
            if expected.is_given() && !is_own {
                check_expected(expected, what, tag_of(present).as_slice())?;
            }
            Ok(wanted.clone())
        };
        self.update_record(table, key, replace).await
    }

    /// Replaces the record `key` by what `change` makes of it (`None` is no record), and returns
    /// that. `change` runs again after a conflict, and may then see its own earlier result.
    pub(crate) async fn update_record<T: Envelope + Clone + PartialEq>(
        &self,
        table: RecordTable,
        key: &[u8],
        mut change: impl FnMut(Option<T>) -> Result<Option<T>, AdminError>,
    ) -> Result<Option<T>, AdminError> {
        for _ in 0..ATTEMPTS_MAX {
            let (present, seen) = self.record::<T>(table, key).await?;
            let wanted = change(present.clone())?;
            if wanted == present {
                return Ok(wanted);
            }
            let command = RootCommand::ChangeRecord(RecordChange {
                table,
                key: key.to_vec(),
                seen,
                nonce: self.env.random("record-nonce").bits(),
                value: wanted.as_ref().map(|value| encode(value).to_vec()),
            });
            match self.command(command).await? {
                RootOutcome::Done => return Ok(wanted),
                RootOutcome::Refused(RootRefusal::Coded {
                    kind: RefusalKind::CHANGED,
                    ..
                }) => {}
                RootOutcome::Refused(refusal) => return Err(refusal.into()),
                other => return Err(unexpected(&other)),
            }
        }
        Err(AdminError::TryAgain(
            "other requests keep changing the same record".into(),
        ))
    }
}
