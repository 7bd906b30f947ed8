//! The keys of a scenario file, each with its position in the text.
//!
//! Does not: check ranges or references, or supply defaults.

use std::collections::BTreeMap;

use hedgerow_protocol::{Encryption, PlacementRule};
use serde::Deserialize;
use toml::Spanned;

use super::Mistake;
use super::time::Time;

/// The tables that a file has at most once.
const SINGLE_TABLES: [&str; 3] = ["cluster", "disk", "workload"];
/// Those that it may repeat.
const REPEATED_TABLES: [&str; 6] = ["site", "latency", "other_disk", "move", "drain", "fault"];
/// The parser's words for what people often get wrong, and those of the manual.
const WORDS: [(&str, &str); 9] = [
    ("expected i64", "expected a whole number, without quotes"),
    ("expected f64", "expected a number, without quotes"),
    ("expected a string", "expected text in quotes"),
    (
        "expected a map",
        "expected names and numbers, as in { r1 = 2 }",
    ),
    ("sequence", "list"),
    ("unknown variant", "unknown value"),
    (
        "unknown field `duration`, expected one of `kind`",
        "a fault's length is `for`, and the run's `duration` must stand before the first table; a \
         fault has the keys `kind`",
    ),
    (
        "unknown field `duration`",
        "`duration` must stand before the first table",
    ),
    (" field ", " key "),
];

/// A key that may be left out.
pub(super) type Key<T> = Option<Spanned<T>>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    pub(super) duration: Key<Time>,
    #[serde(default)]
    pub(super) cluster: Cluster,
    #[serde(default, rename = "site")]
    pub(super) sites: Vec<Site>,
    #[serde(default, rename = "latency")]
    pub(super) latencies: Vec<Latency>,
    #[serde(default)]
    pub(super) disk: Disk,
    #[serde(default, rename = "other_disk")]
    pub(super) other_disks: Vec<Spanned<Disk>>,
    #[serde(default)]
    pub(super) workload: Workload,
    #[serde(default, rename = "move")]
    pub(super) moves: Vec<Move>,
    #[serde(default, rename = "drain")]
    pub(super) drains: Vec<Drain>,
    #[serde(default, rename = "fault")]
    pub(super) faults: Vec<Fault>,
}

impl Document {
    pub(super) fn parse(text: &str) -> Result<Self, Mistake> {
        toml::from_str(text).map_err(|error| {
            let offset = error.span().map(|span| span.start);
            let rest = offset.and_then(|offset| text.get(offset..));
            let reason = rest.and_then(wrong_brackets).unwrap_or_else(|| {
                let message = error.message().trim_end().to_owned();
                (WORDS.iter()).fold(message, |text, (from, to)| text.replace(from, to))
            });
            Mistake { offset, reason }
        })
    }
}

/// Advice, if `text` begins with a table's header that has one pair of brackets too many or too few.
fn wrong_brackets(text: &str) -> Option<String> {
    let name = text.strip_prefix('[')?.split(']').next()?;
    match name.strip_prefix('[').map(str::trim) {
        Some("disk") => Some("write [disk] once, and [[other_disk]] for each further disk".into()),
        Some(name) if SINGLE_TABLES.contains(&name) => Some(format!("write [{name}], once")),
        None if REPEATED_TABLES.contains(&name.trim()) => Some(format!("write [[{name}]]")),
        _ => None,
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "one table [cluster]")]
pub(super) struct Cluster {
    pub(super) drives: Key<i64>,
    pub(super) shards: Key<i64>,
    pub(super) rebuild_after: Key<Time>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Site {
    pub(super) name: Spanned<String>,
    pub(super) nodes: Key<i64>,
    #[serde(default)]
    pub(super) racks: BTreeMap<String, Spanned<i64>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Latency {
    pub(super) between: Spanned<Vec<String>>,
    pub(super) round_trip: Spanned<Time>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "one table [disk]; further disks are [[other_disk]]"
)]
pub(super) struct Disk {
    pub(super) replication: Key<i64>,
    pub(super) placement: Option<PlacementRule>,
    pub(super) block_size: Key<i64>,
    #[serde(default)]
    pub(super) compression: bool,
    pub(super) containers: Key<i64>,
    pub(super) node: Key<String>,
    pub(super) deduplication: Key<bool>,
    pub(super) encryption: Key<Encryption>,
    pub(super) client_cache: Key<bool>,
    pub(super) erasure: Key<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, expecting = "one table [workload]")]
pub(super) struct Workload {
    pub(super) clients: Key<i64>,
    pub(super) initiators: Key<i64>,
    pub(super) pause: Key<Time>,
    pub(super) stall_max: Key<Time>,
    #[serde(default)]
    pub(super) also: Vec<Spanned<Extra>>,
}

/// A workload beside the disks' clients, by the name of its class.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Extra {
    Nbd,
    Nvme,
    Snapshots,
    Objects,
    Files,
    Clustered,
    Management,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Move {
    pub(super) at: Spanned<Time>,
    pub(super) to: Spanned<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Drain {
    pub(super) at: Spanned<Time>,
    pub(super) target: Spanned<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Fault {
    pub(super) kind: Spanned<Kind>,
    pub(super) target: Spanned<String>,
    pub(super) at: Key<Time>,
    pub(super) during: Key<String>,
    #[serde(rename = "for")]
    pub(super) length: Key<Time>,
    pub(super) from: Key<String>,
    pub(super) delay: Key<Time>,
    pub(super) percent: Key<f64>,
    pub(super) drive: Key<i64>,
    pub(super) factor: Key<i64>,
    pub(super) by: Key<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Kind {
    Kill,
    PowerLoss,
    Wipe,
    Pause,
    Partition,
    SlowLink,
    LossyLink,
    SlowDrive,
    StuckDrive,
    FailedDrive,
    FullDrive,
    Rot,
    ClockStep,
}
