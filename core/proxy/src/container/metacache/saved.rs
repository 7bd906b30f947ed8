//! [`SavedPages`]: which pages of one container's map are current on the client cache's device.
//!
//! A saved page is named by its *stamp*, a hash of its contents, so the device cannot return an
//! older one.
//!
//! Invariant: a page has a stamp only if the metacache held exactly that for it, or an earlier
//! attachment's did and the container has not changed until the fence; and nothing has touched its
//! range since.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use hedgerow_env::GroupId;
use hedgerow_env::mutants::{Mutant, active};

use super::table::PAGE_BLOCKS;

/// Nothing has touched the page since the fence.
const UNTOUCHED: u64 = 0;
/// It has changed, and is to be saved if the metacache has all of it.
const CHANGED: u64 = 1;
/// That was tried.
const UNSAVED: u64 = 2;
/// Set in every stamp.
const STAMPED: u64 = 1 << 63;

/// One state of a container's map. Log indexes compare only within one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastChange {
    pub(crate) group: GroupId,
    pub(crate) index: u64,
}

/// The stamp of a page that is encoded as `bytes`.
pub(crate) fn stamp_of(bytes: &[u8]) -> u64 {
    let digest = hedgerow_protocol::digest(bytes).0 >> 64;
    u64::try_from(digest).expect("64 bits") | STAMPED
}

#[derive(Debug)]
pub(crate) struct SavedPages {
    /// 0 once memory was refused.
    pages: u32,
    /// Allocated at first use, since an attachment fences containers that it never reads.
    states: Vec<u64>,
    /// What is left for all containers.
    budget_bytes: Arc<AtomicU64>,
    /// As of the first fence, until the list that was saved for it is asked for.
    fenced_at: Option<LastChange>,
    commits: u64,
    /// `commits` when [`SavedPages::is_due`] was last asked.
    commits_seen: u64,
    is_list_stale: bool,
}

impl SavedPages {
    pub(crate) fn new(
        pages: u32,
        budget_bytes: Arc<AtomicU64>,
        fenced_at: Option<LastChange>,
    ) -> Self {
        Self {
            pages,
            states: Vec::new(),
            budget_bytes,
            fenced_at,
            commits: 0,
            commits_seen: 0,
            is_list_stale: false,
        }
    }

    /// Empty if there is no memory for them.
    fn states(&mut self) -> &mut [u64] {
        if self.states.len() < self.pages as usize {
            let take = |left: u64| left.checked_sub(u64::from(self.pages) * 8);
            match self.budget_bytes.try_update(Relaxed, Relaxed, take) {
                Ok(_) => self.states = vec![UNTOUCHED; self.pages as usize],
                Err(_) => (self.pages, self.fenced_at) = (0, None),
            }
        }
        &mut self.states
    }

    /// Whether pages can be saved at all.
    pub(crate) fn has_memory(&mut self) -> bool {
        !self.states().is_empty()
    }

    /// The metacache's knowledge of `blocks` changes.
    pub(super) fn touch(&mut self, blocks: &Range<u32>) {
        let pages = pages_of(blocks);
        let states = self.states().iter_mut().take(pages.end as usize);
        for state in states.skip(pages.start as usize) {
            if *state & STAMPED == 0 || !active(Mutant::SavedMapSurvivesWrite) {
                *state = CHANGED;
            }
        }
        self.is_list_stale = true;
    }

    pub(super) fn note_commit(&mut self) {
        self.commits += 1;
    }

    /// How many commits have begun.
    pub(crate) fn commits(&self) -> u64 {
        self.commits
    }

    pub(crate) fn stamp(&self, page: u32) -> Option<u64> {
        let state = self.states.get(page as usize).copied();
        state.filter(|state| state & STAMPED != 0)
    }

    /// The metacache's `page` is on the device under `stamp`, or with `None` could not be saved.
    pub(crate) fn set(&mut self, page: u32, stamp: Option<u64>) {
        if let Some(state) = self.states().get_mut(page as usize) {
            *state = stamp.unwrap_or(UNSAVED);
        }
    }

    /// The state for which an earlier attachment may have saved a list. It is returned once.
    pub(crate) fn take_fenced_at(&mut self) -> Option<LastChange> {
        self.fenced_at.take()
    }

    /// Takes in that list, but for the pages that were touched since the fence.
    pub(crate) fn adopt(&mut self, list: &[(u32, u64)]) {
        let states = self.states();
        for (page, stamp) in list {
            if let Some(state @ &mut UNTOUCHED) = states.get_mut(*page as usize) {
                *state = *stamp;
            }
        }
    }

    /// Whether there is something to save, and no commit has begun since this was last asked.
    pub(crate) fn is_due(&mut self) -> bool {
        let seen = std::mem::replace(&mut self.commits_seen, self.commits);
        self.is_stale() && seen == self.commits
    }

    /// Whether the list on the device lacks something.
    pub(crate) fn is_stale(&self) -> bool {
        self.is_list_stale && self.pages > 0
    }

    /// Begins to bring the list up to date, and returns the pages to save first.
    pub(crate) fn begin_save(&mut self) -> Vec<u32> {
        self.is_list_stale = false;
        let states = (0..).zip(&self.states);
        let changed = states.filter(|(_, state)| **state == CHANGED);
        changed.map(|(page, _)| page).collect()
    }

    /// The list could not be saved now.
    pub(crate) fn save_later(&mut self) {
        self.is_list_stale = true;
    }

    /// The saved pages, with their stamps.
    pub(crate) fn list(&self) -> Vec<(u32, u64)> {
        let stamped = |page| Some((page, self.stamp(page)?));
        (0..self.pages).filter_map(stamped).collect()
    }
}

impl Drop for SavedPages {
    fn drop(&mut self) {
        let bytes = self.states.len() as u64 * 8;
        self.budget_bytes.fetch_add(bytes, Relaxed);
    }
}

/// The pages that `blocks` overlap.
pub(crate) fn pages_of(blocks: &Range<u32>) -> Range<u32> {
    blocks.start / PAGE_BLOCKS..blocks.end.div_ceil(PAGE_BLOCKS)
}

/// The blocks of `pages`.
pub(crate) fn blocks_of(pages: Range<u32>) -> Range<u32> {
    pages.start * PAGE_BLOCKS..pages.end * PAGE_BLOCKS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_list_counts_only_for_pages_that_are_untouched_since_the_fence() {
        let mut saved = SavedPages::new(4, Arc::new(AtomicU64::new(32)), None);
        saved.touch(&(PAGE_BLOCKS - 1..PAGE_BLOCKS + 1));
        saved.set(1, None);
        let earlier = [0, 1, 2, 9].map(|page| (page, STAMPED | u64::from(page)));
        saved.adopt(&earlier);
        assert_eq!(saved.list(), [earlier[2]]);
        assert_eq!(saved.begin_save(), [0]);
        saved.touch(&blocks_of(2..3));
        assert!(saved.list().is_empty());
    }

    #[test]
    fn a_container_without_memory_saves_nothing_and_memory_comes_back() {
        let budget = Arc::new(AtomicU64::new(40));
        let [mut first, mut second] = [(); 2].map(|()| SavedPages::new(4, budget.clone(), None));
        first.set(0, Some(STAMPED));
        second.touch(&(0..1));
        drop(first);
        assert_eq!(budget.load(Relaxed), 40);
        second.adopt(&[(0, STAMPED)]);
        assert!(second.list().is_empty() && !second.is_stale());
    }
}
