//! One simulated disk: a file system behind a device that takes time and fails.
//!
//! Which call a fault strikes is decided from the call's identity (disk, path, kind, number) or by a
//! script. Invariants: a call that reports an error did nothing that a reader may rely on; an honest
//! device never loses what a successful sync covered.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::task::{Poll, Waker};

use bytes::Bytes;
use hedgerow_env::{DiskError, OpenMode};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::World;
use super::bays::Bays;
use super::cached_file::{SECTOR_BYTES, Survival};
use super::disk_faults::{DiskArea, DiskFaults, HESITATION, StandingFaults, SyncMode};
use super::faults::{DiskCall, DiskCallId, DiskFault};
use super::file_system::{FileId, FileSystem};
use super::rot::WrittenPlaces;
use super::seeds::Rng;
use super::topology::NodeIndex;

// Tags one to five, eight and eleven are those of `disk_faults`.
const TAG_JITTER: u64 = 6;
pub(super) const TAG_PLACE: u64 = 7;
const TAG_DURABLE_WRITES: u64 = 9;
const TAG_HESITATION: u64 = 10;

/// So many disks are under systems that write durably in one call, as Linux does.
const DURABLE_WRITES_PPM: u32 = 750_000;

/// What a disk is made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpec {
    /// Space for files.
    pub capacity_bytes: u64,
    /// The fixed part of a read.
    pub read_ns: u64,
    /// The fixed part of a write into the device's cache.
    pub write_ns: u64,
    /// The fixed part of a sync.
    pub sync_ns: u64,
    /// The variable part of each, for 4 KiB.
    pub page_ns: u64,
    /// What is added at random at most, in parts per million of the rest.
    pub jitter_ppm: u32,
    /// Calls served at the same time; later ones wait.
    pub channels: u16,
}

impl Default for DiskSpec {
    /// A middling SSD of 64 GiB.
    fn default() -> Self {
        Self {
            capacity_bytes: 64 << 30,
            read_ns: 80_000,
            write_ns: 15_000,
            sync_ns: 400_000,
            page_ns: 2_000,
            jitter_ppm: 300_000,
            channels: 8,
        }
    }
}

/// One disk. See the file's head.
pub(super) struct Device {
    pub(super) name: String,
    /// Where it is.
    node: NodeIndex,
    pub(super) rng: Rng,
    spec: DiskSpec,
    /// Whether [`Self::write_durably`] is to be had.
    pub(super) writes_durably: bool,
    state: Mutex<DeviceState>,
}

pub(super) struct DeviceState {
    pub(super) files: FileSystem,
    pub(super) written: WrittenPlaces,
    pub(super) bays: Bays,
    wrong: StandingFaults,
    /// All of `wrong` together.
    faults: DiskFaults,
    /// When each channel is free again.
    channels: Vec<u64>,
    /// How many calls of a kind a path has seen.
    numbers: BTreeMap<(u64, DiskCall), u64>,
    power_losses: u64,
    stuck: Vec<Waker>,
    /// A call failed in the present or last incarnation of the process.
    failed: bool,
    /// Since when it answers nothing.
    stuck_since_ns: Option<u64>,
    /// For how long it answered nothing, at most, in that incarnation.
    hung_ns: u64,
    /// Calls that found no space, since the disk was last given other faults.
    refused: u64,
}

/// A file that a call concerns.
#[derive(Debug, Clone)]
pub(super) struct Handle {
    pub(super) file: FileId,
    pub(super) path: String,
    pub(super) path_hash: u64,
    /// How its writes and its ordinary reads go.
    pub(super) route: Route,
}

/// Whether a call uses the page cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Cached,
    Direct,
}

/// A call that the device has taken.
pub(super) struct Taken<T> {
    /// When it comes back.
    pub(super) done_ns: u64,
    /// How long the device itself works on it.
    pub(super) work_ns: u64,
    /// With what.
    pub(super) result: Result<T, DiskError>,
    /// What struck it.
    pub(super) fault: Option<DiskFault>,
}

impl Device {
    pub(super) fn new(world: &World, node: NodeIndex, name: &str, spec: DiskSpec) -> Self {
        let rng = Rng::new(world.seed(), "disk").of(xxh3_64(name.as_bytes()));
        Self {
            name: name.to_owned(),
            node,
            rng,
            spec,
            writes_durably: rng.chance(TAG_DURABLE_WRITES, DURABLE_WRITES_PPM),
            state: Mutex::new(DeviceState {
                files: FileSystem::new(spec.capacity_bytes),
                written: WrittenPlaces::default(),
                bays: Bays::default(),
                wrong: StandingFaults::default(),
                faults: DiskFaults::default(),
                channels: vec![0; usize::from(spec.channels.max(1))],
                numbers: BTreeMap::new(),
                power_losses: 0,
                stuck: Vec::new(),
                failed: false,
                stuck_since_ns: None,
                hung_ns: 0,
                refused: 0,
            }),
        }
    }

    pub(super) fn lock(&self) -> std::sync::MutexGuard<'_, DeviceState> {
        self.state.lock().expect("no panic while a disk is held")
    }

    /// The generator and the fault of the next call of a kind on a path.
    fn draw(
        &self,
        world: &World,
        state: &mut DeviceState,
        (path, path_hash): (&str, u64),
        call: DiskCall,
    ) -> (Rng, Option<DiskFault>) {
        let count = state.numbers.entry((path_hash, call)).or_insert(0);
        let number = *count;
        *count += 1;
        let rng = self.rng.of(path_hash).of(call as u64).of(number);
        let id = || DiskCallId {
            disk: self.name.clone(),
            path: path.to_owned(),
            call,
            number,
        };
        let by_chance = || state.wrong.chance(rng, call, path);
        let fault = world.0.faults.disk_call(id, by_chance);
        if let Some(fault) = fault {
            world.disk_struck(self.node, fault);
        }
        (rng, fault)
    }

    /// When a call begun at `now_ns` comes back: it waits for a free channel, then for the medium.
    fn serve(&self, state: &mut DeviceState, now_ns: u64, base_ns: u64, rng: Rng) -> (u64, u64) {
        let jitter = u64::from(self.spec.jitter_ppm) * (base_ns / 1_000) / 1_000;
        let mut slow = u64::from(state.faults.slow_factor.max(1));
        if rng.chance(TAG_HESITATION, state.faults.hesitation_ppm) {
            // Not slower still where all calls are: one would outlast the fault by minutes.
            slow = slow.max(HESITATION);
        }
        let work_ns = (base_ns + rng.below(TAG_JITTER, jitter + 1)).max(1) * slow;
        let channel = state
            .channels
            .iter_mut()
            .min()
            .expect("a device has a channel");
        *channel = (*channel).max(now_ns) + work_ns;
        (*channel, work_ns)
    }

    fn pages_ns(&self, bytes: u64) -> u64 {
        bytes.div_ceil(4_096) * self.spec.page_ns
    }

    /// Reads.
    pub(super) fn read(
        &self,
        world: &World,
        handle: &Handle,
        offset: u64,
        length: usize,
        route: Route,
    ) -> Taken<Bytes> {
        let mut state = self.lock();
        let path = (handle.path.as_str(), handle.path_hash);
        let (rng, fault) = self.draw(world, &mut state, path, DiskCall::Read);
        let bytes = u64::try_from(length).expect("a length fits 64 bits");
        let base_ns = self.spec.read_ns + self.pages_ns(bytes);
        let (done_ns, work_ns) = self.serve(&mut state, world.now_ns(), base_ns, rng);
        let fails = state.has_lost(handle) || fault == Some(DiskFault::Error);
        let file = state.files.file(handle.file);
        let result = if fails || !file.is_readable(offset, length) {
            Err(state.fail(&handle.path, "read", "input/output error"))
        } else {
            let stale = fault == Some(DiskFault::Stale);
            let from = match fault {
                Some(DiskFault::ReadElsewhere { sector }) if file.length() > bytes => {
                    sector % ((file.length() - bytes) / SECTOR_BYTES + 1) * SECTOR_BYTES
                }
                _ => offset,
            };
            let mut data = match route {
                Route::Cached => file.read_cached(from, length, stale),
                Route::Direct => file.read(from, length, stale),
            };
            if let (Some(DiskFault::FlipOnRead { bit }), false) = (fault, data.is_empty()) {
                let bits = u64::try_from(data.len()).expect("a length fits 64 bits") * 8;
                let at = usize::try_from(bit % bits).expect("within a buffer");
                data[at / 8] ^= 1 << (at % 8);
            }
            Ok(Bytes::from(data))
        };
        Taken {
            done_ns,
            work_ns,
            result,
            fault,
        }
    }

    /// Writes. The new bytes are seen at once; `immediate` writes complete at once too.
    pub(super) fn write(
        &self,
        world: &World,
        handle: &Handle,
        offset: u64,
        data: &Bytes,
        immediate: bool,
    ) -> Taken<()> {
        world.look_for_secrets(data, || format!("a write to {}", handle.path));
        let mut state = self.lock();
        let path = (handle.path.as_str(), handle.path_hash);
        let (rng, fault) = self.draw(world, &mut state, path, DiskCall::Write);
        let bytes = u64::try_from(data.len()).expect("a length fits 64 bits");
        let base_ns = self.spec.write_ns + self.pages_ns(bytes);
        let now_ns = world.now_ns();
        let (done_ns, work_ns) = self.serve(&mut state, now_ns, base_ns, rng);
        let at_ns = if immediate { now_ns } else { done_ns };
        if state.has_lost(handle) {
            let result = Err(state.fail(&handle.path, "write", "no such device"));
            return Taken {
                done_ns,
                work_ns,
                result,
                fault,
            };
        }
        let length = state.files.file(handle.file).length();
        let result = match fault {
            Some(DiskFault::Error) => {
                state
                    .files
                    .file(handle.file)
                    .write_partly(offset, data, at_ns, rng);
                Err(state.fail(&handle.path, "write", "input/output error"))
            }
            Some(DiskFault::Phantom) => Ok(true),
            Some(DiskFault::Misplace { choice }) => {
                state.misplace(&handle.path, choice, data, at_ns);
                Ok(true)
            }
            Some(DiskFault::Misdirect { sector }) if length > bytes => {
                let places = (length - bytes) / SECTOR_BYTES + 1;
                let elsewhere = sector % places * SECTOR_BYTES;
                Ok(state
                    .files
                    .write(handle.file, elsewhere, data.clone(), at_ns))
            }
            _ => Ok(state.files.write(handle.file, offset, data.clone(), at_ns)),
        };
        if handle.route == Route::Direct {
            state.files.file(handle.file).invalidate(offset, data.len());
        }
        if fault.is_none() && result == Ok(true) {
            state.written.note(&handle.path, offset, bytes, now_ns);
        }
        let result = result.and_then(|fits| state.full_unless(fits, &handle.path));
        Taken {
            done_ns,
            work_ns,
            result,
            fault,
        }
    }

    /// Writes, and syncs this write alone. Answers the change that [`Self::end_durably`] makes durable, if
    /// it made one and the device does not lie.
    pub(super) fn write_durably(
        &self,
        world: &World,
        handle: &Handle,
        offset: u64,
        data: &Bytes,
    ) -> Taken<Option<u64>> {
        let last = || self.lock().files.file(handle.file).last_change();
        let before = last();
        let written = self.write(world, handle, offset, data, false);
        let change = last().filter(|_| last() != before);
        let mut state = self.lock();
        let path = (handle.path.as_str(), handle.path_hash);
        let (rng, fault) = self.draw(world, &mut state, path, DiskCall::Sync);
        let (done_ns, work_ns) = self.serve(&mut state, written.done_ns, self.spec.sync_ns, rng);
        let (failed, lied) = state.sync_outcome(fault);
        let result = written.result.and_then(|()| match failed {
            true => Err(state.fail(&handle.path, "write", "input/output error")),
            false => Ok(change.filter(|_| !lied)),
        });
        if let (Err(_), Some(change)) = (&result, change) {
            state.files.file(handle.file).change_failed(change);
        }
        let lie = lied.then_some(DiskFault::Phantom);
        Taken {
            done_ns,
            work_ns: written.work_ns + work_ns,
            result,
            fault: written.fault.or(lie).or(fault),
        }
    }

    /// A durable write comes back.
    pub(super) fn end_durably(&self, handle: &Handle, taken: &Taken<Option<u64>>) {
        if let Ok(Some(change)) = taken.result {
            let mut state = self.lock();
            state.files.file(handle.file).sync_change(change);
        }
    }

    /// Sets a length.
    pub(super) fn resize(
        &self,
        world: &World,
        handle: &Handle,
        length: u64,
        immediate: bool,
    ) -> Taken<()> {
        let mut state = self.lock();
        let path = (handle.path.as_str(), handle.path_hash);
        let (rng, fault) = self.draw(world, &mut state, path, DiskCall::Resize);
        let now_ns = world.now_ns();
        let (done_ns, work_ns) = self.serve(&mut state, now_ns, self.spec.write_ns, rng);
        let at_ns = if immediate { now_ns } else { done_ns };
        let result = if state.has_lost(handle) || fault == Some(DiskFault::Error) {
            Err(state.fail(&handle.path, "resize", "input/output error"))
        } else {
            let fits = state.files.resize(handle.file, length, at_ns);
            state.full_unless(fits, &handle.path)
        };
        Taken {
            done_ns,
            work_ns,
            result,
            fault,
        }
    }

    /// Begins a sync; [`Self::end_sync`] ends it.
    pub(super) fn begin_sync(&self, world: &World, handle: &Handle) -> Taken<()> {
        let mut state = self.lock();
        let path = (handle.path.as_str(), handle.path_hash);
        let (rng, fault) = self.draw(world, &mut state, path, DiskCall::Sync);
        let now_ns = world.now_ns();
        let dirty = state.files.file(handle.file).dirty_bytes(now_ns);
        let base_ns = self.spec.sync_ns + self.pages_ns(dirty);
        let (done_ns, work_ns) = self.serve(&mut state, now_ns, base_ns, rng);
        let (failed, lied) = state.sync_outcome(fault);
        let failed = failed || state.has_lost(handle);
        let error = failed.then(|| state.fail(&handle.path, "sync", "input/output error"));
        let fault = if lied {
            Some(DiskFault::Phantom)
        } else {
            fault
        };
        Taken {
            done_ns,
            work_ns,
            result: error.map_or(Ok(()), Err),
            fault,
        }
    }

    /// A sync begun at `began_ns` comes back.
    pub(super) fn end_sync(&self, handle: &Handle, began_ns: u64, taken: &Taken<()>) {
        let mut state = self.lock();
        let file = state.files.file(handle.file);
        match (&taken.result, taken.fault) {
            (Err(_), _) => file.sync_failed(began_ns),
            (Ok(()), Some(DiskFault::Phantom)) => {}
            (Ok(()), _) => file.sync(began_ns),
        }
    }

    /// Takes a call that concerns names. `act` is given the time at which it completes.
    pub(super) fn names<T>(
        &self,
        world: &World,
        path: &str,
        operation: &'static str,
        act: impl FnOnce(&mut FileSystem, u64) -> Result<T, DiskError>,
    ) -> Taken<T> {
        let mut state = self.lock();
        let key = (path, xxh3_64(path.as_bytes()));
        let (rng, fault) = self.draw(world, &mut state, key, DiskCall::Name);
        let now_ns = world.now_ns();
        let (done_ns, work_ns) = self.serve(&mut state, now_ns, self.spec.write_ns, rng);
        let is_lost = state.faults.lost || state.bays.is_empty_at(path);
        let result = if is_lost || fault == Some(DiskFault::Error) {
            Err(state.fail(path, operation, "input/output error"))
        } else {
            // Names change at once; only a directory sync begun later covers them.
            act(&mut state.files, now_ns)
        };
        Taken {
            done_ns,
            work_ns,
            result,
            fault,
        }
    }

    /// Begins a directory sync; [`Self::end_sync_names`] ends it.
    pub(super) fn begin_sync_names(&self, world: &World, directory: &str) -> Taken<()> {
        let mut taken = self.names(world, directory, "sync directory", |_, _| Ok(()));
        let mut state = self.lock();
        let (failed, lied) = state.sync_outcome(None);
        if failed && taken.result.is_ok() {
            taken.result = Err(state.fail(directory, "sync directory", "input/output error"));
        }
        if lied {
            taken.fault = Some(DiskFault::Phantom);
        }
        taken.done_ns += self.spec.sync_ns;
        taken.work_ns += self.spec.sync_ns;
        taken
    }

    /// A directory sync begun at `began_ns` comes back.
    pub(super) fn end_sync_names(&self, directory: &str, began_ns: u64, taken: &Taken<()>) {
        if taken.result.is_ok() && taken.fault != Some(DiskFault::Phantom) {
            self.lock().files.sync_names(directory, began_ns);
        }
    }

    /// Opens a file at once.
    pub(super) fn open(&self, world: &World, path: &str, mode: OpenMode) -> Taken<Handle> {
        let is_misled = self.lock().bays.misleads(path);
        self.names(world, path, "open", |files, now_ns| {
            let mode = if is_misled { OpenMode::Existing } else { mode };
            let file = files.open(path, mode, now_ns)?;
            Ok(Handle {
                file,
                path: path.to_owned(),
                path_hash: xxh3_64(path.as_bytes()),
                route: Route::Cached,
            })
        })
    }

    pub(super) fn close(&self, file: FileId) {
        self.lock().files.close(file);
    }

    pub(super) fn length(&self, handle: &Handle) -> Result<u64, DiskError> {
        let mut state = self.lock();
        if state.has_lost(handle) {
            return Err(state.fail(&handle.path, "length", "no such device"));
        }
        Ok(state.files.file(handle.file).length())
    }

    /// A process begins to use the disk.
    pub(super) fn process_began(&self) {
        let mut state = self.lock();
        (state.failed, state.hung_ns) = (false, 0);
    }

    /// For how long it answered nothing, at most, in the present or last incarnation of the process.
    pub(super) fn hung_ns(&self, now_ns: u64) -> u64 {
        let state = self.lock();
        let hangs_ns = state.stuck_since_ns.map(|since_ns| now_ns - since_ns);
        state.hung_ns.max(hangs_ns.unwrap_or_default())
    }

    /// Whether a call failed in the present or last incarnation of the process.
    pub(super) fn failed(&self) -> bool {
        self.lock().failed
    }

    /// Calls that found no space, since the disk was last given other faults.
    pub(super) fn refused(&self) -> u64 {
        self.lock().refused
    }

    /// The process that used the disk is gone.
    pub(super) fn process_ended(&self) {
        let mut state = self.lock();
        state.files.close_all();
        state.bays.process_ended();
        state.stuck.clear();
    }

    /// The power fails.
    pub(super) fn power_loss(&self) -> Survival {
        let mut state = self.lock();
        let rng = self.rng.of(u64::MAX).of(state.power_losses);
        state.power_losses += 1;
        state.written.forget();
        let survival = state.faults.survival.unwrap_or(match rng.below(0, 8) {
            0 => Survival::Nothing,
            1 => Survival::Everything,
            2 => Survival::Prefix,
            3 => Survival::Suffix,
            4 | 5 => Survival::Changes,
            _ => Survival::Sectors,
        });
        state.files.power_loss(survival, rng.of(1));
        state.channels.fill(0);
        survival
    }

    /// Changes what the disk does wrong.
    pub(super) fn change_faults(&self, now_ns: u64, change: impl Fn(&mut StandingFaults)) {
        let hung_ns = self.hung_ns(now_ns);
        let wakers = {
            let mut state = self.lock();
            change(&mut state.wrong);
            let faults = state.wrong.together();
            state.faults = faults;
            state.refused = 0;
            let capacity = faults.capacity_bytes.unwrap_or(self.spec.capacity_bytes);
            state.files.set_capacity(capacity, faults.thin);
            if faults.stuck {
                state.stuck_since_ns.get_or_insert(now_ns);
                Vec::new()
            } else {
                (state.stuck_since_ns, state.hung_ns) = (None, hung_ns);
                std::mem::take(&mut state.stuck)
            }
        };
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Whether a fault has taken all of its space.
    pub(super) fn is_full(&self) -> bool {
        let state = self.lock();
        state.faults.capacity_bytes.is_some() && state.files.free_bytes() == 0
    }

    pub(super) fn faults(&self) -> DiskFaults {
        self.lock().faults
    }

    /// Waits while the device is stuck.
    pub(super) async fn unstuck(&self) {
        let mut held_since_ns = None;
        std::future::poll_fn(|context| {
            let mut state = self.lock();
            if state.faults.stuck {
                // Two hangs that both hold this call are one to whoever waits for it, whatever else got
                // through between them.
                if let Some(since_ns) = &mut state.stuck_since_ns {
                    *since_ns = (*since_ns).min(*held_since_ns.get_or_insert(*since_ns));
                }
                state.stuck.push(context.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
    }

    /// Forgets everything: a new, empty disk.
    pub(super) fn wipe(&self) {
        let mut state = self.lock();
        let capacity = state
            .faults
            .capacity_bytes
            .unwrap_or(self.spec.capacity_bytes);
        let thin = state.faults.thin;
        state.files = FileSystem::new(capacity);
        state.written.forget();
        state.files.set_capacity(capacity, thin);
        state
            .wrong
            .each_mut()
            .for_each(|faults| faults.lost = false);
        state.faults.lost = false;
    }

    /// Exchanges what two disks hold; what each does wrong stays with its machine.
    pub(super) fn swap(&self, other: &Self) {
        let mut taken = self.lock();
        let mut given = other.lock();
        std::mem::swap(&mut taken.files, &mut given.files);
        for state in [&mut *taken, &mut *given] {
            let (capacity, thin) = (state.faults.capacity_bytes, state.faults.thin);
            state
                .files
                .set_capacity(capacity.unwrap_or(self.spec.capacity_bytes), thin);
        }
    }

    /// The contents as a power loss that spares everything would leave them.
    pub(super) fn image(&self) -> FileSystem {
        let mut files = self.lock().files.clone();
        files.power_loss(Survival::Everything, self.rng);
        files
    }

    pub(super) fn restore(&self, image: &FileSystem) {
        self.lock().files = image.clone();
    }

    /// Durably, and so is everything else then.
    pub(super) fn restore_files(&self, image: &FileSystem, area: DiskArea) {
        let files = &mut self.lock().files;
        files.power_loss(Survival::Everything, self.rng);
        files.take_over(image, |path| area.holds(path));
    }
}

impl DeviceState {
    /// A write lands in a file that it was not meant for, within its length: nowhere, if no other has
    /// room for it.
    fn misplace(&mut self, meant: &str, choice: u64, data: &Bytes, at_ns: u64) {
        let bytes = u64::try_from(data.len()).expect("a length fits 64 bits");
        let mut homes = Vec::new();
        for path in self.files.paths() {
            let length = self.files.named(&path).map_or(0, |file| file.length());
            if path != meant && length >= bytes {
                homes.push((path, (length - bytes) / SECTOR_BYTES + 1));
            }
        }
        let count = u64::try_from(homes.len())
            .expect("a length fits 64 bits")
            .max(1);
        let home = usize::try_from(choice % count).expect("below a length");
        if let Some((path, places)) = homes.get(home)
            && let Some(file) = self.files.named(path)
        {
            let sector = choice / count % places;
            file.write(sector * SECTOR_BYTES, data.clone(), at_ns);
        }
    }

    fn fail(&mut self, path: &str, operation: &'static str, reason: &str) -> DiskError {
        self.failed = true;
        DiskError::Device {
            path: path.to_owned(),
            operation,
            reason: reason.to_owned(),
        }
    }

    fn has_lost(&self, handle: &Handle) -> bool {
        self.faults.lost || self.bays.has_pulled(handle.file)
    }

    fn full_unless(&mut self, fits: bool, path: &str) -> Result<(), DiskError> {
        if fits {
            return Ok(());
        }
        self.refused += 1;
        Err(DiskError::NoSpace {
            path: path.to_owned(),
        })
    }

    /// Whether the next sync fails, and whether it lies.
    fn sync_outcome(&mut self, fault: Option<DiskFault>) -> (bool, bool) {
        let (mut fails, mut lies) = (false, false);
        for faults in self.wrong.each_mut() {
            fails |= matches!(faults.sync, SyncMode::Fail | SyncMode::FailThenLie);
            lies |= faults.sync == SyncMode::Lie;
            if faults.sync == SyncMode::FailThenLie {
                faults.sync = SyncMode::Lie;
            }
        }
        self.faults.sync = self.wrong.together().sync;
        let failed = self.faults.lost || fault == Some(DiskFault::Error) || fails;
        let lied = fault == Some(DiskFault::Phantom) || lies;
        (failed, lied && !failed)
    }
}
