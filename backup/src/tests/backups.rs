//! Full and incremental backups, their snapshots, and resuming.

use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::Random;

use super::{BLOCK, M, Rig};
use crate::BackupState::{Complete, Unfinished};

const G: u64 = 1 << 30;
const T: u64 = 1 << 40;

#[tokio::test(start_paused = true)]
async fn an_incremental_backup_reads_what_changed_and_restores_without_its_base() {
    let rig = Rig::new(100 * T);
    rig.write_chunks(4);
    rig.write(5 * M, M, 0);
    rig.write(3 * G, BLOCK, 7);
    rig.write(100 * T - BLOCK, BLOCK, 8);
    let first = rig.back_up().await;
    assert_eq!((first.backup.base, first.read_bytes), (None, 7 * M));
    // Six chunks, three leaf pages and two index pages.
    assert_eq!(
        (first.backup.data_bytes, rig.objects().len()),
        (Some(6 * M), 11)
    );

    rig.write(BLOCK, BLOCK, 9);
    rig.cluster.state().fill("db", 2 * M..3 * M, None);
    let second = rig.back_up().await;
    assert_eq!(second.backup.base.as_ref(), Some(&first.backup.id));
    // One chunk, and the two pages that lead to it.
    assert_eq!((second.read_bytes, rig.objects().len()), (M, 14));
    assert_eq!(rig.cluster.state().snapshot_names(), ["backup*"]);

    rig.delete(&first.backup.id).await;
    let expected = rig.cluster.state().image("db");
    assert_eq!(rig.restore("db").await.unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn random_writes_discards_and_resizes_restore_exactly() {
    let (rig, mut random) = (Rig::new(T + 2 * M), Random::from_seed(1));
    // Around the start, the end of a leaf page, and the end of an index page.
    let mut place = || [0, G - 2 * M, T - 2 * M][random.index(3)] + random.below(64) * BLOCK;
    for round in 1..=12_u8 {
        let size = if round % 3 == 0 {
            place() + BLOCK
        } else {
            T + 2 * M
        };
        rig.cluster.state().resize("db", size);
        for _ in 0..4 {
            let start = place().min(size);
            rig.write(start, (size - start).min(20 * BLOCK), round);
        }
        let (one, other) = (place(), place());
        (rig.cluster.state()).fill("db", one.min(other)..one.max(other), None);
        assert_eq!(rig.back_up().await.backup.base.is_some(), round > 1);
    }
    assert_eq!(rig.damaged().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_base_is_an_earlier_snapshot_of_the_same_disk_that_still_exists() {
    let rig = Rig::new(4 * M);
    for (name, value) in [("a", 1), ("b", 2), ("c", 3)] {
        rig.write(0, M, value);
        rig.cluster.state().take("db", name);
    }
    let base = async |source| rig.try_back_up(source, false).await.unwrap().backup.base;
    assert_eq!(base("db@b").await, None);
    assert_eq!(base("db@a").await, None);
    assert_eq!(rig.cluster.state().snapshot_names(), ["a", "b*", "c"]);
    assert!(base("db@c").await.is_some());
    assert_eq!(rig.cluster.state().snapshot_names(), ["a", "b", "c*"]);
    assert!(rig.try_back_up("db@c", false).await.unwrap().existed);

    rig.cluster.state().snapshots.clear();
    let again = rig.back_up().await;
    assert_eq!((again.backup.base, again.stored_bytes), (None, 0));
    rig.cluster.state().create("db", 4 * M);
    assert_eq!(rig.back_up().await.backup.base, None);
    rig.cluster.state().id = "c2".into();
    assert_eq!(rig.back_up().await.backup.base, None);
    let refusal = rig.restore("db").await.unwrap_err().to_string();
    assert!(refusal.contains("2 clusters"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_backup_resumes_with_its_snapshot_and_reads_nothing_twice() {
    let rig = Rig::new(16 * M);
    rig.write(15 * M, M, 99);
    rig.back_up().await;
    rig.write_chunks(12);
    let expected = rig.cluster.state().image("db");
    rig.cluster.state().fail_from = Some(9 * M);
    rig.try_back_up("db", false).await.unwrap_err();
    assert_eq!(rig.states().await, [Complete, Unfinished]);
    assert_eq!(rig.cluster.state().snapshot_names(), ["backup*", "backup*"]);

    // Neither a later write nor an expiry disturbs it.
    rig.write(0, M, 77);
    rig.expire(1).await.unwrap();
    rig.cluster.state().fail_from = None;
    let resumed = rig.try_back_up("db", false).await.unwrap();
    assert!(resumed.resumed && resumed.backup.base.is_some());
    assert_eq!(resumed.read_bytes, 3 * M);
    assert_eq!(rig.restore(&resumed.backup.id).await.unwrap(), expected);
    assert_eq!(rig.states().await, [Complete, Complete]);
    assert_eq!(rig.cluster.state().snapshot_names(), ["backup*"]);
}

#[tokio::test(start_paused = true)]
async fn a_killed_backup_resumes_from_its_last_checkpoint() {
    let rig = Rig::new(40 * M);
    rig.write_chunks(40);
    rig.cluster.state().stall_from = Some(35 * M);
    let env = &rig.repository.env;
    let killed = env.timeout(Duration::from_secs(1), rig.try_back_up("db", false));
    killed.await.unwrap_err();
    // Its process is this one, so its lock is not stale.
    std::fs::remove_dir_all(rig.root.join("locks")).unwrap();
    let before = std::fs::metadata(rig.chunk(34))
        .unwrap()
        .modified()
        .unwrap();
    rig.cluster.state().stall_from = None;
    let resumed = rig.back_up().await;
    assert_eq!((resumed.resumed, resumed.read_bytes), (true, 8 * M));
    let after = std::fs::metadata(rig.chunk(34))
        .unwrap()
        .modified()
        .unwrap();
    assert_eq!(before, after);
}

#[tokio::test(start_paused = true)]
async fn a_running_backup_keeps_out_an_expiry_and_a_second_backup_of_its_disk() {
    let rig = Rig::new(4 * M);
    rig.write_chunks(4);
    rig.cluster.state().stall_from = Some(3 * M);
    let others = async {
        rig.repository.env.sleep(Duration::from_secs(1800)).await;
        let second = rig.try_back_up("db", false).await.unwrap_err();
        for refusal in [rig.expire(1).await.unwrap_err(), second] {
            let text = refusal.to_string();
            assert!(text.contains("in use by a backup of db"), "{text}");
        }
        assert_eq!(rig.damaged().await, [""; 0]);
    };
    join(rig.back_up(), others).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_whose_lock_was_broken_writes_no_manifest() {
    let rig = Rig::new(4 * M);
    rig.write_chunks(4);
    rig.cluster.state().stall_from = Some(3 * M);
    let breaker = async {
        rig.repository.env.sleep(Duration::from_secs(3595)).await;
        std::fs::remove_dir_all(rig.root.join("locks")).unwrap();
        rig.expire(1).await.unwrap();
    };
    let (result, ()) = join(rig.try_back_up("db", false), breaker).await;
    assert!(result.unwrap_err().to_string().contains("was lost"));
    assert_eq!(rig.states().await, [Unfinished]);
    rig.cluster.state().stall_from = None;
    assert!(rig.back_up().await.resumed);
}
