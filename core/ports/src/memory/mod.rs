//! Block devices in memory, for the tests of gateways and for example servers.
//!
//! Does not: keep anything beyond the process; "durable" means nothing here.

mod content;
mod disk;
mod ports;

use futures_util::future::BoxFuture;

pub use self::content::Content;
pub use self::disk::{DiskState, MemoryDisk};
pub use self::ports::MemoryPorts;
use crate::BlockError;

type Reply<T> = BoxFuture<'static, Result<T, BlockError>>;

fn ready<T: Send + 'static>(value: T) -> BoxFuture<'static, T> {
    Box::pin(std::future::ready(value))
}
