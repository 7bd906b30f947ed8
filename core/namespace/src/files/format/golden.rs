//! The bytes of one row of each table, which `golden.txt` records.

use hedgerow_protocol::encode;

use super::blocks::Blocks;
use super::keys::{ChunkId, Key};
use super::rows::*;
use crate::files::FileKind;

fn inode() -> Inode {
    Inode {
        generation: 3,
        uid: 1000,
        gid: 100,
        size: 5 << 40,
        used_bytes: 8192,
        device: (8, 1),
        parent: (1, 2),
        verifier: Some(*b"verifier"),
        ..Inode::new(FileKind::Regular, 0o4755, 1_700_000_000_123_456_789)
    }
}

fn rows() -> Vec<(Key, Row)> {
    let (id, blocks) = (ChunkId::at(17, 1 << 30), Blocks::default().with(0..70));
    let name = Name {
        slot: 1,
        name: b"\xffa"[..].into(),
        inode: 17,
        generation: 3,
        kind: FileKind::Fifo,
    };
    let orphan = Orphan {
        is_kept: true,
        trim_from: Some(4),
    };
    let reply = StoredReply {
        sequence: 4101,
        share: 9,
        request: [6; 16],
        outcome: Outcome {
            files: vec![(17, inode())],
            is_new: true,
        },
    };
    let record = Record {
        share: 9,
        key: "k".into(),
        value: "v".into(),
    };
    let (address, hash) = (1 << 40, Format::default().hash(1, &name.name));
    vec![
        (Key::Format, Row::Format(Format::default())),
        (Key::Counters, Row::Counters(Counters::default())),
        (Key::Inode(17), Row::Inode(inode())),
        (Key::Target(17), Row::Target("../a".into())),
        (Key::Names(1, hash), Row::Names(vec![name])),
        (Key::Chunk(id), Row::Chunk(Chunk { address, blocks })),
        (Key::Open(id), Row::Open),
        (Key::Orphan(17), Row::Orphan(orphan)),
        (Key::Reply(5), Row::Reply(reply)),
        (Key::Record([7; 16]), Row::Record(record)),
        (Key::Xattrs(17), Row::Xattrs(vec![("k".into(), "v".into())])),
    ]
}

#[test]
fn rows_keep_their_bytes() {
    let mut found = String::new();
    for (key, row) in rows() {
        let (stored_key, value) = (key.encode(), encode(&row));
        assert!(stored_key.len() + value.len() + 64 <= row.bytes());
        assert_eq!(Row::read(&stored_key, &value), Ok((key, row)));
        found += &format!("{} {}\n", hex::encode(stored_key), hex::encode(value));
    }
    assert!(
        found == include_str!("golden.txt"),
        "they are now:\n{found}"
    );
}
