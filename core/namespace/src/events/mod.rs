//! Event notifications: which changes cause an event, what it says, and where it goes. Pure;
//! docs/protocol/events.md has the protocol, and `held` the queue.

mod message;
mod name;
mod rules;

use bytes::Bytes;
use hedgerow_env::BoxFuture;

pub(crate) use self::message::message;
pub use self::message::test_message;
pub(crate) use self::name::EventName;
pub use self::rules::{DOCUMENT, Notifications};

/// A destination as one bucket may use it now.
pub trait Destination: Send + Sync {
    /// Posts one message, within a bounded time. After an error it may have been received or not.
    fn post(&self, message: Bytes) -> BoxFuture<'_, Result<(), String>>;

    /// The name of the bucket's tenant, or `none`.
    fn owner(&self) -> &str;
}

/// A destination; `None` if it does not exist, or the bucket may not use it. An error is temporary.
pub type FoundDestination = Result<Option<Box<dyn Destination>>, String>;
