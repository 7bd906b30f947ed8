//! A node's part in tenants' speed limits and usage; docs/protocol/tenants.md has the protocol.
//!
//! `demands` tells the `arbiter` what this node could use of each limit. `reports` tells the root what
//! it has served, and `outbox` keeps that until the root has it.
//!
//! Invariant: nothing is sent before the node serves a tenant, and no request waits for any of this.
//! Does not: queue or count requests (`hedgerow_proxy::Tenants` does), or measure storage.

mod arbiter;
mod demands;
mod outbox;
mod reports;

pub(crate) use self::arbiter::Arbiter;
pub(crate) use self::demands::keep_allotted;
pub(crate) use self::reports::UsageReports;
