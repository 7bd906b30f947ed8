//! The proxies' cache devices, in seeds whose disks ask for client-side caching.
//!
//! A cache lies on a disk of its own, which suffers what strikes all disks of its node. In most
//! incarnations it also misbehaves in one way of its own, which never heals and excuses nothing.
//!
//! Invariant: a seed without such disks has no cache device, and draws nothing here.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BlockingFile, BoxFuture, Disk, DiskError, Env, File, OpenMode, Random};
use hedgerow_node::{ClientCacheConfig, Node};

use super::Cluster;
use crate::oracles;
use crate::plan::Plan;
use crate::world::NodeIndex;

/// Where a node's cache device is mounted.
pub(super) const MOUNT: &str = "cache";
/// The smallest is evicted all the time and takes no unit of 64 KiB; the largest holds everything.
const SIZES_BYTES: [u64; 4] = [256 << 10, 256 << 10, 1 << 20, 64 << 20];
/// Between two looks of the oracle.
const AUDIT_PAUSE: Duration = Duration::from_secs(2);

type Call<T> = BoxFuture<'static, Result<T, DiskError>>;

/// What a device does to one call of so many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    FlippedBit,
    /// A read returns the start of its file.
    MisdirectedRead,
    /// A write reports success and does nothing.
    PhantomWrite,
    /// Any call fails.
    Error,
    /// Any call never returns.
    Hang,
    NoSpace,
    /// The device cannot be opened.
    Missing,
}

const FAULTS: [Option<(Fault, u64)>; 10] = [
    None,
    None,
    Some((Fault::FlippedBit, 4)),
    Some((Fault::FlippedBit, 30)),
    Some((Fault::MisdirectedRead, 8)),
    Some((Fault::PhantomWrite, 8)),
    Some((Fault::Error, 60)),
    Some((Fault::Hang, 200)),
    Some((Fault::NoSpace, 40)),
    Some((Fault::Missing, 2)),
];

/// The cache of one incarnation of a node; without `has_faults`, a sound one that holds everything.
pub(crate) fn config(env: &Env, plan: &Plan, has_faults: bool) -> Option<ClientCacheConfig> {
    if !plan.has_caches() {
        return None;
    }
    let mut random = env.random("cache-device");
    let (size_bytes, fault) = match has_faults {
        true => (
            SIZES_BYTES[random.index(SIZES_BYTES.len())],
            FAULTS[random.index(FAULTS.len())],
        ),
        false => (1 << 30, None),
    };
    let device = Faulty {
        inner: env.disk_handle(),
        faults: Arc::new(Faults {
            fault,
            random: Mutex::new(random),
        }),
    };
    let open = move || -> Call<Arc<dyn Disk>> {
        let path = MOUNT.to_owned();
        Box::pin(std::future::ready(
            match device.faults.strikes(Fault::Missing) {
                true => Err(DiskError::NotFound { path }),
                false => Ok(Arc::new(device.clone()) as Arc<dyn Disk>),
            },
        ))
    };
    let config = ClientCacheConfig::new(MOUNT.to_owned(), size_bytes, Arc::new(open));
    Some(config)
}

/// Has the oracle watch the cache of `node` for as long as that runs.
pub(crate) fn watch(cluster: &Cluster, index: NodeIndex, node: &Node) {
    if !cluster.plan().has_caches() {
        return;
    }
    let (cluster, watched) = (cluster.clone(), node.clone());
    node.env().spawn("cache-watch", async move {
        loop {
            watched.env().sleep(AUDIT_PAUSE).await;
            let mut verdict = oracles::caches::check_coherence(index, &watched).await;
            // A misdirected write can make a file longer.
            if verdict.is_ok() && !cluster.may_look_damaged(index) {
                verdict = oracles::caches::check_size(index, &watched, MOUNT).await;
            }
            if let Err(failure) = verdict {
                return cluster.alarm().raise(failure);
            }
        }
    });
}

struct Faults {
    fault: Option<(Fault, u64)>,
    random: Mutex<Random>,
}

impl Faults {
    fn below(&self, bound: u64) -> u64 {
        let mut random = self.random.lock().expect("no panic under this lock");
        random.below(bound)
    }

    fn strikes(&self, fault: Fault) -> bool {
        self.fault
            .is_some_and(|(own, one_of)| own == fault && self.below(one_of) == 0)
    }

    /// Makes `call`, unless it fails or hangs.
    fn call<T: Send + 'static>(&self, call: impl FnOnce() -> Call<T>) -> Call<T> {
        if self.strikes(Fault::Hang) {
            return Box::pin(std::future::pending());
        }
        if self.strikes(Fault::Error) {
            return Box::pin(std::future::ready(Err(DiskError::Device {
                path: MOUNT.to_owned(),
                operation: "call",
                reason: "simulated failure".to_owned(),
            })));
        }
        call()
    }
}

/// The cache's directory as a disk, or a file in it.
#[derive(Clone)]
struct Faulty<T> {
    inner: T,
    faults: Arc<Faults>,
}

fn mounted(path: &str) -> String {
    format!("{MOUNT}/{path}")
}

impl Disk for Faulty<Arc<dyn Disk>> {
    fn open(&self, path: &str, mode: OpenMode) -> Call<Arc<dyn File>> {
        let opening = self.faults.call(|| self.inner.open(&mounted(path), mode));
        let faults = Arc::clone(&self.faults);
        Box::pin(async move {
            let inner = opening.await?;
            Ok(Arc::new(Faulty { inner, faults }) as Arc<dyn File>)
        })
    }

    fn rename(&self, from: &str, to: &str) -> Call<()> {
        self.inner.rename(&mounted(from), &mounted(to))
    }

    fn remove(&self, path: &str) -> Call<()> {
        self.faults.call(|| self.inner.remove(&mounted(path)))
    }

    fn list(&self, directory: &str) -> Call<Vec<String>> {
        self.faults.call(|| self.inner.list(&mounted(directory)))
    }

    fn sync_directory(&self, directory: &str) -> Call<()> {
        self.inner.sync_directory(&mounted(directory))
    }

    fn free_bytes(&self, directory: &str) -> Call<u64> {
        let free = || self.inner.free_bytes(&mounted(directory));
        self.faults.call(free)
    }

    fn open_blocking(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> Result<Arc<dyn BlockingFile>, DiskError> {
        self.inner.open_blocking(&mounted(path), mode)
    }
}

impl Faulty<Arc<dyn File>> {
    fn read(&self, offset: u64, read_at: impl Fn(u64) -> Call<Bytes>) -> Call<Bytes> {
        let is_misdirected = self.faults.strikes(Fault::MisdirectedRead);
        let offset = if is_misdirected { 0 } else { offset };
        let reading = self.faults.call(|| read_at(offset));
        let faults = Arc::clone(&self.faults);
        Box::pin(async move {
            let bytes = reading.await?;
            if bytes.is_empty() || !faults.strikes(Fault::FlippedBit) {
                return Ok(bytes);
            }
            let at = usize::try_from(faults.below(bytes.len() as u64)).expect("below a length");
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 1 << faults.below(8);
            Ok(flipped.into())
        })
    }
}

impl File for Faulty<Arc<dyn File>> {
    fn read_at(&self, offset: u64, length: usize) -> Call<Bytes> {
        self.read(offset, |offset| self.inner.read_at(offset, length))
    }

    fn read_uncached(&self, offset: u64, length: usize) -> Call<Bytes> {
        self.read(offset, |offset| self.inner.read_uncached(offset, length))
    }

    fn evict(&self, offset: u64, length: usize) -> BoxFuture<'static, ()> {
        self.inner.evict(offset, length)
    }

    fn write_at(&self, offset: u64, parts: Vec<Bytes>) -> Call<()> {
        if self.faults.strikes(Fault::PhantomWrite) {
            return Box::pin(std::future::ready(Ok(())));
        }
        if self.faults.strikes(Fault::NoSpace) {
            let path = MOUNT.to_owned();
            return Box::pin(std::future::ready(Err(DiskError::NoSpace { path })));
        }
        self.faults.call(|| self.inner.write_at(offset, parts))
    }

    fn sync(&self) -> Call<()> {
        self.inner.sync()
    }

    fn resize(&self, length: u64) -> Call<()> {
        self.inner.resize(length)
    }

    fn length(&self) -> Call<u64> {
        self.faults.call(|| self.inner.length())
    }
}
