//! Finds the buckets whose key for server-side encryption can no longer be unwrapped.
//!
//! That key is in the bucket's own rows, wrapped under the secrets key of its time. A cluster has a
//! second secrets key only after a master key was lost, so no other cluster's buckets are read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{BoxFuture, KeyError, VirtualDiskId};
use hedgerow_protocol::{
    BucketQuery, Condition, ConditionCause, ObjectError, split_wrapped_secret,
};

use super::Kms;
use crate::admin::secrets::unavailable;
use crate::conditions::Conditions;
use crate::control::{AdminError, RootReplica};
use crate::objects::bucket_keys;

/// A pass usually costs the root's leader one read of its own state.
const PERIOD: Duration = Duration::from_secs(10);
const PAGE_BUCKETS: u32 = 100;

/// The buckets that have been read, which attaches them, since a secrets key was the newest.
#[derive(Default)]
struct BucketKeyCache {
    newest: u32,
    /// Each bucket's key, if a former secrets key wraps it.
    keys: BTreeMap<VirtualDiskId, Option<String>>,
}

impl Kms {
    /// Reports such buckets to `conditions`. The root's leader looks for them, and so does every
    /// node that holds the later secrets key: the alert must outlast a change of the leader.
    pub(crate) fn watch_bucket_keys(
        self: Arc<Self>,
        root: RootReplica,
        conditions: Arc<Conditions>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut known = BucketKeyCache::default();
            loop {
                let leads = root().is_some_and(|replica| replica.leadership().is_leader);
                // A node without a key service cannot attach an encrypted bucket.
                let helps = self.env.key_service().is_ok()
                    && self.secrets.secret_keys().holds_replacement();
                let found = match leads || helps {
                    true => self.buckets_without_key(&mut known).await,
                    false => Ok(Vec::new()),
                };
                if let Ok(found) = found {
                    conditions.set_lost_bucket_keys(found);
                }
                self.env.sleep(PERIOD).await;
            }
        })
    }

    async fn buckets_without_key(
        &self,
        known: &mut BucketKeyCache,
    ) -> Result<Vec<Condition>, AdminError> {
        let records = self.secrets.secret_keys().records().await;
        let records = records.map_err(|error| unavailable(&error))?;
        let ([_, .., newest], Some(objects)) = (&records[..], self.holders.objects().ok()) else {
            return Ok(Vec::new());
        };
        if std::mem::replace(&mut known.newest, newest.number) != newest.number {
            known.keys.clear();
        }
        let is_former =
            |key: &&str| split_wrapped_secret(key).is_some_and(|it| it.0 != newest.number);
        let (mut found, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let (tenant, limit) = (None, PAGE_BUCKETS);
            let page = self
                .lookup
                .ask_buckets(BucketQuery::Page {
                    tenant,
                    after,
                    limit,
                })
                .await?;
            next = page.next;
            for entry in page.buckets {
                let (disk, name) = (entry.disk.record.disk, entry.disk.record.name.clone());
                if !known.keys.contains_key(&disk)
                    && let Ok(bucket) = objects.describe(Arc::new(entry)).await
                {
                    let key = hedgerow_namespace::sse::stored_key(bucket.config());
                    known
                        .keys
                        .insert(disk, key.filter(is_former).map(str::to_owned));
                }
                if let Some(Some(key)) = known.keys.get(&disk)
                    && let Err(ObjectError::Key(error)) =
                        bucket_keys::unwrap(self.secrets.secret_keys(), key.clone()).await
                    && matches!(error, KeyError::UnknownKey(_) | KeyError::WrongKey(_))
                {
                    let mut condition =
                        Condition::new(ConditionCause::BUCKET_KEY, "", 0, &error.to_string());
                    condition.disk = Some((disk, name));
                    found.push(condition);
                }
            }
        }
        Ok(found)
    }
}
