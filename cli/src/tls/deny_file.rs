//! A node's copy of the deny list, so that it refuses those certificates from the moment it starts.
//!
//! Each line is `removed NODE`, `revoked SERIAL`, `suspended TIME` or `confirmed SERIAL`, in
//! hexadecimal. The root has the original.

use std::io::{self, Write as _};
use std::path::Path;

use hedgerow_env::{NodeId, WallTime};
use hedgerow_net::tls::DenyList;

/// The list at `path`; empty if there is no file.
pub(super) fn read(path: &Path) -> io::Result<DenyList> {
    match std::fs::read_to_string(path) {
        Ok(text) => parse(&text).ok_or_else(|| io::Error::other("it is damaged")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(DenyList::default()),
        Err(error) => Err(error),
    }
}

/// Replaces the file at `path` atomically.
#[expect(clippy::disallowed_methods, reason = "it lies outside any pool")]
pub(super) fn write(path: &Path, list: &DenyList) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    let mut file = std::fs::File::create(&temporary)?;
    file.write_all(text(list).as_bytes())?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)
}

fn text(list: &DenyList) -> String {
    let removed = (list.removed.iter()).map(|node| format!("removed {:016x}\n", node.0));
    let revoked = (list.revoked.iter()).map(|serial| format!("revoked {serial:x}\n"));
    let before = list.suspended.before.0;
    let suspended = (before > 0).then(|| format!("suspended {before:x}\n"));
    let confirmed = list.suspended.confirmed.iter();
    let confirmed = confirmed.map(|serial| format!("confirmed {serial:x}\n"));
    (removed.chain(revoked).chain(suspended).chain(confirmed)).collect()
}

fn parse(text: &str) -> Option<DenyList> {
    let mut list = DenyList::default();
    for line in text.lines() {
        let (word, number) = line.split_once(' ')?;
        let number = u128::from_str_radix(number, 16).ok()?;
        match word {
            "removed" => list.removed.extend([NodeId(number.try_into().ok()?)]),
            "revoked" => list.revoked.extend([number]),
            "suspended" => list.suspended.before = WallTime(number.try_into().ok()?),
            "confirmed" => list.suspended.confirmed.extend([number]),
            _ => return None,
        }
    }
    Some(list)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_read_back_and_damage_is_noticed() {
        let list = DenyList {
            removed: [NodeId(0xab)].into(),
            revoked: [1, u128::MAX].into(),
            suspended: hedgerow_env::SuspendedCertificates {
                before: WallTime(5000),
                confirmed: [7].into(),
            },
        };
        assert!(text(&list).starts_with("removed 00000000000000ab\nrevoked 1\n"));
        assert_eq!(parse(&text(&list)), Some(list));
        assert_eq!(parse("removed xyz\n"), None);
    }
}
