//! What clients were told, and which contents a cluster may therefore show. Pure.
//!
//! A *cut* at time T has every write that was acknowledged before T, and none that began after T.
//! A write without an acknowledgement may take effect at any later time, or never.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::oracles::anomaly::seconds;
use crate::plan::mirror::Member;

/// The value of zeros, and of a file, object or version that is not there.
pub(super) const NOTHING: u64 = 0;
/// Later than every acknowledgement.
pub(super) const END: u64 = u64::MAX;

/// A part of a member that changes atomically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cell {
    /// A block, a file or a key's current version. Its value is the tag of a write.
    Slot(u64),
    /// The version that the write with this tag has made. Its value is that tag.
    Version(u64),
    /// The size of a disk in bytes.
    Size,
}

/// The values of one member. A cell that is left out has [`NOTHING`].
pub(crate) type Cells = BTreeMap<Cell, u64>;
/// The members that were read.
pub(crate) type Image = BTreeMap<Member, Cells>;

/// One operation. Its cells may change separately.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) member: Member,
    pub(super) cells: Cells,
    pub(super) began_ns: u64,
    /// [`END`] while the outcome is unknown.
    pub(super) acknowledged_ns: u64,
}

/// One cluster's history, from a promotion until it is a secondary again.
#[derive(Debug, Clone, Default)]
pub(super) struct Tenure {
    /// What it held before the first write; empty until that has been read.
    pub(super) base: Image,
    pub(super) writes: Vec<Write>,
}

impl Tenure {
    /// The cluster's next tenure. A request to a bucket belongs to no attachment, so one with an
    /// unknown outcome may still take effect there.
    pub(super) fn successor(&self) -> Self {
        let mut writes = self.writes.clone();
        writes.retain(|write| write.member == Member::Bucket && write.acknowledged_ns == END);
        for write in &mut writes {
            write.began_ns = 0;
        }
        Self {
            base: Image::new(),
            writes,
        }
    }

    /// Checks that `image` is the cut at one time within `window`. The error is a predicate.
    pub(super) fn check_cut(
        &self,
        image: &Image,
        window: &RangeInclusive<u64>,
    ) -> Result<(), String> {
        // If any time fits, then so does one at which the window or a write begins.
        let mut times = Vec::from_iter(self.writes.iter().map(|write| write.began_ns));
        times.push(*window.start());
        times.retain(|time| window.contains(time));
        let mut bounds = Bounds {
            window,
            present: None,
            absent: None,
        };
        for (member, found) in image {
            let writes = Vec::from_iter(self.writes.iter().filter(|it| it.member == *member));
            let base = &self.base[member];
            let written = writes.iter().flat_map(|write| write.cells.keys());
            for cell in BTreeSet::from_iter(written.chain(base.keys()).chain(found.keys())) {
                let [value, first] =
                    [found, base].map(|it| it.get(cell).copied().unwrap_or(NOTHING));
                let spans = spans(&writes, (*member, *cell), value, first);
                let before = extremes(&times);
                times.retain(|time| spans.iter().any(|span| span.contains(*time)));
                let Some((first_ns, last_ns)) = extremes(&times) else {
                    let first_ns = before.map_or(*window.start(), |(first_ns, _)| first_ns);
                    let unwritten = || unwritten(*member, *cell, value);
                    return Err(bounds
                        .conflict(&spans, first_ns, found)
                        .unwrap_or_else(unwritten));
                };
                let at = |time: u64| spans.iter().copied().find(|span| span.contains(time));
                if before.is_some_and(|(before_ns, _)| before_ns < first_ns) {
                    bounds.present = at(first_ns).and_then(|span| span.source);
                }
                if before.is_some_and(|(_, before_ns)| last_ns < before_ns) {
                    bounds.absent = at(last_ns);
                }
            }
        }
        Ok(())
    }
}

fn extremes(times: &[u64]) -> Option<(u64, u64)> {
    times.iter().copied().min().zip(times.iter().copied().max())
}

/// A time during which a cell can have had the value that was found.
#[derive(Clone, Copy)]
struct Span<'a> {
    cell: (Member, Cell),
    /// It gave the cell that value; none if the cell began with it.
    source: Option<&'a Write>,
    /// The first acknowledged write that replaced the value.
    overwriter: Option<&'a Write>,
}

impl Span<'_> {
    fn first_ns(&self) -> u64 {
        self.source.map_or(0, |write| write.began_ns)
    }

    fn last_ns(&self) -> u64 {
        self.overwriter.map_or(END, |write| write.acknowledged_ns)
    }

    fn contains(&self, time: u64) -> bool {
        (self.first_ns()..=self.last_ns()).contains(&time)
    }

    /// Says that the overwriter is missing, and `why` it must not be.
    fn lack(&self, why: &str) -> Option<String> {
        let ((member, cell), lost) = (self.cell, self.overwriter?.sentence());
        let state = match self.source {
            Some(source) => format!("is as {} left it", source.sentence()),
            None => "is as it was before the cluster's first write".to_owned(),
        };
        let cell = cell.name(member);
        Some(format!("lacks {lost}\n  {cell} {state}\n  {why}"))
    }
}

/// What limits the time of a cut, after the cells so far.
struct Bounds<'a> {
    window: &'a RangeInclusive<u64>,
    /// The latest write that the image was found to have.
    present: Option<&'a Write>,
    /// The span of the earliest write that it was found to lack.
    absent: Option<Span<'a>>,
}

impl Bounds<'_> {
    /// Why a cell with `spans` fits no cut from `first_ns` on. `None` if it has no span.
    /// `found` has the cells of its member.
    fn conflict(&self, spans: &[Span<'_>], first_ns: u64, found: &Cells) -> Option<String> {
        let has_later = |write: &Write| format!("yet it has a later one: {}", write.sentence());
        let past = spans.iter().filter(|span| span.last_ns() < first_ns);
        if let Some(stale) = past.max_by_key(|span| (span.last_ns(), span.first_ns())) {
            let why = match (self.present, *self.window.start()) {
                (Some(present), _) => has_later(present),
                (None, END) => "it must have every acknowledged operation".to_owned(),
                (None, at_ns) => {
                    let time = seconds(at_ns, 4);
                    format!("it must have every operation that was acknowledged before {time}")
                }
            };
            // Zeros do not show which operation they come from.
            let early = spans.iter().find(|span| span.first_ns() > first_ns);
            let early = early.and_then(|span| span.source).map(Write::sentence);
            let is_found =
                |(cell, value): (&Cell, &u64)| *value != NOTHING && found.get(cell) == Some(value);
            let copied = stale.overwriter.filter(|it| it.cells.iter().any(is_found));
            if let (Some(early), Some(copied)) = (&early, copied) {
                let (cell, copied) = (stale.cell.1.name(stale.cell.0), copied.sentence());
                return Some(format!(
                    "has, too early, {early}\n  or else it lacks only a part, {cell}, of {copied}\n  {why}"
                ));
            }
            let early = early.map(|it| format!("\n  or else it has, too early, {it}"));
            return stale.lack(&(why + &early.unwrap_or_default()));
        }
        let source = spans
            .iter()
            .max_by_key(|span| span.first_ns() > first_ns)?
            .source?;
        let lack = self.absent.and_then(|span| span.lack(&has_later(source)));
        Some(lack.unwrap_or_else(|| {
            let (write, time) = (source.sentence(), seconds(*self.window.end(), 4));
            format!("has {write}\n  it must have no operation that began after {time}")
        }))
    }
}

/// Says that no operation gives `cell` this value.
fn unwritten(member: Member, cell: Cell, value: u64) -> String {
    let name = cell.name(member);
    match (cell, value) {
        (Cell::Size, _) => format!("has {value} bytes as {name}, which no resize has asked for"),
        (_, NOTHING) => format!("has lost the data of {name}, which no client zeroed or deleted"),
        _ => format!("has data in {name} that no client of the primary wrote there"),
    }
}

/// The times at which `cell`, which began with the value `first`, can have had `value`.
fn spans<'a>(writes: &[&'a Write], cell: (Member, Cell), value: u64, first: u64) -> Vec<Span<'a>> {
    let own = writes.iter().copied();
    let own = Vec::from_iter(own.filter(|write| write.cells.contains_key(&cell.1)));
    let span = |source: Option<&'a Write>| {
        let after_ns = source.map_or(0, |write| write.acknowledged_ns);
        let later = (own.iter().copied())
            .filter(|it| it.began_ns >= after_ns && it.cells[&cell.1] != value);
        Span {
            cell,
            source,
            overwriter: later.min_by_key(|write| write.acknowledged_ns),
        }
    };
    let sources = (own.iter().copied()).filter(|write| write.cells[&cell.1] == value);
    let initial = (first == value).then_some(None);
    initial
        .into_iter()
        .chain(sources.map(Some))
        .map(span)
        .collect()
}
