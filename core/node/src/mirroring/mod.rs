//! [`MirrorDriver`]: moves the data of mirrors between two clusters (docs/protocol/mirroring.md).
//!
//! `source` answers peers, and `verify` compares a point. `driver` does what `hedgerow_mirror`
//! decides, with `round` for the copying and `link` and `room` for its limits.
//!
//! Does not: import `admin`. Points, diffs, pulls and root commands go through [`MirrorControl`].

mod driver;
mod link;
mod membership;
mod missing_keys;
mod replies;
mod room;
mod round;
mod rows;
mod source;
mod verify;

use std::sync::Arc;

use hedgerow_env::Env;
use hedgerow_net::GroupClient;
use hedgerow_proxy::{Proxy, SecretKeys};

pub(crate) use self::driver::{drive_mirrors, printable};
use self::link::MirrorMemory;
pub(crate) use self::link::POLL_TIMEOUT;
pub(crate) use self::membership::others_wait;
pub(crate) use self::replies::{failed, malformed_reply};
use self::room::MirrorRoom;
use crate::control::MirrorControl;

/// Copies the points of this cluster's secondaries, and serves those of its primaries.
pub(crate) struct MirrorDriver {
    env: Env,
    groups: GroupClient,
    /// This node's proxy. A node without one only answers peers.
    proxy: Option<Proxy>,
    secret_keys: SecretKeys,
    control: Arc<dyn MirrorControl>,
    memory: MirrorMemory,
    room: MirrorRoom,
}

impl MirrorDriver {
    pub(crate) fn new(
        env: Env,
        groups: GroupClient,
        proxy: Option<Proxy>,
        secret_keys: SecretKeys,
        control: Arc<dyn MirrorControl>,
    ) -> Arc<Self> {
        Arc::new(Self {
            memory: MirrorMemory::new(&env),
            room: MirrorRoom::default(),
            env,
            groups,
            proxy,
            secret_keys,
            control,
        })
    }
}
