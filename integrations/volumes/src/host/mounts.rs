//! The mount table. It is the drivers' only record of what is mounted, so it outlives their restarts.
//!
//! Invariant: a look-up never touches the mounted file system, which may hang.

use std::path::Path;
use std::time::Duration;

use super::command::{run, run_within};
use crate::error::{Kind, Result, on};

const TABLE: &str = "/proc/self/mountinfo";
/// A mount of a share waits for ever while its node is down, and holds the volume's lock meanwhile.
const SHARE_MOUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the last unmount of a share may take to flush it and to end its session.
const SHARE_UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mount {
    /// What part of the file system is mounted: `/`, or the device's file for a raw volume.
    pub(super) root: String,
    pub(super) source: String,
    /// `MAJOR:MINOR` of its device, which unlike `source` has one spelling.
    pub(super) number: String,
    pub(crate) file_system: String,
    pub(crate) is_read_only: bool,
}

impl Mount {
    /// The topmost mount at `path`.
    pub(crate) fn at(path: &str) -> Result<Option<Self>> {
        let path = Path::new(path);
        let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
        let (Some(parent), Some(name)) = (parent, path.file_name()) else {
            return Ok(None);
        };
        let table = std::fs::read(TABLE).map_err(on(TABLE))?;
        Ok(find(&String::from_utf8_lossy(&table), &parent.join(name)))
    }

    pub(crate) fn is_share(&self) -> bool {
        self.file_system.starts_with("nfs")
    }

    /// Whether it is a device's file, and no file system.
    pub(crate) fn is_raw(&self) -> bool {
        self.root != "/" && !self.is_share()
    }
}

/// The format is in proc_pid_mountinfo(5).
fn find(table: &str, path: &Path) -> Option<Mount> {
    table.lines().rev().find_map(|line| {
        let (mount, file_system) = line.split_once(" - ")?;
        let (mut mount, mut file_system) = (mount.split(' ').skip(2), file_system.split(' '));
        let number = mount.next()?;
        let (root, point, options) = (mount.next()?, mount.next()?, mount.next()?);
        (Path::new(&unescape(point)) == path).then_some(Mount {
            root: unescape(root),
            number: number.to_owned(),
            file_system: file_system.next()?.to_owned(),
            source: unescape(file_system.next()?),
            is_read_only: options.split(',').any(|option| option == "ro"),
        })
    })
}

fn unescape(field: &str) -> String {
    let escapes = [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ];
    let replace = |text: String, (code, plain)| text.replace(code, plain);
    escapes.into_iter().fold(field.to_owned(), replace)
}

/// `options` may be empty.
pub(super) async fn mount(kind: &str, source: &str, path: &str, options: &[&str]) -> Result<()> {
    std::fs::create_dir_all(path).map_err(on(path))?;
    let options = [&["defaults"], options].concat().join(",");
    let words = ["mount", "-t", kind, "-o", &options, "--", source, path];
    match kind {
        "nfs" => run_within(SHARE_MOUNT_TIMEOUT, &words, &[]).await.map(drop),
        _ => run(&words).await,
    }
}

/// Shows the folder or device `source` at `path` too.
pub(crate) async fn bind(
    source: &str,
    path: &str,
    is_device: bool,
    is_read_only: bool,
) -> Result<()> {
    let made = match is_device {
        true => std::fs::File::options()
            .create(true)
            .append(true)
            .open(path)
            .map(drop),
        false => std::fs::create_dir_all(path),
    };
    made.map_err(on(path))?;
    let options = if is_read_only { "bind,ro" } else { "bind" };
    let words = ["mount", "-o", options, "--", source, path];
    run_within(SHARE_MOUNT_TIMEOUT, &words, &[]).await.map(drop)
}

pub(crate) async fn unmount(path: &str) -> Result<()> {
    match Mount::at(path)? {
        Some(mount) if mount.is_share() => unmount_share(path).await?,
        Some(_) => run(&["umount", "--", path]).await?,
        None => {}
    }
    match Mount::at(path)? {
        Some(_) => Err(Kind::Busy.because(format!("{path} has a further mount"))),
        None => Ok(()),
    }
}

/// Succeeds also while the share's node is down. The kernel then keeps what it has not written yet.
///
/// `--force` would not do: it fails the requests of every other mount of the share on this host.
async fn unmount_share(path: &str) -> Result<()> {
    // Both `umount` and its helper would first look at the path, which asks the server. A process
    // that is stuck in such a call keeps the mount busy, hence `--lazy`.
    let options = ["--no-canonicalize", "--internal-only", "--lazy"];
    let words = [&["umount"], &options[..], &["--", path]].concat();
    match run_within(SHARE_UNMOUNT_TIMEOUT, &words, &[]).await {
        // The kernel detaches a mount before it waits for the server.
        Err(error) if Mount::at(path)?.is_some() => Err(error),
        _ => Ok(()),
    }
}

/// Removes a mount point. A folder or file that holds data is left, with an error.
pub(crate) fn remove_point(path: &str) -> Result<()> {
    match std::fs::symlink_metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_file() && found.len() == 0 => std::fs::remove_file(path),
        _ => std::fs::remove_dir(path),
    }
    .map_err(on(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_topmost_mount_at_an_escaped_path_is_found() {
        let table = "\
            30 1 8:0 / /a\\040b rw,relatime shared:1 - ext4 /dev/sda rw\n\
            31 30 0:40 / /a\\040b ro - nfs4 10.0.0.1:/files rw,vers=4.1\n\
            32 1 0:5 /sdb /raw rw - devtmpfs udev rw\n";
        let share = find(table, Path::new("/a b")).unwrap();
        assert!(share.is_share() && share.is_read_only && !share.is_raw());
        assert_eq!(
            (&*share.source, &*share.number),
            ("10.0.0.1:/files", "0:40")
        );
        assert!(find(table, Path::new("/raw")).unwrap().is_raw());
        assert_eq!(find(table, Path::new("/a")), None);
    }
}
