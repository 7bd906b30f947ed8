//! The records of the secrets keys in the root: reads, draws and rewraps them.
//!
//! Invariants: a key is used only as the root has committed it; its value never changes, and its
//! record is never deleted, so a secret that is wrapped late still has its key.

use std::time::Duration;

use hedgerow_env::{BoxFuture, Secret};
use hedgerow_net::GroupError;
use hedgerow_protocol::{
    RECORD_PAGE_MAX, ROOT_GROUP, RecordChange, RecordQuery, RecordTable, RefusalKind, RootAnswer,
    RootCommand, RootOutcome, RootQuery, SecretsKeyRecord, decode, encode,
};

use super::SecretKeys;
use crate::cipher::aead::KEY_BYTES;
use crate::cipher::rings::RingError;

/// One request to the root; an election ends within it.
pub(super) const ROOT_TIMEOUT: Duration = Duration::from_secs(5);
/// A record's key is this, followed by the key's number.
const PREFIX: &[u8] = b"secrets/";

/// Keeps the key of a ring or a backup from standing for a secrets key.
pub(super) fn context(number: u32) -> String {
    format!("hedgerow secrets key {number}")
}

fn refused(error: impl ToString) -> RingError {
    RingError::Refused(format!("secrets key: {}", error.to_string()))
}

/// The records by number, each with its revision.
struct Page {
    rows: Vec<(SecretsKeyRecord, u64)>,
    absent_revision: u64,
}

impl SecretKeys {
    async fn page(&self) -> Result<Page, RingError> {
        let query = RootQuery::Records(RecordQuery {
            table: RecordTable::KMS,
            from: PREFIX.to_vec(),
            limit: RECORD_PAGE_MAX,
        });
        let RootAnswer::Records(page) = self.0.groups.root_query(query, ROOT_TIMEOUT).await? else {
            return Err(GroupError::Unexpected { group: ROOT_GROUP }.into());
        };
        let mut rows = Vec::new();
        for (_, row) in page.rows.iter().filter(|(key, _)| key.starts_with(PREFIX)) {
            let record: SecretsKeyRecord = decode(&row.value).map_err(refused)?;
            record.extensions.check(&[]).map_err(refused)?;
            rows.push((record, row.revision));
        }
        Ok(Page {
            rows,
            absent_revision: page.absent_revision,
        })
    }

    /// The secrets keys of the cluster, the newest last. Linearizable.
    ///
    /// # Errors
    /// [`RingError`].
    #[inline(never)]
    pub fn records(&self) -> BoxFuture<'_, Result<Vec<SecretsKeyRecord>, RingError>> {
        Box::pin(async move {
            let rows = self.page().await?.rows.into_iter();
            Ok(rows.map(|(record, _)| record).collect())
        })
    }

    pub(super) async fn record(&self, number: u32) -> Result<(SecretsKeyRecord, u64), RingError> {
        let mut rows = self.page().await?.rows.into_iter();
        let found = rows.find(|(record, _)| record.number == number);
        found.ok_or_else(|| refused(format!("there is none of number {number}")))
    }

    /// The number of the key for new secrets; `None` if they are stored in the clear.
    pub(super) async fn newest_or_first(&self) -> Result<Option<u32>, RingError> {
        if let Some(newest) = self.records().await?.pop() {
            return Ok(Some(newest.number));
        }
        Ok(self.create_anywhere().await?.then_some(1))
    }

    /// Draws the first key, unless there is one.
    pub(super) async fn create(&self) -> Result<(), RingError> {
        self.draw(1).await?;
        // A rotation that ran meanwhile has not seen it.
        self.rewrap(1).await
    }

    /// Draws the key `number`, unless there is one. Of concurrent draws the first wins.
    async fn draw(&self, number: u32) -> Result<(), RingError> {
        let has_it = |page: &Page| page.rows.iter().any(|(record, _)| record.number == number);
        let page = self.page().await?;
        if has_it(&page) {
            return Ok(());
        }
        if number > RECORD_PAGE_MAX {
            return Err(refused(format!("a cluster has at most {RECORD_PAGE_MAX}")));
        }
        // A ring's layout, so that the cipher of rows can use it.
        let key = Secret::new(self.0.env.secret(2 * KEY_BYTES));
        let master = self.0.rings.master().await?;
        match (self.store(number, &master, &key, page.absent_revision)).await {
            Err(RingError::Changed(_)) if has_it(&self.page().await?) => Ok(()),
            stored => stored,
        }
    }

    /// Wraps the key `number` under the current master key. If no node can unwrap it, it gets a
    /// successor under that master key, so that secrets can be replaced.
    pub(super) async fn rewrap(&self, number: u32) -> Result<(), RingError> {
        // In this order, a later rotation has either changed the record or will find our change.
        let (record, revision) = self.record(number).await?;
        let master = self.0.rings.master().await?;
        if record.keys.master == master {
            return Ok(());
        }
        match self.get(number).await {
            Ok(key) => self.store(number, &master, &key, revision).await,
            Err(lost @ RingError::Key(_)) => self.draw(number + 1).await.and(Err(lost)),
            Err(other) => Err(other),
        }
    }

    async fn store(
        &self,
        number: u32,
        master: &str,
        key: &Secret,
        seen: u64,
    ) -> Result<(), RingError> {
        let keys = (self.0.rings.wrap_for(&context(number), master, key)).await?;
        let command = RootCommand::ChangeRecord(RecordChange {
            table: RecordTable::KMS,
            key: [PREFIX, &number.to_be_bytes()].concat(),
            seen,
            nonce: self.0.env.random("record-nonce").bits(),
            value: Some(encode(&SecretsKeyRecord::new(number, keys)).to_vec()),
        });
        match self.0.groups.root_command(command, ROOT_TIMEOUT).await? {
            RootOutcome::Done => Ok(()),
            RootOutcome::Refused(why) if RefusalKind::from(&why) == RefusalKind::CHANGED => {
                Err(RingError::Changed(why.to_string()))
            }
            other => Err(refused(format!("the root answered {other:?}"))),
        }
    }
}
