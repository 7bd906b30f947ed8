//! Erasure coding: the option, the fragments, and what leaders and proxies exchange about it
//! (docs/protocol/erasure.md).

mod fragment;
mod jobs;
mod option;
mod usage;

pub use self::fragment::*;
pub use self::jobs::*;
pub use self::option::*;
pub use self::usage::*;
