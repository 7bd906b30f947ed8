//! [`Unswept`]: the names that a store has taken since its last sweep, or whose fate that did not learn.
//!
//! Only those can be blobs that no feed will name. So a periodic sweep costs what was written, not what is held.

use std::collections::BTreeMap;

use hedgerow_env::{BlobName, ContainerId, Sequence, WriterId};

/// The lowest and the highest sequence of each writer in each container.
#[derive(Debug, Default)]
pub(crate) struct Unswept(BTreeMap<(ContainerId, WriterId), (Sequence, Sequence)>);

impl Unswept {
    pub(crate) fn note(&mut self, name: BlobName) {
        let known = self.0.entry((name.container, name.writer));
        let (first, last) = known.or_insert((name.sequence, name.sequence));
        (*first, *last) = (name.sequence.min(*first), name.sequence.max(*last));
    }

    /// The first and the last name of each range, ascending.
    pub(crate) fn into_ranges(self) -> impl Iterator<Item = (BlobName, BlobName)> {
        self.0
            .into_iter()
            .map(|((container, writer), (first, last))| {
                let name = |sequence| BlobName {
                    container,
                    writer,
                    sequence,
                };
                (name(first), name(last))
            })
    }
}
