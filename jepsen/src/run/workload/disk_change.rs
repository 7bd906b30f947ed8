//! [`DiskChange`]: the operations of the workload `clones` that are no requests for blocks, and
//! their form in a history.

use hedgerow_env::Random;

use super::block::Span;
use crate::history::Value;
use crate::run::target::Operation;

/// A policy as a test draws it. Clients leave out what their cluster cannot have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DrawnPolicy {
    copies: u8,
    /// By the position in [`DrawnPolicy::SWITCHES`].
    switches: [bool; Self::SWITCHES.len()],
}

impl Default for DrawnPolicy {
    fn default() -> Self {
        Self {
            copies: 3,
            switches: Default::default(),
        }
    }
}

impl DrawnPolicy {
    /// What a policy may have.
    pub const SWITCHES: [&str; 5] = [
        "compression",
        "deduplication",
        "encryption",
        "client-cache",
        "clustered",
    ];

    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            copies: [2, 3, 3, 3, 4, 5][random.index(6)],
            switches: Self::SWITCHES.map(|_| random.chance(1, 2)),
        }
    }

    /// Its number of copies.
    #[must_use]
    pub fn copies(self) -> u8 {
        self.copies
    }

    /// Whether each of [`DrawnPolicy::SWITCHES`] is on.
    #[must_use]
    pub fn switches(self) -> [bool; Self::SWITCHES.len()] {
        self.switches
    }

    fn values(self) -> Vec<Value> {
        let names = Self::SWITCHES.into_iter().zip(self.switches);
        let names =
            (names.filter(|(_, is_on)| *is_on)).map(|(name, _)| Value::Keyword(name.into()));
        [int(self.copies.into())].into_iter().chain(names).collect()
    }

    fn of(values: &[Value]) -> Option<Self> {
        let (copies, names) = values.split_first()?;
        Some(Self {
            copies: natural(copies)?.try_into().ok()?,
            switches: Self::SWITCHES.map(|name| names.contains(&Value::Keyword(name.into()))),
        })
    }
}

/// A change of disks. Volumes and snapshots are named by numbers, and a span names its volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskChange {
    /// Create this volume.
    Create(u64, DrawnPolicy),
    /// Take the snapshot of this number, and read the span in it.
    Snapshot(Span, u64),
    /// Create the span's volume from a snapshot, which has these tags.
    Clone(Span, Vec<u64>, u64, DrawnPolicy),
    /// Revert a snapshot's disk, which is the span's volume from then on.
    Revert(Span, Vec<u64>, u64),
    /// Change the copies and the compression of this volume.
    SetPolicy(u64, DrawnPolicy),
    /// Flatten this volume.
    Flatten(u64),
    /// Delete this volume's disk.
    Delete(u64),
    /// Delete this snapshot.
    DeleteSnapshot(u64),
}

fn int(number: u64) -> Value {
    Value::Int(i64::try_from(number).expect("blocks and volumes are counted"))
}

fn natural(value: &Value) -> Option<u64> {
    u64::try_from(value.int()?).ok()
}

impl DiskChange {
    /// Their functions.
    pub const FUNCTIONS: [&str; 8] = [
        "create",
        "snapshot-read",
        "clone",
        "revert",
        "set-policy",
        "flatten",
        "delete",
        "delete-snapshot",
    ];

    /// The change that `operation` stands for, if it is one.
    #[must_use]
    pub fn of(operation: &Operation) -> Option<Self> {
        let values = operation.argument.sequence()?;
        let number = |at: usize| natural(values.get(at)?);
        let span = || {
            number(0)
                .zip(number(1))
                .map(|(first, count)| Span { first, count })
        };
        let tags = || {
            values
                .get(2)?
                .sequence()?
                .iter()
                .map(natural)
                .collect::<Option<_>>()
        };
        let policy = |from: usize| DrawnPolicy::of(values.get(from..)?);
        Some(match operation.function {
            "create" => Self::Create(number(0)?, policy(1)?),
            "snapshot-read" => Self::Snapshot(span()?, number(2)?),
            "clone" => Self::Clone(span()?, tags()?, number(3)?, policy(4)?),
            "revert" => Self::Revert(span()?, tags()?, number(3)?),
            "set-policy" => Self::SetPolicy(number(0)?, policy(1)?),
            "flatten" => Self::Flatten(number(0)?),
            "delete" => Self::Delete(number(0)?),
            "delete-snapshot" => Self::DeleteSnapshot(number(0)?),
            _ => return None,
        })
    }

    pub(super) fn operation(&self) -> Operation {
        let restored = |span: &Span, tags: &[u64], snapshot: u64| {
            let tags = Value::Vector(tags.iter().copied().map(int).collect());
            vec![int(span.first), int(span.count), tags, int(snapshot)]
        };
        let with = |values: Vec<Value>, policy: &DrawnPolicy| [values, policy.values()].concat();
        let (function, values) = match self {
            Self::Create(volume, policy) => ("create", with(vec![int(*volume)], policy)),
            Self::Snapshot(span, number) => (
                "snapshot-read",
                [span.first, span.count, *number].map(int).into(),
            ),
            Self::Clone(span, tags, of, policy) => {
                ("clone", with(restored(span, tags, *of), policy))
            }
            Self::Revert(span, tags, to) => ("revert", restored(span, tags, *to)),
            Self::SetPolicy(volume, policy) => ("set-policy", with(vec![int(*volume)], policy)),
            Self::Flatten(volume) => ("flatten", vec![int(*volume)]),
            Self::Delete(volume) => ("delete", vec![int(*volume)]),
            Self::DeleteSnapshot(number) => ("delete-snapshot", vec![int(*number)]),
        };
        Operation {
            function,
            key: None,
            argument: Value::Vector(values),
        }
    }
}
