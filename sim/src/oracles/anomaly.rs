//! Says in one sentence what is wrong with a block whose history is not linearizable.
//!
//! Invariant: the checker alone decides that there is a violation, and which read shows it. The
//! sentence states only facts of the history; where no simple pattern fits, it says no more than that.

use hedgerow_jepsen::check::{BlockHistory, BlockOp, BlockRecord, Outcome, Witness, ZEROS};

use crate::plan::contents::GARBAGE;
use crate::plan::locations::block_name;

/// A read that returned what it must not, and the operations that show it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Anomaly<'a> {
    pub(crate) block: u64,
    pub(crate) read: Access<'a>,
    /// The write whose data the read returned; none for zeros and garbage.
    pub(crate) source: Option<Access<'a>>,
    /// The write or zeroing whose data it should have returned.
    pub(crate) expected: Option<Access<'a>>,
    pattern: Pattern<'a>,
}

#[derive(Debug, Clone, Copy)]
enum Pattern<'a> {
    /// No write to the block has these bytes.
    NeverWritten,
    /// The source was reported as not having happened.
    FailedWrite,
    /// The expected write was acknowledged before the read began, and is newer than the source.
    Overwritten,
    /// An earlier read had returned other data.
    WentBack(Access<'a>),
    Other,
}

/// What one operation did to the block.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Access<'a> {
    pub(crate) record: BlockRecord<'a>,
    /// What it wrote or read.
    pub(crate) tag: u64,
}

impl<'a> Access<'a> {
    /// `None` if the operation is about other blocks, or is a read that returned nothing.
    pub(crate) fn of(record: BlockRecord<'a>, block: u64) -> Option<Self> {
        let (BlockOp::Write {
            first_block, count, ..
        }
        | BlockOp::Zero { first_block, count }
        | BlockOp::Read { first_block, count }) = *record.op;
        let offset = block.checked_sub(first_block).filter(|at| *at < count)?;
        let tag = match (record.op, record.end) {
            (BlockOp::Write { tag, .. }, _) => *tag,
            (BlockOp::Zero { .. }, _) => ZEROS,
            (_, Some((_, Outcome::Ok(Some(tags))))) => *tags.get(usize::try_from(offset).ok()?)?,
            _ => return None,
        };
        Some(Self { record, tag })
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(self.record.op, BlockOp::Read { .. })
    }

    /// `write`, `zeroing` or `read`.
    pub(crate) fn noun(&self) -> &'static str {
        match self.record.op {
            BlockOp::Write { .. } => "write",
            BlockOp::Zero { .. } => "zeroing",
            BlockOp::Read { .. } => "read",
        }
    }

    /// When it ended, or else began.
    pub(crate) fn last_ns(&self) -> u64 {
        self.record.end.map_or(self.record.began, |(at, _)| at)
    }

    pub(crate) fn acknowledged_ns(&self) -> Option<u64> {
        let end = self.record.end;
        end.and_then(|(at, outcome)| matches!(outcome, Outcome::Ok(_)).then_some(at))
    }

    fn has_failed(&self) -> bool {
        matches!(self.record.end, Some((_, Outcome::Fail)))
    }

    /// Whether it can take no effect once `other` has begun.
    fn precedes(&self, other: &Self) -> bool {
        let is_over =
            |(at, outcome): (u64, &Outcome)| at < other.record.began && *outcome != Outcome::Info;
        self.record.end.is_some_and(is_over)
    }

    /// How it ended, as a predicate.
    pub(crate) fn ending(&self) -> &'static str {
        match self.record.end {
            Some((_, Outcome::Ok(_))) if self.is_read() => "returned",
            Some((_, Outcome::Ok(_))) => "was acknowledged",
            Some((_, Outcome::Fail)) => "was reported as failed",
            Some((_, Outcome::Info)) => "ended with an unknown outcome",
            Some((_, Outcome::Ended)) => "was aborted",
            None => "was never answered",
        }
    }

    /// One line with its number, tag and times.
    pub(crate) fn line(&self) -> String {
        let data = match self.tag {
            ZEROS => "zeros".to_owned(),
            GARBAGE => "garbage".to_owned(),
            tag => format!("tag {tag}"),
        };
        let (id, began) = (self.record.id.0, seconds(self.record.began, 6));
        let end = self
            .record
            .end
            .map(|(at, _)| format!(" at {}", seconds(at, 6)));
        let (noun, ending, end) = (self.noun(), self.ending(), end.unwrap_or_default());
        format!("operation {id}, a {noun} ({data}), began at {began} and {ending}{end}")
    }
}

impl<'a> Anomaly<'a> {
    /// The anomaly of the last read in `witness`.
    pub(crate) fn of(history: &'a BlockHistory, witness: &Witness) -> Option<Self> {
        let block = witness
            .part
            .as_ref()?
            .strip_prefix("block ")?
            .parse()
            .ok()?;
        let all = Vec::from_iter(history.records().filter_map(|one| Access::of(one, block)));
        let is_named = |one: &Access<'_>| witness.operations.contains(&one.record.id.0);
        let reads = || (all.iter().copied()).filter(|one| one.is_read() && is_named(one));
        let changes = || all.iter().copied().filter(|one| !one.is_read());
        let read = reads().max_by_key(Access::last_ns)?;
        let write_of = |tag| changes().find(|one| tag != ZEROS && one.tag == tag);
        let source = write_of(read.tag);
        let acknowledged =
            || changes().filter(|one| one.acknowledged_ns().is_some() && one.precedes(&read));
        // No change with the data that was read can have taken effect between `newer` and the read.
        let hides = |newer: &Access<'_>| {
            let mut alike = changes().filter(|one| one.tag == read.tag && !one.has_failed());
            alike.all(|one| one.precedes(newer) || read.precedes(&one))
        };
        let latest = acknowledged().max_by_key(Access::last_ns);
        let newer = acknowledged().filter(hides).max_by_key(Access::last_ns);
        let earlier = reads().filter(|one| one.tag != read.tag && one.precedes(&read));
        let (pattern, expected) = match (source, earlier.max_by_key(Access::last_ns)) {
            (None, _) if read.tag != ZEROS => (Pattern::NeverWritten, latest),
            (Some(source), _) if source.has_failed() => (Pattern::FailedWrite, latest),
            _ if newer.is_some() => (Pattern::Overwritten, newer),
            (_, Some(earlier)) => (Pattern::WentBack(earlier), write_of(earlier.tag).or(latest)),
            _ => (Pattern::Other, latest),
        };
        Some(Self {
            block,
            read,
            source,
            expected,
            pattern,
        })
    }

    /// Whether [`Self::sentence`] says enough without a list of the operations.
    pub(crate) fn is_simple(&self) -> bool {
        !matches!(self.pattern, Pattern::WentBack(_) | Pattern::Other)
    }

    /// What the read returned.
    pub(crate) fn returned(&self) -> &'static str {
        match self.pattern {
            _ if self.read.tag == ZEROS => "zeros",
            Pattern::NeverWritten => "garbage",
            Pattern::FailedWrite => "the data of a failed write",
            Pattern::Overwritten => "the data of an older write",
            Pattern::WentBack(_) | Pattern::Other => "the data of another write",
        }
    }

    pub(crate) fn sentence(&self) -> String {
        let other = match self.pattern {
            Pattern::FailedWrite => self.source,
            Pattern::WentBack(earlier) => Some(earlier),
            _ => self.expected,
        };
        let [now, then] = apart([self.read.last_ns(), other.map_or(0, |one| one.last_ns())]);
        let why = match (self.pattern, other.map(|one| one.noun())) {
            (Pattern::NeverWritten, None) => ": no client wrote these bytes to it".to_owned(),
            (Pattern::FailedWrite, _) => {
                format!(", though its client was told at {then} that it had no effect")
            }
            (Pattern::NeverWritten | Pattern::Overwritten, Some(noun)) => {
                format!(", though a {noun} was acknowledged at {then}")
            }
            (Pattern::WentBack(_), _) => {
                format!(", though a read had returned newer data at {then}")
            }
            _ => ", which no order of its reads and writes allows".to_owned(),
        };
        let (block, returned) = (block_name(self.block), self.returned());
        format!("{block} read {returned} at {now}{why}")
    }
}

/// A virtual time, such as `61.1 s`.
pub(crate) fn seconds(at_ns: u64, decimals: usize) -> String {
    let seconds = std::time::Duration::from_nanos(at_ns).as_secs_f64();
    format!("{seconds:.decimals$} s")
}

/// Two times, with as few decimals as tell them apart.
fn apart(times_ns: [u64; 2]) -> [String; 2] {
    let with = |decimals| times_ns.map(|at_ns| seconds(at_ns, decimals));
    let differing = [1, 3].map(with).into_iter().find(|[a, b]| a != b);
    differing.unwrap_or_else(|| with(6))
}
