//! The seams: everything outside a pure function enters Hedgerow through one concrete [`Env`].
//!
//! Production and simulation implement the same six traits (clock, tasks, seeds, network, disk,
//! events); all other code is written against [`Env`] and is the same in both worlds.
//!
//! Invariants: no code outside an implementation of these traits reads a clock, draws randomness,
//! spawns a task or touches a file or socket. Buffers are owned in and out, so that an
//! implementation may hand them to the kernel without changing a signature.
//! Does not: implement any seam, or know of a protocol.

mod backoff;
mod certificate;
mod client_memory;
mod clock;
mod cluster_time;
mod detachable;
mod disk;
mod drain;
pub mod duration;
mod env;
mod events;
mod gate;
mod host_tls;
mod ids;
mod key_service;
mod knobs;
mod latch;
pub mod metrics;
pub mod mutants;
mod network;
mod peer_probe;
mod phases;
mod random;
mod repoll;
mod scheme;
mod stream_io;
mod tasks;
pub mod text;
mod timeslice;
mod tuning;
mod units;

pub use backoff::Backoff;
pub use certificate::{
    Authentication, CertificateInfo, CertificateSubject, ClientRole, Denial, SuspendedCertificates,
};
pub use client_memory::{
    Account, ClientMemory, ClientMemoryUsage, Direction, Expansion, Grant, NoMemory,
};
pub use clock::{Clock, Instant, WallTime};
pub use cluster_time::{ClockReading, ClusterTime};
pub use detachable::Detachable;
pub use disk::{BlockingFile, DIRECT_ALIGNMENT, Disk, DiskError, File, OpenMode, aligned_buffer};
pub use drain::{Drain, InFlight};
pub use env::{Elapsed, Env, EnvParts};
pub use events::{Escaped, Events, Field, Level};
pub use gate::{Gate, GateFull, GateLimits, RunningRequest, Slot};
pub use host_tls::{
    HOST_NAME_BYTES_MAX, HostCertificate, HostProtocol, HostSecurity, HostTls, RefusedCertificate,
};
pub use ids::*;
pub use key_service::{
    KeyError, KeyService, MASTER_KEY_NAME_BYTES_MAX, SECRET_BYTES_MAX, Secret, WRAPPED_BYTES_MAX,
};
pub use knobs::Knob;
pub use latch::Latch;
pub use network::{
    AddressAction, Listener, Network, NetworkError, Stream, StreamKind, StreamReader, StreamWriter,
    VirtualAddress,
};
pub use peer_probe::{PeerProbe, PeerState};
pub use phases::{InPhase, Phase};
pub use random::{Random, Seeds, Witness};
pub use scheme::Scheme;
pub use stream_io::StreamIo;
pub use tasks::{
    AbortHandle, AbortOnDrop, HaltReason, TaskHandle, Tasks, current_env, with_current_env,
};
pub use timeslice::Timeslice;
pub use tuning::{MemoryShare, Tuning};
pub use units::{BLOCK_UNIT_BYTES, ByteCount, parse_byte_count, parse_disk_size};

/// A boxed future that may cross tasks; the form in which every seam returns its work.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
