//! Reads members, points and clones as a user would, and compares them with the model.
//!
//! Invariant: times are the world's own, so no verdict depends on a cluster's clock.

use std::ops::RangeInclusive;

use hedgerow_node::Node;
use hedgerow_protocol::{
    AdminRequest, DiskEdit, Extensions, MirrorCursor, MirrorPoint, MirrorRecord, MirrorReply,
    MirrorReport, MirrorRequest, MirrorRole, NewClone, PointId, SnapshotRef, SnapshotReply,
    SnapshotRequest,
};

use super::model::{END, Image, Tenure};
use super::mount::{Mount, disk_cells, offset};
use super::requests::unexpected;
use super::wording::brief;
use super::{CHECKED_POINT, MILLISECOND_NS, MIRROR, SIDES, Sites, text};
use crate::failure::Failure;
use crate::oracles::anomaly::seconds;
use crate::plan::mirror::Member;

/// Each of the two clusters rounds its times to milliseconds.
const ROUNDING_MS: u64 = 2;
/// Between two inspections: well below the interval between points.
const INSPECTION_MS: u64 = 600;

/// The time before which a point has every write, if it was `age_ms` old after `asked_ns`.
pub(super) fn horizon_ns(asked_ns: u64, age_ms: Option<u64>) -> u64 {
    age_ms.map_or(0, |age_ms| {
        asked_ns.saturating_sub((age_ms + ROUNDING_MS).saturating_mul(MILLISECOND_NS))
    })
}

/// Fails `oracle` unless `image`, which is `what`, is a cut of `tenure` within `window`.
pub(super) fn judge(
    (oracle, what): (&'static str, &str),
    image: &Image,
    tenure: &Tenure,
    window: &RangeInclusive<u64>,
) -> Result<(), Failure> {
    let checked = tenure.check_cut(image, window);
    checked.map_err(|why| Failure::correctness(oracle, format!("{what} {why}")))
}

/// Keeps checking the secondary's point, and the lag that both clusters report.
pub(super) async fn inspect(sites: Sites, side: usize) {
    let mut known = None;
    loop {
        sites.sleep_ms(INSPECTION_MS).await;
        let role = sites.with(|state| state.sides[side].record.role);
        if matches!(role, MirrorRole::Secondary(_))
            && let Some(Err(failure)) = Box::pin(sites.inspect_once(side, &mut known)).await
        {
            return sites.end(Err(failure));
        }
    }
}

impl Sites {
    /// The cluster's report, and the time that its lag stands for.
    pub(super) async fn show_horizon(&self, side: usize) -> Result<(MirrorReport, u64), String> {
        let asked_ns = self.world.now_ns();
        let report = self.show(side).await?;
        let horizon_ns = horizon_ns(asked_ns, report.record.lag_ms(report.now));
        Ok((report, horizon_ns))
    }

    /// `None` if a fault or a change came between. `known` is the point that was read last.
    async fn inspect_once(
        &self,
        side: usize,
        known: &mut Option<(PointId, Image)>,
    ) -> Option<Result<(), Failure>> {
        let before = self.with(|state| state.sides[side].record.clone());
        let (peer, peer_horizon_ns) = self.show_horizon(1 - side).await.ok()?;
        let (own, own_horizon_ns) = self.show_horizon(side).await.ok()?;
        let (own, peer) = (own.record, peer.record);
        // Otherwise the peer's answer may belong to another point.
        if (own.revision, own.newest()) != (before.revision, before.newest()) {
            return None;
        }
        let point = own.points.last()?;
        let what = format!("point {} in {}", point.name, SIDES[side]);
        if !own.contents.may_replace && peer.point(point.id).is_none() {
            let text = format!(
                "{what} is its only one, and the peer lacks it: the peer {}",
                brief(&peer)
            );
            return Some(Err(Failure::correctness("mirror-common", text)));
        }
        if known.as_ref().is_none_or(|(id, _)| *id != point.id) {
            self.history_of(point.id)?;
            *known = Some((point.id, self.read_point(side, &own, point).await.ok()?));
            self.mark(CHECKED_POINT);
        }
        let ((_, image), (tenure, seen_ns)) = (known.as_ref()?, self.history_of(point.id)?);
        let is_cut = judge(("mirror-point", &what), image, &tenure, &(0..=seen_ns));
        let [own_s, peer_s] = [own_horizon_ns, peer_horizon_ns].map(|at_ns| seconds(at_ns, 4));
        let what = format!("{what}, whose lag dates it at {own_s} (the peer's at {peer_s}),");
        let window = own_horizon_ns.max(peer_horizon_ns)..=END;
        Some(is_cut.and_then(|()| judge(("mirror-lag", &what), image, &tenure, &window)))
    }

    /// The tenure in which a point was taken, and a time after that. `None` until both are known.
    pub(super) fn history_of(&self, point: PointId) -> Option<(Tenure, u64)> {
        self.with(|state| {
            let origin = state.origins.get(&point)?;
            let tenure = &state.tenures[origin.tenure];
            (!tenure.base.is_empty()).then(|| (tenure.clone(), origin.seen_ns))
        })
    }

    /// The cluster's newest tenure.
    pub(super) fn tenure(&self, side: usize) -> Tenure {
        self.with(|state| state.tenures[state.sides[side].tenure].clone())
    }

    /// The small block disks in a point. The snapshots of other members can be read only through clones.
    async fn read_point(
        &self,
        side: usize,
        record: &MirrorRecord,
        point: &MirrorPoint,
    ) -> Result<Image, String> {
        let mut image = Image::new();
        for number in 0..self.plan.disks {
            let member = Member::Disk(number);
            let (disk, name) = (member.name(), point.name.clone());
            if record.members_in(point).iter().all(|it| it.name != disk) {
                continue;
            }
            let record = match self
                .ask_snapshots(side, SnapshotRequest::Show { disk, name })
                .await?
            {
                SnapshotReply::Snapshots(mut found) => found.pop().ok_or("it is gone")?.record,
                other => return unexpected(&other),
            };
            let offset = offset(member, 0);
            let request = SnapshotRequest::Read {
                snapshot: SnapshotRef {
                    id: point.snapshot_of(record.id.disk),
                    label: record.name,
                },
                offset,
                length: u32::try_from(record.size_bytes - offset).map_err(text)?,
            };
            match self.ask_snapshots(side, request).await? {
                SnapshotReply::Data(bytes) => {
                    image.insert(member, disk_cells(member, record.size_bytes, &bytes))
                }
                other => return unexpected(&other),
            };
        }
        Ok(image)
    }

    /// All members, or their clones whose names end in `suffix`.
    pub(super) async fn read_all(&self, side: usize, suffix: &str) -> Result<Image, Failure> {
        self.read_members(side, self.members(side), suffix).await
    }

    pub(super) async fn read_members(
        &self,
        side: usize,
        members: Vec<Member>,
        suffix: &str,
    ) -> Result<Image, Failure> {
        let _turn = self.turns[side].lock().await;
        let attempt = || {
            let (members, suffix) = (members.clone(), suffix.to_owned());
            self.on(side, self.any_node(side), move |node: Node| async move {
                let mut mount = Mount::new(node, suffix);
                let image = mount.read(members).await;
                mount.close().await;
                image
            })
        };
        self.until(&format!("reading *{suffix} in {}", SIDES[side]), attempt)
            .await
    }

    /// All members in the snapshots of this name, through clones.
    pub(super) async fn read_clones(&self, side: usize, snapshot: &str) -> Result<Image, Failure> {
        let suffix = format!("-copy{}", self.number());
        for member in self.members(side) {
            let request = SnapshotRequest::Clone(Box::new(NewClone {
                nonce: self.number(),
                disk: member.name(),
                snapshot: Some(snapshot.to_owned()),
                name: format!("{}{suffix}", member.name()),
                size_bytes: None,
                is_read_only: false,
                edit: DiskEdit::default(),
                extensions: Extensions::default(),
            }));
            self.insist(side, AdminRequest::Snapshots(request)).await?;
        }
        self.read_all(side, &suffix).await
    }

    /// Runs `mirror verify`, which must find no difference.
    pub(super) async fn verify(&self, side: usize) -> Result<(), Failure> {
        let mut next = Some(MirrorCursor::default());
        while let Some(from) = next {
            let request = MirrorRequest::Verify {
                name: MIRROR.into(),
                from,
            };
            match self
                .until("verifying", || self.ask_mirrors(side, request.clone()))
                .await?
            {
                MirrorReply::Compared(part) if part.differences.is_empty() => next = part.next,
                MirrorReply::Compared(part) => {
                    let (cluster, differences) = (SIDES[side], part.differences.join("\n  "));
                    let text = format!("`verify` in {cluster} finds differences: {differences}");
                    return Err(Failure::correctness("mirror-verify", text));
                }
                MirrorReply::Mirrors(_) => {
                    let text = format!("`verify` in {} answers with a list", SIDES[side]);
                    return Err(Failure::correctness("mirror-verify", text));
                }
            }
        }
        Ok(())
    }
}
