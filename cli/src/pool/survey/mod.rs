//! Keeps a node informed of its machine's drives, their pools and their health.
//!
//! Invariants: this process opens no device; a pool's directory is looked up once, just after the
//! pool has opened, so a drive that hangs later does not stop the survey.

mod devices;
mod memory;
mod mounts;
mod smart;
mod smartctl;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hedgerow_env::{Instant, WallTime};
use hedgerow_node::{Node, PartLocation};
use hedgerow_protocol::{DRIVES_MAX, DriveReport, DriveUsage, SmartReport};

use self::devices::Devices;
use self::memory::Memory;
use self::mounts::{Mount, Mounts};
use self::smartctl::Smartctl;

/// Names a directory that stands in for `/` before `dev`, `proc`, `run` and `sys`.
const ROOT_VARIABLE: &str = "HEDGEROW_SYSTEM_ROOT";
/// A drive that is plugged in shows within this time. A survey reads a dozen small files for each.
const PERIOD: Duration = Duration::from_secs(10);
/// The period while smartctl runs, and how soon a change of the pools shows.
const TICK: Duration = Duration::from_secs(1);
/// Longer than any model, serial number or message of smartctl that is not garbage.
const TEXT_CHARS_MAX: usize = 160;

/// Surveys the drives for as long as `node` lives.
pub(crate) fn start(node: &Node, data_directory: &Path) {
    let (env, reporter) = (node.env().clone(), node.drive_reporter());
    let root = std::env::var_os(ROOT_VARIABLE).filter(|root| !root.is_empty());
    let root = PathBuf::from(root.unwrap_or_else(|| "/".into()));
    let mut surveyor = Surveyor::new(&root, data_directory, smartctl::PROGRAMS);
    node.env().spawn("drive-survey", async move {
        loop {
            let (locations, now, wall) = (reporter.locations(), env.now(), env.wall());
            let surveyed = locations.clone();
            let job = move || (surveyor.survey(&surveyed, now, wall), surveyor);
            let drives;
            (drives, surveyor) = env.blocking("drive-survey", job).await;
            reporter.publish(drives);
            env.sleep(TICK).await;
            while !surveyor.smartctl.is_busy()
                && env.now().since(now) < PERIOD
                && reporter.locations() == locations
            {
                env.sleep(TICK).await;
            }
        }
    });
}

struct Surveyor {
    root: PathBuf,
    data_directory: PathBuf,
    /// The file system of each part of an open pool.
    resolved: Vec<(PartLocation, Mount)>,
    smartctl: Smartctl,
    memory: Memory,
}

impl Surveyor {
    fn new(root: &Path, data_directory: &Path, programs: &[&str]) -> Self {
        Self {
            root: root.into(),
            data_directory: data_directory
                .canonicalize()
                .unwrap_or_else(|_| data_directory.into()),
            resolved: Vec::new(),
            smartctl: Smartctl::new(root, programs),
            memory: Memory::load(data_directory),
        }
    }

    fn survey(
        &mut self,
        locations: &[PartLocation],
        now: Instant,
        wall: WallTime,
    ) -> Vec<DriveReport> {
        let mounts = Mounts::parse(&read(&self.root.join("proc/self/mountinfo")));
        let devices = Devices::read(&self.root, &mounts);
        self.resolved.retain(|(known, _)| locations.contains(known));
        let (mut parts, mut unlocated) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for location in locations {
            let mount = self.mount_of(location, &mounts);
            let names = mount.map(|it| devices.drives_of(&it)).unwrap_or_default();
            if names.is_empty() {
                unlocated.push(location.part.clone());
            }
            for name in names {
                parts.entry(name).or_default().push(location.part.clone());
            }
        }
        let others = devices.hardware().filter(|name| !parts.contains_key(name));
        let names = Vec::from_iter(parts.keys().copied().chain(others).take(DRIVES_MAX));
        self.smartctl.retain(&names);
        let mut found = Vec::new();
        for name in names {
            let mut drive = devices.describe(name);
            if let Some(parts) = parts.remove(name) {
                (drive.usage, drive.parts, drive.contents) = (DriveUsage::Pool, parts, None);
            }
            if devices.is_hardware(name) {
                let reading = self
                    .smartctl
                    .reading(name, drive.serial.as_deref(), now, wall);
                // The kernel cuts the model of an ATA drive off at 16 characters.
                drive.model = reading.model.or(drive.model);
                drive.serial = drive.serial.or(reading.serial);
                drive.smart = reading.smart;
            } else {
                drive.smart = SmartReport::unknown("a virtual device has no SMART");
            }
            found.push(drive);
        }
        self.memory.complete(found, &unlocated)
    }

    fn mount_of(&mut self, location: &PartLocation, mounts: &Mounts) -> Option<Mount> {
        let path = self.data_directory.join(&location.directory);
        if location.opening.is_none() {
            // By now the directory may be on the system's drive, or on the replacement.
            return mounts
                .at(&path)
                .filter(|_| !self.memory.knows(&location.part))
                .cloned();
        }
        if let Some((_, mount)) = self.resolved.iter().find(|(known, _)| known == location) {
            return Some(mount.clone());
        }
        let mount = mounts.holding(&path.canonicalize().ok()?)?;
        self.resolved.push((location.clone(), mount.clone()));
        Some(mount.clone())
    }
}

/// Empty if the file cannot be read: devices come and go at any time.
#[expect(
    clippy::disallowed_methods,
    reason = "the machine's files are outside Env"
)]
fn read_bytes(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap_or_default()
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&read_bytes(path)).trim().into()
}

/// Text from a drive as one short line of printable ASCII, to which ATA, SCSI and NVMe limit it.
fn clean(text: &str) -> Option<String> {
    let words = text.split(|c: char| c.is_whitespace() || c == '\0');
    let line = Vec::from_iter(words.filter(|word| !word.is_empty())).join(" ");
    let shown = |c: char| if matches!(c, ' '..='~') { c } else { '?' };
    (!line.is_empty()).then(|| line.chars().take(TEXT_CHARS_MAX).map(shown).collect())
}
