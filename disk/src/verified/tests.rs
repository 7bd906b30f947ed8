//! What is read of verified files that a crash has torn, or that have rotted.

use super::VerifiedFile;
use super::format::{Frame, Table, UNCUT, decode_frame, decode_table};
use crate::codec::wide;
use crate::testing::{VerifiedWriter, World};
use crate::{FileError, PAGE_BYTES};

const PATH: &str = "pool/pages";

/// One page of each byte.
fn pages(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().flat_map(|byte| [*byte; PAGE_BYTES]).collect()
}

/// A file with the pages 1, 2, 3, 4 at its checkpoint, then `synced` and `unsynced` contents in its log.
fn world_with(synced: &[&[u8]], unsynced: Option<&[u8]>) -> World {
    let mut writer = VerifiedWriter::new(&pages(&[1, 2, 3, 4]));
    for contents in synced {
        writer.write(&pages(contents));
        writer.sync();
    }
    if let Some(contents) = unsynced {
        writer.write(&pages(contents));
    }
    let world = World::new(1);
    let env = world.env();
    world.run(async move { writer.store(&env, PATH).await.unwrap() });
    world
}

/// The byte that fills each page.
fn read(world: &World) -> Result<Vec<u8>, FileError> {
    let env = world.env();
    world.run(async move {
        let file = VerifiedFile::open(&env, PATH).await?;
        let numbers = 0..file.length() / wide(PAGE_BYTES);
        numbers.map(|page| Ok(file.read_page(page)?[0])).collect()
    })
}

fn is_damaged(world: &World) -> bool {
    matches!(read(world), Err(FileError::Damaged { .. }))
}

#[test]
fn the_contents_are_those_of_the_last_sync() {
    let check = |synced: &[&[u8]], unsynced: Option<&[u8]>, expected: &[u8]| {
        assert_eq!(read(&world_with(synced, unsynced)).unwrap(), expected);
    };
    check(&[], None, &[1, 2, 3, 4]);
    check(&[], Some(&[9]), &[1, 2, 3, 4]);
    check(&[&[1, 7, 3, 4, 5]], Some(&[9, 9]), &[1, 7, 3, 4, 5]);
    // What was cut off does not come back when the file grows.
    check(&[&[1, 2, 7, 4], &[1], &[1, 0, 0, 8]], None, &[1, 0, 0, 8]);
}

#[test]
fn a_rotten_lost_or_misdirected_page_is_damage() {
    let faults: [fn(&World); 3] = [
        |world| world.disk().rot(PATH, 3 * 4096 + 17, 1),
        |world| world.disk().lose_page(PATH, 2 * 4096),
        |world| world.disk().overwrite(PATH, 4096, &pages(&[1])),
    ];
    for fault in faults {
        let world = world_with(&[], None);
        fault(&world);
        assert!(is_damaged(&world));
    }
}

#[test]
fn damage_to_a_synced_log_frame_is_told_from_a_torn_tail() {
    let torn = world_with(&[], Some(&[7, 2, 3, 4]));
    let rotten = world_with(&[&[7, 2, 3, 4]], None);
    for world in [&torn, &rotten] {
        world.disk().rot(&format!("{PATH}.log"), 600, 1);
    }
    assert_eq!(read(&torn).unwrap(), [1, 2, 3, 4]);
    assert!(is_damaged(&rotten));
}

#[test]
fn losing_the_newest_table_is_never_silent() {
    for tables in [&["table1"][..], &["table0", "table1"]] {
        let world = world_with(&[&[7, 2, 3, 4]], None);
        for table in tables {
            world.disk().rot(&format!("{PATH}.{table}"), 20, 1);
        }
        assert!(is_damaged(&world));
    }
}

#[test]
fn a_disk_that_reads_nothing_has_lost_nothing() {
    let world = world_with(&[], None);
    world.disk().fail_reads(Some(PATH));
    assert!(matches!(read(&world), Err(FileError::Disk(_))));
    world.disk().fail_reads(None);
    assert_eq!(read(&world).unwrap(), [1, 2, 3, 4]);
}

#[test]
fn golden_bytes() {
    let bytes = |lines: &[&str]| hex::decode(lines.concat().replace(' ', "")).unwrap();
    let checksum = 0x1122_3344_5566_7788;
    let table = bytes(&[
        "48475054 41424c45 0100 0000 00100000 0300000000000000 0010000000000000",
        "0100000000000000 0000000000000000 8877665544332211 0500000000000000 5f20ba9e5899fd7b",
    ]);
    let expected = Table {
        generation: 3,
        length: 4096,
        checksums: vec![Some(checksum)],
    };
    assert_eq!(decode_table(&table), Some(expected));
    let frame = bytes(&[
        "4847504c 0100 0100 0300000000000000 0200000000000000 0100000000000000",
        "0020000000000000 ffffffffffffffff 01000000 00000000 fc65e28308c7791f",
        "0100000000000000 8877665544332211 0500000000000000",
    ]);
    let expected = Frame {
        generation: 3,
        sequence: 2,
        synced: 1,
        length: 8192,
        cut: UNCUT,
        commit: true,
        pages: vec![(1, checksum)],
    };
    assert_eq!(decode_frame(&frame), Some(expected));
}
