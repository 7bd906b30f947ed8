//! The scripts: what each release did to its fixture, and what this build then does to it.
//!
//! Invariants: whoever changes a script's `written` writes its fixture again, with
//! `--write-fixture`; no script creates anything that expires.

use super::states::State::{
    self, Coded, Compressed, DeadGrains, Deduplicated, DroppedGrains, LimitedKey, Pools, Shards,
    SortedFiles,
};

pub(super) const KIB: u64 = 1 << 10;
pub(super) const MIB: u64 = 1 << 20;
/// The size of a container.
const GIB: u64 = 1 << 30;
/// Data repeats with one of these periods. Snappy shrinks the short one, but the long one exceeds
/// its 64 KiB window; xz shrinks both, which keeps the fixture small. Both are odd, so that a
/// misplaced block reads differently.
pub(super) const COMPRESSIBLE: usize = 1021;
const INCOMPRESSIBLE: usize = 66_001;

/// The length of each write of [`Action::KillDuringWrites`].
pub(super) const STAGED_WRITE_BYTES: u64 = 4 * KIB;

/// One thing that is done to a cluster. Disks are named; offsets and sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Action {
    /// Name, size, options of `disk create`.
    Create(&'static str, u64, &'static [&'static str]),
    /// Name, offset, length, period of the data.
    Write(&'static str, u64, u64, usize),
    /// As `Write`, with the data of the preceding write, which must be deduplicated.
    Duplicate(&'static str, u64, u64, usize),
    /// Name, offset, length.
    Discard(&'static str, u64, u64),
    Resize(&'static str, u64),
    Delete(&'static str),
    /// Name, new name.
    Rename(&'static str, &'static str),
    /// Name, options of `disk create`.
    CreateShare(&'static str, &'static [&'static str]),
    /// Name of a share that has no export.
    CreateOpenShare(&'static str),
    /// Share. It exports the share to this machine's root.
    TrustRoot(&'static str),
    /// Share, name of a new file, length.
    PutFile(&'static str, &'static str, usize),
    /// Share, file, name of an extended attribute, length of its value.
    SetXattr(&'static str, &'static str, &'static str, usize),
    /// Name, options of `bucket create`. Versioning is enabled.
    CreateBucket(&'static str, &'static [&'static str]),
    /// Bucket. The key reaches only the objects below `shared/`.
    CreateLimitedKey(&'static str),
    /// Bucket, key, length. A key that begins with `sse-s3/`, `sse-kms/` or `sse-c/` gets that
    /// server-side encryption.
    PutObject(&'static str, &'static str, usize),
    /// Bucket, key. It adds a delete marker.
    DeleteObject(&'static str, &'static str),
    /// `NAME@SNAPSHOT`, of a disk, share or bucket.
    Snapshot(&'static str),
    /// `NAME@SNAPSHOT`, name of the clone.
    CloneOf(&'static str, &'static str),
    Backup(&'static str),
    /// Name, new name. It restores the newest backup.
    Restore(&'static str, &'static str),
    /// Backs the cluster's metadata up.
    BackupMetadata,
    SplitShard,
    /// Gives each node a second pool, of the residence `flash`.
    AddPools,
    /// A clean stop and a start.
    Restart,
    /// Waits until the preceding write is in an extent segment of every node.
    AwaitFlush,
    /// Waits until the cluster shows a state.
    Await(State),
    /// Name, offset, number of consecutive writes of [`STAGED_WRITE_BYTES`] each. The cluster is
    /// killed as soon as it has acknowledged the last one, so that a staged range or a write log
    /// stays open.
    KillDuringWrites(&'static str, u64, u64),
    /// Shard. The cluster is killed after the shard's rows were copied, before the new shard opens.
    KillDuringSplit(&'static str),
}

use Action::{
    AddPools, Await, AwaitFlush, Backup, BackupMetadata, CloneOf, Create, CreateBucket,
    CreateLimitedKey, CreateOpenShare, CreateShare, Delete, DeleteObject, Discard, Duplicate,
    KillDuringWrites, PutFile, PutObject, Rename, Resize, Restart, Restore, SetXattr, Snapshot,
    SplitShard, Write,
};

pub(crate) struct Script {
    /// What the release did before it was killed.
    pub(crate) written: &'static [Action],
    /// What the store must show, besides its data.
    pub(crate) states: &'static [State],
    /// What this build does after finalising. Its writes and discards cut into the release's blobs.
    pub(crate) continued: &'static [Action],
}

/// Plain and compressed disks.
pub(super) const DISKS: Script = Script {
    written: &[
        // `dev` would create this one by itself, and far larger.
        Create("demo", GIB + 4 * MIB, &[]),
        Create("packed", 8 * MIB, &["--compression"]),
        Create("resized", 8 * MIB, &["--replication-factor", "2"]),
        Create("deleted", 8 * MIB, &[]),
        Write("deleted", 0, 64 * KIB, COMPRESSIBLE),
        Write("demo", 0, MIB, INCOMPRESSIBLE),
        Write("demo", GIB - 32 * KIB, 96 * KIB, COMPRESSIBLE),
        Write("packed", 0, 512 * KIB, COMPRESSIBLE),
        Write("packed", MIB, 192 * KIB, INCOMPRESSIBLE),
        Write("resized", 4 * MIB - 64 * KIB, 128 * KIB, COMPRESSIBLE),
        SplitShard,
        Restart,
        Delete("deleted"),
        // What the shrink cuts off must read as zeros after the growth.
        Resize("resized", 4 * MIB),
        Resize("resized", 16 * MIB),
        Write("resized", 12 * MIB, 8 * KIB, COMPRESSIBLE),
        Discard("demo", 256 * KIB, 128 * KIB),
        Discard("packed", 64 * KIB, 64 * KIB),
        Write("demo", 100 * KIB + 512, 20 * KIB, COMPRESSIBLE),
        AwaitFlush,
        // From here on, only the journal has it.
        Write("packed", 200 * KIB + 1536, 70 * KIB, COMPRESSIBLE),
        Discard("demo", GIB, 64 * KIB),
        Write("demo", 300 * KIB, 512, COMPRESSIBLE),
        Write("demo", 900 * KIB, 200 * KIB, INCOMPRESSIBLE),
    ],
    states: &[],
    continued: &[
        Write("demo", 512 << 10, 96 << 10, INCOMPRESSIBLE),
        Write("packed", (16 << 10) + 512, 8 << 10, COMPRESSIBLE),
        Discard("packed", 1 << 20, 64 << 10),
        Resize("resized", 32 << 20),
        Create("fresh", 4 << 20, &[]),
        Write("fresh", 0, 64 << 10, COMPRESSIBLE),
    ],
};

const XCHACHA: &str = "--cipher=xchacha20-poly1305";
pub(super) const AES: &str = "--cipher=aes-256-gcm";
pub(super) const COMPRESS: &str = "--compression";
pub(super) const DEDUPLICATE: &str = "--deduplication";

/// Snapshots, clones, the data services, a share, buckets and backups. Encrypted writes are short,
/// because xz cannot shrink them.
pub(super) const SERVICES: Script = Script {
    written: &[
        Create("demo", 4 * MIB, &[]),
        Write("demo", 0, 256 * KIB, COMPRESSIBLE),
        Snapshot("demo@old"),
        Backup("demo"),
        CloneOf("demo@old", "clone"),
        Write("clone", 8 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        Discard("demo", 64 * KIB, 64 * KIB),
        Create("original", 4 * MIB, &[DEDUPLICATE, COMPRESS]),
        Create("duplicate", 4 * MIB, &[DEDUPLICATE]),
        Write("original", 0, 128 * KIB, COMPRESSIBLE),
        Duplicate("duplicate", MIB, 128 * KIB, COMPRESSIBLE),
        Create("xchacha", 4 * MIB, &[XCHACHA, DEDUPLICATE, COMPRESS]),
        Write("xchacha", 0, 16 * KIB, COMPRESSIBLE),
        Duplicate("xchacha", MIB, 16 * KIB, COMPRESSIBLE),
        Snapshot("xchacha@old"),
        Backup("xchacha"),
        Create("aes", 4 * MIB, &[AES]),
        Write("aes", 0, 8 * KIB, COMPRESSIBLE),
        Snapshot("aes@old"),
        CloneOf("aes@old", "aes-clone"),
        CreateShare("files", &[]),
        PutFile("files", "empty", 0),
        PutFile("files", "large", 70_001),
        Snapshot("files@old"),
        PutFile("files", "small", 100),
        Backup("files"),
        CreateBucket("plain-bucket", &[]),
        PutObject("plain-bucket", "a/key", 70_001),
        PutObject("plain-bucket", "a/key", 100),
        PutObject("plain-bucket", "deleted", 100),
        DeleteObject("plain-bucket", "deleted"),
        CreateBucket("xchacha-bucket", &[XCHACHA]),
        PutObject("xchacha-bucket", "a/key", 5000),
        Snapshot("xchacha-bucket@old"),
        CreateBucket("aes-bucket", &[AES, COMPRESS]),
        PutObject("aes-bucket", "a/key", 20_001),
        PutObject("aes-bucket", "a/key", 100),
        Backup("aes-bucket"),
        SplitShard,
        Restart,
        PutObject("xchacha-bucket", "a/key", 100),
        DeleteObject("aes-bucket", "a/key"),
        PutFile("files", "late", 5000),
        Write("demo", 2 * MIB, 128 * KIB, COMPRESSIBLE),
        // This one is incremental.
        Backup("demo"),
        AwaitFlush,
        // The kill follows at once, so this build has to replay the journal.
        Write("xchacha", 4 * KIB + 512, KIB, COMPRESSIBLE),
        Write("aes", 512, KIB, COMPRESSIBLE),
        Write("demo", 4 * KIB, 4 * KIB, COMPRESSIBLE),
    ],
    states: &[],
    continued: &[
        Write("clone", 12 * KIB, 8 * KIB, COMPRESSIBLE),
        Write("xchacha", 512, 4 * KIB, COMPRESSIBLE),
        Write("aes-clone", KIB, 4 * KIB, COMPRESSIBLE),
        // Its blobs must stay for the disk that refers to them.
        Delete("original"),
        Write("duplicate", MIB + 512, 8 * KIB, COMPRESSIBLE),
        PutFile("files", "new", 9000),
        PutObject("xchacha-bucket", "a/key", 9000),
        PutObject("aes-bucket", "a/key", 9000),
        // Clients read a snapshot through a clone.
        CloneOf("demo@old", "demo-then"),
        CloneOf("xchacha@old", "xchacha-then"),
        CloneOf("aes@old", "aes-then"),
        CloneOf("files@old", "files-then"),
        CloneOf("xchacha-bucket@old", "bucket-then"),
        Restore("demo", "demo-restored"),
        Restore("xchacha", "xchacha-restored"),
        Restore("files", "files-restored"),
        Restore("aes-bucket", "bucket-restored"),
        // An incremental backup on top of the release's.
        Backup("xchacha"),
        Restore("xchacha", "xchacha-latest"),
    ],
};

/// The payload of the first blob of `trimmed` after cleaning: 30 live grains, and the checksums of
/// the two dead grains in their units.
const CLEANED: State = DroppedGrains(30 * 4096 + 2 * 8);

/// Staged writes, trimmed grains, several pools, extended attributes, server-side encryption and a
/// metadata backup.
pub(super) const STORAGE_STATES: Script = Script {
    written: &[
        Create("demo", 4 * MIB, &[]),
        // Most of this blob dies, so the cleaner rewrites it once a restart has closed its segment.
        Create("trimmed", 4 * MIB, &[]),
        Write("trimmed", 0, 512 * KIB, COMPRESSIBLE),
        Discard("trimmed", 60 * KIB, 392 * KIB),
        Restart,
        Await(CLEANED),
        AddPools,
        Create("flash", 4 * MIB, &["--residence=flash"]),
        Write("flash", 0, 256 * KIB, COMPRESSIBLE),
        Write("flash", MIB, 8 * KIB, COMPRESSIBLE),
        Write("demo", 0, 256 * KIB, COMPRESSIBLE),
        Snapshot("demo@old"),
        Create("packed", 4 * MIB, &[COMPRESS]),
        Write("packed", 0, 256 * KIB, COMPRESSIBLE),
        Create("original", 4 * MIB, &[DEDUPLICATE]),
        Create("duplicate", 4 * MIB, &[DEDUPLICATE]),
        Write("original", 0, 128 * KIB, COMPRESSIBLE),
        Duplicate("duplicate", MIB, 128 * KIB, COMPRESSIBLE),
        CreateShare("files", &[]),
        PutFile("files", "plain", 100),
        PutFile("files", "tagged", 70_001),
        SetXattr("files", "tagged", "empty", 0),
        SetXattr("files", "tagged", "long", 5000),
        Snapshot("files@old"),
        SetXattr("files", "tagged", "short", 30),
        CreateBucket("objects", &[]),
        PutObject("objects", "plain", 5000),
        PutObject("objects", "sse-s3/key", 9001),
        PutObject("objects", "sse-s3/key", 100),
        PutObject("objects", "sse-kms/key", 5000),
        PutObject("objects", "sse-c/key", 5000),
        SplitShard,
        // Little of this blob dies, so only the dead map of its segment changes.
        Write("trimmed", MIB, 512 * KIB, COMPRESSIBLE),
        Discard("trimmed", MIB + 20 * KIB, 128 * KIB),
        Write("trimmed", MIB + 300 * KIB, 4 * KIB, COMPRESSIBLE),
        AwaitFlush,
        Await(DeadGrains),
        BackupMetadata,
        KillDuringWrites("demo", 128 * KIB, 64),
    ],
    states: &[
        CLEANED,
        DeadGrains,
        Compressed("packed"),
        Deduplicated("duplicate"),
        Shards(3),
        Pools(6),
    ],
    continued: &[
        Write("demo", 130 * KIB, 8 * KIB, COMPRESSIBLE),
        Write("trimmed", 56 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        Discard("trimmed", MIB + 256 * KIB, 64 * KIB),
        Write("flash", 4 * KIB, 8 * KIB, COMPRESSIBLE),
        Write("packed", 16 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        Delete("original"),
        SetXattr("files", "tagged", "long", 100),
        SetXattr("files", "plain", "new", 100),
        // It is encrypted with the bucket key that the release has stored.
        PutObject("objects", "sse-s3/key", 9000),
        CloneOf("demo@old", "demo-then"),
        CloneOf("files@old", "files-then"),
        BackupMetadata,
    ],
};

const CODE: &[&str] = &["--erasure=2+1", "--erasure-after=1s"];
/// An NVMe host, qemu, and the client of `identity`.
const NAMED_HOSTS: &[&str] = &[
    "--allow-initiator=nqn.2026-11.io.hedgerow.test:fixture",
    "--allow-initiator=iqn.2008-11.org.linux-kvm",
    "--allow-initiator=iqn.2026-11.io.hedgerow.test:identity",
];

/// Erasure coding, a write log, sorted files, zstd, a limited key, a host NQN and a renamed disk.
pub(super) const CODING_AND_LOGS: Script = Script {
    written: &[
        Create("demo", 4 * MIB, &[]),
        Write("demo", 0, 256 * KIB, COMPRESSIBLE),
        Snapshot("demo@old"),
        Backup("demo"),
        Create("coded", 4 * MIB, CODE),
        Write("coded", 0, 512 * KIB, COMPRESSIBLE),
        Snapshot("coded@old"),
        Write("coded", 64 * KIB, 8 * KIB, COMPRESSIBLE),
        Create("zstd", 4 * MIB, &[COMPRESS, "--codec=zstd"]),
        Write("zstd", 0, 256 * KIB, COMPRESSIBLE),
        Discard("zstd", 20 * KIB, 24 * KIB),
        Create("misnamed", 4 * MIB, NAMED_HOSTS),
        Write("misnamed", 0, 8 * KIB, COMPRESSIBLE),
        Rename("misnamed", "renamed"),
        // Its copies are not coded for a long time, so only the large object has fragments.
        CreateBucket("archive", &["--erasure=2+1", "--erasure-after=365d"]),
        PutObject("archive", "shared/large", 300_001),
        PutObject("archive", "private", 100),
        CreateLimitedKey("archive"),
        Await(Coded("disk", "coded")),
        SplitShard,
        Restart,
        Discard("coded", 256 * KIB, 64 * KIB),
        Write("demo", 2 * MIB, 256 * KIB, COMPRESSIBLE),
        AwaitFlush,
        KillDuringWrites("demo", 128 * KIB, 64),
    ],
    states: &[
        SortedFiles,
        Coded("disk", "coded"),
        Coded("bucket", "archive"),
        Compressed("zstd"),
        LimitedKey("archive"),
        Shards(3),
    ],
    continued: &[
        Write("demo", 130 * KIB, 8 * KIB, COMPRESSIBLE),
        Write("coded", 100 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        Write("zstd", 16 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        PutObject("archive", "shared/large", 270_001),
        CloneOf("coded@old", "coded-then"),
        // It finds the changes since the release's backup in the release's index of changed blocks.
        Backup("demo"),
        Restore("demo", "demo-restored"),
    ],
};

/// Disks and shares with and without access rules, a clustered disk, aligned entries, a write log and
/// wrapped secrets.
pub(super) const OPEN_AND_CLUSTERED: Script = Script {
    written: &[
        Create("demo", 4 * MIB, &[]),
        Write("demo", 0, MIB, INCOMPRESSIBLE),
        Snapshot("demo@old"),
        Backup("demo"),
        Create("masked", 4 * MIB, &["--allow-ip=127.0.0.1", XCHACHA]),
        Write("masked", 0, 8 * KIB, COMPRESSIBLE),
        Backup("masked"),
        Create("clustered", 4 * MIB, &["--clustered"]),
        Write("clustered", 0, 256 * KIB, COMPRESSIBLE),
        Create("coded", 4 * MIB, CODE),
        Write("coded", 0, 512 * KIB, COMPRESSIBLE),
        CreateShare("exported", &[]),
        PutFile("exported", "large", 70_001),
        Backup("exported"),
        CreateOpenShare("open"),
        PutFile("open", "tagged", 5000),
        SetXattr("open", "tagged", "short", 30),
        Snapshot("open@old"),
        CreateBucket("objects", &[]),
        PutObject("objects", "shared/key", 70_001),
        PutObject("objects", "sse-s3/key", 5000),
        PutObject("objects", "private", 100),
        CreateLimitedKey("objects"),
        Backup("objects"),
        Await(Coded("disk", "coded")),
        SplitShard,
        Restart,
        Discard("demo", 512 * KIB, 64 * KIB),
        Write("demo", 2 * MIB, 256 * KIB, COMPRESSIBLE),
        AwaitFlush,
        BackupMetadata,
        KillDuringWrites("demo", 128 * KIB, 64),
    ],
    states: &[
        SortedFiles,
        Coded("disk", "coded"),
        LimitedKey("objects"),
        Shards(3),
    ],
    continued: &[
        Write("demo", 130 * KIB, 8 * KIB, COMPRESSIBLE),
        Write("masked", 512, 4 * KIB, COMPRESSIBLE),
        Write("clustered", 16 * KIB + 512, 8 * KIB, COMPRESSIBLE),
        // Root still changes its own files, from any port.
        SetXattr("open", "tagged", "short", 100),
        PutFile("open", "new", 9000),
        PutFile("exported", "new", 9000),
        PutObject("objects", "sse-s3/key", 9000),
        CloneOf("demo@old", "demo-then"),
        CloneOf("open@old", "open-then"),
        // Its parent has no export to pass on, so it squashes root like any new share.
        Action::TrustRoot("open-then"),
        Restore("demo", "demo-restored"),
        Restore("masked", "masked-restored"),
        Restore("exported", "exported-restored"),
        Restore("objects", "objects-restored"),
        BackupMetadata,
    ],
};
