//! The stores that 1.0.0 wrote on top of a preview's store, without `cluster upgrade`.
//!
//! They are below level 18, so their metadata is in redb. Each `continued` is short, because the
//! preview's own fixture covers the rest.

use super::fixture::Fixture;
use super::release::RELEASES;
use super::script::Action::{
    AwaitFlush, Backup, CloneOf, Create, Delete, DeleteObject, Discard, Duplicate, KillDuringSplit,
    PutFile, PutObject, Restore, SetXattr, Snapshot, Write,
};
use super::script::{AES, COMPRESS, COMPRESSIBLE, DEDUPLICATE, KIB, MIB, Script};
use super::states::State::{Redb, ShardInUse, Shards};

pub(super) const VARIANTS: &[Fixture] = &[
    Fixture {
        name: "99a7f394-level-10",
        writer: &RELEASES[4],
        base: Some(&RELEASES[1]),
        script: &LOW_LEVEL,
        is_short_of_space: false,
    },
    Fixture {
        name: "99a7f394-mid-split",
        writer: &RELEASES[4],
        base: Some(&RELEASES[2]),
        script: &MID_SPLIT,
        is_short_of_space: false,
    },
    Fixture {
        name: "99a7f394-full",
        writer: &RELEASES[4],
        base: Some(&RELEASES[0]),
        script: &FULL,
        is_short_of_space: true,
    },
];

/// Changes to each kind of data that level 10 has.
const LOW_LEVEL: Script = Script {
    written: &[
        Write("demo", 16 * KIB + 512, 64 * KIB, COMPRESSIBLE),
        Snapshot("demo@later"),
        Backup("demo"),
        Discard("clone", 128 * KIB, 64 * KIB),
        Create("later", 4 * MIB, &[DEDUPLICATE, COMPRESS]),
        Write("original", 2 * MIB, 128 * KIB, COMPRESSIBLE),
        Duplicate("later", 0, 128 * KIB, COMPRESSIBLE),
        Delete("original"),
        Create("later-aes", 4 * MIB, &[AES]),
        Write("later-aes", 0, 4 * KIB, COMPRESSIBLE),
        PutFile("files", "later", 9000),
        PutObject("plain-bucket", "a/key", 9000),
        DeleteObject("xchacha-bucket", "a/key"),
        Write("demo", 3 * MIB, 64 * KIB, COMPRESSIBLE),
        AwaitFlush,
        Write("xchacha", 8 * KIB + 512, KIB, COMPRESSIBLE),
        Write("demo", 20 * KIB, 4 * KIB, COMPRESSIBLE),
    ],
    states: &[Redb],
    continued: &[
        Write("later", 4 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        CloneOf("demo@later", "demo-then"),
        Restore("demo", "demo-restored"),
    ],
};

/// At level 16 a shard serves while it is copied. The new shard has rows, and has not opened.
const MID_SPLIT: Script = Script {
    written: &[
        SetXattr("files", "plain", "later", 100),
        PutObject("objects", "plain", 9000),
        Write("packed", 16 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        Write("demo", 2 * MIB, 64 * KIB, COMPRESSIBLE),
        AwaitFlush,
        Write("demo", 3 * MIB, 8 * KIB, COMPRESSIBLE),
        KillDuringSplit("2"),
    ],
    states: &[Redb, Shards(4), ShardInUse(4)],
    // Any of them may be in the new shard.
    continued: &[
        Write("demo", 130 * KIB, 8 * KIB, COMPRESSIBLE),
        Write("trimmed", 56 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        Write("flash", 4 * KIB, 8 * KIB, COMPRESSIBLE),
        Write("packed", 20 * KIB, 8 * KIB, COMPRESSIBLE),
        Write("original", 4 * KIB, 8 * KIB, COMPRESSIBLE),
        Write("duplicate", MIB + 512, 8 * KIB, COMPRESSIBLE),
    ],
};

/// At level 1. The drive fills up after the last write, so this build cannot migrate it at first.
const FULL: Script = Script {
    written: &[
        Create("later", 4 * MIB, &[]),
        Discard("packed", 256 * KIB, 64 * KIB),
        Write("later", 0, 64 * KIB, COMPRESSIBLE),
        AwaitFlush,
        Write("demo", 400 * KIB + 512, 8 * KIB, COMPRESSIBLE),
    ],
    states: &[Redb],
    continued: &[
        Write("later", 4 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        Write("demo", 404 * KIB, 8 * KIB, COMPRESSIBLE),
    ],
};
