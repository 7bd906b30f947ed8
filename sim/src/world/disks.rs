//! The disks of a machine as the scenario sees them, and the crash that awaits one of their calls.
//!
//! A node has a first disk, and perhaps more, each mounted at a directory ([`NodeSpec::mounts`]): what
//! lies below that is on it, all else on the first. Each has its own chances, channels and faults.
//!
//! Invariants: what concerns a node and names none of its disks concerns all of them; a node with one
//! disk never draws otherwise than it would if there were no others in the world.
//! Does not: show mounts in the listing of the directory above them.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::World;
use super::cached_file::CachedFile;
use super::coverage::FaultKind;
use super::device::Device;
use super::disk_faults::{DiskArea, DiskFaults, StandingFaults};
use super::faults::FaultNumber;
use super::file_system::{FileSystem, is_below, plain};
use super::lifecycle::Crash;
use super::topology::{NodeIndex, NodeSpec};
use super::trace::EventKind;

/// One of a node's disks: the first is zero, the others follow as they are mounted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DiskIndex(pub u16);

impl fmt::Display for DiskIndex {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "disk {}", self.0)
    }
}

/// Disks of one node: all of them, or one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disks {
    /// The node.
    pub node: NodeIndex,
    /// The only one that is meant, if not all are.
    pub only: Option<DiskIndex>,
}

impl From<NodeIndex> for Disks {
    fn from(node: NodeIndex) -> Self {
        Self { node, only: None }
    }
}

impl NodeIndex {
    /// One disk of this node.
    #[must_use]
    pub fn disk(self, disk: DiskIndex) -> Disks {
        Disks {
            node: self,
            only: Some(disk),
        }
    }
}

/// What a node's disks held at some moment, to be restored there or on another node.
#[derive(Debug, Clone)]
pub struct DiskImage(Vec<FileSystem>);

/// A machine's disks, and the crash that awaits one of their calls.
pub(super) struct NodeDisks {
    /// The first, then those that are mounted, in the order of `mounts`.
    devices: Vec<Arc<Device>>,
    mounts: Vec<String>,
    calls: AtomicU64,
    crash_at: Mutex<Option<(u64, Crash)>>,
    crash_at_sync: Mutex<Option<AtSync>>,
}

/// A crash that awaits a sync, or another one behind it.
struct AtSync {
    area: DiskArea,
    syncs: u64,
    crash: Crash,
}

impl NodeDisks {
    pub(super) fn new(world: &World, node: NodeIndex, machine: &NodeSpec) -> Self {
        let mounts: Vec<String> = machine.mounts.iter().map(|path| plain(path)).collect();
        let others = mounts.iter().map(|at| format!("{}/{at}", machine.name));
        let names = std::iter::once(machine.name.clone()).chain(others);
        let device = |name: String| Arc::new(Device::new(world, node, &name, world.0.config.disk));
        Self {
            devices: names.map(device).collect(),
            mounts,
            calls: AtomicU64::new(0),
            crash_at: Mutex::new(None),
            crash_at_sync: Mutex::new(None),
        }
    }

    pub(super) fn first(&self) -> &Arc<Device> {
        &self.devices[0]
    }

    /// The disk on which a plain path lies.
    pub(super) fn holding(&self, path: &str) -> &Arc<Device> {
        let mounted = self.mounts.iter().position(|mount| is_below(path, mount));
        &self.devices[mounted.map_or(0, |position| position + 1)]
    }

    /// The disks that are meant.
    fn chosen(&self, only: Option<DiskIndex>) -> &[Arc<Device>] {
        match only.map(|disk| usize::from(disk.0)) {
            None => &self.devices,
            Some(disk) => self.devices.get(disk..=disk).unwrap_or_default(),
        }
    }

    /// What all of them do wrong together.
    fn faults(&self) -> DiskFaults {
        let all = self.devices.iter().map(|device| device.faults());
        all.reduce(DiskFaults::and).unwrap_or_default()
    }

    pub(super) fn power_loss(&self, world: &World) {
        for device in &self.devices {
            let survival = device.power_loss();
            let checksum = xxh3_64(device.name.as_bytes());
            world.record(EventKind::DiskFault, None, survival as u64, 0, checksum);
        }
    }

    pub(super) fn process_began(&self) {
        self.devices
            .iter()
            .for_each(|device| device.process_began());
    }

    pub(super) fn process_ended(&self) {
        self.disarm();
        self.devices
            .iter()
            .for_each(|device| device.process_ended());
    }

    fn disarm(&self) {
        *self.crash_at.lock().expect("no panic while held") = None;
        *self.crash_at_sync.lock().expect("no panic while held") = None;
    }

    /// The next call, which is yet to be counted, is a sync of this path: a crash may be due at it.
    pub(super) fn await_sync(&self, path: &str) {
        let mut awaited = self.crash_at_sync.lock().expect("no panic while held");
        let Some(at_sync) = awaited.as_mut() else {
            return;
        };
        if !at_sync.area.holds(path) {
            return;
        }
        at_sync.syncs = at_sync.syncs.saturating_sub(1);
        if at_sync.syncs == 0 {
            let next = self.calls.load(Ordering::Relaxed) + 1;
            *self.crash_at.lock().expect("no panic while held") = Some((next, at_sync.crash));
            *awaited = None;
        }
    }

    /// Counts a call; the crash that is due at it, if any.
    pub(super) fn count_call(&self) -> Option<Crash> {
        let call = self.calls.fetch_add(1, Ordering::Relaxed) + 1;
        let mut crash_at = self.crash_at.lock().expect("no panic while held");
        let (_, crash) = crash_at.take_if(|(at, _)| *at <= call)?;
        Some(crash)
    }

    /// Has one of the disks that are meant rot: the one on which `choice` falls, or the next that has
    /// anything to rot.
    fn rot(
        &self,
        only: Option<DiskIndex>,
        choice: u64,
        rot: impl Fn(&Device) -> Option<(String, u64)>,
    ) -> bool {
        let chosen = self.chosen(only);
        let count = u64::try_from(chosen.len()).expect("few disks").max(1);
        let first = usize::try_from(choice % count).expect("few disks");
        let mut in_turn = chosen.iter().cycle().skip(first).take(chosen.len());
        in_turn.any(|device| rot(device).is_some())
    }
}

impl World {
    /// Crashes a node at its `calls`-th disk call from now (the first is 1), whichever kind that
    /// is: the call's effect is as that of any call in flight at a crash.
    pub fn crash_after_calls(&self, node: NodeIndex, calls: u64, crash: Crash) {
        let disks = &self.node(node).disks;
        let at = disks.calls.load(Ordering::Relaxed) + calls.max(1);
        *disks.crash_at.lock().expect("no panic while held") = Some((at, crash));
    }

    /// Crashes a node at the `syncs`-th sync of a file in `area` from now (the first is 1): what it was to
    /// make durable is as it was.
    pub fn crash_at_sync(&self, node: NodeIndex, area: DiskArea, syncs: u64, crash: Crash) {
        let disks = &self.node(node).disks;
        let syncs = syncs.max(1);
        let at_sync = AtSync { area, syncs, crash };
        *disks.crash_at_sync.lock().expect("no panic while held") = Some(at_sync);
    }

    /// A crash that awaits a call of a node's disks never comes.
    pub fn disarm_crash(&self, node: NodeIndex) {
        self.node(node).disks.disarm();
    }

    /// Disk calls of a node so far, in all its incarnations.
    #[must_use]
    pub fn disk_calls(&self, node: NodeIndex) -> u64 {
        self.node(node).disks.calls.load(Ordering::Relaxed)
    }

    /// Sets what disks do wrong from now on, beside what stands there under a number; the default is
    /// nothing.
    pub fn set_disk_faults(&self, disks: impl Into<Disks>, faults: DiskFaults) {
        self.change_disk_faults(disks.into(), |all| all.set = faults);
    }

    /// Has disks do this wrong, too, until [`World::end_disk_faults`].
    pub fn begin_disk_faults(
        &self,
        disks: impl Into<Disks>,
        number: FaultNumber,
        faults: DiskFaults,
    ) {
        self.change_disk_faults(disks.into(), |all| {
            all.standing.insert(number, faults);
        });
    }

    /// Ends what disks do wrong under a number.
    pub fn end_disk_faults(&self, disks: impl Into<Disks>, number: FaultNumber) {
        self.change_disk_faults(disks.into(), |all| {
            all.standing.remove(&number);
        });
    }

    fn change_disk_faults(&self, disks: Disks, change: impl Fn(&mut StandingFaults)) {
        let all = &self.node(disks.node).disks;
        for device in all.chosen(disks.only) {
            device.change_faults(self.now_ns(), &change);
        }
        let is_full = all.devices.iter().any(|device| device.is_full());
        self.disk_faults_stand(disks.node, &all.faults(), is_full);
    }

    /// What a node's disks do wrong now, all together.
    #[must_use]
    pub fn disk_faults(&self, node: NodeIndex) -> DiskFaults {
        self.node(node).disks.faults()
    }

    /// Calls of a node's disks that found no space, since what they do wrong last changed.
    #[must_use]
    pub fn writes_refused(&self, node: NodeIndex) -> u64 {
        let disks = &self.node(node).disks.devices;
        disks.iter().map(|device| device.refused()).sum()
    }

    /// For how long these disks answered nothing, at most, in the node's present or last incarnation.
    #[must_use]
    pub fn disk_hung(&self, disks: impl Into<Disks>) -> Duration {
        let Disks { node, only } = disks.into();
        let node = self.node(node);
        let all = node.disks.chosen(only).iter();
        let hung_ns = all.map(|device| device.hung_ns(self.now_ns())).max();
        Duration::from_nanos(hung_ns.unwrap_or_default())
    }

    /// Whether a call of these disks failed in the node's present or last incarnation: only then may it say
    /// that a disk failed. A full disk refuses calls and does not fail.
    #[must_use]
    pub fn disk_failed(&self, disks: impl Into<Disks>) -> bool {
        let Disks { node, only } = disks.into();
        let all = &self.node(node).disks;
        all.chosen(only).iter().any(|device| device.failed())
    }

    /// Whether one of these disks is gone now.
    #[must_use]
    pub fn is_disk_lost(&self, disks: impl Into<Disks>) -> bool {
        let Disks { node, only } = disks.into();
        let all = &self.node(node).disks;
        all.chosen(only).iter().any(|device| device.faults().lost)
    }

    /// The size of all files below `directory`.
    pub(crate) fn bytes_below(&self, node: NodeIndex, directory: &str) -> u64 {
        let machine = self.node(node);
        let files = &mut machine.disks.holding(directory).lock().files;
        let mut paths = files.paths();
        paths.retain(|path| super::file_system::is_below(path, directory));
        let lengths = paths
            .iter()
            .filter_map(|path| Some(files.named(path)?.length()));
        lengths.sum()
    }

    /// Calls `visit` with each file of a node in `area`, and its path.
    fn each_file(
        &self,
        node: NodeIndex,
        area: DiskArea,
        mut visit: impl FnMut(&str, &mut CachedFile),
    ) {
        for device in &self.node(node).disks.devices {
            let files = &mut device.lock().files;
            for path in files.paths().iter().filter(|path| area.holds(path)) {
                visit(path, files.named(path).expect("it was listed"));
            }
        }
    }

    /// The path and length of each file of a node in `area`.
    pub(crate) fn files_in(&self, node: NodeIndex, area: DiskArea) -> Vec<(String, u64)> {
        let mut found = Vec::new();
        self.each_file(node, area, |path, file| {
            found.push((path.to_owned(), file.length()))
        });
        found
    }

    /// How much of a node's files in `area` is in its page cache.
    #[must_use]
    pub fn cached_bytes(&self, node: NodeIndex, area: DiskArea) -> u64 {
        let mut bytes = 0;
        self.each_file(node, area, |_, file| bytes += file.cached_bytes());
        bytes
    }

    /// The same of each file, by its path.
    pub(crate) fn cached_files(&self, node: NodeIndex, area: DiskArea) -> Vec<(String, u64)> {
        let mut found = Vec::new();
        self.each_file(node, area, |path, file| {
            found.push((path.to_owned(), file.cached_bytes()));
        });
        found
    }

    /// Memory pressure: drops about this share of the clean pages from a node's page cache.
    pub fn drop_caches(&self, node: NodeIndex, share_ppm: u32) {
        let rng = self
            .rng("memory pressure")
            .of(u64::from(node.0))
            .of(self.now_ns());
        self.each_file(node, DiskArea::Everything, |path, file| {
            let rng = rng.of(xxh3_64(path.as_bytes()));
            file.evict(0..u64::MAX, |page| rng.chance(page, share_ppm));
        });
    }

    /// What the drive has of a file, without any effect on the run. Fewer bytes where the file ends,
    /// and none if it does not exist.
    pub(crate) fn drive_bytes(
        &self,
        node: NodeIndex,
        path: &str,
        offset: u64,
        length: usize,
    ) -> Vec<u8> {
        let (machine, path) = (self.node(node), plain(path));
        let files = &mut machine.disks.holding(&path).lock().files;
        let file = files.named(&path);
        file.map_or_else(Vec::new, |file| file.read(offset, length, false))
    }

    /// Flips a bit on the drive, and leaves the page cache as it is. False when nothing was ever
    /// written there, or the page has an unsynced write.
    pub fn rot_beneath_cache(&self, node: NodeIndex, path: &str, offset: u64, bit: u32) -> bool {
        let (machine, path) = (self.node(node), plain(path));
        let rotten = (machine.disks.holding(&path).lock().files.named(&path))
            .is_some_and(|file| file.rot_beneath_cache(offset, bit));
        if rotten {
            self.struck(FaultKind::Rot, node);
        }
        rotten
    }

    /// Flips a bit of a file on the medium, and in the page cache too; false when nothing was ever written there.
    pub fn rot(&self, node: NodeIndex, path: &str, offset: u64, bit: u32) -> bool {
        let path = plain(path);
        self.node(node).disks.holding(&path).rot(&path, offset, bit)
    }

    /// The same for any bit of that byte, as a fault.
    pub(super) fn rot_at(&self, node: NodeIndex, path: &str, offset: u64) -> bool {
        let bit = u32::try_from(offset % 8).expect("below eight");
        let rotten = self.rot(node, path, offset, bit);
        if rotten {
            self.struck(FaultKind::Rot, node);
        }
        rotten
    }

    /// Flips a bit somewhere in what disks hold in an area; false when they hold nothing there.
    pub fn rot_somewhere(&self, disks: impl Into<Disks>, area: DiskArea, choice: u64) -> bool {
        let Disks { node, only } = disks.into();
        let all = &self.node(node).disks;
        let rotten = all.rot(only, choice, |device| device.rot_somewhere(area, choice));
        if rotten {
            self.struck(FaultKind::Rot, node);
        }
        rotten
    }

    /// Has a page somewhere in what disks hold in an area fail every read, until it is written again: a latent
    /// sector error. False when they hold nothing there.
    pub fn lose_page_somewhere(
        &self,
        disks: impl Into<Disks>,
        area: DiskArea,
        choice: u64,
    ) -> bool {
        let Disks { node, only } = disks.into();
        let lose = |device: &Device| device.lose_page_somewhere(area, choice);
        let lost = self.node(node).disks.rot(only, choice, lose);
        if lost {
            self.struck(FaultKind::Rot, node);
        }
        lost
    }

    /// The same of the page that a journal on these disks wrote to last; false when none has since the power came on, or
    /// that is the only one.
    pub fn lose_last_page(&self, disks: impl Into<Disks>) -> bool {
        let Disks { node, only } = disks.into();
        let lost = self.node(node).disks.rot(only, 0, Device::lose_last_page);
        if lost {
            self.struck(FaultKind::Rot, node);
        }
        lost
    }

    /// Flips a bit of something that a journal on these disks wrote not long ago, and has since written
    /// more behind; false when there is no such thing, or the node is down.
    pub fn rot_settled(&self, disks: impl Into<Disks>, choice: u64) -> bool {
        let Disks { node, only } = disks.into();
        let machine = self.node(node);
        let rot = |device: &Device| device.rot_settled(choice, self.now_ns());
        let rotten = machine.incarnation().is_some() && machine.disks.rot(only, choice, rot);
        if rotten {
            self.struck(FaultKind::Rot, node);
        }
        rotten
    }

    /// Replaces disks of a node that is down by empty ones; false when the node is up.
    pub fn wipe_disk(&self, disks: impl Into<Disks>) -> bool {
        let Disks { node, only } = disks.into();
        let node = self.node(node);
        let down = node.incarnation().is_none();
        if down {
            let wiped = node.disks.chosen(only).iter();
            wiped.for_each(|device| device.wipe());
        }
        down
    }

    /// Gives two nodes that are down each other's disks, as they are, or that one of them; false when one of them is
    /// up, or has others mounted.
    pub fn swap_disks(&self, one: NodeIndex, other: NodeIndex, only: Option<DiskIndex>) -> bool {
        let nodes = [self.node(one), self.node(other)];
        let down = one != other && nodes.iter().all(|node| node.incarnation().is_none());
        let [one, other] = nodes.each_ref().map(|node| &node.disks);
        let alike = down && one.mounts == other.mounts;
        if alike {
            let pairs = one.chosen(only).iter().zip(other.chosen(only));
            pairs.for_each(|(one, other)| one.swap(other));
        }
        alike
    }

    /// The contents of a node's disks, as if everything had been synced.
    #[must_use]
    pub fn disk_image(&self, node: NodeIndex) -> DiskImage {
        let disks = &self.node(node).disks.devices;
        DiskImage(disks.iter().map(|device| device.image()).collect())
    }

    /// Gives a node that is down the contents of an image, its own or another node's; false when
    /// the node is up.
    pub fn restore_disk(&self, node: NodeIndex, image: &DiskImage) -> bool {
        let node = self.node(node);
        let down = node.incarnation().is_none();
        if down {
            let disks = node.disks.devices.iter().zip(&image.0);
            disks.for_each(|(device, files)| device.restore(files));
        }
        down
    }

    /// Gives a node that is down the files of one area as an image of its disks has them; false when the node is
    /// up.
    pub fn restore_files(&self, node: NodeIndex, image: &DiskImage, area: DiskArea) -> bool {
        let node = self.node(node);
        let down = node.incarnation().is_none();
        if down {
            let disks = node.disks.devices.iter().zip(&image.0);
            disks.for_each(|(device, files)| device.restore_files(files, area));
        }
        down
    }
}
