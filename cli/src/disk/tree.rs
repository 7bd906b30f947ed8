//! `hedgerow disk tree`, and the lines of `disk show` on snapshots and parents.

use std::collections::{BTreeMap, BTreeSet};

use hedgerow_admin::{DiskDetails, DiskParent, DiskSpace, FamilyDisk, FlatteningState};
use hedgerow_env::ByteCount;
use serde_json::json;

use super::schedule;
use crate::client::Session;
use crate::out::say;
use crate::render;
use crate::render::Column::{Left, Right};

pub(super) async fn run(session: &Session, name: &str) -> anyhow::Result<()> {
    let listing = session.client.disk_family(name);
    let family = session.wait("looking up the clones", listing).await?;
    if session.options.json {
        say!("{}", render::json(&json!({ "disks": family })));
        return Ok(());
    }
    // A bucket's clones are buckets.
    let size_bytes = family.first().map_or(0, |disk| disk.size_bytes);
    let are_buckets = super::is_bucket(session, name, size_bytes).await;
    let columns = [
        Left("NAME", 20),
        Left("CLONE OF", 20),
        Right("SIZE", 10),
        Right("SNAPSHOTS", 9),
        Left("NOTES", 0),
    ];
    let parent_of = |disk: &FamilyDisk| Some(disk.parent.as_ref()?.disk_id);
    let links: Vec<_> = family
        .iter()
        .map(|disk| (disk.id, parent_of(disk)))
        .collect();
    let rows = branches(&links).into_iter().map(|(branch, index)| {
        let disk = &family[index];
        [
            format!("{branch}{}", disk.name),
            disk.parent.as_ref().map_or("-".into(), parent),
            render::disk_size(disk.size_bytes, are_buckets),
            disk.snapshots.to_string(),
            notes(disk),
        ]
    });
    say!("{}", render::table(columns, rows));
    Ok(())
}

/// For each disk and its parent's id, depth first: the lines before its name, and its index.
fn branches(links: &[(u64, Option<u64>)]) -> Vec<(String, usize)> {
    let listed: BTreeSet<u64> = links.iter().map(|link| link.0).collect();
    let mut children: BTreeMap<Option<u64>, Vec<usize>> = BTreeMap::new();
    for (index, (_, parent)) in links.iter().enumerate() {
        // A tenant is not shown the disks of other owners.
        let parent = parent.filter(|id| listed.contains(id));
        children.entry(parent).or_default().push(index);
    }
    let roots = children.remove(&None).unwrap_or_default().into_iter().rev();
    let mut stack: Vec<_> = roots
        .map(|root| (String::new(), String::new(), root))
        .collect();
    let mut rows = Vec::new();
    while let Some((branch, below, index)) = stack.pop() {
        rows.push((branch, index));
        let own = children.remove(&Some(links[index].0)).unwrap_or_default();
        for (from_last, child) in own.into_iter().rev().enumerate() {
            let (fork, rest) = if from_last == 0 {
                ("└─ ", "   ")
            } else {
                ("├─ ", "│  ")
            };
            stack.push((format!("{below}{fork}"), format!("{below}{rest}"), child));
        }
    }
    rows
}

fn parent(parent: &DiskParent) -> String {
    match (parent.disk.as_str(), parent.snapshot.as_str()) {
        ("", _) => "a disk of another owner".into(),
        (disk, "") => disk.into(),
        (disk, snapshot) => format!("{disk}@{snapshot}"),
    }
}

fn notes(disk: &FamilyDisk) -> String {
    let notes = [
        (disk.deleted, "deleted, kept for its clones"),
        (disk.read_only, "read-only"),
        (disk.flattening == FlatteningState::Running, "flattening"),
        (disk.flattening == FlatteningState::Done, "flattened"),
    ];
    let notes: Vec<&str> = notes.iter().filter(|one| one.0).map(|one| one.1).collect();
    notes.join(", ")
}

/// Whether snapshots or clones are known to matter to the disk.
pub(super) fn has_history(details: &DiskDetails) -> bool {
    details.snapshots > 0 || details.parent.is_some() || details.schedule.is_some()
}

/// The lines of `disk show` on snapshots, clones and shared space; none if it has none.
pub(super) fn fields(
    details: &DiskDetails,
    space: Option<&DiskSpace>,
) -> Vec<(&'static str, String)> {
    let shares = |it: &DiskSpace| it.exclusive_bytes < it.mapped_bytes || it.snapshot_bytes > 0;
    let mut fields = Vec::new();
    if has_history(details) || space.is_some_and(shares) {
        fields.push(("snapshots", details.snapshots.to_string()));
        fields.push(("schedule", schedule::text(details.schedule)));
        let next = details.next_snapshot_at.as_deref();
        fields.extend(next.map(|time| ("next snapshot", crate::render::time(time))));
        fields.extend(space.into_iter().flat_map(|space| {
            let (own, all) = (
                ByteCount(space.exclusive_bytes),
                ByteCount(space.mapped_bytes),
            );
            [
                ("exclusive", format!("{own} of {all}")),
                (
                    "only in snapshots",
                    ByteCount(space.snapshot_bytes).to_string(),
                ),
            ]
        }));
    }
    if let Some(link) = &details.parent {
        fields.push(("clone of", parent(link)));
        fields.extend(space.map(|space| {
            let bytes = ByteCount(space.inherited_bytes);
            (
                "inherited",
                format!("{bytes}, with the parent's protection"),
            )
        }));
    }
    if details.flattening != FlatteningState::None {
        fields.push(("flattening", render::word(details.flattening)));
    }
    if details.read_only {
        fields.push(("read-only", "yes".into()));
    }
    if details.reverting {
        fields.push(("reverting", "yes; it cannot be attached yet".into()));
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clones_stand_below_their_parents_and_an_unlisted_parent_makes_a_root() {
        let links = [
            (1, None),
            (2, Some(1)),
            (3, Some(1)),
            (4, Some(2)),
            (6, Some(5)),
        ];
        let line = |(branch, index): (String, usize)| format!("{branch}{}", links[index].0);
        let lines: Vec<String> = branches(&links).into_iter().map(line).collect();
        assert_eq!(lines, ["1", "├─ 2", "│  └─ 4", "└─ 3", "6"]);
    }
}
