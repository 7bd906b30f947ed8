//! Warns of a new access key that is limited to buckets which it cannot reach.
//!
//! Does not: refuse the key. It may create its bucket, and another tenant may grant it access.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;

use super::AccessKey;
use crate::{AdminClient, ErrorCode};

/// The buckets of one key that are looked up.
const BUCKETS_CHECKED_MAX: usize = 16;
/// The key's secret is shown only once, so its answer must not wait for long.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

impl AdminClient {
    /// One warning for each bucket in the limits of `key` that is missing, or has another owner.
    pub(super) async fn key_warnings(&self, key: &AccessKey) -> Vec<String> {
        let names = (key.buckets.iter()).filter_map(|scope| scope.split('/').next());
        let mut asking = Vec::new();
        for name in BTreeSet::from_iter(names) {
            if asking.len() < BUCKETS_CHECKED_MAX {
                asking.push(Box::pin(self.key_warning(key, name)));
            }
        }
        join_all(asking).await.into_iter().flatten().collect()
    }

    async fn key_warning(&self, key: &AccessKey, bucket: &str) -> Option<String> {
        let found = self.env.timeout(CHECK_TIMEOUT, self.find_bucket(bucket));
        let found = found.await.ok()?;
        let owner = |tenant: Option<&str>| match tenant {
            Some(name) => format!("tenant {name}"),
            None => "no tenant".to_owned(),
        };
        let (name, own) = (&key.name, owner(key.tenant.as_deref()));
        match found {
            Ok(found) if found.tenant == key.tenant => None,
            Ok(found) => Some(format!(
                "the key {name} belongs to {own}, but the bucket {bucket} to {}: the key reaches \
                 nothing there unless the bucket's policy or ACL admits it",
                owner(found.tenant.as_deref())
            )),
            // A tenant gets this answer for the bucket of another tenant too.
            Err(error) if error.code == ErrorCode::NotFound => Some(format!(
                "the key {name} is limited to the bucket {bucket}, which its owner does not have: \
                 check the name, or create the bucket"
            )),
            Err(_) => None,
        }
    }
}
