//! A disk in memory that insists on the port's rules, and can be made slow or made to fail.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use hedgerow_env::{BoxFuture, Env, Latch};
use hedgerow_ports::{
    AllocationExtent, BlockCatalog, BlockDevice, BlockError, BlockSession, DiskInfo, Geometry,
    OpenError, OperationTag,
};

use crate::wire::index;

pub(super) struct Disk {
    env: Env,
    state: Mutex<State>,
    pub(super) withdrawn: Latch<()>,
}

pub(super) struct State {
    pub(super) geometry: Geometry,
    pub(super) bytes: Vec<u8>,
    /// What the next writes return instead of happening.
    pub(super) errors: VecDeque<BlockError>,
    /// How long a write that starts now takes. Cancelling does not stop it.
    pub(super) write_time: Duration,
    pub(super) refusal: Option<OpenError>,
    /// The disk says that its requests queue behind a QoS limit.
    pub(super) throttled: bool,
    pub(super) writes: usize,
    pub(super) cancels: usize,
    pub(super) lost_clients: usize,
    /// Open sessions, by client.
    pub(super) sessions: BTreeMap<String, usize>,
}

impl Disk {
    pub(super) fn new(env: &Env, block_bytes: u32, block_count: u64) -> Arc<Self> {
        Arc::new(Self {
            env: env.clone(),
            withdrawn: Latch::new(),
            state: Mutex::new(State {
                geometry: Geometry::new(block_bytes, block_count),
                bytes: vec![0; index(u64::from(block_bytes) * block_count)],
                errors: VecDeque::new(),
                write_time: Duration::ZERO,
                refusal: None,
                throttled: false,
                writes: 0,
                cancels: 0,
                lost_clients: 0,
                sessions: BTreeMap::new(),
            }),
        })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

struct Session(Arc<Disk>, String);

type Call<T> = BoxFuture<'static, Result<T, BlockError>>;

impl Session {
    fn blocks(&self, first_byte: u64, length: u64) -> std::ops::Range<usize> {
        let block_bytes = self.geometry().block_size_bytes.into();
        assert!(length > 0 && (first_byte | length).is_multiple_of(block_bytes));
        index(first_byte)..index(first_byte + length)
    }

    fn store(&self, at: usize, data: Bytes) -> Call<()> {
        let disk = Arc::clone(&self.0);
        let mut state = self.0.state();
        state.writes += 1;
        let (error, time) = (state.errors.pop_front(), state.write_time);
        Box::pin(async move {
            disk.env.sleep(time).await;
            error.map_or(Ok(()), Err)?;
            disk.state().bytes[at..at + data.len()].copy_from_slice(&data);
            Ok(())
        })
    }
}

impl BlockDevice for Session {
    fn client_lost(&self) {
        self.0.state().lost_clients += 1;
    }

    fn geometry(&self) -> Geometry {
        self.0.state().geometry
    }

    fn is_rate_limited(&self) -> bool {
        self.0.state().throttled
    }

    fn is_throttled(&self) -> bool {
        self.0.state().throttled
    }

    fn read(&self, first_byte: u64, length_bytes: u32) -> Call<Bytes> {
        let range = self.blocks(first_byte, length_bytes.into());
        let data = Bytes::copy_from_slice(&self.0.state().bytes[range]);
        std::future::ready(Ok(data)).boxed()
    }

    fn write(&self, first_byte: u64, data: Bytes, _: OperationTag) -> Call<()> {
        self.store(self.blocks(first_byte, data.len() as u64).start, data)
    }

    fn write_partial(&self, first_byte: u64, data: Bytes, _: OperationTag) -> Call<()> {
        let block_bytes = index(self.geometry().block_size_bytes);
        assert!((1..block_bytes).contains(&data.len()));
        assert!(index(first_byte) % block_bytes + data.len() <= block_bytes);
        self.store(index(first_byte), data)
    }

    fn write_zeroes(&self, first_byte: u64, length: u64, _: bool, _: OperationTag) -> Call<()> {
        let range = self.blocks(first_byte, length);
        self.store(range.start, vec![0; range.len()].into())
    }

    /// One extent for each block; a block of zeros is a hole.
    fn allocation(&self, first_byte: u64, length: u64) -> Call<Vec<AllocationExtent>> {
        let range = self.blocks(first_byte, length);
        let state = self.0.state();
        let block_bytes = state.geometry.block_size_bytes;
        let zeros = vec![0; index(block_bytes)];
        let extents = state.bytes[range]
            .chunks(zeros.len())
            .map(|block| AllocationExtent {
                length_bytes: block_bytes.into(),
                allocated: block != zeros,
            });
        std::future::ready(Ok(extents.collect())).boxed()
    }

    fn flush(&self) -> Call<()> {
        std::future::ready(Ok(())).boxed()
    }

    fn cancel(&self, _: OperationTag) -> BoxFuture<'static, ()> {
        self.0.state().cancels += 1;
        std::future::ready(()).boxed()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        *self.0.state().sessions.get_mut(&self.1).unwrap() -= 1;
    }
}

/// Exports its disk as `d`.
pub(super) struct Catalog(pub(super) Arc<Disk>);

impl BlockCatalog for Catalog {
    fn list(&self) -> BoxFuture<'static, Result<Vec<DiskInfo>, OpenError>> {
        let disk = DiskInfo {
            name: "d".into(),
            description: "a\u{1b}b".into(),
            geometry: self.0.state().geometry,
        };
        std::future::ready(Ok(vec![disk])).boxed()
    }

    fn open(
        &self,
        name: &str,
        client: &str,
    ) -> BoxFuture<'static, Result<BlockSession, OpenError>> {
        let mut state = self.0.state();
        let refusal = (name != "d").then_some(OpenError::NotFound);
        if let Some(error) = refusal.or(state.refusal.clone()) {
            return std::future::ready(Err(error)).boxed();
        }
        *state.sessions.entry(client.to_owned()).or_default() += 1;
        let withdrawn = self.0.withdrawn.clone();
        std::future::ready(Ok(BlockSession {
            device: Arc::new(Session(Arc::clone(&self.0), client.to_owned())),
            withdrawn: async move { withdrawn.wait().await }.boxed(),
        }))
        .boxed()
    }
}
