//! Tests of the whole server, on an in-memory network and a paused clock.

mod device;
mod faults;
mod memory;
mod properties;
mod transcripts;

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{Env, StreamKind, StreamWriter, Tuning};
use hedgerow_net::testing::MemoryNetwork;

use self::device::Disk;
use crate::NbdServer;
use crate::client::{Answer, Client, Command};
use crate::input::Input;

const ADDRESS: &str = "server:10809";

/// A server with one disk, `d`.
struct Stage {
    env: Env,
    server: NbdServer,
    disk: Arc<Disk>,
}

impl Stage {
    async fn new(block_bytes: u32, block_count: u64) -> Self {
        Self::within(Tuning::MEMORY_DEFAULT, block_bytes, block_count).await
    }

    async fn within(memory_bytes: u64, block_bytes: u32, block_count: u64) -> Self {
        let mut tuning = Tuning::default();
        tuning.memory_bytes = memory_bytes;
        let env = MemoryNetwork::default().env().with_tuning(tuning);
        let disk = Disk::new(&env, block_bytes, block_count);
        let catalog = Arc::clone(&disk);
        let server = NbdServer::start(&env, ADDRESS, catalog).await.unwrap();
        Self { env, server, disk }
    }

    async fn client(&self) -> Client {
        Client::connect(&self.env, ADDRESS, "d", true)
            .await
            .unwrap()
    }

    async fn raw(&self) -> (Input, Box<dyn StreamWriter>) {
        let stream = self.env.network().connect(ADDRESS, StreamKind::Client);
        let stream = stream.await.unwrap();
        (Input::new(stream.reader), stream.writer)
    }

    async fn sleep_ms(&self, milliseconds: u64) {
        self.env
            .sleep(std::time::Duration::from_millis(milliseconds))
            .await;
    }
}

fn filled(byte: u8, length: usize) -> Bytes {
    vec![byte; length].into()
}

async fn read(client: &mut Client, offset: u64, length: u32) -> Bytes {
    match client.perform(Command::Read(offset, length)).await {
        Ok(Answer::Data(data)) => data,
        other => panic!("read of {length} bytes at {offset}: {other:?}"),
    }
}
