//! Buckets and objects: their records, and the messages of root, holders and operators.
//! Feature level 6; docs/protocol/objects.md has the protocol.

mod admin;
mod bucket;
mod configure;
mod containers;
mod destination;
mod error;
mod events;
mod grants;
mod import;
mod key;
mod key_limits;
mod lock;
mod mirrored;
mod object;
mod request;
mod root;
mod transfer;
mod versions;

pub use self::admin::*;
pub use self::bucket::*;
pub use self::configure::*;
pub use self::containers::*;
pub use self::destination::*;
pub use self::error::*;
pub use self::events::*;
pub use self::grants::*;
pub use self::import::*;
pub use self::key::*;
pub use self::key_limits::*;
pub use self::lock::*;
pub use self::mirrored::*;
pub use self::object::*;
pub use self::request::*;
pub use self::root::*;
pub use self::transfer::*;
pub use self::versions::*;
