//! [`Blocks`]: the blocks of a chunk that belong to its file.
//!
//! Invariant: equal sets have equal fields, and a chunk that is filled from its start takes one
//! word.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A bitmap, lowest bit first, without its leading words of ones and its trailing words of zeros.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blocks {
    full_words: u16,
    words: Vec<u64>,
}

impl Blocks {
    pub(crate) fn is_empty(&self) -> bool {
        self.end() == 0
    }

    /// No block from here on is in the set.
    pub(crate) fn end(&self) -> u64 {
        (u64::from(self.full_words) + self.words.len() as u64) * 64
    }

    pub(crate) fn count(&self) -> u64 {
        let ones: u32 = self.words.iter().map(|word| word.count_ones()).sum();
        u64::from(self.full_words) * 64 + u64::from(ones)
    }

    /// The most that its words take, in memory or encoded.
    pub(crate) fn bytes(&self) -> usize {
        self.words.len() * 9
    }

    pub(crate) fn contains(&self, block: u64) -> bool {
        self.bits_from(block) & 1 == 1
    }

    /// The word that has `block`, shifted so that this is its lowest bit.
    fn bits_from(&self, block: u64) -> u64 {
        let word = match word_of(block).checked_sub(self.full_words.into()) {
            Some(word) => self.words.get(word).copied().unwrap_or(0),
            None => u64::MAX,
        };
        word >> (block % 64)
    }

    /// The maximal runs within `range` that are in the set, or else those that are not.
    pub(crate) fn runs(&self, range: Range<u64>, is_in: bool) -> Vec<Range<u64>> {
        let (mut runs, mut start) = (Vec::<Range<u64>>::new(), range.start);
        while start < range.end {
            let bits = self.bits_from(start);
            let alike = u64::from(bits.trailing_ones().max(bits.trailing_zeros()));
            let end = range.end.min(start + alike.min(64 - start % 64));
            match runs.last_mut() {
                _ if (bits & 1 == 1) != is_in => {}
                Some(last) if last.end == start => last.end = end,
                _ => runs.push(start..end),
            }
            start = end;
        }
        runs
    }

    /// The set with `range` added.
    pub(crate) fn with(&self, range: Range<u64>) -> Self {
        let mut words = self.all_words();
        words.resize(words.len().max(word_of(range.end) + 1), 0);
        for block in range {
            words[word_of(block)] |= 1 << (block % 64);
        }
        Self::of(words)
    }

    /// The set with `range` removed.
    pub(crate) fn without(&self, range: Range<u64>) -> Self {
        let mut words = self.all_words();
        for block in range.start..range.end.min(self.end()) {
            words[word_of(block)] &= !(1 << (block % 64));
        }
        Self::of(words)
    }

    /// The part of the set below `end`.
    pub(crate) fn below(&self, end: u64) -> Self {
        let mut words = self.all_words();
        words.truncate(word_of(end) + 1);
        if let Some(last) = words.get_mut(word_of(end)) {
            *last &= (1 << (end % 64)) - 1;
        }
        Self::of(words)
    }

    fn all_words(&self) -> Vec<u64> {
        [&vec![u64::MAX; self.full_words.into()][..], &self.words].concat()
    }

    fn of(mut words: Vec<u64>) -> Self {
        while words.pop_if(|word| *word == 0).is_some() {}
        let full = words.iter().take_while(|word| **word == u64::MAX).count();
        Self {
            full_words: u16::try_from(full).expect("a chunk has at most 128 words"),
            words: words[full..].to_vec(),
        }
    }
}

fn word_of(block: u64) -> usize {
    usize::try_from(block / 64).expect("a block of a chunk")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_one_form_however_it_was_made() {
        let set = Blocks::default().with(200..300).with(0..130);
        assert_eq!(set.runs(0..400, true), [0..130, 200..300]);
        assert_eq!(set.runs(100..400, false), [130..200, 300..400]);
        assert_eq!(set.count(), 230);
        assert_eq!(set.below(128), Blocks::default().with(0..128));
        assert_eq!(set.with(100..8192).bytes(), 0);
        assert_eq!(set.without(130..8192), set.below(130));
        assert!(set.below(0).is_empty());
        assert_eq!(set.below(8192), set);
    }
}
