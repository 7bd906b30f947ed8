//! The mutant that this process has chosen, and the places that it has reached.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use super::Mutant;

const NONE: u32 = u32::MAX;
const UNDECIDED: u32 = NONE - 1;
static CHOSEN: AtomicU32 = AtomicU32::new(UNDECIDED);

const WORDS: usize = Mutant::ALL.len().div_ceil(64);
/// A bit for each mutant.
static REACHED: [AtomicU64; WORDS] = [const { AtomicU64::new(0) }; WORDS];

/// Chooses the mutant of this process, before anything else runs.
pub fn choose(mutant: Option<Mutant>) {
    CHOSEN.store(
        mutant.map_or(NONE, |mutant| mutant as u32),
        Ordering::Relaxed,
    );
}

/// The mutants that [`active`] was asked for since this was asked last, in the catalogue's order.
pub fn take_reached() -> Vec<Mutant> {
    let words = REACHED
        .each_ref()
        .map(|word| word.swap(0, Ordering::Relaxed));
    let is_set = |mutant: &Mutant| {
        let number = *mutant as usize;
        words[number / 64] & (1 << (number % 64)) != 0
    };
    Mutant::ALL.iter().copied().filter(is_set).collect()
}

fn note(mutant: Mutant) {
    let number = mutant as usize;
    let (word, bit) = (&REACHED[number / 64], 1 << (number % 64));
    // Most places are come to again and again: a look costs less than a write.
    if word.load(Ordering::Relaxed) & bit == 0 {
        word.fetch_or(bit, Ordering::Relaxed);
    }
}

/// Whether `mutant` was chosen.
#[must_use]
pub fn active(mutant: Mutant) -> bool {
    note(mutant);
    let chosen = CHOSEN.load(Ordering::Relaxed);
    if chosen == UNDECIDED {
        choose(named());
        return active(mutant);
    }
    chosen == mutant as u32
}

/// The mutant that the environment names.
///
/// # Panics
/// When there is no such mutant: a test that meant to plant one must not pass without it.
fn named() -> Option<Mutant> {
    let name = std::env::var("HEDGEROW_MUTANT").ok()?;
    Some(super::find(&name).expect("HEDGEROW_MUTANT names a mutant"))
}
