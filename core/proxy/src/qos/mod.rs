//! Speed limits of disks and tenants, and the count of what tenants' clients transfer.
//!
//! `token_bucket` decides, and `turnstile` queues behind it. A disk's `throttle` has a turnstile of
//! its own and that of its owner, which `tenants` keeps.
//!
//! Invariant: no request waits for another node.
//! Does not: divide a tenant's limits among the nodes, or report usage. The node does.

mod tenants;
mod throttle;
mod token_bucket;
mod turnstile;

pub use self::tenants::{TenantMeter, Tenants};
pub use self::throttle::DiskTerms;
pub(crate) use self::throttle::{Queued, Throttle};
