//! Files that only their owner may read: creates them, and warns of one that others can read.
//!
//! Invariant: what a command writes for its user, data or secret, has mode 0600 before its first
//! byte, whatever the umask and the mode of the file that it replaces.

use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use hedgerow_env::{Env, event};
use hedgerow_pki::MODE_SECRET;

/// Read permission for the group and for others.
const READABLE_BY_OTHERS: u32 = 0o044;

/// Opens `path` with `options`, for its owner alone. A device or a pipe keeps its mode.
pub(crate) fn open(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options.mode(MODE_SECRET).open(path)?;
    let found = file.metadata()?;
    if found.is_file() && found.permissions().mode() & READABLE_BY_OTHERS != 0 {
        // The call fails on file systems without modes, such as FAT, and in another user's file.
        file.set_permissions(Permissions::from_mode(MODE_SECRET))
            .ok();
        if let Some(warning) = warning(path) {
            eprintln!("warning: {}", crate::render::printable(&warning));
        }
    }
    Ok(file)
}

/// The warning, if users other than its owner can read the file at `path`.
pub(crate) fn warning(path: &Path) -> Option<String> {
    let mode = std::fs::metadata(path).ok()?.permissions().mode() & 0o777;
    let path = path.display();
    (mode & READABLE_BY_OTHERS != 0).then(|| {
        format!(
            "{path} holds a secret and is readable by other users (permissions {mode:04o}): run \
             `chmod 600 {path}`"
        )
    })
}

/// Logs the [`warning`] for `path`, if there is one.
pub(crate) fn warn_if_readable(env: &Env, path: &Path) {
    if let Some(warning) = warning(path) {
        event!(env, Warn, "security", "{warning}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the check reads real files")]
    fn only_a_file_that_others_can_read_gets_a_warning() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("secret");
        std::fs::write(&path, "secret").unwrap();
        for (mode, warns) in [(0o600, false), (0o400, false), (0o640, true), (0o604, true)] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(warning(&path).is_some(), warns, "{mode:o}");
        }
        std::fs::remove_file(&path).unwrap();
        assert_eq!(warning(&path), None);
    }
}
