//! The gateway from request to response, over a store in memory. tests/s3 has real clients on a real
//! cluster.

mod access;
mod authentication;
mod bodies;
mod client;
mod issuer_keys;
mod limits;
mod objects;
mod sessions;
mod settings;
mod store;
mod unsupported;
mod web_identity;
