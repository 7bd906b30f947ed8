//! The machine's block devices and how they are stacked, from sysfs and udev's database.
//!
//! Invariant: it reads only what the kernel and udev have cached, so it needs no privilege and
//! sends no command to a drive. That rules out virtio's attribute `serial`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use hedgerow_protocol::{DriveReport, DriveUsage};

use super::mounts::{Mount, Mounts};
use super::{clean, read, read_bytes};
use crate::render::count;

/// The unit of the attribute `size`, whatever the drive's sectors are.
const SECTOR_BYTES: u64 = 512;
/// Precedes the serial number in VPD page 0x80.
const VPD_HEADER_BYTES: usize = 4;

/// A drive, a partition, or a device on top of others.
struct Device {
    directory: PathBuf,
    /// `MAJOR:MINOR`.
    number: String,
    /// The name below `/dev/mapper`, or empty.
    mapper_name: String,
    size_bytes: u64,
    /// The devices directly below it: a partition's drive, or the members of an array or a volume.
    lower: Vec<String>,
    /// Its record in udev's database; empty without udev.
    udev: String,
}

impl Device {
    fn read(root: &Path, directory: PathBuf, lower: Vec<String>) -> Self {
        let number = read(&directory.join("dev"));
        let sectors: u64 = read(&directory.join("size")).parse().unwrap_or(0);
        Self {
            udev: read(&root.join(format!("run/udev/data/b{number}"))),
            mapper_name: read(&directory.join("dm/name")),
            size_bytes: sectors.saturating_mul(SECTOR_BYTES),
            directory,
            number,
            lower,
        }
    }

    fn attribute(&self, name: &str) -> Option<String> {
        clean(&read(&self.directory.join(name)))
    }

    fn property(&self, name: &str) -> Option<String> {
        let prefix = format!("E:{name}=");
        clean(
            self.udev
                .lines()
                .find_map(|line| line.strip_prefix(&prefix))?,
        )
    }

    fn serial(&self) -> Option<String> {
        let of_scsi = || {
            let page = read_bytes(&self.directory.join("device/vpd_pg80"));
            clean(&String::from_utf8_lossy(page.get(VPD_HEADER_BYTES..)?))
        };
        let of_udev = || {
            self.property("ID_SERIAL_SHORT")
                .or_else(|| self.property("ID_SERIAL"))
        };
        self.attribute("device/serial")
            .or_else(of_scsi)
            .or_else(of_udev)
    }
}

pub(super) struct Devices {
    /// By the kernel's name.
    all: BTreeMap<String, Device>,
    /// The devices of each mounted btrfs.
    btrfs: Vec<Vec<String>>,
    /// One use of each drive that is in use.
    uses: BTreeMap<String, String>,
}

impl Devices {
    pub(super) fn read(root: &Path, mounts: &Mounts) -> Self {
        let (block, btrfs) = (root.join("sys/block"), root.join("sys/fs/btrfs"));
        let mut all = BTreeMap::new();
        for name in entries(&block) {
            let directory = block.join(&name);
            let device = Device::read(root, directory.clone(), entries(&directory.join("slaves")));
            // Each path to an NVMe namespace is a hidden device.
            if device.size_bytes == 0 || read(&directory.join("hidden")) == "1" {
                continue;
            }
            for entry in entries(&directory)
                .into_iter()
                .filter(|it| it.starts_with(&name))
            {
                let partition = Device::read(root, directory.join(&entry), vec![name.clone()]);
                all.insert(entry, partition);
            }
            all.insert(name, device);
        }
        let members = |id: &String| entries(&btrfs.join(id).join("devices"));
        let btrfs = entries(&btrfs).iter().map(members).collect();
        let mut devices = Self {
            all,
            btrfs,
            uses: BTreeMap::new(),
        };
        devices.uses = devices.find_uses(root, mounts);
        devices
    }

    fn find_uses(&self, root: &Path, mounts: &Mounts) -> BTreeMap<String, String> {
        let mut uses = BTreeMap::new();
        let mut note = |drives: BTreeSet<&str>, text: &str| {
            for drive in drives {
                uses.entry(drive.to_owned())
                    .or_insert_with(|| text.to_owned());
            }
        };
        for mount in &mounts.0 {
            note(
                self.drives_of(mount),
                &format!("mounted at {}", mount.point.display()),
            );
        }
        // A sandbox or a container hides mounts, but sysfs lists their devices.
        let mut mounted = self.btrfs.concat();
        mounted.extend(entries(&root.join("sys/fs/ext4")));
        mounted.extend(entries(&root.join("sys/fs/xfs")));
        note(self.drives_below(mounted), "mounted");
        let swaps = read(&root.join("proc/swaps"));
        let swaps = swaps
            .split_whitespace()
            .filter_map(|word| word.rsplit_once('/'));
        note(
            self.drives_below(swaps.map(|(_, name)| name.into()).collect()),
            "swap",
        );
        for (name, device) in &self.all {
            let members = entries(&device.directory.join("slaves"));
            note(self.drives_below(members), &format!("part of {name}"));
        }
        uses
    }

    /// Whether `name` is a drive, and not a loop device, a volume or an optical drive.
    pub(super) fn is_hardware(&self, name: &str) -> bool {
        let has_media = ["sr", "fd"].iter().any(|kind| name.starts_with(kind));
        !has_media && self.all[name].directory.join("device").exists()
    }

    pub(super) fn hardware(&self) -> impl Iterator<Item = &str> {
        self.all
            .keys()
            .map(String::as_str)
            .filter(|name| self.is_hardware(name))
    }

    /// The drives that store the file system of `mount`.
    pub(super) fn drives_of(&self, mount: &Mount) -> BTreeSet<&str> {
        let source = mount.source.as_str();
        let is_source = |(name, device): &(&String, &Device)| match mount.file_system.as_str() {
            "zfs" => {
                device.property("ID_FS_TYPE").as_deref() == Some("zfs_member")
                    && device.property("ID_FS_LABEL").as_deref() == source.split('/').next()
            }
            _ if mount.number.starts_with("0:") => {
                source.strip_prefix("/dev/") == Some(name.as_str())
                    || source.strip_prefix("/dev/mapper/") == Some(device.mapper_name.as_str())
            }
            _ => device.number == mount.number,
        };
        let names = Vec::from_iter(
            self.all
                .iter()
                .filter(is_source)
                .map(|(name, _)| name.clone()),
        );
        let btrfs = self
            .btrfs
            .iter()
            .find(|members| names.iter().any(|it| members.contains(it)));
        self.drives_below(btrfs.cloned().unwrap_or(names))
    }

    /// The lowest devices of the stacks that begin at `names`.
    fn drives_below(&self, mut names: Vec<String>) -> BTreeSet<&str> {
        let mut seen = BTreeSet::new();
        while let Some(name) = names.pop() {
            if let Some((name, device)) = self.all.get_key_value(&name)
                && seen.insert(name.as_str())
            {
                names.extend(device.lower.iter().cloned());
            }
        }
        // A volume or an array whose members have vanished is no drive.
        let is_stacked = |name: &str| name.starts_with("dm-") || name.starts_with("md");
        seen.retain(|name| self.all[*name].lower.is_empty() && !is_stacked(name));
        seen
    }

    /// The drive `name`, without its pools and its health.
    pub(super) fn describe(&self, name: &str) -> DriveReport {
        let (device, mut drive) = (&self.all[name], DriveReport::default());
        drive.device = format!("/dev/{name}");
        drive.model = device.attribute("device/model");
        drive.serial = device.serial();
        drive.size_bytes = device.size_bytes;
        drive.is_rotational = device.attribute("queue/rotational").as_deref() == Some("1");
        let (usage, contents) = self.usage(name);
        (drive.usage, drive.contents) = (usage, clean(&contents));
        drive
    }

    fn usage(&self, name: &str) -> (DriveUsage, String) {
        let device = &self.all[name];
        if let Some(text) = self.uses.get(name) {
            return (DriveUsage::Other, text.clone());
        }
        // A pool on one of the cluster's own disks would depend on itself.
        let makers = ["device/vendor", "device/model"].map(|it| device.attribute(it));
        if makers
            .iter()
            .flatten()
            .any(|it| it.eq_ignore_ascii_case("hedgerow"))
        {
            return (DriveUsage::Other, "a Hedgerow disk".into());
        }
        let partitions = Vec::from_iter(self.all.values().filter(|it| it.lower == [name]));
        let all = partitions.iter().copied().chain([device]);
        let mut contents = BTreeSet::from_iter(all.filter_map(|it| it.property("ID_FS_TYPE")));
        if !partitions.is_empty() {
            contents.insert(count(partitions.len() as u64, "partition"));
        } else if device.property("ID_PART_TABLE_TYPE").is_some() {
            contents.insert("a partition table".into());
        }
        match (contents.is_empty(), device.udev.is_empty()) {
            (false, _) => (DriveUsage::Unmounted, Vec::from_iter(contents).join(", ")),
            (true, true) => (DriveUsage::Unmounted, "contents unknown".into()),
            (true, false) => (DriveUsage::Unused, String::new()),
        }
    }
}

fn entries(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}
