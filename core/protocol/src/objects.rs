//! Buckets and objects: their records, and the messages of root, holders and operators.
//! Feature level 6, RPC version 8; docs/protocol/objects.md has the protocol.

mod admin;
mod bucket;
mod error;
mod grants;
mod key;
mod lock;
mod mirrored;
mod object;
mod request;
mod root;
mod transfer;

pub use self::admin::*;
pub use self::bucket::*;
pub use self::error::*;
pub use self::grants::*;
pub use self::key::*;
pub use self::lock::*;
pub use self::mirrored::*;
pub use self::object::*;
pub use self::request::*;
pub use self::root::*;
pub use self::transfer::*;
