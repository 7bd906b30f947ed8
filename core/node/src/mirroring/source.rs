//! Answers a peer's questions on mirrors.
//!
//! Invariants: nothing is changed; a peer reaches only points of the mirrors that name it, and
//! cannot tell another's mirror from a missing one.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use hedgerow_mirror::pack;
use hedgerow_protocol::{
    MIRROR_RANGES_MAX, MIRROR_READ_BYTES_MAX, MirrorId, MirrorMember, MirrorPoint, MirrorPull,
    MirrorPulled, MirrorRecord, MirrorRole, MirrorSummary, PointDescription, PointId, PointMember,
    RefusalKind, SnapshotRef, SnapshotReply, TAG_FOLLOWS_MEMBERS, digest, encode,
};
use hedgerow_proxy::{SnapshotReadError, SnapshotReader};

use super::MirrorDriver;
use super::replies::failed;
use crate::control::{AdminError, match_boxed, unexpected_answer};

/// The ranges of one request that are read at the same time.
const READS_AT_ONCE: usize = 16;
/// Below the caller's time-out, so that it learns the cause.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest page of rows, whatever the peer asks for.
const ROW_PAGE_BYTES_MAX: u32 = 512 << 10;

fn not_found() -> AdminError {
    let text = "the mirror or its point does not exist any more";
    AdminError::Refused(RefusalKind::NOT_FOUND, text.into())
}

/// A secondary that is refused as [`RefusalKind::OTHER`] asks which ranges are unreadable.
fn unreadable(point: &SnapshotRef, offset: u64, error: &SnapshotReadError) -> AdminError {
    let text = format!("{} cannot be read at byte {offset}: {error}", point.label);
    match error {
        SnapshotReadError::Deleted => not_found(),
        SnapshotReadError::Invalid(_) | SnapshotReadError::Damaged(_) => failed(text),
        SnapshotReadError::Key(_) => AdminError::TryAgain(text),
        SnapshotReadError::Unavailable(_) => {
            AdminError::TryAgain(format!("{text}; see `hedgerow disk damage` at the primary"))
        }
    }
}

pub(super) fn snapshot_of(member: &MirrorMember, point: &MirrorPoint) -> SnapshotRef {
    SnapshotRef {
        id: point.snapshot_of(member.disk),
        label: format!("{}@{}", member.name, point.name),
    }
}

impl MirrorDriver {
    /// `peer` is this cluster's name for the authenticated caller.
    pub(crate) async fn answer_pull(
        &self,
        peer: &str,
        request: MirrorPull,
    ) -> Result<MirrorPulled, AdminError> {
        let handler = match_boxed!(request {
            MirrorPull::List(known) => {
                let all = self.control.mirrors().await?;
                let shared = all.iter().filter(|mirror| mirror.peer == peer);
                let list = MirrorPulled::List(shared.map(Self::summary_of).collect());
                let is_known = known == Some(digest(&encode(&list)));
                Ok(if is_known { MirrorPulled::Unchanged } else { list })
            },
            MirrorPull::Describe(mirror, point) => self.describe_point(peer, mirror, point).await,
            MirrorPull::Changes(source, base, offset) =>
                self.changed_blocks(peer, (source, base), offset).await,
            MirrorPull::Read(source, ranges) => {
                let _memory = self.memory.sending.acquire().await;
                let plain = self.read_point(peer, source, ranges).await?.concat();
                Ok(pack(&plain))
            },
            MirrorPull::Digests(source, ranges) => {
                let _memory = self.memory.sending.acquire().await;
                let parts = self.read_point(peer, source, ranges).await?;
                Ok(MirrorPulled::Digests(parts.iter().map(|part| digest(part)).collect()))
            },
            MirrorPull::Unreadable(source, ranges) => {
                let _memory = self.memory.sending.acquire().await;
                let (point, reader) = self.open_point(peer, source, &ranges).await?;
                let (first, found) = (ranges.first(), reader.find_unreadable(&ranges).await);
                let failure = |error| unreadable(&point, first.map_or(0, |it| it.start), &error);
                found.map(MirrorPulled::Unreadable).map_err(failure)
            },
            MirrorPull::NameTaken(mirror, name) => self.name_taken(peer, mirror, &name).await,
            MirrorPull::Rows { source, base, partition, from, page_bytes } => {
                let _memory = self.memory.sending.acquire().await;
                self.rows_of_point(peer, (source, base), (partition, from), page_bytes).await
            },
        });
        let overdue = |_| AdminError::TryAgain("the point could not be read in time".into());
        (self.env.timeout(ANSWER_TIMEOUT, handler).await).map_err(overdue)?
    }

    fn summary_of(mirror: &MirrorRecord) -> MirrorSummary {
        let mut summary = mirror.summary();
        (summary.extensions).set(TAG_FOLLOWS_MEMBERS, mirror.numbers_in_newest());
        summary
    }

    async fn mirror_for(&self, peer: &str, id: MirrorId) -> Result<MirrorRecord, AdminError> {
        let mirror = self
            .control
            .mirror(id)
            .await?
            .filter(|mirror| mirror.peer == peer);
        mirror.ok_or_else(not_found)
    }

    /// A present member is not in the way: its removal may delete it.
    async fn name_taken(
        &self,
        peer: &str,
        mirror: MirrorId,
        name: &str,
    ) -> Result<MirrorPulled, AdminError> {
        let mirror = self.mirror_for(peer, mirror).await?;
        let name = self.control.paired_peer(peer).await?.prefix + name;
        let is_asked_by_primary = matches!(mirror.role, MirrorRole::Secondary(_));
        let is_taken = is_asked_by_primary
            && mirror.members.iter().all(|member| member.name != name)
            && self.control.disk_source(&name).await.is_ok();
        Ok(MirrorPulled::NameTaken(is_taken.then_some(name)))
    }

    /// The member, and its snapshots in the point and in the base.
    async fn resolve_point(
        &self,
        peer: &str,
        (source, base): (PointMember, Option<PointId>),
    ) -> Result<(MirrorMember, SnapshotRef, Option<SnapshotRef>), AdminError> {
        let mirror = self.mirror_for(peer, source.mirror).await?;
        let entry = mirror.entry_from(source.member);
        let entry =
            (entry.filter(|it| it.identity.number == source.member)).ok_or_else(not_found)?;
        let snapshot = |id| {
            let point = mirror.point(id).filter(|point| entry.is_in(point));
            (point.map(|it| snapshot_of(&entry.member, it))).ok_or_else(not_found)
        };
        let base = base.map(snapshot).transpose()?;
        Ok((entry.member.clone(), snapshot(source.point)?, base))
    }

    async fn describe_point(
        &self,
        peer: &str,
        mirror: MirrorId,
        point: PointId,
    ) -> Result<MirrorPulled, AdminError> {
        let mirror = self.mirror_for(peer, mirror).await?;
        let point = mirror.point(point).ok_or_else(not_found)?;
        let (record, mut entries) = (&mirror, mirror.entries());
        entries.retain(|entry| entry.is_in(point));
        let shapes = entries.iter().enumerate().map(|(at, entry)| async move {
            let member = &entry.member;
            let source = self
                .control
                .snapshot_source(&snapshot_of(member, point))
                .await?;
            let mut shape = self.control.member_shape(&source).await?;
            shape.set_identity(at, entry.identity);
            self.control
                .send_settings(record, member, &mut shape)
                .boxed()
                .await?;
            Ok::<_, AdminError>(shape)
        });
        let members = try_join_all(shapes).await?;
        let age_ms = self.env.cluster_time().latest.0.checked_sub(point.as_of.0);
        Ok(MirrorPulled::Point(PointDescription {
            mirror: mirror.name.clone(),
            // After the clock was set back, no bound is known.
            age_ms: age_ms.unwrap_or(u64::MAX),
            members,
        }))
    }

    async fn changed_blocks(
        &self,
        peer: &str,
        points: (PointMember, Option<PointId>),
        offset: u64,
    ) -> Result<MirrorPulled, AdminError> {
        let (_, point, base) = self.resolve_point(peer, points).await?;
        let page = (offset, u32::try_from(MIRROR_RANGES_MAX).expect("small"));
        match self.control.diff((&point, base.as_ref()), page).await? {
            SnapshotReply::Changes { ranges, next } => Ok(MirrorPulled::Changes(ranges, next)),
            _ => Err(unexpected_answer()),
        }
    }

    /// The snapshot of `source` and a reader of it, if one request may read `ranges`.
    async fn open_point(
        &self,
        peer: &str,
        source: PointMember,
        ranges: &[Range<u64>],
    ) -> Result<(SnapshotRef, SnapshotReader), AdminError> {
        let add = |sum: u64, it: &Range<u64>| sum.checked_add(it.end.checked_sub(it.start)?);
        let bytes = ranges.iter().try_fold(0, add);
        if ranges.len() > MIRROR_RANGES_MAX || bytes.is_none_or(|it| it > MIRROR_READ_BYTES_MAX) {
            return Err(AdminError::invalid(format!(
                "a request reads at most {MIRROR_READ_BYTES_MAX} bytes in {MIRROR_RANGES_MAX} ranges"
            )));
        }
        let (_, point, _) = self.resolve_point(peer, (source, None)).await?;
        let source = self.control.snapshot_source(&point).await?;
        // The peer then asks another node.
        let elsewhere = |error: AdminError| AdminError::TryAgain(error.text().into());
        let reader = self.control.open_snapshot(source).map_err(elsewhere)?.await;
        let reader = reader.map_err(|error| unreadable(&point, 0, &error))?;
        Ok((point, reader))
    }

    async fn read_point(
        &self,
        peer: &str,
        source: PointMember,
        ranges: Vec<Range<u64>>,
    ) -> Result<Vec<Bytes>, AdminError> {
        let (point, reader) = &self.open_point(peer, source, &ranges).await?;
        let reads = stream::iter(ranges).map(|range| async move {
            let read = reader.read(range.start, range.end - range.start).await;
            read.map_err(|error| unreadable(point, range.start, &error))
        });
        reads.buffered(READS_AT_ONCE).try_collect().boxed().await
    }

    async fn rows_of_point(
        &self,
        peer: &str,
        points: (PointMember, Option<PointId>),
        from: (u16, Bytes),
        page_bytes: u32,
    ) -> Result<MirrorPulled, AdminError> {
        let (member, point, base) = self.resolve_point(peer, points).await?;
        if from.0 >= member.kind.partitions() {
            return Err(AdminError::invalid("there is no such partition"));
        }
        let point = self.control.snapshot_source(&point).await?;
        let base = match &base {
            Some(base) => Some(self.control.snapshot_source(base).await?),
            None => None,
        };
        let page_bytes = page_bytes.clamp(1, ROW_PAGE_BYTES_MAX);
        let rows = self.changed_rows(member.kind, (&point, base.as_ref()), from, page_bytes);
        let rows = Box::pin(rows).await;
        // A pruned snapshot would seem to lack rows.
        self.resolve_point(peer, points).await?;
        Ok(pack(&encode(&rows?)))
    }
}
