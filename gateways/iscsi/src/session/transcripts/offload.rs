//! Transcripts of COMPARE AND WRITE, ORWRITE and EXTENDED COPY.

use super::hosts::{CONFLICT, GOOD, Site};
use super::*;

const OTHER: &str = "iqn.2026-11.io.hedgerow:other";

fn sixteen(opcode: u8, count: usize) -> [u8; 16] {
    let mut cdb = [0; 16];
    cdb[0] = opcode;
    cdb[10..14].copy_from_slice(&u32::try_from(count).unwrap().to_be_bytes());
    cdb
}

#[test]
fn compare_and_write_writes_only_over_what_it_expects() {
    let site = Site::new();
    let (mut a, mut b) = (site.host("iqn.x:a", 1), site.host("iqn.x:b", 2));
    let cdb = sixteen(0x89, 1);
    assert_eq!(a.ask(&[0x12, 1, 0xb0, 0, 64, 0])[5], 255);
    assert_eq!(a.tell(&cdb, &[[0; 512], [1; 512]].concat()), GOOD);
    assert_eq!(b.tell(&cdb, &[[0; 512], [2; 512]].concat()), "e/1d00");
    assert_eq!(
        [b.tell(&cdb, &[1; 512]), b.tell(&cdb, &[1; 2048])],
        ["5/2400"; 2]
    );
    assert_eq!(b.tell(&sixteen(0x89, 0), &[]), GOOD);
    assert_eq!(b.peek(0), 1);
}

#[test]
fn orwrite_loses_no_bit_of_a_concurrent_one() {
    let site = Site::new();
    let (mut a, mut b) = (site.host("iqn.x:a", 1), site.host("iqn.x:b", 2));
    let cdb = sixteen(0x8b, 2);
    a.cdb(1, &cdb, 1024, &[0x01; 1024]);
    a.finish_operation();
    assert_eq!([b.tell(&cdb, &[0x80; 1024]), a.run()], [GOOD, GOOD]);
    assert_eq!([a.peek(0), a.peek(1), a.peek(2)], [0x81, 0x81, 0]);
}

/// A copy with the list identifier 1, between disks whose identity is one repeated byte.
fn copy_list(disks: [u8; 2], count: u16, first_blocks: [u64; 2]) -> Vec<u8> {
    let mut list = vec![1, 0, 0, 64, 0, 0, 0, 0, 0, 0, 0, 28, 0, 0, 0, 0];
    for disk in disks {
        list.extend([&[0xe4, 0, 0, 0, 1, 2, 0, 16][..], &[disk; 16], &[0; 8]].concat());
    }
    list.extend([2, 0, 0, 24, 0, 0, 0, 1, 0, 0]);
    list.extend(count.to_be_bytes());
    list.extend(first_blocks.map(u64::to_be_bytes).concat());
    list
}

fn copy(talk: &mut Talk, disks: [u8; 2], count: u16, first_blocks: [u64; 2]) -> String {
    let list = copy_list(disks, count, first_blocks);
    talk.tell(&sixteen(0x83, list.len()), &list)
}

#[test]
fn overlapping_ranges_are_copied_as_if_all_were_read_first() {
    let bytes: Bytes = (0..=250).cycle().take(3 << 20).collect();
    for (from, to) in [(0, 9), (9, 0)] {
        let site = Site::new();
        now(site.disk.write(from * 512, bytes.clone(), OperationTag(0))).unwrap();
        let mut a = site.host("iqn.x:a", 1);
        assert_eq!(copy(&mut a, [1, 1], 6144, [from, to]), GOOD);
        assert!(now(site.disk.read(to * 512, 3 << 20)).unwrap() == bytes);
        let mut status = sixteen(0x84, 64);
        assert_eq!(a.tell(&status, &[]), "5/2400", "another list identifier");
        status[2] = 1;
        assert_eq!(a.ask(&status), [0, 0, 0, 8, 1, 0, 1, 0, 0, 0x30, 0, 0]);
    }
}

#[test]
fn a_host_copies_only_what_it_could_read_and_write_itself() {
    let site = Site::new();
    let other = Arc::new(MemoryDisk::new(Geometry::new(4096, 16)));
    let export = |chap| {
        site.portals[0]
            .0
            .export(OTHER, other.clone(), [2; 16], chap)
    };
    export(None);
    let mut a = site.host("iqn.x:a", 1);
    let mut b = site.talk(1).into_host("iqn.x:b", OTHER);
    assert_eq!(a.fill(0, 5), GOOD);
    assert_eq!(copy(&mut a, [1, 3], 8, [0, 1]), "a/0d02", "no such disk");
    assert_eq!(
        copy(&mut a, [1, 2], 8, [0, 1]),
        "a/0d02",
        "no session on it"
    );

    let _session = site.talk(1).into_host("iqn.x:a", OTHER);
    assert_eq!(
        copy(&mut a, [1, 2], 7, [0, 1]),
        "a/260a",
        "a part of a block"
    );
    assert_eq!(copy(&mut a, [1, 2], 8, [0, 16]), "a/0000", "beyond the end");
    assert_eq!(other.state().content.allocated_bytes(), 0);
    assert_eq!(copy(&mut a, [1, 2], 8, [0, 1]), GOOD);
    assert_eq!(b.peek(1), 5);

    assert_eq!(
        [b.persist(0, [0, 8], 0), b.persist(1, [8, 0], 0)],
        [GOOD, GOOD]
    );
    assert_eq!(copy(&mut a, [1, 2], 8, [0, 2]), CONFLICT);
    assert_eq!(copy(&mut a, [2, 1], 1, [1, 8]), GOOD);
    assert_eq!(a.peek(8), 5);

    // A name alone proves nothing where the other disk asks for CHAP.
    let (user, secret) = ("alice".to_owned(), SECRET.to_vec());
    export(Some(ChapCredentials {
        initiator: ChapAccount { user, secret },
        target: None,
    }));
    assert_eq!(copy(&mut a, [2, 1], 1, [1, 8]), "a/0d02");
}

#[test]
fn a_copy_under_way_is_fenced_like_a_write() {
    let site = Site::new();
    let (mut a, mut b) = (site.host("iqn.x:a", 1), site.host("iqn.x:b", 2));
    assert_eq!(a.fill(0, 5), GOOD);
    let list = copy_list([1, 1], 1, [0, 1]);
    a.cdb(1, &sixteen(0x83, list.len()), 108, &list);
    assert_eq!(
        [b.persist(0, [0, 8], 0), b.persist(1, [8, 0], 0)],
        [GOOD, GOOD]
    );
    assert_eq!((a.run().as_str(), b.peek(1)), ("a/0d01", 0));
}

#[test]
fn a_copy_whose_list_arrives_after_a_reset_at_another_portal_copies_nothing() {
    let site = Site::new();
    let (mut a, mut b) = (site.host("iqn.x:a", 1), site.host("iqn.x:b", 2));
    let mut neighbour = site.host("iqn.x:c", 1);
    assert_eq!(a.fill(0, 5), GOOD);
    let list = copy_list([1, 1], 1, [0, 1]);
    let mut command = a.command(1, &sixteen(0x83, list.len()), 108);
    command.writes = true;
    a.send("copy", &Request::Command(command));

    b.manage(5, 0);
    assert_eq!(b.run(), "< function response 0");
    assert_eq!(neighbour.fill(9, 1), "6/2903");
    let late = request::DataOut {
        last: true,
        lun: Lun(0),
        task: 1,
        transfer: 1,
        expected_status: 0,
        data_sn: 0,
        offset: 0,
        data: list.into(),
    };
    a.send("its list", &Request::DataOut(late));
    assert_eq!((a.run().as_str(), neighbour.peek(1)), ("a/0d01", 0));
}

#[test]
fn a_damaged_copy_list_is_answered_and_ends_no_session() {
    let site = Site::new();
    let mut a = site.host("iqn.x:a", 1);
    let list = copy_list([1, 1], 1, [0, 1]);
    for at in 1..list.len() {
        assert_eq!(a.tell(&sixteen(0x83, at), &list[..at]), "5/1a00");
        for byte in [0, 0x1c, 0xff] {
            let mut damaged = list.clone();
            damaged[at] = byte;
            let answer = a.tell(&sixteen(0x83, list.len()), &damaged);
            assert!(["go", "5/", "a/"].contains(&&answer[..2]), "{at}: {answer}");
        }
    }
}
