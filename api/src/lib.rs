//! The HTTP side of a node: the REST API, metrics, the web UI and its login, and the senders of alerts.
//!
//! [`Server`] accepts connections, enforces limits and authenticates; `rest` turns requests into
//! calls of the admin client, which the node answers in the caller's name.
//!
//! Invariant: nothing here decides what a caller may change. The node does, as for the CLI.
//! Does not: read files or configuration, or run in the simulator.

mod backup_jobs;
mod crypto;
mod damage;
mod host;
mod notifier;
mod oidc;
mod problem;
mod rest;
mod sampler;
mod server;

pub use crypto::crypto_provider;
pub use damage::damaged_names;
pub use host::{Host, RootRole};
pub use notifier::notify;
pub use oidc::{OidcConfig, is_secure_url};
pub use rest::openapi;
pub use sampler::sample;
pub use server::{Server, ServerConfig};

pub(crate) use server::Caller;
