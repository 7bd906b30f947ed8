//! The table of mounts, as `/proc/self/mountinfo` has it (proc(5)). Pure.

use std::path::{Path, PathBuf};

#[derive(Clone)]
pub(super) struct Mount {
    /// `MAJOR:MINOR`. For btrfs, ZFS and overlays it is not the number of any device.
    pub(super) number: String,
    pub(super) point: PathBuf,
    pub(super) file_system: String,
    pub(super) source: String,
    /// Where an overlay keeps what is written to it.
    upper_directory: Option<PathBuf>,
}

/// In the order in which they were mounted.
pub(super) struct Mounts(pub(super) Vec<Mount>);

impl Mounts {
    pub(super) fn parse(text: &str) -> Self {
        Self(text.lines().filter_map(parse_line).collect())
    }

    /// The topmost mount at exactly `point`.
    pub(super) fn at(&self, point: &Path) -> Option<&Mount> {
        self.0.iter().rfind(|mount| mount.point == point)
    }

    /// The mount that stores what is written to the canonical `path`.
    pub(super) fn holding(&self, path: &Path) -> Option<&Mount> {
        let nearest = |path: &Path| path.ancestors().find_map(|point| self.at(point));
        let mount = nearest(path)?;
        mount
            .upper_directory
            .as_deref()
            .map_or(Some(mount), nearest)
    }
}

fn parse_line(line: &str) -> Option<Mount> {
    let (mount, superblock) = line.split_once(" - ")?;
    let (mut mount, mut superblock) = (mount.split(' '), superblock.split(' '));
    let upper = |option: &str| Some(unescape(option.strip_prefix("upperdir=")?).into());
    Some(Mount {
        number: mount.nth(2)?.into(),
        point: unescape(mount.nth(1)?).into(),
        file_system: superblock.next()?.into(),
        source: unescape(superblock.next()?),
        upper_directory: superblock.next()?.split(',').find_map(upper),
    })
}

fn unescape(field: &str) -> String {
    let escapes = [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ];
    escapes
        .iter()
        .fold(field.to_owned(), |text, (from, to)| text.replace(from, to))
}
