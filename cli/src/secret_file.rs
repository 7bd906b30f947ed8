//! The warning for a file that holds a secret and that other users can read.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use hedgerow_env::{Env, event};

/// Read permission for the group and for others.
const READABLE_BY_OTHERS: u32 = 0o044;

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
        let path = std::env::temp_dir().join(format!("hedgerow-secret-{}", std::process::id()));
        std::fs::write(&path, "secret").unwrap();
        for (mode, warns) in [(0o600, false), (0o400, false), (0o640, true), (0o604, true)] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(warning(&path).is_some(), warns, "{mode:o}");
        }
        std::fs::remove_file(&path).unwrap();
        assert_eq!(warning(&path), None);
    }
}
