//! Tests of the whole gateway, on an in-memory network and a paused clock.

mod admin;
mod discovery;
mod disk;
mod login;
mod memory;
mod paths;
mod properties;
mod transport;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, Tuning};
use hedgerow_net::testing::MemoryNetwork;

use self::disk::{Disk, IDENTITY};
use self::wire::{Host, Wire};
use crate::{NvmeServer, subsystem_nqn};

const ADDRESS: &str = "server:4420";
const HOST: &str = "nqn.2014-08.org.example:host";

/// A gateway with one disk, `d`.
struct Stage {
    env: Env,
    server: NvmeServer,
    disk: Arc<Disk>,
    nqn: String,
}

impl Stage {
    async fn new() -> Self {
        Self::within(Tuning::MEMORY_DEFAULT).await
    }

    async fn within(memory_bytes: u64) -> Self {
        let mut tuning = Tuning::default();
        tuning.memory_bytes = memory_bytes;
        let env = MemoryNetwork::default().env().with_tuning(tuning);
        let disk = Disk::new(&env);
        let mut server = NvmeServer::new(&env, Arc::new(disk::Disks(Arc::clone(&disk))));
        server.listen(ADDRESS).await.unwrap();
        let nqn = subsystem_nqn("d", IDENTITY);
        Self {
            env,
            server,
            disk,
            nqn,
        }
    }

    /// A connection that has been initialized, with both digests.
    async fn wire(&self) -> Wire {
        Wire::open(&self.env, ADDRESS).await.initialized(0b11).await
    }

    /// An enabled controller with one I/O queue and no keep-alives.
    async fn host(&self) -> Host {
        Host::connect(self, HOST, 0).await
    }

    async fn sleep_ms(&self, milliseconds: u64) {
        self.env.sleep(Duration::from_millis(milliseconds)).await;
    }
}
