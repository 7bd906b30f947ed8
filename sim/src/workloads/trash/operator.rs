//! The operators: each writes a volume, snapshots and clones it, deletes it while it is written, and
//! undeletes it, purges it or leaves it in the trash.
//!
//! Invariant: `None` ends an episode. An oracle has fired, a creation has an unknown outcome, or the
//! volume has left the trash unasked, which `stays` judges.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use hedgerow_env::Random;
use hedgerow_protocol::{AdminReply, AdminRequest, TrashEntry};

use super::stays;
use super::volume::{DISK, Trashed, Volume, new_name};
use super::workload::Workload;
use crate::cluster::deletions::{entry_of, purge_of};
use crate::cluster::requests::Answer;
use crate::plan::mirror::Member;

/// Short enough to expire within a run, and longer than most stays that an operator ends.
pub(super) const SHORT_TIME: Duration = Duration::from_secs(12);
/// Of so many seeds, one has that trash time.
const ONE_IS_SHORT_OF: u64 = 3;
/// Before each episode, and in the trash.
const PAUSE_MS_MAX: u64 = 4_000;
/// The writes that race with a deletion, which begins up to so late.
const RACING_WRITES: usize = 6;
const HEAD_START_MS_MAX: u64 = 300;
/// So many volumes stay in the trash at most: every oracle walks their maps.
const LEFT_MAX: usize = 3;

pub(super) async fn work(workload: Arc<Workload>) {
    let workload = &*workload;
    // Aged pools have no room for the rows of a share or a bucket, and are to end stays themselves.
    let members = match workload.cluster.plan().aged {
        Some(_) => vec![vec![DISK]],
        None => vec![vec![DISK], vec![Member::Share, Member::Bucket]],
    };
    if members.len() > 1 && (workload.cluster.plan().seed).is_multiple_of(ONE_IS_SHORT_OF) {
        workload.set_trash_time(SHORT_TIME).await;
    }
    let mut operators = Vec::new();
    for (number, members) in (0..).zip(members) {
        operators.push(operate(workload, number, members));
    }
    join(join_all(operators), stays::watch(workload)).await;
}

async fn operate(workload: &Workload, number: u64, members: Vec<Member>) {
    let mut random = workload.random("trash operator", number);
    loop {
        workload.sleep_ms(random.below(PAUSE_MS_MAX)).await;
        if !workload.has_faults() {
            return;
        }
        let member = members[random.index(members.len())];
        Box::pin(episode(workload, member, &mut random)).await;
    }
}

/// A volume, and perhaps a clone that outlives it or is in the trash with it.
async fn episode(workload: &Workload, member: Member, random: &mut Random) -> Option<()> {
    let has_snapshot = random.chance(2, 3);
    let volume = prepare(workload, member, has_snapshot, random).await?;
    let mut clone = None;
    if random.chance(1, 2) {
        clone = volume.clone_snapshot(workload, false).await;
    }
    let mut trashed_clone = None;
    if let Some(clone) = clone.take_if(|_| random.chance(1, 2)) {
        trashed_clone = delete(workload, clone, random).await;
    }
    Box::pin(dispose(workload, volume, random)).await;
    if let Some(trashed) = trashed_clone {
        clone = trashed.undelete(workload).await;
        workload.count("undelete-clone");
    }
    let clone = clone?;
    clone.check(workload).await?;
    workload.count("read-clone");
    clone.destroy(workload).await
}

/// A new volume that certainly has data.
pub(super) async fn prepare(
    workload: &Workload,
    member: Member,
    has_snapshot: bool,
    random: &mut Random,
) -> Option<Volume> {
    let name = new_name(workload, member);
    let mut volume = Volume::create(workload, (member, name), random).await?;
    volume.write(workload, 3).await;
    if !volume.has_data() {
        volume.destroy(workload).await;
        return None;
    }
    if has_snapshot {
        volume.take_snapshot(workload, random.chance(1, 2)).await;
        volume.write(workload, 2).await;
    }
    Some(volume)
}

/// Deletes and undeletes the volume up to twice, and then gets rid of it.
async fn dispose(workload: &Workload, volume: Volume, random: &mut Random) -> Option<()> {
    let mut trashed = delete(workload, volume, random).await?;
    for _ in 0..[0, 1, 1, 2][random.index(4)] {
        workload.sleep_ms(random.below(PAUSE_MS_MAX)).await;
        // As copies of requests that the network has delayed.
        let (deletion, purge) = (trashed.volume.deletion(true), purge_of(&trashed.entry));
        let volume = Box::pin(restore(workload, trashed, random)).await?;
        for late in [&deletion, &purge] {
            workload.console.ask(late).await;
        }
        if let Answer::Refused(_) = workload.console.find(volume.record.disk).await {
            let name = volume.name();
            return workload.fail(format!("a request from before its undelete deleted {name}"));
        }
        Box::pin(check(workload, &volume, random)).await?;
        trashed = delete(workload, volume, random).await?;
        workload.console.ask(&purge).await;
        stays::look(workload).await;
    }
    if random.chance(1, 2) && workload.with(|state| state.left.len()) < LEFT_MAX {
        workload.with(|state| state.left.push(trashed));
        workload.count("leave");
        return Some(());
    }
    trashed.end_stay(workload);
    workload.insist(&purge_of(&trashed.entry)).await.ok()?;
    workload.count("purge");
    Some(())
}

/// Moves the volume to the trash, in half of the cases while it is written.
pub(super) async fn delete(
    workload: &Workload,
    mut volume: Volume,
    random: &mut Random,
) -> Option<Trashed> {
    let (stay, seen) = (volume.begin_stay(workload), volume.clone());
    let (is_raced, delay_ms) = (random.chance(1, 2), random.below(HEAD_START_MS_MAX));
    let writing = async {
        if is_raced {
            volume.write(workload, RACING_WRITES).await;
        }
    };
    let deleting = async {
        workload.sleep_ms(delay_ms).await;
        request_deletion(workload, &seen).await
    };
    let ((), entry) = Box::pin(join(writing, deleting)).await;
    let trashed = volume.trashed(workload, stay, entry)?;
    if let Answer::Done(AdminReply::Disks(listed)) =
        workload.console.ask(&AdminRequest::ListDisks).await
        && listed.iter().any(|it| it.record.disk == seen.record.disk)
    {
        return workload.fail(format!("{} is listed while in the trash", seen.name()));
    }
    workload.count(match seen.member {
        Member::Disk(_) => "delete-disk",
        Member::Share => "delete-share",
        Member::Bucket => "delete-bucket",
    });
    Some(trashed)
}

/// Asks without force first. Returns the entry in the reply.
async fn request_deletion(workload: &Workload, volume: &Volume) -> Option<TrashEntry> {
    if let Ok(reply) = workload.insist(&volume.deletion(false)).await {
        if volume.is_guarded() {
            let name = volume.name();
            return workload.fail(format!(
                "{name} was deleted without force, though it has a held snapshot or objects"
            ));
        }
        return entry_of(reply);
    }
    workload.count("force");
    loop {
        match workload.insist(&volume.deletion(true)).await {
            Ok(reply) => return entry_of(reply),
            Err(_) => workload.pause().await,
        }
    }
}

/// Undeletes the volume. In a third of the cases a new one has taken its name by then.
async fn restore(workload: &Workload, trashed: Trashed, random: &mut Random) -> Option<Volume> {
    let (member, name) = (trashed.volume.member, trashed.entry.name.clone());
    let mut successor = None;
    if random.chance(1, 3) {
        successor = Volume::create(workload, (member, name.clone()), random).await;
    }
    let volume = trashed.undelete(workload).await?;
    let is_renamed = volume.name() != name;
    if let Some(successor) = successor {
        if !is_renamed {
            return workload.fail(format!("an undelete gave a second disk the name {name}"));
        }
        successor.destroy(workload).await;
    }
    workload.count(["undelete", "undelete-as"][usize::from(is_renamed)]);
    Some(volume)
}

/// Reads an undeleted volume, and its snapshot through a clone.
pub(super) async fn check(workload: &Workload, volume: &Volume, random: &mut Random) -> Option<()> {
    volume.check(workload).await?;
    let is_read_only = volume.member == DISK && random.chance(1, 2);
    let Some(clone) = volume.clone_snapshot(workload, is_read_only).await else {
        return Some(());
    };
    clone.check(workload).await?;
    workload.count("read-snapshot");
    if !is_read_only {
        clone.destroy(workload).await;
    } else if let Ok(reply) = workload.insist(&clone.deletion(true)).await {
        if entry_of(reply).is_some() {
            let name = clone.name();
            return workload.fail(format!("the read-only clone {name} went to the trash"));
        }
        workload.count("skip-trash");
    }
    Some(())
}
