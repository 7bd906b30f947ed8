//! Several searches from one beginning, and the smallest that any of them finds.
//!
//! What a search has left out it never gets back. One that dropped the fault beside which a single write would have done
//! is left with a failure of sheer load, and needs each of hundreds. So a search that stays large is put aside, and
//! another one begins anew, in another order and under other seeds.
//!
//! Invariant: in the end the search that has got furthest goes on until it has nothing more to try.

use super::outcome::Outcome;
use super::search::{Judgement, Search};
use crate::plan::Script;

/// Searches that are begun, at most.
const ATTEMPTS: u64 = 8;
/// After so many rounds it is known whether a search gets anywhere.
const TRIAL_ROUNDS: u64 = 2;

/// See the file's head.
#[derive(Debug)]
pub struct Attempts {
    /// Has never been asked.
    beginning: Search,
    present: Search,
    /// The best of those that were put aside.
    aside: Option<Search>,
    /// Stands at the lightest script that any has had: a search grows while it tries strikes in the place of rates.
    lightest: Search,
    begun: u64,
}

impl Attempts {
    /// Begins with this search; the first attempt goes on from an `earlier` result, if there is one.
    #[must_use]
    pub fn new(beginning: Search, earlier: Option<Search>) -> Self {
        let present = earlier.unwrap_or_else(|| beginning.anew(0));
        Self {
            beginning,
            lightest: present.anew(0),
            present,
            aside: None,
            begun: 1,
        }
    }

    /// A search that stands at the smallest script so far.
    #[must_use]
    pub fn best(&self) -> &Search {
        &self.lightest
    }

    /// The round that the present search is in, from one.
    #[must_use]
    pub fn round(&self) -> u64 {
        self.present.round()
    }

    /// How many searches were begun.
    #[must_use]
    pub fn begun(&self) -> u64 {
        self.begun
    }

    fn is_ahead(&self) -> bool {
        let weight = |search: &Search| search.size().weight();
        let aside = self.aside.as_ref();
        aside.is_none_or(|aside| weight(&self.present) < weight(aside))
    }

    /// As [`Search::offer`].
    pub fn offer(&mut self, most: usize) -> Vec<Script> {
        loop {
            let scripts = self.present.offer(most);
            let is_small = self.present.size().is_small();
            let is_last = self.begun == ATTEMPTS && self.aside.is_none();
            if is_small || is_last || self.present.round() <= TRIAL_ROUNDS {
                return scripts;
            }
            if !self.is_ahead() {
                self.present = self.aside.take().expect("it is ahead");
            }
            self.aside = None;
            if self.begun < ATTEMPTS {
                let next = self.beginning.anew(self.begun);
                self.aside = Some(std::mem::replace(&mut self.present, next));
                self.begun += 1;
            }
        }
    }

    /// Learns what came of the scripts last offered, as [`Search::judge`]; whether there is a new best.
    pub fn judge(&mut self, outcomes: Vec<Option<Outcome>>) -> bool {
        let is_best = self.present.judge(outcomes) != Judgement::Nothing
            && self.present.size().weight() <= self.lightest.size().weight();
        if is_best {
            self.lightest = self.present.anew(0);
        }
        is_best
    }
}
