//! Loads a disk through NVMe/TCP or iSCSI, for `cargo xtask bench`.
//!
//! ```text
//! load URL DISK_BYTES REQUEST_BYTES WRITE_PERCENT DEPTH SECONDS [MARKER]
//! ```
//!
//! `URL` is `nvme://HOST:PORT/NQN` or `iscsi://HOST:PORT/TARGET/0`.
//! Both protocols get one connection for I/O, no digests, data with the command where it fits, and one
//! system call for each PDU sent. Requests below 1 MiB go to random places, and others in sequence.
//! The file `MARKER` is created just before the first request. The last line of the output is
//! `result REQUEST_BYTES READS WRITES MICROSECONDS P50_US P99_US`.
//!
//! Does not: verify what it reads. **It overwrites the disk.**

use std::cell::Cell;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use hedgerow_env::{Env, Instant, Random};
use hedgerow_iscsi::initiator::{self, InitiatorConfig, InitiatorSession};
use hedgerow_net::tcp::TcpNetwork;
use hedgerow_net::testing::TestParts;
use hedgerow_nvme::host::{Command, Controller, HostConfig};
use tokio::runtime::Handle;

type Failure = Box<dyn Error>;

const USAGE: &str = "usage: load URL DISK_BYTES REQUEST_BYTES WRITE_PERCENT DEPTH SECONDS [MARKER]";
const SEQUENTIAL_BYTES_MIN: u64 = 1 << 20;
/// Each block that is written gets a new stamp, so that none is a duplicate.
const STAMP_EVERY_BYTES: usize = 512;

enum Client {
    Nvme(Controller),
    Iscsi(InitiatorSession),
}

struct Load {
    env: Env,
    client: Client,
    block_bytes: u32,
    request_bytes: u64,
    /// The requests that the disk has room for.
    places: u64,
    write_percent: u64,
    next_place: Cell<u64>,
    writes: Cell<usize>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let numbers = arguments.get(1..6).ok_or(USAGE)?.iter();
    let numbers: Result<Vec<u64>, _> = numbers.map(|text| text.parse()).collect();
    let [disk_bytes, request_bytes, write_percent, depth, seconds] = numbers?[..] else {
        return Err(USAGE.into());
    };
    let env = Env::new(TestParts::with_network(Arc::new(TcpNetwork::new(
        Handle::current(),
    ))));
    let (client, block_bytes) = connect(&env, &arguments[0]).await?;
    if !(1..=disk_bytes).contains(&request_bytes) || request_bytes % u64::from(block_bytes) != 0 {
        return Err("a request must be whole blocks, and fit the disk".into());
    }
    let load = Load {
        env: env.clone(),
        client,
        block_bytes,
        request_bytes,
        places: disk_bytes / request_bytes,
        write_percent,
        next_place: Cell::new(0),
        writes: Cell::new(0),
    };
    if let Some(marker) = arguments.get(6) {
        std::fs::File::create_new(marker)?;
    }
    let began = env.now();
    let workers = (0..depth).map(|worker| load.work(worker, began + Duration::from_secs(seconds)));
    let mut latencies = try_join_all(workers).await?.concat();
    let elapsed_us = env.now().since(began).as_micros();
    latencies.sort_unstable();
    let percentile = |percent| latencies.get(latencies.len() * percent / 100);
    let [p50, p99] = [50, 99].map(|percent| percentile(percent).map_or(0, Duration::as_micros));
    let (reads, writes) = (latencies.len() - load.writes.get(), load.writes.get());
    match load.client {
        Client::Nvme(controller) => controller.shut_down().await?,
        Client::Iscsi(session) => session.log_out().await,
    }
    println!("result {request_bytes} {reads} {writes} {elapsed_us} {p50} {p99}");
    Ok(())
}

/// Returns a client that may send I/O, and the size of a block.
async fn connect(env: &Env, url: &str) -> Result<(Client, u32), Failure> {
    match url.split('/').collect::<Vec<_>>()[..] {
        ["nvme:", "", address, subsystem] => {
            let config = HostConfig::new("nqn.2026-11.io.hedgerow:load", subsystem);
            let controller = Controller::connect(env, address, &config).await?;
            let mut namespace = controller.namespace();
            while !namespace.is_optimized {
                namespace = controller.changed(namespace).await?;
            }
            Ok((Client::Nvme(controller), namespace.block_bytes))
        }
        ["iscsi:", "", address, target, "0"] => {
            let config = InitiatorConfig::new("iqn.2026-11.io.hedgerow:load", target);
            let session = InitiatorSession::connect(env, address, config).await?;
            let block_bytes = session.geometry().await?.block_size_bytes;
            Ok((Client::Iscsi(session), block_bytes))
        }
        _ => Err("expected nvme://HOST:PORT/NQN or iscsi://HOST:PORT/TARGET/0".into()),
    }
}

impl Load {
    /// Keeps one request in flight until `end`, and returns the latencies.
    async fn work(&self, worker: u64, end: Instant) -> Result<Vec<Duration>, Failure> {
        let mut random = Random::from_seed((u64::from(std::process::id()) << 32) | worker);
        let mut noise = vec![0; usize::try_from(self.request_bytes)?];
        random.fill(&mut noise);
        let mut latencies = Vec::new();
        while self.env.now() < end {
            let place = match self.request_bytes < SEQUENTIAL_BYTES_MIN {
                true => random.below(self.places),
                false => self.next_place.replace(self.next_place.get() + 1) % self.places,
            };
            let data = random.chance(self.write_percent, 100).then(|| {
                for block in noise.chunks_mut(STAMP_EVERY_BYTES) {
                    random.fill(&mut block[..size_of::<u64>()]);
                }
                self.writes.set(self.writes.get() + 1);
                Bytes::copy_from_slice(&noise)
            });
            let began = self.env.now();
            self.request(place, data).await?;
            latencies.push(self.env.now().since(began));
        }
        Ok(latencies)
    }

    /// Writes `data`, or else reads.
    async fn request(&self, place: u64, data: Option<Bytes>) -> Result<Bytes, Failure> {
        let block_count = u32::try_from(self.request_bytes)? / self.block_bytes;
        let first_block = place * u64::from(block_count);
        match &self.client {
            Client::Nvme(controller) => {
                let read = Command::Read {
                    first_block,
                    block_count,
                };
                let write = |data| Command::Write { first_block, data };
                Ok(controller.perform(data.map_or(read, write)).await?)
            }
            Client::Iscsi(session) => {
                let read = initiator::Command::Read {
                    first_block,
                    block_count,
                    block_size_bytes: self.block_bytes,
                };
                let write = |data| initiator::Command::Write {
                    first_block,
                    block_count,
                    data,
                };
                Ok(session.perform(data.map_or(read, write)).await?)
            }
        }
    }
}
