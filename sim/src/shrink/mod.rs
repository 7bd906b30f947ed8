//! Shrinking: from a tape that fails to the smallest one found that fails in the same way.
//!
//! [`Search`] is the pure core: it says which scripts to run next and learns what came of them. [`Attempts`] begins
//! it anew where it stays large.
//! Invariants: the best script so far has failed in the wanted way, as a run has shown; each later
//! best is an edit of the one before that left something out, made it plainer, or put few operations for many.
//! Does not: run anything; `hedgerow-sim shrink` runs each candidate in a process of its own.

mod attempts;
mod deletion;
mod edit;
mod episodes;
mod load;
mod nodes;
mod outcome;
mod plan;
mod rules;
mod search;
mod size;
mod times;

pub use attempts::Attempts;
pub use deletion::Deletion;
pub use edit::{Edit, Feature, OpKind};
pub use episodes::{Episode, episodes};
pub use outcome::Outcome;
pub use search::{Judgement, Search};
pub use size::Size;
