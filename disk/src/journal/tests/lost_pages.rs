//! Stories of pages of a journal that cannot be read.

use super::*;
use crate::codec::{narrow, wide};

/// Whether recovery calls that place damaged.
fn is_told(recovery: &JournalRecovery, position: Position) -> bool {
    let mut damaged = recovery.damaged.iter();
    damaged.any(|range| (range.start..range.end).contains(&position))
}

/// At its end, too, where a write that was never finished is none.
#[test]
fn a_page_that_cannot_be_read_costs_what_stood_there_and_is_told() {
    for victim in [0, 9, 19] {
        let world = World::new(5);
        let positions = write_and_close(&world, 20, 600);
        let (path, offset) = file_of(positions[victim]);
        world.disk().lose_page(&path, offset);
        let page = |position: &Position| file_of(*position).1 / 4096;
        let apart = |at: &u64| page(&positions[narrow(*at)]).abs_diff(offset / 4096) > 1;
        for later in 0..3 {
            let recovery = recover(&world);
            assert!(is_told(&recovery, positions[victim]), "{victim}, {later}");
            let found = numbers(&recovery);
            let whole = (0..20).filter(apart);
            assert!(
                whole.into_iter().all(|number| found.contains(&number)),
                "{found:?}"
            );
            world.power_cut();
        }
    }
}

/// Of a frame with the header of a record there not even the beginning can be verified.
#[test]
fn a_last_frame_that_reaches_into_such_a_page_is_no_unfinished_write() {
    for count in 40..110 {
        let world = World::new(count);
        let env = world.env();
        let last = world.run(async move {
            let (journal, _) = open(&env).await;
            let append = |number| journal.append(record(number, 40)).unwrap();
            let mut receipts: Vec<_> = (0..count).map(append).collect();
            let last = receipts.pop().unwrap();
            let position = last.position();
            last.durable().await.unwrap();
            position
        });
        world.power_cut();
        let (path, offset) = file_of(last);
        world.disk().lose_page(&path, offset);
        assert!(is_told(&recover(&world), last), "{count}");
    }
}

/// The page is left alone until the next session has begun, behind it.
#[test]
fn a_start_that_is_cut_off_does_not_hide_what_could_not_be_read() {
    let mut cut_off = 0;
    for seed in 0..64 {
        // A start changes the disk by five calls.
        let (world, calls) = (World::new(seed), seed % 8);
        let positions = write_and_close(&world, 20, 600);
        let (path, offset) = file_of(positions[19]);
        world.disk().lose_page(&path, offset);
        world.disk().crash_in(calls);
        let env = world.env();
        let opened = world.run_or_crash(async move { try_open(&env).await.is_ok() });
        cut_off += u64::from(opened != Some(true));
        world.power_cut();
        assert!(is_told(&recover(&world), positions[19]), "{calls}");
    }
    assert!((11..64).contains(&cut_off), "{cut_off}");
}

/// A frame that outlived a torn one would pass for the witness of all that the next session wrote in that one's place.
#[test]
fn what_is_left_of_an_earlier_session_does_not_say_what_was_lost() {
    let write = |world: &World, sizes: &'static [usize]| {
        let env = world.env();
        let positions = world.run(async move {
            let (journal, _) = open(&env).await;
            let append = |bytes: &usize| journal.append(record(wide(*bytes), *bytes)).unwrap();
            let receipts: Vec<_> = sizes.iter().map(append).collect();
            let positions: Vec<_> = receipts.iter().map(Receipt::position).collect();
            for receipt in receipts {
                receipt.durable().await.unwrap();
            }
            positions
        });
        world.power_cut();
        positions
    };
    let world = World::new(5);
    // Three frames on the way together, of which the second fills the second page, and is torn.
    let first = write(&world, &[3300, 3700, 2500]);
    let sectors: Vec<_> = first.iter().map(|position| position.0 / 512).collect();
    assert_eq!(sectors, [1, 8, 16]);
    let (path, _) = file_of(first[1]);
    world.disk().rot(&path, 4096, 8);
    let vote = write(&world, &[8])[0];
    assert_eq!(vote.0 / 4096, 1);
    world.disk().lose_page(&path, 4096);
    for _ in 0..2 {
        let recovery = recover(&world);
        assert_eq!(numbers(&recovery), [3300]);
        assert!(is_told(&recovery, vote));
        assert!(recovery.damaged.iter().all(|range| !range.complete));
        world.power_cut();
    }
}

#[test]
fn a_header_that_was_read_in_part_is_not_handed_on_as_a_copy() {
    let world = World::new(5);
    let env = world.env();
    let last = world.run(async move {
        let (journal, _) = open(&env).await;
        let first = journal.append(record(0, 2800)).unwrap();
        first.durable().await.unwrap();
        let long = Record {
            header: vec![1; 4096].into(),
            ..record(1, 8)
        };
        let receipt = journal.append(long).unwrap();
        let position = receipt.position();
        receipt.durable().await.unwrap();
        position
    });
    world.power_cut();
    world.disk().lose_page(&file_of(last).0, 4096);
    for _ in 0..2 {
        let damaged = recover(&world).damaged;
        let copies = damaged.iter().flat_map(|range| &range.records);
        let copies: Vec<_> = copies
            .map(|copy| (copy.position, copy.header.len()))
            .collect();
        assert_eq!(copies, [(last, 0)]);
        world.power_cut();
    }
}
