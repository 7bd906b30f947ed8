//! Lists and reads the versions of objects, and makes earlier ones current.
//!
//! Invariant: a change of a key runs in a task of its own, which later requests to this node join.
//! A copy therefore takes as long as it needs, and no request takes more than a few seconds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use futures_util::future::{Shared, join_all};
use hedgerow_env::{BoxFuture, Instant, VirtualDiskId};
use hedgerow_namespace::{Bucket, KeyHistory};
use hedgerow_protocol::{
    BucketRef, BucketReply, OBJECT_KEY_BYTES_MAX, ObjectError, ObjectRange, Principal, RefusalKind,
    Restoration, RestoredKey, Stamp, TRANSFER_BYTES_MAX, VersionReply, VersionRequest,
    WantedVersion, WantedVersions,
};

use super::Buckets;
use super::objects::origin_of;
use crate::control::AdminError;

/// A request begins no further change, and waits for none, after this long.
const STEP_TIME: Duration = Duration::from_secs(5);
/// Keys that one request changes at once.
const BATCH_KEYS: usize = 8;
/// Changes that one node runs at once. A copy takes about 2 MiB.
const CHANGES_MAX: usize = 64;

/// The bucket, and the wanted version or else the newest.
type ChangeId = (VirtualDiskId, Stamp);
/// It returns the key's newest version before the change.
type Change = Shared<BoxFuture<'static, Result<Stamp, ObjectError>>>;

/// The changes that are under way.
#[derive(Default, Clone)]
pub(super) struct RunningRestores(Arc<Mutex<BTreeMap<ChangeId, Change>>>);

impl RunningRestores {
    fn join(
        &self,
        bucket: &Bucket,
        history: &KeyHistory,
        action: &Restoration,
    ) -> Result<Change, AdminError> {
        let version = history.wanted.as_ref().unwrap_or(&history.newest);
        let id = (bucket.entry().disk.record.disk, version.stamp);
        let mut running = self.0.lock().expect("no panic under this lock");
        if let Some(change) = running.get(&id) {
            return Ok(change.clone());
        } else if running.len() >= CHANGES_MAX {
            let text = format!("this node is restoring {CHANGES_MAX} objects");
            return Err(AdminError::TryAgain(text));
        }
        let (env, all) = (bucket.store().env(), self.clone());
        let (bucket, history, action) = (bucket.clone(), history.clone(), action.clone());
        let change = async move {
            let done = bucket.restore_key(&history, &action).await;
            (all.0.lock().expect("no panic under this lock")).remove(&id);
            done.map(|()| history.newest.stamp)
        };
        let change = change.boxed().shared();
        running.insert(id, change.clone());
        env.spawn("restore-version", change.clone().map(drop));
        Ok(change)
    }
}

fn check(wanted: &WantedVersions, after: &str) -> Result<(), AdminError> {
    if wanted.name.len().max(after.len()) > OBJECT_KEY_BYTES_MAX {
        let text = format!("a key or a prefix has at most {OBJECT_KEY_BYTES_MAX} bytes");
        return Err(AdminError::invalid(text));
    }
    let has_time = matches!(wanted.version, WantedVersion::AsOf(_));
    match has_time || !wanted.is_prefix && !wanted.deletes_newer {
        true => Ok(()),
        false => Err(AdminError::invalid(
            "restoring a prefix, or deleting newer objects, needs a time",
        )),
    }
}

impl Buckets {
    pub(super) async fn answer_versions(
        &self,
        caller: &Principal,
        request: VersionRequest,
    ) -> Result<BucketReply, AdminError> {
        let reply = match request {
            VersionRequest::List { name, range } => {
                return self.list_objects(caller.tenant(), &name, range, true).await;
            }
            VersionRequest::Read {
                bucket,
                key,
                version,
                offset,
            } => {
                let end = offset.saturating_add(TRANSFER_BYTES_MAX.into());
                let (bucket, mut data) = (self.open(caller, &bucket).await?, BytesMut::new());
                let reading = bucket.get(&key, version, ObjectRange::Between(offset, end));
                let mut download = reading.await?;
                while let Some(piece) = download.next().await? {
                    data.extend_from_slice(&piece);
                }
                VersionReply::Data(Box::new(download.head().clone()), data.freeze())
            }
            VersionRequest::Restore {
                bucket,
                wanted,
                after,
                dry_run,
            } => {
                check(&wanted, &after)?;
                let bucket = self.open(caller, &bucket).await?;
                self.restore(&bucket, &wanted, after, dry_run).await?
            }
        };
        Ok(BucketReply::Versions(reply))
    }

    /// The bucket, for a caller who reads or writes its objects through this node.
    pub(super) async fn open(
        &self,
        caller: &Principal,
        seen: &BucketRef,
    ) -> Result<Bucket, AdminError> {
        let entry = self.lookup.bucket_seen(caller.tenant(), seen).await?;
        self.holders.proxy_for_contents(&entry.disk.record)?;
        let bucket = self.holders.objects()?.describe(Arc::new(entry)).await?;
        Ok(bucket.attributed_to(|| origin_of(caller)))
    }

    async fn restore(
        &self,
        bucket: &Bucket,
        wanted: &WantedVersions,
        mut after: String,
        dry_run: bool,
    ) -> Result<VersionReply, AdminError> {
        let deadline = self.env.now() + STEP_TIME;
        let (histories, mut has_more) = bucket.histories(wanted, &after).await?;
        let is_found = histories.first().is_some_and(|it| it.wanted.is_some());
        if !wanted.is_prefix && !is_found && (histories.is_empty() || !wanted.deletes_newer) {
            let which = match wanted.version {
                WantedVersion::Undeleted => "has no version but delete markers, or does not exist",
                WantedVersion::Named(_) => "has no such version that holds an object",
                WantedVersion::AsOf(_) => "had no object at that time",
            };
            let text = format!("{:?} {which}", wanted.name);
            return Err(AdminError::Refused(RefusalKind::NOT_FOUND, text));
        }
        let mut keys = Vec::new();
        for (index, batch) in histories.chunks(BATCH_KEYS).enumerate() {
            if index > 0 && self.env.now() >= deadline {
                has_more = true;
                break;
            }
            let restore = |history| self.restore_one(bucket, history, (wanted, dry_run), deadline);
            for restored in join_all(batch.iter().map(restore)).await {
                keys.extend(restored?);
            }
            if let Some(running) = keys.iter().find(|key| key.is_running) {
                // So a key that has failed is not tried again and again.
                let done = batch.iter().take_while(|it| it.newest.key != running.key);
                after = done.last().map_or(after, |it| it.newest.key.clone());
                has_more = true;
                break;
            }
            after.clone_from(&batch.last().expect("it is not empty").newest.key);
        }
        let next = has_more.then_some(after);
        Ok(VersionReply::Restored { keys, next })
    }

    /// `None` if the key is as wanted. Among many keys, one that cannot be restored is no error.
    async fn restore_one(
        &self,
        bucket: &Bucket,
        history: &KeyHistory,
        (wanted, dry_run): (&WantedVersions, bool),
        deadline: Instant,
    ) -> Result<Option<RestoredKey>, AdminError> {
        let (mut planned, mut is_running) = (
            bucket.plan_restore(history, wanted.deletes_newer).await,
            false,
        );
        if let Ok(Some(action)) = &planned
            && !dry_run
            && *action != Restoration::Newer
        {
            let change = self.restores.join(bucket, history, action)?;
            match self.env.deadline(deadline, change).await {
                Ok(Ok(before)) => is_running = before != history.newest.stamp,
                Ok(Err(error)) => planned = Err(error),
                Err(_) => is_running = true,
            }
        }
        let action = match planned {
            Ok(action) => action,
            Err(error) => match AdminError::from(error) {
                AdminError::Refused(kind, text)
                    if wanted.is_prefix && kind != RefusalKind::QUOTA_EXCEEDED =>
                {
                    Some(Restoration::Failed(text))
                }
                other => return Err(other),
            },
        };
        Ok(action.map(|action| RestoredKey {
            key: history.newest.key.clone(),
            version: history.wanted.as_ref().map(|it| (it.stamp, it.is_null)),
            action,
            is_running,
        }))
    }
}
