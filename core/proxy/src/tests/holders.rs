//! Pauses for snapshots, and disks that are attached for holder requests.

use futures_util::future::join;
use hedgerow_protocol::HolderAction::{self, Pause, Prepare, Release, Resume, Write};
use hedgerow_protocol::{HolderReply, HolderRequest, TRANSFER_BYTES_MAX};

use super::changes::outcome;
use super::clones::lineage;
use super::*;
use crate::ChangeError;

fn paused(generation: u64) -> HolderReply {
    HolderReply::Paused(Generation(generation))
}

fn write(offset: u64, length: usize) -> HolderAction {
    let data = Bytes::from(vec![7; length]);
    Write { offset, data }
}

impl Stage {
    pub(super) async fn hold(&self, action: HolderAction) -> HolderReply {
        let (disk, name) = (VirtualDiskId(1), "demo".into());
        self.proxy.hold(HolderRequest { disk, name, action }).await
    }

    pub(super) async fn snapshot(&self, nonce: u64) {
        let reply = self.hold(Pause { nonce }).await;
        assert!(matches!(reply, HolderReply::Paused(_)), "{reply:?}");
        self.other
            .with(|state| state.history.lineage = Some(lineage(nonce)));
        assert_eq!(self.hold(Resume { nonce }).await, HolderReply::Done);
    }

    /// A disk in use, with its first fences forgotten.
    pub(super) async fn in_use() -> (Self, VirtualDisk) {
        let stage = Self::set().await;
        let disk = stage.attach().await;
        stage.read(&disk).await;
        stage.other.with(|state| state.applied.clear());
        (stage, disk)
    }

    /// How often the disk was attached, and whether it was released.
    fn attaches(&self) -> (u64, bool) {
        self.other.with(|state| (state.attached, state.detached))
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_a_pause_held_back_goes_on_at_once_under_a_new_writer() {
    let (stage, disk) = Stage::in_use().await;
    assert_eq!(stage.hold(Pause { nonce: 1 }).await, paused(2));
    let changing = stage.change(&disk, 0..8, 1);
    let direct = disk.zero(4096, 4096, OperationTag(2));
    let resuming = async {
        stage.milliseconds(100).await;
        assert!(stage.applied().is_empty());
        stage
            .other
            .with(|state| state.history.lineage = Some(lineage(6)));
        stage.hold(Resume { nonce: 1 }).await;
        stage.env.now()
    };
    let (direct, resumed) = join(direct, resuming).await;
    assert_eq!((direct, stage.env.now()), (Ok(()), resumed));
    stage.milliseconds(1).await;
    assert_eq!(outcome(&changing), Some(Ok(())));
    let mut applied = stage.applied();
    applied[1..].sort();
    assert_eq!(applied, ["g3 fence 0", "g3 commit 0+8", "g3 commit 8+8"]);
    assert_eq!(
        stage.other.with(|state| state.history.fenced_with.clone()),
        [6]
    );
}

#[tokio::test(start_paused = true)]
async fn reads_go_on_from_the_cache_during_and_after_any_number_of_snapshots() {
    let (stage, disk) = Stage::in_use().await;
    let began = stage.env.now();
    for nonce in 0..2000 {
        assert_eq!(stage.hold(Pause { nonce }).await, paused(2 + nonce));
        disk.read(0, 4096).await.unwrap();
        stage.hold(Resume { nonce }).await;
    }
    assert_eq!(stage.env.now(), began, "nothing waits for a timer");
    stage.read(&disk).await;
    assert_eq!(stage.other.with(|state| state.look_ups), 1);
    assert!(stage.applied().is_empty(), "no fence either");
    assert_eq!(stage.attaches(), (2001, false));
}

#[tokio::test(start_paused = true)]
async fn a_pause_waits_for_a_write_under_way_but_not_for_long() {
    for (delay_ms, is_paused) in [(300, true), (800, false)] {
        let (stage, disk) = Stage::in_use().await;
        let delay = Duration::from_millis(delay_ms);
        stage.other.with(|state| state.store_delay = delay);
        let writing = disk.write(0, vec![7; 4096].into(), OperationTag(1));
        let pausing = async {
            let reply = stage.hold(Pause { nonce: 1 }).await;
            (reply, stage.other.with(|state| !state.committed.is_empty()))
        };
        let (written, (reply, is_committed)) = join(writing, pausing).await;
        assert_eq!(written, Ok(()));
        assert_eq!((reply == paused(2), is_committed), (is_paused, is_paused));
        stage.hold(Resume { nonce: 1 }).await;
        assert_eq!(stage.attaches(), (1 + u64::from(is_paused), false));
    }
}

#[tokio::test(start_paused = true)]
async fn a_disk_is_not_paused_before_earlier_holders_are_fenced() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.unfenceable.insert(7));
    for action in [Prepare, Pause { nonce: 1 }] {
        assert!(matches!(stage.hold(action).await, HolderReply::TryAgain(_)));
    }
    stage.other.with(|state| state.unfenceable.clear());
    stage.seconds(3).await;
    assert_eq!(stage.attaches(), (1, true));
}

#[tokio::test(start_paused = true)]
async fn a_pause_ends_without_a_resume_but_not_without_the_root() {
    let (stage, disk) = Stage::in_use().await;
    stage.hold(Pause { nonce: 1 }).await;
    stage.other.with(|state| state.mute_root = true);
    let changing = stage.change(&disk, 0..8, 1);
    stage.seconds(30).await;
    assert_eq!((outcome(&changing), stage.applied()), (None, Vec::new()));
    stage.other.with(|state| state.mute_root = false);
    stage.seconds(12).await;
    assert_eq!(outcome(&changing), Some(Ok(())));
    assert_eq!(stage.applied(), ["g3 fence 0", "g3 commit 0+8"]);
}

#[tokio::test(start_paused = true)]
async fn a_read_that_meets_the_next_term_waits_for_it_but_not_for_a_later_generation() {
    for (floor, is_own) in [(3, true), (4, false)] {
        let (stage, disk) = Stage::in_use().await;
        assert_eq!(stage.hold(Pause { nonce: 1 }).await, paused(2));
        stage.other.with(|state| {
            (state.slow_root, state.fence_floor) = (true, Generation(floor));
        });
        let reading = async {
            stage.milliseconds(1).await;
            // Of a container that has no fence yet.
            disk.read(3 << 20, 4096).await
        };
        let (_, read) = join(stage.hold(Resume { nonce: 1 }), reading).await;
        assert_eq!(
            (read.is_ok(), disk.is_lost()),
            (is_own, !is_own),
            "{read:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_back_write_is_not_done_once_another_has_the_disk() {
    let (stage, disk) = Stage::in_use().await;
    stage.hold(Pause { nonce: 1 }).await;
    let changing = stage.change(&disk, 0..8, 1);
    stage.other.with(|state| state.held = true);
    stage.seconds(2).await;
    assert_eq!(outcome(&changing), Some(Err(ChangeError::OutcomeUnknown)));
    assert!(disk.is_lost() && stage.applied().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_attachment_ends_if_the_generation_rose_by_more_than_its_own_attach() {
    let (stage, disk) = Stage::in_use().await;
    stage.other.with(|state| state.foreign_rises = 1);
    stage.snapshot(1).await;
    assert!(disk.is_lost());
    assert_eq!(stage.attach().await.generation(), Generation(4));
}

#[tokio::test(start_paused = true)]
async fn late_and_repeated_requests_pause_nothing() {
    let (stage, disk) = Stage::in_use().await;
    let twice = join(
        stage.hold(Pause { nonce: 1 }),
        stage.hold(Pause { nonce: 1 }),
    );
    assert_eq!(twice.await, (paused(2), paused(2)));
    for nonce in [1, 1, 2] {
        assert_eq!(stage.hold(Resume { nonce }).await, HolderReply::Done);
    }
    assert_eq!(stage.hold(Pause { nonce: 1 }).await, paused(2));
    let overtaken = stage.hold(Pause { nonce: 2 }).await;
    assert!(matches!(overtaken, HolderReply::TryAgain(_)));
    let began = stage.env.now();
    disk.zero(0, 4096, OperationTag(1)).await.unwrap();
    assert_eq!((stage.env.now(), stage.attaches()), (began, (2, false)));

    assert_eq!(stage.hold(Pause { nonce: 3 }).await, paused(3));
    stage.hold(Resume { nonce: 1 }).await;
    assert_eq!(stage.attaches(), (2, false), "the later pause stands");
}

#[tokio::test(start_paused = true)]
async fn a_change_is_done_anew_however_many_snapshots_its_attachment_has_seen() {
    let (stage, disk) = Stage::in_use().await;
    for nonce in 0..5 {
        stage.snapshot(nonce).await;
    }
    stage.other.with(|state| state.floor = Generation(8));
    let changing = stage.change(&disk, 0..8, 1);
    stage.seconds(1).await;
    assert!(disk.is_lost());
    assert_eq!(outcome(&changing), Some(Ok(())));
}

/// Without a mark or a fence, what the former writer has overwritten would never be freed.
#[tokio::test(start_paused = true)]
async fn a_container_whose_last_mark_was_not_told_is_fenced_after_the_snapshot() {
    let stage = Stage::with_garbage(0).await;
    let disk = stage.attach().await;
    stage.milliseconds(100).await;
    stage.other.with(|state| state.applied.clear());
    disk.zero(0, 4096, OperationTag(1)).await.unwrap();
    stage.snapshot(1).await;
    stage.seconds(5).await;
    assert_eq!(stage.applied(), ["g2 commit 0+8", "g3 fence 0"]);
}

#[tokio::test(start_paused = true)]
async fn a_pause_voids_the_open_move_and_the_pass_goes_on_afterwards() {
    let stage = Stage::with_garbage(1).await;
    let disk = stage.stuck_move().await;
    assert_eq!(stage.hold(Pause { nonce: 1 }).await, paused(2));
    assert!(stage.voided());
    stage.other.with(|state| state.store_delay = Duration::ZERO);
    stage.milliseconds(900).await;
    assert!(stage.log().is_empty());
    stage.seconds(3).await;
    assert_eq!(stage.log(), ["move"]);
    let header = stage.other.with(|state| state.header.clone()).unwrap();
    assert_eq!(
        (header.name.writer, disk.writer()),
        (WriterId(11), WriterId(11))
    );
}

#[tokio::test(start_paused = true)]
async fn a_detach_waits_for_a_pause_and_for_the_writes_behind_it() {
    let (stage, disk) = Stage::in_use().await;
    stage.hold(Pause { nonce: 1 }).await;
    let changing = stage.change(&disk, 0..8, 1);
    stage.proxy.detach(&disk).await.unwrap();
    stage.seconds(1).await;
    assert_eq!(outcome(&changing), Some(Ok(())));
    assert_eq!(stage.attaches(), (2, true));
    assert!(stage.proxy.attached().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_was_attached_for_a_snapshot_is_released_when_resume_is_answered() {
    let stage = Stage::set().await;
    assert_eq!(stage.hold(Prepare).await, HolderReply::Done);
    stage.snapshot(1).await;
    assert_eq!(stage.attaches(), (1, true));
}

#[tokio::test(start_paused = true)]
async fn a_disk_is_released_when_the_requester_has_gone() {
    for action in [Prepare, Pause { nonce: 1 }, write(0, 4096)] {
        let stage = Stage::set().await;
        stage.hold(action).await;
        stage.milliseconds(900).await;
        assert_eq!(stage.attaches(), (1, false));
        stage.milliseconds(200).await;
        assert_eq!(stage.attaches(), (1, true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_a_client_has_taken_over_is_left_to_it() {
    let stage = Stage::set().await;
    stage.hold(Prepare).await;
    let disk = stage.attach().await;
    stage.snapshot(1).await;
    stage.hold(Release).await;
    stage.seconds(5).await;
    stage.read(&disk).await;
    assert_eq!(stage.attaches(), (2, false));
}

#[tokio::test(start_paused = true)]
async fn a_run_of_writes_attaches_once_and_can_end_with_a_release() {
    let stage = Stage::set().await;
    for block in 0..10 {
        assert_eq!(
            stage.hold(write(block * 4096, 4096)).await,
            HolderReply::Done
        );
        stage.milliseconds(700).await;
    }
    assert_eq!(stage.attaches(), (1, false));
    assert_eq!(stage.other.with(|state| state.asked.len()), 10);
    stage.hold(Release).await;
    assert_eq!(stage.attaches(), (1, true));
}

#[tokio::test(start_paused = true)]
async fn a_request_for_a_disk_that_is_held_elsewhere_names_the_holder() {
    let stage = Stage::set().await;
    stage.other.with(|state| state.held = true);
    for action in [Prepare, Pause { nonce: 1 }, write(0, 4096)] {
        assert_eq!(stage.hold(action).await, HolderReply::HeldBy(NodeId(2)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_write_is_refused_with_its_cause() {
    let too_long = TRANSFER_BYTES_MAX as usize + 4096;
    for (action, is_read_only, cause) in [
        (write(1, 4096), false, "not aligned"),
        (write(0, 100), false, "not aligned"),
        (write(8 << 20, 4096), false, "beyond the end"),
        (write(u64::MAX - 4095, 8192), false, "beyond the end"),
        (write(0, too_long), false, "at most"),
        (write(0, 4096), true, "read-only"),
    ] {
        let stage = Stage::set().await;
        stage
            .other
            .with(|state| state.history.is_read_only = is_read_only);
        let reply = stage.hold(action).await;
        let is_named = matches!(&reply, HolderReply::Refused(text) if text.contains(cause));
        assert!(is_named, "{reply:?}");
        assert!(stage.other.with(|state| state.asked.is_empty()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_finds_out_that_the_disk_has_grown() {
    let stage = Stage::set().await;
    assert_eq!(stage.hold(write(0, 4096)).await, HolderReply::Done);
    stage
        .other
        .with(|state| state.history.grown_to = Some(16 << 20));
    assert_eq!(stage.hold(write(9 << 20, 0)).await, HolderReply::Done);
}
