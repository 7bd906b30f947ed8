//! Snapshots and clones: their records, and the messages of root, shards, proxies and operators.
//! Feature level 5; docs/protocol/snapshots.md has the protocol.
//!
//! A snapshot is a watermark: a writer id that was granted to nobody. It sees what the writers
//! below it wrote to its disk's layer, and through that layer's gaps the disk's parent.

mod fill;
mod holder;
mod moves;
mod record;
mod request;
mod root;
mod shard;

pub use self::fill::*;
pub use self::holder::*;
pub use self::moves::*;
pub use self::record::*;
pub use self::request::*;
pub use self::root::*;
pub use self::shard::*;
