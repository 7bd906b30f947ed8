//! A catalog with one strict disk in memory, which can be refused and withdrawn.

use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::FutureExt as _;
use hedgerow_env::{BoxFuture, Env, Latch};
use hedgerow_ports::memory::{DiskState, MemoryDisk};
use hedgerow_ports::{BlockCatalog, BlockSession, DiskInfo, Geometry, OpenError};

/// Exports itself as `d`.
pub(super) struct Disk {
    device: MemoryDisk,
    pub(super) refusal: Mutex<Option<OpenError>>,
    pub(super) withdrawn: Latch<()>,
}

impl Disk {
    pub(super) fn new(env: &Env, block_bytes: u32, block_count: u64) -> Arc<Self> {
        let device = MemoryDisk::strict(env, Geometry::new(block_bytes, block_count));
        device.state().reports_each_block = true;
        Arc::new(Self {
            device,
            refusal: Mutex::default(),
            withdrawn: Latch::new(),
        })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, DiskState> {
        self.device.state()
    }
}

impl BlockCatalog for Disk {
    fn list(&self) -> BoxFuture<'static, Result<Vec<DiskInfo>, OpenError>> {
        let disk = DiskInfo {
            name: "d".into(),
            description: "a\u{1b}b".into(),
            geometry: self.state().geometry,
        };
        std::future::ready(Ok(vec![disk])).boxed()
    }

    fn open(
        &self,
        name: &str,
        client: &str,
    ) -> BoxFuture<'static, Result<BlockSession, OpenError>> {
        assert_eq!(client, "caller", "a client is named by its host alone");
        let refusal = (name != "d").then_some(OpenError::NotFound);
        if let Some(error) = refusal.or(self.refusal.lock().unwrap().clone()) {
            return std::future::ready(Err(error)).boxed();
        }
        let withdrawn = self.withdrawn.clone();
        std::future::ready(Ok(BlockSession {
            device: Arc::new(self.device.session()),
            withdrawn: async move { withdrawn.wait().await }.boxed(),
        }))
        .boxed()
    }
}
