//! The device itself, through one file that bypasses the page cache and syncs each write.

use std::path::Path;

use super::figures::{Figures, Role, Target};
use super::fio::Disk;
use super::meter::measure;
use super::options::AwaitFlush;
use super::process::Folder;
use super::rounds::{Plan, System};
use super::workload::{Protocol, Workload};

pub(super) struct RawFile {
    folder: Folder,
    disk: Disk,
}

impl RawFile {
    pub(super) fn create(parent: &Path, bytes: u64) -> anyhow::Result<RawFile> {
        let folder = Folder::create(parent.join("raw"))?;
        let file = ["--filename=file", "--direct=1", "--sync=dsync"];
        let disk = Disk::new(&[&["--ioengine=libaio"], &file[..]].concat());
        disk.pass(&folder, Workload::LARGE_WRITE, bytes)?;
        Ok(RawFile { folder, disk })
    }
}

impl System for RawFile {
    fn targets(&self, _: &Plan, workload: Workload) -> Vec<Target> {
        let target = Target {
            system: "raw".into(),
            role: Role::Raw,
            protocol: Protocol::File,
            profile: None,
        };
        Vec::from_iter(workload.is_plain().then_some(target))
    }

    fn daemons(&mut self) -> anyhow::Result<Vec<u32>> {
        Ok(Vec::new())
    }

    fn run(&mut self, plan: &Plan, _: &Target, workload: Workload) -> anyhow::Result<Figures> {
        // It has no background work to wait for.
        let seconds = plan.seconds.div_ceil(3);
        let client = self.disk.client(workload, plan.size_bytes, seconds);
        measure(&self.folder, &[], client, seconds, AwaitFlush::None)
    }
}
