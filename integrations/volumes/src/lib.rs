//! Volume drivers for container platforms: `hedgerow-docker` and `hedgerow-csi`.
//!
//! Both are thin layers over `volumes`, which manages disks through the REST API, and `host`,
//! which attaches and mounts them on this machine.
//!
//! Invariants: a block volume with a writable file system is masked to at most one host; only an empty disk is formatted; a
//! volume's name determines its disk's name, so a retry cannot make a second disk.

mod api;
pub mod csi;
mod disk;
pub mod docker;
mod error;
mod host;
mod locks;
mod names;
mod nvme_secrets;
mod options;
mod protocol;
mod rules;
mod service;
mod volumes;
