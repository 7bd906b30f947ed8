//! Erasure coding: cuts a blob into fragments, and puts its units together again (docs/format/fragment.md).
//!
//! Unit u lies whole in data fragment u mod k. The k units of a *row* have one parity unit in each other
//! fragment. Units are coded as they are stored, so nothing here needs a key.
//!
//! Invariant: every unit that is returned has the digest that was asked for.
//! Does not: perform I/O, or choose members.

mod fragments;
mod kernel;
mod read;
mod row;
#[cfg(test)]
mod tests;

pub use self::fragments::{Blob, decode, encode, even_unit_bytes, parity_of};
pub use self::kernel::Kernel;
pub use self::read::{Source, StripeRead};
pub use self::row::{Unit, locate};
