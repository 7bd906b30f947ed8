//! Replicas that are damaged, out of space or retired.
//!
//! `supervisor` keeps track of them. A replica gets lost entries or a state from its peers (`log_repair`,
//! `state_repair`), waits for space (`reserve`), or is given up (`retire`). The scrubs find damage early.
//! `dump`, `salvage`, `draft` and `supersede` read and replace replicas when a majority is lost.

pub(crate) mod draft;
pub(crate) mod dump;
mod initialize;
mod log_repair;
pub(crate) mod log_service;
pub(crate) mod reserve;
mod retire;
mod salvage;
mod scrub;
pub(crate) mod state_repair;
pub(crate) mod state_scrub;
mod state_source;
mod status;
mod supersede;
pub(crate) mod supervisor;

pub use draft::StateFiles;
pub use dump::Dump;
pub use reserve::RESERVE_NAME;
pub use salvage::Salvage;
pub use state_repair::Voters;
pub use supersede::{remove_former_states, supersede};
