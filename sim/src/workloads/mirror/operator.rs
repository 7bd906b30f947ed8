//! The operator: creates the mirror, goes through the plan's episodes, and deletes the mirror.
//!
//! Invariant: a promoted cluster is read whole before its client changes any cell of the model.

use std::ops::RangeInclusive;
use std::pin::pin;

use futures_util::future::{Either, select};
use hedgerow_env::Random;
use hedgerow_protocol::{
    AdminReply, AdminRequest, MirrorAction, MirrorId, MirrorRecord, MirrorRequest, MirrorRole,
    MirrorState,
};

use super::model::{Cell, Cells, END, Image, NOTHING, Tenure};
use super::mount::{BLOCKS, offset};
use super::oracle::{self, horizon_ns, judge};
use super::{
    FAILOVER, FORCED_FAILOVER, MIRROR, RESYNC, REVERTED_ROUND, SECOND, SIDES, Sites, clients, text,
};
use crate::failure::Failure;
use crate::plan::mirror::{Episode, Member};
use crate::world::FaultAction;

const PROMOTE: MirrorAction = MirrorAction::Promote { force: false };
/// The window of a cut that has every acknowledged write.
pub(super) const COMPLETE: RangeInclusive<u64> = END..=END;
/// An interval that no run reaches.
const HOUR_MS: u64 = 3_600_000;

pub(super) struct Operator<'a> {
    pub(super) sites: &'a Sites,
    pub(super) random: Random,
    pub(super) primary: usize,
}

pub(super) async fn run(sites: &Sites) -> Result<(), Failure> {
    Box::pin(sites.set_up()).await?;
    let mut operator = Operator {
        sites,
        random: sites.world.random("operator"),
        primary: 0,
    };
    Box::pin(operator.create()).await?;
    for episode in sites.plan.episodes.clone() {
        operator.pause(2 * sites.plan.every_ms).await;
        sites.note(&format!(
            "the operator begins the episode [{episode:?}], with {} as the primary",
            SIDES[operator.primary]
        ));
        sites.with(|state| state.faults_left = sites.plan.faults);
        Box::pin(operator.perform(episode)).await?;
    }
    operator.pause(2 * sites.plan.every_ms).await;
    Box::pin(operator.finish()).await?;
    sites.unpair().await
}

impl Operator<'_> {
    pub(super) async fn pause(&mut self, most_ms: u64) {
        self.sites.sleep_ms(self.random.below(most_ms)).await;
    }

    pub(super) fn any_disk(&mut self) -> Member {
        let number = self.random.below(self.sites.plan.disks.into());
        Member::Disk(u8::try_from(number).expect("a few"))
    }

    async fn create(&mut self) -> Result<(), Failure> {
        let sites = self.sites;
        self.begin_tenure(0);
        self.serve(0, sites.read_all(0, "").await?);
        sites.env.spawn("client", clients::run(sites.clone(), 0));
        self.pause(4000).await;
        sites.with(|state| state.faults_left = sites.plan.faults);
        let request = MirrorRequest::Create {
            id: MirrorId(self.random.bits()),
            name: MIRROR.into(),
            disks: sites.plan.members().into_iter().map(Member::name).collect(),
            peer: SIDES[1].into(),
            every_ms: sites.plan.every_ms,
        };
        sites
            .insist(0, AdminRequest::Mirrors(Box::new(request)))
            .await?;
        sites
            .wait(1, "the standby disks", |it| !it.members.is_empty())
            .await?;
        sites.env.spawn("client", clients::run(sites.clone(), 1));
        for side in 0..2 {
            sites
                .env
                .spawn("oracle", oracle::inspect(sites.clone(), side));
        }
        let is_copied = |it: &MirrorRecord| {
            let has_all = it.members.len() == sites.plan.members().len();
            has_all && !it.points.is_empty() && it.is_complete()
        };
        sites.wait(1, "the first point", is_copied).await.map(drop)
    }

    async fn perform(&mut self, episode: Episode) -> Result<(), Failure> {
        let (sites, primary) = (self.sites, self.primary);
        match episode {
            Episode::Sync => {
                for _ in 0..3 {
                    sites.change(primary, MirrorAction::Sync).await?;
                    self.pause(1000).await;
                }
                Ok(())
            }
            Episode::Verify => sites.verify(self.random.index(2)).await,
            Episode::Resize => {
                let disk = self.any_disk();
                let slots = BLOCKS / 2 + self.random.below(BLOCKS / 2);
                self.resize(disk, slots).await?;
                if self.random.chance(1, 2) {
                    self.pause(3 * sites.plan.every_ms).await;
                }
                let slots = BLOCKS - self.random.below(4);
                self.resize(disk, slots).await
            }
            Episode::CancelDemotion => {
                self.demote(primary).await?;
                self.pause(3000).await;
                sites.with(|state| state.sides[primary].standby_since_ns = END);
                sites.change(primary, PROMOTE).await?;
                self.resume().await
            }
            Episode::Failover => Box::pin(self.fail_over(false)).await,
            Episode::ContestedFailover => Box::pin(self.fail_over(true)).await,
            Episode::ForcedFailover => Box::pin(self.force()).await,
            Episode::ChangeMembers => Box::pin(self.change_members()).await,
            Episode::ReleaseMember => Box::pin(self.release_member()).await,
            Episode::Guard => Box::pin(self.guard()).await,
            Episode::FullSecondary => Box::pin(self.fill_secondary()).await,
            Episode::FullResync => {
                sites
                    .change(1 - primary, MirrorAction::Resync { full: true })
                    .await?;
                sites.mark(RESYNC);
                Ok(())
            }
        }
    }

    pub(super) async fn resize(&self, disk: Member, slots: u64) -> Result<(), Failure> {
        let (sites, name, size_bytes) = (self.sites, disk.name(), offset(disk, slots));
        let _turn = sites.turns[self.primary].lock().await;
        let mut cells = Cells::from_iter((slots..BLOCKS).map(|slot| (Cell::Slot(slot), NOTHING)));
        cells.insert(Cell::Size, size_bytes);
        let ticket = sites.begin_write(self.primary, disk, cells);
        let attempt = || async {
            let show = AdminRequest::ShowDisk { name: name.clone() };
            let AdminReply::Disk(seen) = sites.ask(self.primary, show).await? else {
                return Err(format!("unexpected reply to a look at {name}"));
            };
            let request = AdminRequest::resize_disk(&seen.record, size_bytes);
            sites.ask(self.primary, request).await
        };
        sites
            .until(&format!("the resize of {name}"), attempt)
            .await?;
        sites.acknowledge(self.primary, ticket);
        Ok(())
    }

    /// The first attempts race with the client. Then the client is kept from mounting again.
    async fn demote(&self, side: usize) -> Result<(), Failure> {
        let sites = self.sites;
        let demoting = pin!(sites.change(side, MirrorAction::Demote));
        let unmounting = pin!(async {
            sites.env.sleep(SECOND / 2).await;
            sites.turns[side].lock().await
        });
        match select(demoting, unmounting).await {
            Either::Left((demoted, _)) => demoted?,
            Either::Right((_turn, demoting)) => demoting.await?,
        }
        self.stand_by(side);
        Ok(())
    }

    /// From now on the cluster must acknowledge no new write.
    fn stand_by(&self, side: usize) {
        self.sites.with(|state| {
            let own = &mut state.sides[side];
            own.is_writing = false;
            own.standby_since_ns = own.standby_since_ns.min(self.sites.world.now_ns());
        });
    }

    /// Precedes the promotion of a secondary, whose next points belong to the new tenure.
    fn begin_tenure(&self, side: usize) {
        let tenure = self.sites.tenure(side).successor();
        self.sites.with(|state| {
            state.sides[side].tenure = state.tenures.len();
            state.sides[side].standby_since_ns = END;
            state.tenures.push(tenure);
        });
    }

    fn serve(&self, side: usize, base: Image) {
        self.sites.with(|state| {
            state.tenures[state.sides[side].tenure].base = base;
            state.sides[side].is_writing = true;
        });
    }

    /// Checks that a promoted cluster has a cut of `source` in `window`. Its client then writes.
    async fn take_over(
        &self,
        side: usize,
        mut source: Tenure,
        window: RangeInclusive<u64>,
    ) -> Result<(), Failure> {
        let image = self.sites.read_all(side, "").await?;
        source.writes.extend(self.sites.tenure(side).writes);
        let what = format!("{} after its promotion", SIDES[side]);
        judge(("mirror-promotion", &what), &image, &source, &window)?;
        self.serve(side, image);
        Ok(())
    }

    /// Checks that a cancelled demotion has lost nothing, and continues the primary's tenure.
    async fn resume(&self) -> Result<(), Failure> {
        let (sites, side) = (self.sites, self.primary);
        let image = sites.read_all(side, "").await?;
        let subject = ("mirror-promotion", "the primary after a cancelled demotion");
        judge(subject, &image, &sites.tenure(side), &COMPLETE)?;
        sites.with(|state| state.sides[side].is_writing = true);
        Ok(())
    }

    pub(super) async fn fail_over(&mut self, is_contested: bool) -> Result<(), Failure> {
        let (sites, old, new) = (self.sites, self.primary, 1 - self.primary);
        self.demote(old).await?;
        self.begin_tenure(new);
        sites.change(new, PROMOTE).await?;
        if is_contested {
            self.pause(1200).await;
            if let Ok(seen) = sites.show(old).await {
                sites.note("the demoted cluster is promoted too");
                sites.with(|state| state.sides[old].standby_since_ns = END);
                // Either cluster may win. The roles below tell which has.
                drop(
                    sites
                        .try_change(old, &seen.record, sites.number(), PROMOTE)
                        .await,
                );
            }
        }
        let winner = || async move {
            match (
                sites.show(old).await?.record.role,
                sites.show(new).await?.record.role,
            ) {
                (MirrorRole::Primary, MirrorRole::Primary) => Ok(None),
                (MirrorRole::Primary, MirrorRole::Secondary(None)) if is_contested => Ok(Some(old)),
                (MirrorRole::Secondary(_), MirrorRole::Primary) => Ok(Some(new)),
                roles => Err(format!("the roles are {roles:?}")),
            }
        };
        let Some(winner) = sites.until("failing over", winner).await? else {
            let text = "both clusters are primaries, though no promotion was forced";
            return Err(Failure::correctness("mirror-writer", text));
        };
        self.primary = winner;
        self.stand_by(1 - winner);
        if winner == old {
            return self.resume().await;
        }
        sites.mark(FAILOVER);
        self.take_over(new, sites.tenure(old), COMPLETE).await
    }

    /// Waits until a round has probably written to some members, but not to all.
    pub(super) async fn await_partial_round(&mut self, side: usize) {
        let sites = self.sites;
        let run = sites.with(|state| state.sides[side].record.run);
        let give_up = sites.env.now() + 15 * SECOND;
        while sites.env.now() < give_up && sites.with(|state| state.sides[side].record.run) == run {
            sites.sleep_ms(10).await;
        }
        // A member takes two round trips: one for its changes, and one for their bytes.
        sites.sleep_ms(4 * sites.plan.delay_ms).await;
        self.pause(4 * sites.plan.delay_ms + 40).await;
    }

    pub(super) async fn force(&mut self) -> Result<(), Failure> {
        let (sites, old, new) = (self.sites, self.primary, 1 - self.primary);
        if self.random.chance(4, 5) {
            self.await_partial_round(new).await;
        }
        // The link stays broken until the promotion is complete, which therefore needs no peer.
        let repairs = match self.random.chance(3, 4) {
            true => sites.separate(&mut self.random),
            false => Vec::new(),
        };
        let (is_whole, has_common_point) = Box::pin(self.split_brain(repairs)).await?;
        self.primary = if self.random.chance(3, 4) && is_whole {
            new
        } else {
            old
        };
        self.resync_loser(has_common_point).await
    }

    /// Promotes the secondary by force, and then applies `repairs`. Returns whether it has all
    /// members, and whether the clusters have a common point.
    pub(super) async fn split_brain(
        &mut self,
        repairs: Vec<FaultAction>,
    ) -> Result<(bool, bool), Failure> {
        let (sites, old, new) = (self.sites, self.primary, 1 - self.primary);
        let before = sites.wait(new, "an answer", |_| true).await?.contents;
        self.begin_tenure(new);
        sites
            .change(new, MirrorAction::Promote { force: true })
            .await?;
        let promoted = (sites.wait(new, "the promotion", MirrorRecord::is_serving)).await?;
        let is_whole = promoted.members.len() == sites.plan.members().len();
        sites.with(|state| state.sides[new].absent.take_if(|_| is_whole));
        sites.mark(FORCED_FAILOVER);
        if before.is_partial {
            sites.mark(REVERTED_ROUND);
        }
        let promoted_point = || async move {
            let asked_ns = sites.world.now_ns();
            let report = sites.show(new).await?;
            let point = report.record.points.first().ok_or("it has no point")?;
            let (source, seen_ns) = sites.history_of(point.id).ok_or("it has lost that point")?;
            let age_ms = report.now.0.checked_sub(point.as_of.0);
            Ok::<_, String>((source, horizon_ns(asked_ns, age_ms)..=seen_ns))
        };
        let (source, window) = sites
            .until("finding the promoted point", promoted_point)
            .await?;
        self.take_over(new, source, window).await?;
        self.pause(3000).await;
        for repair in repairs {
            sites.world.apply(&repair);
        }
        for side in [old, new] {
            sites
                .wait(side, "the report of two primaries", |it| {
                    it.state() == MirrorState::SplitBrain
                })
                .await?;
        }
        // A full copy that was under way had given up the common point.
        Ok((is_whole, !before.may_replace))
    }

    pub(super) async fn resync_loser(&mut self, has_common_point: bool) -> Result<(), Failure> {
        let (sites, loser, full) = (self.sites, 1 - self.primary, self.random.chance(1, 5));
        sites.with(|state| state.faults_left = sites.plan.faults);
        self.demote(loser).await?;
        sites.change(loser, MirrorAction::Resync { full }).await?;
        sites.mark(RESYNC);
        let record = sites
            .wait(loser, "the diverged snapshots", |it| it.diverged.is_some())
            .await?;
        if has_common_point && !full && record.contents.may_replace {
            let text = "a failback copies everything, because no common point has remained";
            return Err(Failure::correctness("mirror-common", text));
        }
        let name = record.diverged.unwrap_or_default();
        let image = sites.read_clones(loser, &name).await?;
        judge(
            ("mirror-diverged", &format!("the snapshot {name}")),
            &image,
            &sites.tenure(loser),
            &COMPLETE,
        )
    }

    /// Ends the faults and the writes. Both clusters must then come to hold every write.
    async fn finish(&mut self) -> Result<(), Failure> {
        let (sites, primary, secondary) = (self.sites, self.primary, 1 - self.primary);
        let calm_ns = sites.with(|state| {
            state.faults_left = 0;
            state.calm_ns
        });
        sites
            .world
            .sleep_until_ns(calm_ns.max(sites.world.now_ns()))
            .await;
        sites.note("the faults and the writes end");
        sites.with(|state| state.is_ending = true);
        for side in [primary, secondary] {
            drop(sites.turns[side].lock().await);
        }
        let ended_ns = sites.world.now_ns();
        let caught_up = || async move {
            let (_, horizon_ns) = sites.show_horizon(primary).await?;
            (horizon_ns > ended_ns)
                .then_some(())
                .ok_or_else(|| text("the lag keeps growing"))
        };
        sites.until("catching up", caught_up).await?;
        // The last point must stay while it is cloned.
        sites
            .change(primary, MirrorAction::SetInterval(HOUR_MS))
            .await?;
        sites.change(primary, MirrorAction::Sync).await?;
        sites.wait(primary, "the last point", is_settled).await?;
        let record = sites.wait(secondary, "the last point", is_settled).await?;
        let image = sites.read_clones(secondary, &record.points[0].name).await?;
        let tenure = sites.tenure(primary);
        judge(
            ("mirror-point", "the last point"),
            &image,
            &tenure,
            &COMPLETE,
        )?;
        sites.verify(self.random.index(2)).await?;
        let first = self.random.index(2);
        self.delete(first).await?;
        sites
            .wait(1 - first, "the report of the deletion", |it| {
                it.state() == MirrorState::Orphaned
            })
            .await?;
        self.delete(1 - first).await?;
        if sites.plan.undeletes {
            let image = Box::pin(sites.read_trashed(secondary, &record)).await?;
            let what = "the standby that was deleted with its mirror";
            judge(("mirror-trash", what), &image, &tenure, &COMPLETE)?;
        }
        let image = sites.read_all(primary, "").await?;
        judge(
            ("mirror-writer", "the primary in the end"),
            &image,
            &tenure,
            &COMPLETE,
        )
    }

    async fn delete(&self, side: usize) -> Result<(), Failure> {
        let with_disks = side != self.primary;
        self.sites
            .change(side, MirrorAction::Delete { with_disks })
            .await
    }
}

/// Whether only the common point is left, and no fault is reported.
fn is_settled(record: &MirrorRecord) -> bool {
    record.state() == MirrorState::Mirroring
        && record.points.len() == 1
        && record.summary().error.is_none()
}
