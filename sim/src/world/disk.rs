//! The disk seam: async files and blocking files, each on that disk of its node that holds its path.
//!
//! Invariants: once an incarnation is over none of its calls has an effect, and its async calls never come
//! back; its blocking calls fail. A write is in the device's hands from the moment of the call: a
//! power loss before it completes may keep any part of it.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::{BlockingFile, BoxFuture, Disk, DiskError, File, OpenMode};
use xxhash_rust::xxh3::xxh3_64;

use super::device::{Device, Handle, Route, Taken};
use super::file_system::plain;
use super::lifecycle::Crash;
use super::node::{NodeEnv, NodeStatus};
use super::page_cache::pages_of;
use super::timers::TrueSleep;
use super::trace::EventKind;
use super::{World, meter};

/// What a blocking call of a crashed process gets.
const CRASHED: &str = "the process has crashed";

/// What the trace has of a call that failed.
const FAILED: &[u8] = b"failed";

// Codes of calls in the trace.
const OPEN: u64 = 1;
const RENAME: u64 = 2;
const REMOVE: u64 = 3;
const SYNC_DIRECTORY: u64 = 4;
const RESIZE: u64 = 5;
const LIST: u64 = 6;
const FREE: u64 = 7;

impl NodeEnv {
    fn device(&self, path: &str) -> &Arc<Device> {
        self.node.disks.holding(path)
    }

    fn crash_now(&self, crash: Crash) {
        self.world
            .end_incarnation(&self.node, &self.incarnation, crash, NodeStatus::Down);
    }

    fn record_fault<T>(&self, taken: &Taken<T>) {
        if let Err(DiskError::NoSpace { .. }) = &taken.result {
            self.world.disk_is_full(self.node.index);
        }
        if let Some(fault) = taken.fault {
            let checksum = xxh3_64(format!("{fault:?}").as_bytes());
            self.world
                .record(EventKind::DiskFault, Some(self.node.index), 0, 0, checksum);
        }
    }

    /// Makes one async call: `take` hands it to the device, `end` acts when it comes back.
    async fn call<T>(
        &self,
        device: &Device,
        take: impl FnOnce(&Device, &World) -> Taken<T>,
        end: impl FnOnce(&Device, &Taken<T>),
    ) -> Result<T, DiskError> {
        if self.incarnation.is_over() {
            return std::future::pending().await;
        }
        let crash = self.node.disks.count_call();
        let taken = meter::in_kernel(|| take(device, &self.world));
        if let Some(crash) = crash {
            self.crash_now(crash);
            return std::future::pending().await;
        }
        TrueSleep::until(&self.world, Some(&self.incarnation), taken.done_ns).await;
        device.unstuck().await;
        meter::in_kernel(|| end(device, &taken));
        self.record_fault(&taken);
        taken.result
    }

    /// Makes one blocking call. Its time is charged, its effect is immediate.
    fn call_blocking<T>(
        &self,
        device: &Device,
        path: &str,
        operation: &'static str,
        take: impl FnOnce(&Device, &World) -> Taken<T>,
    ) -> Result<Taken<T>, DiskError> {
        let crashed = || DiskError::Device {
            path: path.to_owned(),
            operation,
            reason: CRASHED.to_owned(),
        };
        if self.incarnation.is_over() {
            return Err(crashed());
        }
        if let Some(crash) = self.node.disks.count_call() {
            if operation == "write" {
                drop(take(device, &self.world));
            }
            self.crash_now(crash);
            return Err(crashed());
        }
        let taken = meter::in_kernel(|| take(device, &self.world));
        self.incarnation.charge(taken.work_ns);
        self.record_fault(&taken);
        Ok(taken)
    }

    /// Records a call on a path, given with its hash, and what was read, written or said by it; or that it failed.
    fn record_call(
        &self,
        (kind, subject): (EventKind, u64),
        (path, path_hash): (&str, u64),
        content: Result<&[u8], &DiskError>,
    ) {
        let content = content.unwrap_or(FAILED);
        let size = u64::try_from(content.len()).expect("a length fits 64 bits");
        meter::count_disk_call(self.node.index, kind, path, size);
        let checksum = meter::in_kernel(|| xxh3_64(content));
        let figures = [subject, size, checksum ^ path_hash];
        let text = match self.world.trace().records() {
            true => path.to_owned(),
            false => String::new(),
        };
        let node = Some(self.node.index);
        self.world.record_text(kind, node, figures, text);
    }

    /// Records a call that concerns a name.
    fn record_name<T>(&self, call: u64, path: &str, result: &Result<T, DiskError>) {
        let content = result.as_ref().map(|_| &[][..]);
        let path = (path, xxh3_64(path.as_bytes()));
        self.record_call((EventKind::DiskOther, call), path, content);
    }

    fn open_file(
        &self,
        path: &str,
        mode: OpenMode,
        route: Route,
    ) -> BoxFuture<'static, Result<Arc<dyn File>, DiskError>> {
        let (env, path) = (self.clone(), plain(path));
        Box::pin(async move {
            let device = Arc::clone(env.device(&path));
            let open = |device: &Device, world: &World| device.open(world, &path, mode);
            let result = env.call(&device, open, |_, _| {}).await;
            env.record_name(OPEN, &path, &result);
            let opened = Opened {
                env,
                device,
                handle: Handle { route, ..result? },
            };
            Ok(Arc::new(SimFile(Arc::new(opened))) as Arc<dyn File>)
        })
    }

    /// Waits while the first disk is stuck; for blocking jobs, which cannot wait themselves and use
    /// no other disk.
    pub(super) async fn disk_unstuck(&self) {
        self.node.disks.first().unstuck().await;
    }
}

impl Disk for NodeEnv {
    fn forget(&self, directory: &str) {
        let directory = plain(directory);
        self.device(&directory).lock().bays.forget(&directory);
    }

    fn open(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> BoxFuture<'static, Result<Arc<dyn File>, DiskError>> {
        self.open_file(path, mode, Route::Cached)
    }

    fn open_direct(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> BoxFuture<'static, Result<Arc<dyn File>, DiskError>> {
        hedgerow_disk::AlignedFile::wrap(self.open_file(path, mode, Route::Direct))
    }

    fn rename(&self, from: &str, to: &str) -> BoxFuture<'static, Result<(), DiskError>> {
        let (env, from, to) = (self.clone(), plain(from), plain(to));
        Box::pin(async move {
            let device = env.device(&from);
            if !Arc::ptr_eq(device, env.device(&to)) {
                return Err(DiskError::Device {
                    path: to,
                    operation: "rename",
                    reason: "invalid cross-device link".to_owned(),
                });
            }
            let rename = |device: &Device, world: &World| {
                device.names(world, &from, "rename", |files, at| {
                    files.rename(&from, &to, at)
                })
            };
            let result = env.call(device, rename, |_, _| {}).await;
            env.record_name(RENAME, &to, &result);
            result
        })
    }

    fn remove(&self, path: &str) -> BoxFuture<'static, Result<(), DiskError>> {
        let (env, path) = (self.clone(), plain(path));
        Box::pin(async move {
            let remove = |device: &Device, world: &World| {
                device.names(world, &path, "remove", |files, at| files.remove(&path, at))
            };
            let result = env.call(env.device(&path), remove, |_, _| {}).await;
            env.record_name(REMOVE, &path, &result);
            result
        })
    }

    fn list(&self, directory: &str) -> BoxFuture<'static, Result<Vec<String>, DiskError>> {
        let (env, directory) = (self.clone(), plain(directory));
        Box::pin(async move {
            let list = |device: &Device, world: &World| {
                device.names(world, &directory, "list", |files, _| {
                    Ok(files.list(&directory))
                })
            };
            let result = env.call(env.device(&directory), list, |_, _| {}).await;
            env.record_name(LIST, &directory, &result);
            result
        })
    }

    fn sync_directory(&self, directory: &str) -> BoxFuture<'static, Result<(), DiskError>> {
        let (env, directory) = (self.clone(), plain(directory));
        Box::pin(async move {
            let began_ns = env.world.now_ns();
            let result = env
                .call(
                    env.device(&directory),
                    |device, world| device.begin_sync_names(world, &directory),
                    |device, taken| device.end_sync_names(&directory, began_ns, taken),
                )
                .await;
            env.record_name(SYNC_DIRECTORY, &directory, &result);
            result
        })
    }

    fn free_bytes(&self, directory: &str) -> BoxFuture<'static, Result<u64, DiskError>> {
        let (env, directory) = (self.clone(), plain(directory));
        Box::pin(async move {
            let free = |device: &Device, world: &World| {
                device.names(world, &directory, "free", |files, _| Ok(files.free_bytes()))
            };
            let result = env.call(env.device(&directory), free, |_, _| {}).await;
            env.record_name(FREE, &directory, &result);
            result
        })
    }

    fn open_blocking(
        &self,
        path: &str,
        mode: OpenMode,
    ) -> Result<Arc<dyn BlockingFile>, DiskError> {
        let path = plain(path);
        let device = Arc::clone(self.device(&path));
        let taken = self.call_blocking(&device, &path, "open", |device, world| {
            device.open(world, &path, mode)
        })?;
        self.record_name(OPEN, &path, &taken.result);
        Ok(Arc::new(SimBlockingFile(Opened {
            env: self.clone(),
            device,
            handle: taken.result?,
        })))
    }
}

/// An open file of one incarnation.
struct Opened {
    env: NodeEnv,
    device: Arc<Device>,
    handle: Handle,
}

impl Opened {
    /// Records a call, and what was read or written by it, or that it failed.
    fn record(&self, kind: EventKind, subject: u64, content: Result<&[u8], &DiskError>) {
        let path = (self.handle.path.as_str(), self.handle.path_hash);
        self.env.record_call((kind, subject), path, content);
    }

    fn record_resize(&self, length: u64, result: &Result<(), DiskError>) {
        let length = length.to_le_bytes();
        let content = result.as_ref().map(|()| &length[..]);
        self.record(EventKind::DiskOther, RESIZE, content);
    }

    fn record_sync(&self, result: &Result<(), DiskError>) {
        let content = result.as_ref().map(|()| &[][..]);
        self.record(EventKind::DiskSync, 0, content);
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        // The end of an incarnation closed all of its files.
        if !self.env.incarnation.is_over() {
            self.device.close(self.handle.file);
        }
    }
}

/// The async file. Calls in flight keep it open.
struct SimFile(Arc<Opened>);

impl SimFile {
    fn read(
        &self,
        offset: u64,
        length: usize,
        route: Route,
    ) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        let file = Arc::clone(&self.0);
        Box::pin(async move {
            let read = |device: &Device, world: &World| {
                device.read(world, &file.handle, offset, length, route)
            };
            let result = file.env.call(&file.device, read, |_, _| {}).await;
            file.record(EventKind::DiskRead, offset, result.as_deref());
            result
        })
    }
}

impl File for SimFile {
    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        self.read(offset, length, self.0.handle.route)
    }

    fn read_uncached(
        &self,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'static, Result<Bytes, DiskError>> {
        self.read(offset, length, Route::Direct)
    }

    fn evict(&self, offset: u64, length: usize) -> BoxFuture<'static, ()> {
        let file = Arc::clone(&self.0);
        Box::pin(async move {
            if file.env.incarnation.is_over() {
                return std::future::pending().await;
            }
            let files = &mut file.device.lock().files;
            (files.file(file.handle.file)).evict(pages_of(offset, length), |_| true);
        })
    }

    fn write_at(
        &self,
        offset: u64,
        parts: Vec<Bytes>,
    ) -> BoxFuture<'static, Result<(), DiskError>> {
        let file = Arc::clone(&self.0);
        Box::pin(async move {
            let data = joined(parts);
            let write = |device: &Device, world: &World| {
                device.write(world, &file.handle, offset, &data, false)
            };
            let result = file.env.call(&file.device, write, |_, _| {}).await;
            file.record(
                EventKind::DiskWrite,
                offset,
                result.as_ref().map(|_| &data[..]),
            );
            result
        })
    }

    fn write_durably(
        &self,
        offset: u64,
        parts: Vec<Bytes>,
    ) -> Result<BoxFuture<'static, Result<(), DiskError>>, Vec<Bytes>> {
        let file = Arc::clone(&self.0);
        if !file.device.writes_durably {
            return Err(parts);
        }
        Ok(Box::pin(async move {
            let data = joined(parts);
            let result = file
                .env
                .call(
                    &file.device,
                    |device, world| device.write_durably(world, &file.handle, offset, &data),
                    |device, taken| device.end_durably(&file.handle, taken),
                )
                .await;
            file.record(
                EventKind::DiskWrite,
                offset,
                result.as_ref().map(|_| &data[..]),
            );
            let result = result.map(drop);
            file.record_sync(&result);
            result
        }))
    }

    fn sync(&self) -> BoxFuture<'static, Result<(), DiskError>> {
        let file = Arc::clone(&self.0);
        Box::pin(async move {
            let began_ns = file.env.world.now_ns();
            file.env.node.disks.await_sync(&file.handle.path);
            let result = file
                .env
                .call(
                    &file.device,
                    |device, world| device.begin_sync(world, &file.handle),
                    |device, taken| device.end_sync(&file.handle, began_ns, taken),
                )
                .await;
            file.record_sync(&result);
            result
        })
    }

    fn resize(&self, length: u64) -> BoxFuture<'static, Result<(), DiskError>> {
        let file = Arc::clone(&self.0);
        Box::pin(async move {
            let resize =
                |device: &Device, world: &World| device.resize(world, &file.handle, length, false);
            let result = file.env.call(&file.device, resize, |_, _| {}).await;
            file.record_resize(length, &result);
            result
        })
    }

    fn length(&self) -> BoxFuture<'static, Result<u64, DiskError>> {
        let file = Arc::clone(&self.0);
        Box::pin(async move {
            if file.env.incarnation.is_over() {
                return std::future::pending().await;
            }
            file.device.length(&file.handle)
        })
    }
}

/// One buffer of all parts; the only part is not copied.
fn joined(mut parts: Vec<Bytes>) -> Bytes {
    match parts.len() {
        1 => parts.pop().unwrap_or_default(),
        _ => meter::in_kernel(|| Bytes::from(parts.concat())),
    }
}

/// The blocking file.
struct SimBlockingFile(Opened);

impl std::fmt::Debug for SimBlockingFile {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "SimBlockingFile({})", self.0.handle.path)
    }
}

impl SimBlockingFile {
    fn read(&self, offset: u64, buffer: &mut [u8], route: Route) -> Result<(), DiskError> {
        let Opened {
            env,
            device,
            handle,
        } = &self.0;
        let taken = env.call_blocking(device, &handle.path, "read", |device, world| {
            device.read(world, handle, offset, buffer.len(), route)
        })?;
        self.0
            .record(EventKind::DiskRead, offset, taken.result.as_deref());
        let data = taken.result?;
        if data.len() < buffer.len() {
            return Err(DiskError::Device {
                path: handle.path.clone(),
                operation: "read",
                reason: "unexpected end of file".to_owned(),
            });
        }
        buffer.copy_from_slice(&data);
        Ok(())
    }
}

impl BlockingFile for SimBlockingFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.read(offset, buffer, Route::Cached)
    }

    fn read_uncached(&self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.read(offset, buffer, Route::Direct)
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> Result<(), DiskError> {
        let Opened {
            env,
            device,
            handle,
        } = &self.0;
        let owned = meter::in_kernel(|| Bytes::copy_from_slice(data));
        let taken = env.call_blocking(device, &handle.path, "write", |device, world| {
            device.write(world, handle, offset, &owned, true)
        })?;
        let written = taken.result.as_ref().map(|()| data);
        self.0.record(EventKind::DiskWrite, offset, written);
        taken.result
    }

    fn sync(&self) -> Result<(), DiskError> {
        let Opened {
            env,
            device,
            handle,
        } = &self.0;
        let began_ns = env.world.now_ns();
        env.node.disks.await_sync(&handle.path);
        let taken = env.call_blocking(device, &handle.path, "sync", |device, world| {
            device.begin_sync(world, handle)
        })?;
        meter::in_kernel(|| device.end_sync(handle, began_ns, &taken));
        self.0.record_sync(&taken.result);
        taken.result
    }

    fn resize(&self, length: u64) -> Result<(), DiskError> {
        let Opened {
            env,
            device,
            handle,
        } = &self.0;
        let taken = env.call_blocking(device, &handle.path, "resize", |device, world| {
            device.resize(world, handle, length, true)
        })?;
        self.0.record_resize(length, &taken.result);
        taken.result
    }

    fn length(&self) -> Result<u64, DiskError> {
        let Opened {
            env,
            device,
            handle,
        } = &self.0;
        if env.incarnation.is_over() {
            return Err(DiskError::Device {
                path: handle.path.clone(),
                operation: "length",
                reason: CRASHED.to_owned(),
            });
        }
        device.length(handle)
    }
}
