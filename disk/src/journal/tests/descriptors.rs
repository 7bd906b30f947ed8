//! The journal on a disk with Linux's rules for descriptors and write-back errors.

use std::time::Duration;

use super::*;
use crate::testing::ProcessDisk;

/// The write-back of one frame fails, and a later frame's sync ends first. On a shared descriptor
/// that sync would take the error, and the failed frame's own sync would succeed.
#[test]
fn a_frame_whose_write_back_failed_is_never_acknowledged() {
    for limit in [None, Some(0)] {
        let world = World::new(1);
        let (disk, env) = ProcessDisk::above(&world.env());
        world.run(async move {
            let (journal, _) = open(&env).await;
            disk.limit_descriptors(limit);
            disk.fail_next_write_back();
            let failed = journal.append(record(1, 100)).unwrap();
            env.sleep(Duration::from_millis(1)).await;
            let later = journal.append(record(2, 3000)).unwrap();
            assert!(failed.durable().await.is_err(), "limit {limit:?}");
            assert!(later.durable().await.is_err(), "limit {limit:?}");
        });
    }
}

#[test]
fn frames_are_written_while_no_descriptor_is_free() {
    let world = World::new(2);
    let (disk, env) = ProcessDisk::above(&world.env());
    world.run(async move {
        let (journal, _) = open(&env).await;
        disk.limit_descriptors(Some(0));
        let append = |number| journal.append(record(number, 1000)).unwrap();
        for receipt in (0..30).map(append).collect::<Vec<_>>() {
            receipt.durable().await.unwrap();
        }
        assert!(disk.refused() > 0);
    });
    world.power_cut();
    assert_eq!(numbers(&recover(&world)), (0..30).collect::<Vec<_>>());
}

#[test]
fn a_recycling_that_waits_for_a_descriptor_is_not_a_silent_disk() {
    let world = World::new(3);
    let (disk, env) = ProcessDisk::above(&world.env());
    world.run(async move {
        let (journal, _) = open(&env).await;
        journal.probe();
        let append_and_release = async |count| {
            for number in 0..count {
                let receipt = journal.append(record(number, 3000)).unwrap();
                let position = receipt.position();
                receipt.durable().await.unwrap();
                journal.release(position);
            }
        };
        disk.limit_descriptors(Some(0));
        append_and_release(12).await;
        env.sleep(6 * SILENCE_TIMEOUT).await;
        assert_eq!(journal.is_stopped(), None);
        assert!(
            (1..100).contains(&disk.refused()),
            "it retries with backoff"
        );
        disk.limit_descriptors(None);
        env.sleep(Duration::from_secs(2)).await;
        append_and_release(100).await;
    });
    let log = world.events().join("\n");
    assert!(log.contains("out of file descriptors"), "{log}");
}
