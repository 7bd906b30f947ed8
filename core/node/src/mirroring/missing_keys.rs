//! [`KeyChecks`]: finds what a mirror's buckets cannot serve because this cluster could not store
//! their key of server-side encryption.
//!
//! Invariant: a bucket is named only if an object or its default encryption needs that key.
//! Does not: delay a round or a poll. Each check runs in a task of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::Instant;
use hedgerow_namespace::sse::{self, Sse};
use hedgerow_protocol::{
    MIRROR_WARNING_PREFIX, MemberKind, MirrorId, MirrorMember, MirrorRecord, PointId, ReadSource,
    RowAnswer, RowRead,
};
use tokio::sync::oneshot;

use super::MirrorDriver;
use super::driver::spawn_owned;
use crate::control::{AdminError, unexpected_answer};

/// A check may scan all versions of a bucket, so few run at a time.
const CHECKS_MAX: usize = 4;
/// Before a failed check is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Before a warning is checked again without a new point. A primary without a peer takes none.
const RECHECK_PAUSE: Duration = Duration::from_secs(60);
/// The objects that are named for each bucket, and the bytes of each name. A fault's text is short.
const NAMED_MAX: usize = 3;
const NAME_BYTES_MAX: usize = 80;

type KeyFinding = Result<Option<String>, AdminError>;

struct KeyCheck {
    /// The newest point when the last check began.
    point: Option<PointId>,
    again_at: Option<Instant>,
    running: Option<oneshot::Receiver<KeyFinding>>,
    warning: Option<String>,
}

/// One check for each mirror with a bucket, repeated for each new point.
#[derive(Default)]
pub(super) struct KeyChecks(BTreeMap<MirrorId, KeyCheck>);

fn buckets(mirror: &MirrorRecord) -> impl Iterator<Item = &MirrorMember> {
    (mirror.members.iter()).filter(|member| matches!(member.kind, MemberKind::Bucket(_)))
}

impl KeyChecks {
    /// The text for the mirror's fault, with [`MIRROR_WARNING_PREFIX`].
    pub(super) fn warning(&self, mirror: MirrorId) -> Option<&str> {
        self.0.get(&mirror)?.warning.as_deref()
    }

    /// Collects the checks that have ended, and starts those that are due.
    pub(super) fn advance(&mut self, driver: &Arc<MirrorDriver>, mirrors: &[MirrorRecord]) {
        let now = driver.env.now();
        self.0.retain(|id, _| mirrors.iter().any(|it| it.id == *id));
        let mut running = self.0.values().filter(|it| it.running.is_some()).count();
        for mirror in mirrors.iter().filter(|it| buckets(it).next().is_some()) {
            let check = self.0.entry(mirror.id).or_insert_with(|| KeyCheck {
                point: None,
                again_at: None,
                running: None,
                // An earlier driver's warning stands until this one knows better.
                warning: (mirror.observed.fault.as_ref())
                    .filter(|fault| fault.warning().is_some())
                    .map(|fault| fault.message.clone()),
            });
            if let Some(Ok(finding)) = check.running.as_mut().map(oneshot::Receiver::try_recv) {
                (check.running, check.again_at) = (None, Some(now + RETRY_PAUSE));
                if let Ok(warning) = finding {
                    check.again_at = warning.is_some().then_some(now + RECHECK_PAUSE);
                    check.warning = warning;
                }
            }
            let is_due =
                check.point != mirror.newest() || check.again_at.is_some_and(|at| at <= now);
            if is_due && check.running.is_none() && running < CHECKS_MAX {
                let (own, seen) = (Arc::clone(driver), mirror.clone());
                let work = Box::pin(async move { own.missing_keys_warning(&seen).await });
                check.running = Some(spawn_owned(&driver.env, work, Arc::default()));
                check.point = mirror.newest();
                running += 1;
            }
        }
    }
}

impl MirrorDriver {
    async fn missing_keys_warning(&self, mirror: &MirrorRecord) -> KeyFinding {
        let mut unusable = Vec::new();
        for member in buckets(mirror) {
            // Not the point, which the next round may delete during the scan.
            let source = self.control.disk_source(&member.name).await?;
            let (name, rows) = (&member.name, self.control.access_rows(&source).await?);
            if !sse::is_key_missing(rows.config()) {
                continue;
            }
            if Sse::default_of(rows.config()).is_some() {
                unusable.push(format!("uploads to {name}, which encrypts by default"));
            }
            let objects = self.objects_under_key(&source, member.kind).await?;
            let named = objects
                .iter()
                .take(NAMED_MAX)
                .map(|key| format!("{name}/{}", &key[..key.floor_char_boundary(NAME_BYTES_MAX)]));
            unusable.extend(named);
            if objects.len() > NAMED_MAX {
                unusable.push(format!("the other encrypted objects of {name}"));
            }
        }
        Ok((!unusable.is_empty()).then(|| {
            format!(
                "{MIRROR_WARNING_PREFIX}the cluster had no key service (KMS) to store a bucket's key \
                 of server-side encryption. With a [kms] section on its proxies, it gets the key in \
                 its next round as the secondary. All else is mirrored, but it cannot serve {}",
                unusable.join("; ")
            )
        }))
    }

    /// The first objects with a version that needs the bucket's key; one more than are named.
    async fn objects_under_key(
        &self,
        source: &ReadSource,
        kind: MemberKind,
    ) -> Result<Vec<String>, AdminError> {
        let mut found = Vec::new();
        for partition in 0..kind.partitions() {
            let mut next = Some(bytes::Bytes::new());
            while let Some(from) = next {
                let read = RowRead::Scan(sse::scan_of_versions(from));
                let answer = self
                    .control
                    .ask_partition(source, partition.into(), read)
                    .await?;
                let RowAnswer::Page(page) = answer else {
                    return Err(unexpected_answer());
                };
                let page = self.control.opened((&source.disk, false), page).await?;
                let rows = page.rows.iter();
                found.extend(rows.filter_map(|(key, value)| sse::object_under_key(key, value)));
                found.dedup();
                if found.len() > NAMED_MAX {
                    return Ok(found);
                }
                next = page.next;
            }
        }
        Ok(found)
    }
}
