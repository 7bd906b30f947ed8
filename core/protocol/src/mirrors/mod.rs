//! Mirroring to a second cluster. Feature level 20; docs/protocol/mirroring.md has
//! the protocol.

mod admin;
mod left_out;
mod membership;
mod record;
mod root;
mod settings;
mod status;
mod transfer;

pub use admin::*;
pub use left_out::*;
pub use membership::*;
pub use record::*;
pub use root::*;
pub use settings::*;
pub use status::*;
pub use transfer::*;
