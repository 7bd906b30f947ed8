//! [`Session`]: one bucket at one node, and the calls on its shared keys, each recorded and judged.
//!
//! Invariants: after `Unknown` a change stays open for ever, and after any other error it had no
//! effect; "no such bucket" is a read that finds every key absent. `None` means that a step ends.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_namespace::{Bucket, Download, ObjectStore, Staged};
use hedgerow_protocol::{
    DeleteObject, ListRange, ObjectError, ObjectHead, ObjectRange, Precondition, Upload,
    VersionChoice,
};

use super::bodies::{self, Body};
use super::workload::{Kind, Known, Workload};
use super::{ORACLE, encryption, events};
use crate::failure::Failure;
use crate::oracles::keys::{ABSENT, Found, KEYS};

/// The names of the shared keys begin with this.
pub(super) const SHARED: &str = "shared/";

pub(super) fn name(key: u64) -> String {
    format!("{SHARED}{key}")
}

pub(super) struct Session {
    pub(super) workload: Arc<Workload>,
    pub(super) known: Known,
    pub(super) bucket: Bucket,
}

/// Raises a failure, unless the operator is deleting the bucket.
fn fail(workload: &Workload, bucket: &Known, oracle: &'static str, text: &str) {
    if workload.of(bucket, |_| ()).is_some() {
        let failure = Failure::correctness(oracle, format!("{}: {text}", bucket.name));
        workload.cluster.alarm().raise(failure);
    }
}

/// Judges what a read that began at `asked` found in a key.
fn observe(workload: &Workload, bucket: &Known, asked: u64, (key, tag): (u64, u64)) {
    let is_known = workload.of(bucket, |known| known.seen.insert(key, tag));
    if is_known.is_some()
        && let Err(wrong) = workload.with(|state| state.keys.read(bucket.key, asked, (key, tag)))
    {
        fail(workload, bucket, ORACLE, &wrong);
    }
    if is_known.is_some() && tag == ABSENT {
        let times = (asked, workload.tick());
        workload.with(|state| state.events.saw_absent(&bucket.name, name(key), times));
    }
}

fn observe_empty(workload: &Workload, bucket: &Known, asked: u64) {
    (0..KEYS).for_each(|key| observe(workload, bucket, asked, (key, ABSENT)));
}

impl Session {
    /// `Some(None)` if the bucket does not exist.
    pub(super) async fn open(
        workload: Arc<Workload>,
        store: &ObjectStore,
        known: Known,
    ) -> Option<Option<Self>> {
        let asked = workload.tick();
        match store.bucket(&known.name).await {
            Ok(bucket) if events::lacks_rules(&workload, &known, &bucket) => None,
            // A delayed request may have made another bucket of this name.
            Ok(bucket) if bucket.entry().disk.record.disk == known.id => Some(Some(Self {
                workload,
                known,
                bucket,
            })),
            _ if workload.has_second_cluster() => None,
            Ok(_) | Err(ObjectError::NoSuchBucket) => {
                observe_empty(&workload, &known, asked);
                Some(None)
            }
            Err(error) => {
                workload.console.note(format!("{}: {error}", known.name));
                None
            }
        }
    }

    pub(super) fn fail<T>(&self, text: &str) -> Option<T> {
        fail(&self.workload, &self.known, ORACLE, text);
        None
    }

    /// Whether a revert may have taken effect since this session's step began.
    pub(super) fn may_be_reverted(&self) -> bool {
        let reverts = self.workload.of(&self.known, |known| known.reverts);
        reverts != Some(self.known.reverts) || !self.known.reverts.is_multiple_of(2)
    }

    pub(super) fn has_wide_draws(&self) -> bool {
        self.workload.cluster.plan().wide_draws
    }

    /// The size of a large body, unless the run has had enough of those.
    pub(super) fn staged_size(&self, random: &mut Random) -> Option<u64> {
        (self.workload).with(|state| state.bodies.staged_size(self.has_wide_draws(), random))
    }

    pub(super) fn done(&self, step: &'static str) -> Option<()> {
        self.workload.count(step);
        Some(())
    }

    pub(super) async fn sleep_ms(&self, ms: u64) {
        let env = self.bucket.store().env();
        env.sleep(Duration::from_millis(ms)).await;
    }

    /// The answer to `what`, if it succeeded. Oracle `names`: on sound disks nothing is damaged.
    pub(super) fn answer<T>(&self, what: impl Debug, result: Result<T, ObjectError>) -> Option<T> {
        let (cluster, error) = (&self.workload.cluster, result.as_ref().err());
        let text = format!(
            "{what:?}: {}",
            error.map_or("ok".into(), ToString::to_string)
        );
        let is_sound = |index| !cluster.may_look_damaged(index);
        if matches!(error, Some(ObjectError::Damaged(_)))
            && cluster.indexes().into_iter().all(is_sound)
            && cluster.lost_disks() == 0
        {
            fail(&self.workload, &self.known, "names", &text);
        }
        (self.workload.console).note(format!("{}: {text}", self.known.name));
        result.ok()
    }

    pub(super) fn identify(&self, head: &ObjectHead) -> Option<u64> {
        let tag = (self.workload)
            .with(|state| (state.bodies.identify(head)).inspect(|tag| state.events.saw(*tag)));
        tag.map_or_else(|wrong| self.fail(&wrong), Some)
    }

    /// Takes in a new body, and returns its tag. Half of the sizes are announced.
    pub(super) async fn stage(&self, size: u64) -> Option<(u64, Staged)> {
        self.stage_for(None, size).await
    }

    /// The same, for a part of the upload with that tag if there is one.
    pub(super) async fn stage_for(
        &self,
        upload: Option<(u64, &Upload)>,
        size: u64,
    ) -> Option<(u64, Staged)> {
        let (tag, plan, bucket) = (
            self.workload.number(),
            self.workload.cluster.plan(),
            &self.bucket,
        );
        let mut bytes = bodies::bytes(tag, size, plan.policy.deduplication);
        if plan.encrypted_objects {
            bytes = encryption::marked(bucket, upload.map_or(tag, |(tag, _)| tag), bytes);
        }
        let size = tag.is_multiple_of(2).then_some(size);
        let staging = async {
            let mut staging = match upload {
                _ if !plan.encrypted_objects => bucket.stage(size)?,
                None => {
                    bucket
                        .stage_object(&name(tag % KEYS), size, encryption::request(tag))
                        .await?
                }
                Some((_, upload)) => {
                    let key = encryption::customer_key_of(bucket, &upload.attributes);
                    bucket.stage_part(upload, size, key.as_ref()).await?
                }
            };
            staging.write(&bytes).await?;
            staging.finish().await
        };
        let staged = self.answer(("stage", tag, bytes.len()), staging.await)?;
        let etag = staged.etag();
        (self.workload).with(|state| state.bodies.add(tag, Body { bytes, etag }));
        Some((tag, staged))
    }

    /// What makes a change depend on the key's holding `needs`. Empty bodies share their ETag.
    pub(super) fn precondition(&self, needs: Found) -> (Found, Precondition) {
        let mut precondition = Precondition::default();
        match needs {
            Found::Is(ABSENT) => precondition.absent = true,
            Found::Is(tag) => match self.workload.with(|state| state.bodies.get(tag)) {
                body if body.bytes.is_empty() => return (Found::Anything, precondition),
                body => precondition.etag_in = Some(vec![body.etag]),
            },
            Found::Anything | Found::IsNot(_) => return (Found::Anything, precondition),
        }
        (needs, precondition)
    }

    /// Records and runs a change that gives `key` this tag. `found` tells what a success has found.
    async fn change<T>(
        &self,
        (key, needs, tag): (u64, Found, u64),
        request: impl Future<Output = Result<T, ObjectError>>,
        found: impl FnOnce(&T) -> Found,
    ) -> Option<T> {
        let bucket = self.known.key;
        let change = (self.workload).with(|state| state.keys.begin(bucket, key, needs, tag));
        let result = request.await;
        self.workload.with(|state| match (&result, needs) {
            (Ok(reply), _) => state.keys.acknowledge(change, found(reply)),
            (Err(ObjectError::Unknown(_)), _) => {}
            (Err(ObjectError::PreconditionFailed), Found::Is(needed)) => {
                state.keys.withdraw(change, Found::IsNot(needed));
            }
            (Err(ObjectError::NoSuchKey), _) => state.keys.withdraw(change, Found::Is(ABSENT)),
            (Err(_), _) => state.keys.withdraw(change, Found::Anything),
        });
        match result {
            Ok(_) => _ = (self.workload).of(&self.known, |known| known.seen.insert(key, tag)),
            Err(ObjectError::PreconditionFailed) => self.workload.count("precondition-failed"),
            Err(_) => {}
        }
        self.answer(("change", key, needs, tag), result)
    }

    /// Records and runs a request that makes the body `tag` the key's newest version.
    pub(super) async fn publish(
        &self,
        (key, needs, tag): (u64, Found, u64),
        request: impl Future<Output = Result<ObjectHead, ObjectError>>,
    ) -> Option<()> {
        let head = self.change((key, needs, tag), request, |_| needs).await?;
        if self.identify(&head)? != tag {
            return self.fail(&format!(
                "write {tag} was answered with another object's metadata: {head:?}"
            ));
        }
        if self.known.kind == Kind::Versioned && !self.may_be_reverted() {
            let version = (key, head.stamp, tag);
            (self.workload).of(&self.known, |known| known.versions.push(version));
        }
        Some(())
    }

    pub(super) async fn put(&self, key: u64, needs: Found, size: u64) -> Option<()> {
        let ((tag, staged), name) = (self.stage(size).await?, name(key));
        let (needs, precondition) = self.precondition(needs);
        let request = self.put_object(&name, (tag, staged), bodies::attributes(tag), precondition);
        self.publish((key, needs, tag), request).await?;
        self.done(["put-if", "put"][usize::from(needs == Found::Anything)])
    }

    pub(super) async fn delete(&self, key: u64, needs: Found) -> Option<()> {
        let (needs, precondition) = self.precondition(needs);
        let request = self.delete_object(DeleteObject {
            key: name(key),
            precondition,
            ..DeleteObject::default()
        });
        let found = |deletion: &hedgerow_protocol::Deletion| match (deletion.found, needs) {
            (false, _) => Found::Is(ABSENT),
            (true, Found::Anything) => Found::IsNot(ABSENT),
            (true, needs) => needs,
        };
        self.change((key, needs, ABSENT), request, found).await?;
        self.done("delete")
    }

    pub(super) async fn delete_bucket(&self) -> Option<()> {
        let asked = self.workload.tick();
        self.answer("delete bucket", self.bucket.delete_bucket().await)?;
        observe_empty(&self.workload, &self.known, asked);
        self.done("delete-empty-bucket")
    }

    pub(super) async fn open_version(
        &self,
        key: &str,
        version: VersionChoice,
        range: ObjectRange,
    ) -> Result<Download, ObjectError> {
        let customer = encryption::customer_key();
        (self
            .bucket
            .get_with_key(key, version, range, Some(&customer)))
        .await
    }

    /// Opens the key's current version; `Some(None)` if it has none.
    pub(super) async fn open_key(&self, key: u64, range: ObjectRange) -> Option<Option<Download>> {
        let asked = self.workload.tick();
        let result = match self
            .open_version(&name(key), VersionChoice::Current, range)
            .await
        {
            Err(
                ObjectError::NoSuchKey
                | ObjectError::DeleteMarker { .. }
                | ObjectError::NoSuchBucket,
            ) => Ok(None),
            result => result.map(Some),
        };
        let download = self.answer(("get", key, range), result)?;
        let tag = (download.as_ref()).map_or(Some(ABSENT), |one| self.identify(one.head()))?;
        observe(&self.workload, &self.known, asked, (key, tag));
        Some(download)
    }

    /// Reads `range` of an open version to its end, and compares each byte with that version's.
    pub(super) async fn verify(&self, mut download: Download, range: ObjectRange) -> Option<u64> {
        let tag = self.identify(download.head())?;
        let mut rest = self.workload.with(|state| state.bodies.within(tag, range));
        while let Some(data) = self.answer(("read", tag), download.next().await)? {
            if !rest.starts_with(&data) {
                let left = rest.len();
                return self.fail(&format!(
                    "reading {range:?} of write {tag} returned wrong bytes, {left} bytes before \
                     the end"
                ));
            }
            rest = rest.slice(data.len()..);
        }
        if !rest.is_empty() {
            return self.fail(&format!(
                "reading {range:?} of write {tag} ended {} bytes early",
                rest.len()
            ));
        }
        Some(tag)
    }

    pub(super) async fn get(&self, key: u64, range: ObjectRange) -> Option<()> {
        let Some(download) = self.open_key(key, range).await? else {
            return Some(());
        };
        self.verify(download, range).await?;
        self.done(match range {
            ObjectRange::All => "get",
            ObjectRange::Part(_) => "get-part",
            _ => "get-range",
        })
    }

    /// Lists the shared keys. Each page is a read of every key that it spans.
    pub(super) async fn list(&self, limit: u32) -> Option<()> {
        let (mut keys, mut after) = (0..KEYS, String::new());
        loop {
            let asked = self.workload.tick();
            let listing = self.bucket.list(ListRange {
                prefix: SHARED.into(),
                after,
                limit,
                ..ListRange::default()
            });
            let page = self.answer(("list", &keys), listing.await)?;
            let found = |key, tag| observe(&self.workload, &self.known, asked, (key, tag));
            for head in &page.entries {
                let Some(listed) = keys.clone().find(|key| name(*key) == head.key) else {
                    return self.fail(&format!(
                        "a listing of the keys {keys:?} returned another key: {head:?}"
                    ));
                };
                (keys.start..listed).for_each(|key| found(key, ABSENT));
                found(listed, self.identify(head)?);
                keys.start = listed + 1;
            }
            match page.entries.last() {
                _ if !page.is_truncated => break keys.for_each(|key| found(key, ABSENT)),
                Some(last) if page.entries.len() == limit as usize => after = last.key.clone(),
                _ => {
                    return self.fail(&format!(
                        "a truncated listing should have {limit} entries: {page:?}"
                    ));
                }
            }
        }
        self.done("list")
    }
}
