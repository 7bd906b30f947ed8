//! What clients were told, and which contents a cluster may therefore show. Pure.
//!
//! A *cut* at time T has every write that was acknowledged before T, and none that began after T.
//! A write without an acknowledgement may take effect at any later time, or never.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The value of zeros, and of a file, object or version that is not there.
pub(super) const NOTHING: u64 = 0;
/// Later than every acknowledgement.
pub(super) const END: u64 = u64::MAX;

/// A member of the mirror. It has the same name in both clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Member {
    Disk(u8),
    Share,
    Bucket,
}

impl Member {
    pub(super) fn name(self) -> String {
        match self {
            Self::Disk(number) => format!("db-{number}"),
            Self::Share => "home".into(),
            Self::Bucket => "photos".into(),
        }
    }
}

/// A part of a member that changes atomically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cell {
    /// A block, a file or a key's current version. Its value is the tag of a write.
    Slot(u64),
    /// The version that the write with this tag has made. Its value is that tag.
    Version(u64),
    /// The size of a disk in bytes.
    Size,
}

/// The values of one member. A cell that is left out has [`NOTHING`].
pub(super) type Cells = BTreeMap<Cell, u64>;
/// The members that were read.
pub(super) type Image = BTreeMap<Member, Cells>;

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

    /// Checks that `image` is the cut at one time within `window`.
    pub(super) fn check_cut(
        &self,
        image: &Image,
        window: &RangeInclusive<u64>,
    ) -> Result<(), String> {
        // If any time fits, then so does one at which the window or a write begins.
        let mut times = Vec::from_iter(self.writes.iter().map(|write| write.began_ns));
        times.push(*window.start());
        times.retain(|time| window.contains(time));
        for (member, found) in image {
            let writes = Vec::from_iter(self.writes.iter().filter(|it| it.member == *member));
            let base = &self.base[member];
            let written = writes.iter().flat_map(|write| write.cells.keys());
            for cell in BTreeSet::from_iter(written.chain(base.keys()).chain(found.keys())) {
                let [value, first] =
                    [found, base].map(|it| it.get(cell).copied().unwrap_or(NOTHING));
                let spans = spans(&writes, *cell, value, first);
                let left = (times.iter().copied().min(), times.iter().copied().max());
                times.retain(|time| spans.iter().any(|span| span.contains(time)));
                if times.is_empty() {
                    return Err(format!(
                        "{cell:?} of {} has the value {value}, which it can have had during \
                         {spans:?} ns; the cut must lie in {window:?}, and the cells before it \
                         leave {left:?}",
                        member.name()
                    ));
                }
            }
        }
        Ok(())
    }
}

/// The times at which `cell`, which began with the value `first`, can have had `value`.
fn spans(writes: &[&Write], cell: Cell, value: u64, first: u64) -> Vec<RangeInclusive<u64>> {
    let own = Vec::from_iter(
        writes
            .iter()
            .filter(|write| write.cells.contains_key(&cell)),
    );
    let overwritten_ns = |after_ns: u64| {
        let later = own
            .iter()
            .filter(|it| it.began_ns >= after_ns && it.cells[&cell] != value);
        later
            .map(|write| write.acknowledged_ns)
            .min()
            .unwrap_or(END)
    };
    let sources = own.iter().filter(|write| write.cells[&cell] == value);
    let written = sources.map(|write| write.began_ns..=overwritten_ns(write.acknowledged_ns));
    let initial = (first == value).then(|| 0..=overwritten_ns(0));
    initial.into_iter().chain(written).collect()
}
