//! The operator's episodes of upkeep: changes of members, guards, and a full secondary.

use hedgerow_admin::DiskChange;
use hedgerow_protocol::{MemberChange, MirrorAction, MirrorRecord, MirrorRequest, MirrorState};

use super::model::END;
use super::mount::BLOCKS;
use super::operator::{COMPLETE, Operator};
use super::oracle::judge;
use super::{
    ADDED_MEMBER, GUARDED_ROUND, LEFT_OUT_MEMBER, RELEASED_MEMBER, ROUND_WITHOUT_ROOM, SECOND,
    SIDES, Sites, text,
};
use crate::failure::Failure;
use crate::plan::mirror::Member;
use crate::world::{DiskFaults, FaultAction};

/// What a nearly full drive has left. It is less than a pool's reserve.
const SLACK_BYTES: [u64; 3] = [64 << 10, 2 << 20, 8 << 20];

fn has(record: &MirrorRecord, member: Member) -> bool {
    record.members.iter().any(|it| it.name == member.name())
}

fn fault_of(record: &MirrorRecord) -> &str {
    (record.observed.fault.as_ref()).map_or("", |fault| &fault.message)
}

impl Operator<'_> {
    /// Removes a member, checks and deletes the secondary's copy, and adds the member again.
    pub(super) async fn change_members(&mut self) -> Result<(), Failure> {
        let (sites, primary, secondary) = (self.sites, self.primary, 1 - self.primary);
        let members = sites.plan.members();
        let member = members[self.random.index(members.len())];
        let before = sites.catch_up(primary).await?.members;
        let standby = before.iter().find(|it| it.name == member.name());
        let standby = standby.expect("the secondary has caught up").disk;
        sites.set_absent(secondary, Some(member)).await;
        if self.random.chance(3, 4) {
            self.await_partial_round(secondary).await;
        }
        (sites.change_members(primary, MirrorRequest::RemoveMembers, member)).await?;
        // The secondary then meets a new member with the old one's number and name.
        let is_added_at_once = self.random.chance(1, 3)
            && (sites.change_members(primary, MirrorRequest::AddMembers, member)).await?;
        let is_released = |it: &MirrorRecord| it.members.iter().all(|it| it.disk != standby);
        sites.wait(secondary, "the removal", is_released).await?;
        sites.check_released(secondary, member, "").await?;
        if is_added_at_once {
            // The old copy has the name. The other members must go on without the new one.
            sites.catch_up_in(primary, MirrorState::Incomplete).await?;
            sites.mark(LEFT_OUT_MEMBER);
        }
        sites.delete_copy(secondary, member, standby).await?;
        if sites.plan.undeletes {
            let suffix = format!("-undeleted{}", sites.number());
            if (sites.undelete_copy(secondary, (member, standby), &suffix)).await? {
                sites.check_released(secondary, member, &suffix).await?;
            }
        }
        if !is_added_at_once {
            (sites.change_members(primary, MirrorRequest::AddMembers, member)).await?;
        }
        if self.random.chance(1, 3) {
            let give_up = sites.env.now() + 15 * SECOND;
            let has_joined = || sites.with(|state| has(&state.sides[secondary].record, member));
            while sites.env.now() < give_up && !has_joined() {
                sites.sleep_ms(10).await;
            }
            Box::pin(self.force()).await?;
        }
        self.await_copy(member).await
    }

    /// Promotes the secondary while it lacks a new member. The former primary's resync must release
    /// that member with all of its writes. After a failback the member is added again.
    pub(super) async fn release_member(&mut self) -> Result<(), Failure> {
        let (sites, old, new) = (self.sites, self.primary, 1 - self.primary);
        let members = sites.plan.members();
        let member = members[self.random.index(members.len())];
        let before = sites.catch_up(old).await?.members;
        let standby = before.iter().find(|it| it.name == member.name());
        let standby = standby.expect("the secondary has caught up").disk;
        sites.set_absent(new, Some(member)).await;
        (sites.change_members(old, MirrorRequest::RemoveMembers, member)).await?;
        sites
            .wait(new, "the removal", |it| !has(it, member))
            .await?;
        sites.delete_copy(new, member, standby).await?;
        sites.catch_up(old).await?;

        let repairs = sites.separate(&mut self.random);
        (sites.change_members(old, MirrorRequest::AddMembers, member)).await?;
        let (is_whole, has_common_point) = Box::pin(self.split_brain(repairs)).await?;
        self.primary = new;
        // The end of another fault may have repaired the link in time for a first copy.
        if is_whole {
            return self.resync_loser(has_common_point).await;
        }
        sites.set_absent(old, Some(member)).await;
        let written = sites.tenure(old);
        self.resync_loser(has_common_point).await?;
        sites.catch_up(new).await?;
        let kept = sites.read_members(old, vec![member], "").await?;
        let what = format!(
            "{} in {} after its release by a resync",
            member.name(),
            SIDES[old]
        );
        judge(("mirror-members", &what), &kept, &written, &COMPLETE)?;
        sites.mark(RELEASED_MEMBER);

        Box::pin(self.fail_over(false)).await?;
        sites.with(|state| state.tenures[state.sides[old].tenure].base.extend(kept));
        sites.set_absent(old, None).await;
        (sites.change_members(old, MirrorRequest::AddMembers, member)).await?;
        self.await_copy(member).await
    }

    /// Waits until the secondary has a copy of the added `member`, which its reads then include.
    async fn await_copy(&self, member: Member) -> Result<(), Failure> {
        let sites = self.sites;
        let is_copied = |it: &MirrorRecord| has(it, member) && it.is_complete();
        sites
            .wait(1 - self.primary, "the new member", is_copied)
            .await?;
        sites.set_absent(1 - self.primary, None).await;
        sites.mark(ADDED_MEMBER);
        Ok(())
    }

    /// Protection must reach the standby, and a protected standby must stop a round that shrinks it.
    pub(super) async fn guard(&mut self) -> Result<(), Failure> {
        let (sites, primary, secondary) = (self.sites, self.primary, 1 - self.primary);
        let disk = self.any_disk();
        // An earlier shrink must reach the standby before the protection does.
        sites.catch_up(primary).await?;
        for is_protected in [true, false] {
            sites.protect(primary, disk, is_protected).await?;
            sites.catch_up(primary).await?;
            if sites.standing(secondary, disk).await?.1 != is_protected {
                let text = format!(
                    "a round has not set the protection of {} to {is_protected}",
                    disk.name()
                );
                return Err(Failure::correctness("mirror-guard", text));
            }
        }
        sites.protect(secondary, disk, true).await?;
        let size_bytes = sites.standing(secondary, disk).await?.0;
        self.resize(disk, BLOCKS / 2).await?;
        let resized_ns = sites.world.now_ns();
        let stopped_or_passed = || async move {
            let (report, horizon_ns) = sites.show_horizon(secondary).await?;
            let is_stopped = fault_of(&report.record).contains("--protect false");
            (is_stopped || horizon_ns > resized_ns)
                .then_some(())
                .ok_or_else(|| text("not yet"))
        };
        sites.until("meeting the guard", stopped_or_passed).await?;
        if sites.standing(secondary, disk).await?.0 < size_bytes {
            let text = format!("a round has shrunk the protected standby {}", disk.name());
            return Err(Failure::correctness("mirror-guard", text));
        }
        sites.mark(GUARDED_ROUND);
        sites.protect(secondary, disk, false).await?;
        self.resize(disk, BLOCKS).await
    }

    /// The secondary's drives have almost no room for a while. Its point must stay whole.
    pub(super) async fn fill_secondary(&mut self) -> Result<(), Failure> {
        let (sites, secondary, mut ends) = (self.sites, 1 - self.primary, Vec::new());
        let slack_bytes = SLACK_BYTES[self.random.index(SLACK_BYTES.len())];
        for index in sites.clusters[secondary].indexes() {
            let used = ["pool-0", "pool-1"].map(|pool| sites.world.bytes_below(index, pool));
            let full = DiskFaults {
                capacity_bytes: Some(used[0].max(used[1]) + slack_bytes),
                ..DiskFaults::default()
            };
            let (begin, end) = sites.with_end(FaultAction::Disk(index, full));
            sites.world.apply(&begin);
            ends.push(end);
        }
        // A pool sees its file system's free space at its next flush.
        let give_up = sites.env.now() + 40 * SECOND;
        let is_stopped =
            || sites.with(|it| fault_of(&it.sides[secondary].record).contains("no room"));
        while sites.env.now() < give_up && !is_stopped() {
            sites.sleep_ms(250).await;
        }
        if is_stopped() {
            sites.mark(ROUND_WITHOUT_ROOM);
        }
        // A newer point makes the secondary give its round up.
        sites.change(self.primary, MirrorAction::Sync).await?;
        self.pause(4000).await;
        for end in ends {
            sites.world.apply(&end);
        }
        sites.catch_up(self.primary).await.map(drop)
    }
}

impl Sites {
    /// Waits until the secondary has a point from after now, and returns its record.
    async fn catch_up(&self, primary: usize) -> Result<MirrorRecord, Failure> {
        self.catch_up_in(primary, MirrorState::Mirroring).await
    }

    /// As [`Sites::catch_up`], for a secondary that must be in `state` then.
    async fn catch_up_in(
        &self,
        primary: usize,
        state: MirrorState,
    ) -> Result<MirrorRecord, Failure> {
        let began_ns = self.world.now_ns();
        let caught_up = || async move {
            let (report, horizon_ns) = self.show_horizon(1 - primary).await?;
            let is_steady = report.record.state() == state;
            let is_current = is_steady && horizon_ns > began_ns;
            is_current
                .then_some(report.record)
                .ok_or_else(|| text("the lag keeps growing"))
        };
        self.until("catching up", caught_up).await
    }

    async fn set_absent(&self, side: usize, member: Option<Member>) {
        let _turn = self.turns[side].lock().await;
        self.with(|state| {
            (state.sides[side].absent, state.sides[side].released_in) = (member, None)
        });
    }

    /// Repeats the addition or removal of `member` until it has taken effect. Returns `false` if an
    /// addition is refused because the secondary has a disk of that name.
    async fn change_members(
        &self,
        side: usize,
        request: fn(MemberChange) -> MirrorRequest,
        member: Member,
    ) -> Result<bool, Failure> {
        let (what, nonce) = (
            format!("changing the member {} in {}", member.name(), SIDES[side]),
            self.number(),
        );
        self.note(&what);
        let attempt = || async move {
            let seen = self.show(side).await?.record;
            if seen.nonce == nonce {
                return Ok(true);
            }
            let change = MemberChange::new(&seen, nonce, vec![member.name()]);
            match self.ask_mirrors(side, request(change)).await {
                Err(refusal) if refusal.contains("cannot be added") => Ok(false),
                answer => answer.map(|_| true),
            }
        };
        self.until(&what, attempt).await
    }

    /// A released standby, with `suffix` after its name, must equal its cluster's point then.
    async fn check_released(
        &self,
        side: usize,
        member: Member,
        suffix: &str,
    ) -> Result<(), Failure> {
        let image = self.read_members(side, vec![member], suffix).await?;
        let point = self.with(|state| state.sides[side].released_in);
        let history = point.and_then(|point| self.history_of(point));
        let (mut source, seen_ns) = history.unwrap_or_else(|| (self.tenure(1 - side), END));
        source.writes.extend(self.tenure(side).successor().writes);
        let what = format!("{} in {} after its removal", member.name(), SIDES[side]);
        judge(("mirror-members", &what), &image, &source, &(0..=seen_ns))
    }

    async fn protect(&self, side: usize, disk: Member, is_protected: bool) -> Result<(), Failure> {
        let (client, name) = (&self.client(side), &disk.name());
        let attempt = || async move {
            let seen = client.show_disk(name).await.map_err(text)?;
            let change = DiskChange {
                protected: Some(is_protected),
                ..DiskChange::default()
            };
            client.change_disk(&seen, change).await.map_err(text)
        };
        self.until("changing the protection", attempt)
            .await
            .map(drop)
    }

    /// The size of `disk`, and whether it is protected.
    async fn standing(&self, side: usize, disk: Member) -> Result<(u64, bool), Failure> {
        let (client, name) = (&self.client(side), &disk.name());
        let show = || async move { client.show_disk(name).await.map_err(text) };
        let shown = self.until("showing a disk", show).await?;
        Ok((shown.disk.size_bytes, shown.protected))
    }
}
