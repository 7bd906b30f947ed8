//! The disks that an earlier release creates and fills before its cluster is upgraded.

use std::path::{Path, PathBuf};

use super::cli::Cli;
use super::identity;
use crate::e2e::image::noise;
use crate::e2e::load::REGION_BYTES;
use crate::e2e::qemu;

/// Each node's disk, with its options.
pub(super) const DISKS: [(&str, &[&str]); 3] = [
    ("plain", &[]),
    ("compressed", &["--compression"]),
    ("racks", &["--placement", "rack-aware"]),
];
pub(super) const DISK_BYTES: usize = 2 * REGION_BYTES;

/// A disk with zeros in the region of a load, and data behind it.
pub(super) struct FilledDisk {
    pub(super) url: String,
    pub(super) identity: Vec<String>,
    /// What was written to it.
    pub(super) image: PathBuf,
}

impl FilledDisk {
    /// Creates the disk at `index` of [`DISKS`], and fills it through `portal`.
    pub(super) fn create(
        cli: Cli<'_>,
        index: usize,
        portal: &str,
        folder: &Path,
    ) -> anyhow::Result<Self> {
        let ((name, options), seed) = (DISKS[index], index as u64 + 1);
        cli.ask(&[&["disk", "create", name, &DISK_BYTES.to_string()], options].concat())?;
        let url = cli.url(name, portal)?;
        // Half of it compresses, half does not.
        let mut contents = vec![0; REGION_BYTES];
        contents.extend(noise(seed, REGION_BYTES / 2));
        contents.extend(noise(seed, 1021).iter().cycle().take(REGION_BYTES / 2));
        let image = folder.join(format!("{name}.image"));
        std::fs::write(&image, contents)?;
        qemu::copy(&image, &url)?;
        Ok(Self {
            identity: identity::read(&url)?,
            url,
            image,
        })
    }
}
