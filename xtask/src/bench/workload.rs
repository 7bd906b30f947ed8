//! What clients do, and through which protocols.

use anyhow::ensure;

pub(super) const SMALL_BYTES: u64 = 4 << 10;
pub(super) const LARGE_BYTES: u64 = 1 << 20;

/// The size of the thin disk of [`Reach::Wide`].
const WIDE_BYTES: u64 = 1 << 40;
/// The number and size of the thin disks of [`Reach::Many`].
const MANY_DISKS: u32 = 32;
const MANY_BYTES: u64 = 1 << 30;

/// The way from a client to the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Protocol {
    Nbd,
    Iscsi,
    /// NVMe/TCP, with the project's own host
    Nvme,
    /// iSCSI with the same client as nvme, to compare the two
    IscsiDirect,
    S3,
    /// Directly into the proxy of `hedgerow dev`
    Proxy,
    #[value(skip)]
    Rbd,
    #[value(skip)]
    File,
}

impl Protocol {
    /// Whether its client is the example `load`. Such protocols are measured only if named.
    pub(super) fn is_direct(self) -> bool {
        matches!(self, Protocol::Nvme | Protocol::IscsiDirect)
    }

    /// Whether it reaches the disk of a Hedgerow cluster.
    pub(super) fn is_block(self) -> bool {
        self.is_direct() || matches!(self, Protocol::Nbd | Protocol::Iscsi)
    }

    pub(super) fn key(self) -> &'static str {
        match self {
            Protocol::Nbd => "nbd",
            Protocol::Iscsi => "iscsi",
            Protocol::Nvme => "nvme",
            Protocol::IscsiDirect => "iscsi-direct",
            Protocol::S3 => "s3",
            Protocol::Proxy => "proxy",
            Protocol::Rbd => "rbd",
            Protocol::File => "file",
        }
    }
}

/// Where a workload's requests go. All but the first use NBD and RBD alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    /// The disk or bucket that was filled.
    Plain,
    /// That disk, with its data kept out of the caches.
    Cold,
    /// A thin disk of [`WIDE_BYTES`].
    Wide,
    /// [`MANY_DISKS`] disks at once, which share the depth.
    Many,
    /// As many disks of [`WIDE_BYTES`].
    Spread,
}

impl Reach {
    /// Those that use thin disks of their own.
    pub(super) const THIN: [Reach; 3] = [Reach::Wide, Reach::Many, Reach::Spread];

    /// The names of its thin disks, and the size of each.
    pub(super) fn thin_disks(self) -> (Vec<String>, u64) {
        let several = |prefix| Vec::from_iter((0..MANY_DISKS).map(|one| format!("{prefix}-{one}")));
        match self {
            Reach::Plain | Reach::Cold => (Vec::new(), 0),
            Reach::Wide => (vec!["wide".into()], WIDE_BYTES),
            Reach::Many => (several("many"), MANY_BYTES),
            Reach::Spread => (several("spread"), WIDE_BYTES),
        }
    }
}

/// Small operations go to random places, and large ones in sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Workload {
    pub(super) bytes: u64,
    pub(super) write_percent: u32,
    /// Operations in flight.
    pub(super) depth: u32,
    pub(super) reach: Reach,
}

impl Workload {
    pub(super) const LARGE_WRITE: Workload = Workload::new(LARGE_BYTES, 100, 8);
    pub(super) const LARGE_READ: Workload = Workload::new(LARGE_BYTES, 0, 8);
    pub(super) const SMALL_READ: Workload = Workload::new(SMALL_BYTES, 0, 1);
    pub(super) const SMALL_READS: Workload = Workload::new(SMALL_BYTES, 0, 32);
    pub(super) const SMALL_WRITE: Workload = Workload::new(SMALL_BYTES, 100, 1);
    pub(super) const SMALL_WRITES: Workload = Workload::new(SMALL_BYTES, 100, 32);

    /// In the order in which they run. Reads find a disk that was written in sequence, and the
    /// random writes of all rounds add up.
    const ALL: [Workload; 15] = [
        Workload::new(LARGE_BYTES, 0, 4),
        Workload::LARGE_READ,
        Workload::SMALL_READ,
        Workload::SMALL_READS,
        Workload::LARGE_READ.with(Reach::Cold),
        Workload::SMALL_READS.with(Reach::Cold),
        Workload::new(LARGE_BYTES, 100, 4),
        Workload::LARGE_WRITE,
        Workload::SMALL_WRITE,
        Workload::SMALL_WRITES,
        Workload::new(SMALL_BYTES, 30, 32),
        Workload::SMALL_WRITE.with(Reach::Wide),
        Workload::SMALL_WRITES.with(Reach::Wide),
        Workload::SMALL_WRITES.with(Reach::Many),
        Workload::SMALL_WRITES.with(Reach::Spread),
    ];

    const fn new(bytes: u64, write_percent: u32, depth: u32) -> Workload {
        Workload {
            bytes,
            write_percent,
            depth,
            reach: Reach::Plain,
        }
    }

    pub(super) const fn with(self, reach: Reach) -> Workload {
        Workload { reach, ..self }
    }

    /// The size of each disk that it uses, if the filled one has `filled_bytes`.
    pub(super) fn disk_bytes(self, filled_bytes: u64) -> u64 {
        match self.reach {
            Reach::Plain | Reach::Cold => filled_bytes,
            Reach::Wide | Reach::Spread => WIDE_BYTES,
            Reach::Many => MANY_BYTES,
        }
    }

    pub(super) fn is_plain(self) -> bool {
        self.reach == Reach::Plain
    }

    /// How its key begins, and how its name ends.
    fn words(self) -> (&'static str, &'static str) {
        match self.reach {
            Reach::Plain if self.is_random() => ("random", ""),
            Reach::Plain => ("sequential", ""),
            Reach::Cold => ("cold", ", uncached"),
            Reach::Wide => ("wide", ", over 1 TiB"),
            Reach::Many => ("many", ", on 32 disks"),
            Reach::Spread => ("spread", ", on 32 disks of 1 TiB"),
        }
    }

    /// Those whose key contains one of `patterns`, or all if there is none. Sequential ones have
    /// `sequential_depth`, unless a pattern names their depth. One that is not plain needs its first word.
    pub(super) fn select(
        patterns: &[String],
        sequential_depth: u32,
    ) -> anyhow::Result<Vec<Workload>> {
        let is_usual =
            |one: &Workload| one.is_plain() && (one.is_random() || one.depth == sequential_depth);
        let matches = |one: &Workload, pattern: &str| {
            let mark = if one.is_plain() { "qd" } else { one.words().0 };
            one.key().contains(pattern) && (is_usual(one) || pattern.contains(mark))
        };
        for pattern in patterns {
            ensure!(
                Workload::ALL.iter().any(|one| matches(one, pattern)),
                "no workload matches {pattern:?}; there are {}",
                Workload::ALL.map(Workload::key).join(", ")
            );
        }
        let is_wanted = |one: &Workload| match patterns {
            [] => is_usual(one),
            _ => patterns.iter().any(|pattern| matches(one, pattern)),
        };
        Ok(Workload::ALL.into_iter().filter(is_wanted).collect())
    }

    pub(super) fn is_random(self) -> bool {
        self.bytes == SMALL_BYTES
    }

    pub(super) fn writes(self) -> bool {
        self.write_percent > 0
    }

    pub(super) fn is_mixed(self) -> bool {
        self.writes() && self.write_percent < 100
    }

    /// For scripts, such as `random_write_4k_qd32`.
    pub(super) fn key(self) -> String {
        let (kind, depth) = (self.kind("mixed"), self.depth);
        let size = if self.is_random() { "4k" } else { "1m" };
        format!("{}_{kind}_{size}_qd{depth}", self.words().0)
    }

    pub(super) fn name(self) -> String {
        let (kind, depth, end) = (self.kind("70/30"), self.depth, self.words().1);
        match self.is_random() {
            true => format!("random {kind} 4 KiB, QD {depth}{end}"),
            false => format!("sequential {kind} 1 MiB, QD {depth}{end}"),
        }
    }

    fn kind(self, mixed: &'static str) -> &'static str {
        match self.write_percent {
            0 => "read",
            100 => "write",
            _ => mixed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(patterns: &[&str], depth: u32) -> anyhow::Result<String> {
        let patterns: Vec<String> = patterns.iter().map(|&one| one.to_owned()).collect();
        let selected = Workload::select(&patterns, depth)?;
        let keys: Vec<String> = selected.into_iter().map(Workload::key).collect();
        Ok(keys.join(" "))
    }

    #[test]
    fn the_default_has_every_released_key() {
        assert_eq!(
            keys(&[], 4).unwrap(),
            "sequential_read_1m_qd4 random_read_4k_qd1 random_read_4k_qd32 \
             sequential_write_1m_qd4 random_write_4k_qd1 random_write_4k_qd32 random_mixed_4k_qd32"
        );
    }

    #[test]
    fn a_pattern_is_a_part_of_a_key() {
        assert_eq!(
            keys(&["write_4k", "read_1m"], 8).unwrap(),
            "sequential_read_1m_qd8 random_write_4k_qd1 random_write_4k_qd32"
        );
        assert_eq!(keys(&["read_1m_qd8"], 4).unwrap(), "sequential_read_1m_qd8");
        let named = keys(&["cold_read_4k", "many"], 4).unwrap();
        assert_eq!(named, "cold_read_4k_qd32 many_write_4k_qd32");
        let unknown = keys(&["read", "trim"], 4).unwrap_err().to_string();
        assert!(unknown.contains("\"trim\"") && unknown.contains("random_mixed_4k_qd32"));
    }
}
