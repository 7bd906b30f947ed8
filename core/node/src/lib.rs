//! A node: opens its stores, gets into a cluster, and runs its roles. The same wiring serves the
//! production binary and the simulator.
//!
//! Pure: [`config`](NodeConfig) and the bootstrap decision. Drivers: everything else, thin.
//! Invariants: the start count is durable before the first handshake; a cluster's identity is
//! durable before it is answered; a store that a peer knows better than itself never serves again.
//! Does not: touch the operating system, or read configuration files.

mod admin;
mod bootstrap;
mod compaction;
mod conditions;
mod config;
mod control;
mod drive_watch;
mod drives;
mod error;
mod forwarding;
mod gateways;
mod holding;
mod inspector;
mod marker;
mod metrics;
mod mirroring;
mod node;
mod objects;
mod pair;
mod pools;
mod recovery;
mod refresh;
mod removal;
mod reserve;
mod roles;
mod rollback;
mod service;
mod shares;
mod start;
mod state_format;
mod stores;
mod tenants;
#[cfg(test)]
mod tests;
mod upgrade;
mod watch;

pub use admin::peers::dialer::PeerDialer;
pub use admin::pki::signer::{
    CertificateOrder, HostOrder, LocalAuthority, Signer, TrustedAuthority,
};
pub use bootstrap::decision::{Seed, Step, decide};
pub use conditions::drives::{DriveReporter, PartLocation};
pub use config::background_knobs::BackgroundKnobs;
pub use config::check::{ConfigError, check_address};
pub use config::flash::PoolFlash;
pub use config::limits::Limits;
pub use config::nfs::{NfsConfig, Portmapper};
pub use config::nvme::NvmeConfig;
pub use config::options::{Enrolment, NodeOptions, Takeover};
pub use config::pair::PairConfig;
pub use config::route::{AddressRouter, RouteConfig};
pub use config::rpc_knobs::RpcKnobs;
pub use config::{
    Exports, Extremes, GroupTiming, IscsiConfig, NbdConfig, NodeConfig, POOLS_MAX, PoolConfig,
    StoreScale,
};
pub use error::{NodeError, is_access_denied};
pub use hedgerow_pages::placement::location_of_name;
pub use hedgerow_proxy::{ClientCacheConfig, OperationTag, VirtualDisk};
pub use inspector::Inspector;
pub use marker::{MARKER_FILE, MARKER_OF_JOINED};
pub use node::Node;
pub use objects::events::WebhookSender;
