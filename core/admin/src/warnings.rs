//! The guards that a deletion or a revert passes over: holds on snapshots, and object lock.
//!
//! Invariant: a warning reads the same before and after the change, so a prompt can show it too.
//! Does not: refuse or audit anything. The node does.

use std::collections::BTreeMap;

use hedgerow_protocol::BUCKET_ADDRESS_BYTES;

use crate::{AdminClient, ErrorCode, Snapshot};

/// Holds that get a warning of their own. With the next limit, all fit an HTTP header of 8 KiB.
const HOLDS_NAMED_MAX: usize = 10;
/// Snapshots that the warning of one hold names.
const SNAPSHOTS_NAMED_MAX: usize = 3;

/// One warning for each hold. `holds` has the name of a hold, and of a snapshot that has it.
fn hold_warnings<'a>(disk: &str, holds: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let mut by_hold: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (hold, snapshot) in holds {
        by_hold.entry(hold).or_default().push(snapshot);
    }
    let warning = |(hold, snapshots): (&&str, &Vec<&str>)| {
        let (named, rest) = snapshots.split_at(snapshots.len().min(SNAPSHOTS_NAMED_MAX));
        let which = match (named, rest.len()) {
            ([one], _) => format!("snapshot {one}"),
            (_, 0) => format!("snapshots {}", named.join(", ")),
            (_, more) => format!("snapshots {} and {more} more", named.join(", ")),
        };
        format!("deleting {disk} destroys its {which}, held by {hold}")
    };
    let mut warnings: Vec<String> = by_hold.iter().take(HOLDS_NAMED_MAX).map(warning).collect();
    if by_hold.len() > HOLDS_NAMED_MAX {
        let holds = by_hold.len();
        warnings.push(format!("the snapshots of {disk} have {holds} holds in all"));
    }
    warnings
}

impl AdminClient {
    /// What deleting the disk or bucket of this name by force would destroy although it is guarded:
    /// locked versions, and snapshots with holds. Ask before the deletion.
    pub async fn deletion_warnings(&self, name: &str) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.lock_warning(name, "deleting").await);
        match self.list_snapshots(name, false).await {
            Ok(snapshots) => {
                let holds = snapshots.iter().flat_map(|snapshot| {
                    (snapshot.holds.iter()).map(|hold| (hold.as_str(), snapshot.name.as_str()))
                });
                warnings.extend(hold_warnings(name, holds));
            }
            Err(error) if matches!(error.code, ErrorCode::NotFound | ErrorCode::NeedsUpgrade) => {}
            Err(error) => warnings.push(format!(
                "the holds on the snapshots of {name} are unknown: {error}"
            )),
        }
        warnings
    }

    /// As [`AdminClient::deletion_warnings`], for a revert, which keeps all snapshots.
    pub async fn revert_warnings(&self, snapshot: &Snapshot) -> Vec<String> {
        if snapshot.size_bytes != BUCKET_ADDRESS_BYTES {
            return Vec::new();
        }
        Vec::from_iter(self.lock_warning(&snapshot.disk, "reverting").await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_hold_is_named_once_with_its_first_snapshots() {
        let audit = ["a", "b", "c", "d", "e"].map(|snapshot| ("audit", snapshot));
        let expected = [
            "deleting db destroys its snapshots a, b, c and 2 more, held by audit",
            "deleting db destroys its snapshot b, held by legal",
        ];
        let holds = audit.into_iter().chain([("legal", "b")]);
        assert_eq!(hold_warnings("db", holds), expected);

        let many: Vec<String> = (0..30).map(|number| format!("case-{number}")).collect();
        let warnings = hold_warnings("db", many.iter().map(|hold| (hold.as_str(), "a")));
        let last = "the snapshots of db have 30 holds in all";
        assert_eq!(warnings[HOLDS_NAMED_MAX..], [last]);
    }
}
