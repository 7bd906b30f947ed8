//! NFSv4.1 as a client sees it, over real file systems in memory and a paused clock.

mod client;
mod extended;
mod files;
mod forwarding;
mod gateways;
mod locks;
mod nlm;
mod recovery;
mod sessions;
mod tls;

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, VirtualDiskId};
use hedgerow_namespace::files::{Export, FileHandle, MemoryShares};
use hedgerow_net::testing::MemoryNetwork;

use self::client::Client;
use super::Server;
use super::wire::{SHARE_BOTH, SHARE_READ, SHARE_WRITE};

/// `share_access` and `share_deny`.
const READING: (u32, u32) = (SHARE_READ, 0);
const WRITING: (u32, u32) = (SHARE_WRITE, 0);
const BOTH: (u32, u32) = (SHARE_BOTH, 0);
const DENYING_WRITES: (u32, u32) = (SHARE_BOTH, SHARE_WRITE);

/// A server with the share `home`.
struct World {
    env: Env,
    shares: MemoryShares,
    server: Arc<Server>,
    share: VirtualDiskId,
    root: [u8; FileHandle::BYTES],
}

impl World {
    fn new() -> Self {
        let env = MemoryNetwork::new(1).env();
        let shares = MemoryShares::new(&env);
        let share = shares.create("home", 64 << 20, vec![Export::EVERYONE]);
        Self {
            server: Server::new(&env, Arc::new(shares.clone())),
            root: FileHandle::root(share).to_bytes(),
            env,
            shares,
            share,
        }
    }

    /// A client that has a session, and nothing to reclaim.
    async fn mount(&self, name: &str) -> Client {
        let mut client = Client::new(&self.server, name);
        client.connect().await.unwrap();
        client.complete_reclaim().await;
        client
    }

    /// The node dies, and another server takes its place for `clients`.
    fn restart<const N: usize>(&mut self, clients: [&mut Client; N]) {
        self.shares.crash(self.share);
        self.server = Server::new(&self.env, Arc::new(self.shares.clone()));
        for client in clients {
            client.server = Arc::clone(&self.server);
        }
    }

    /// Lets at least `duration` pass, during which only `clients` renew their leases.
    async fn pass<const N: usize>(&self, duration: Duration, mut clients: [&mut Client; N]) {
        let end = self.env.now() + duration;
        while self.env.now() <= end + Duration::from_secs(2) {
            self.env.sleep(Duration::from_secs(1)).await;
            for client in &mut clients {
                client.check(&[], super::Status::OK).await;
            }
        }
    }
}
