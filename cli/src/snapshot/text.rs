//! Snapshots as text for people.

use hedgerow_admin::Snapshot;
use hedgerow_env::ByteCount;

use crate::render::Column::{Left, Right};
use crate::render::{self, count, printable, time};

fn expiry(snapshot: &Snapshot) -> String {
    match (&snapshot.expires_at, snapshot.kept_by.join(", ")) {
        (Some(at), _) => time(at),
        (None, tiers) if tiers.is_empty() => "never".into(),
        (None, tiers) => format!("kept: {tiers}"),
    }
}

fn or(empty: &str, text: String) -> String {
    if text.is_empty() { empty.into() } else { text }
}

/// One row for each snapshot.
pub(super) fn table(snapshots: &[Snapshot], is_bucket: bool) -> String {
    let columns = [
        Left("NAME", 20),
        Left("CREATED", 20),
        Right("SIZE", 10),
        Right("EXCLUSIVE", 10),
        Right("CLONES", 6),
        Left("EXPIRES", 7),
        Left("HOLDS", 5),
        Left("DESCRIPTION", 0),
    ];
    let row = |snapshot: &Snapshot| {
        [
            snapshot.name.clone(),
            time(&snapshot.created_at),
            render::disk_size(snapshot.size_bytes, is_bucket),
            render::size(snapshot.exclusive_bytes),
            snapshot.clones.to_string(),
            expiry(snapshot),
            or("-", snapshot.holds.join(",")),
            snapshot.description.clone(),
        ]
    };
    render::table(columns, snapshots.iter().map(row))
}

/// Everything that is known of a snapshot.
pub(super) fn details(snapshot: &Snapshot, is_bucket: bool) -> String {
    let size = snapshot.size_bytes;
    let mut fields = vec![
        ("snapshot", snapshot.label()),
        ("id", snapshot.id.to_string()),
        ("created", snapshot.created_at.clone()),
        (
            "scheduled",
            if snapshot.scheduled { "yes" } else { "no" }.into(),
        ),
        ("expires", expiry(snapshot)),
        match is_bucket {
            true => ("kind", "bucket".into()),
            false => ("size", format!("{} ({size} bytes)", ByteCount(size))),
        },
        ("exclusive", render::size(snapshot.exclusive_bytes)),
        ("clones", snapshot.clones.to_string()),
        ("holds", or("none", marked_holds(snapshot))),
        ("group", snapshot.group.clone()),
    ];
    if !snapshot.description.is_empty() {
        fields.push(("description", snapshot.description.clone()));
    }
    render::fields(fields)
}

pub(super) fn created(snapshot: &Snapshot) -> String {
    let label = printable(&snapshot.label());
    match &snapshot.expires_at {
        Some(at) => format!("created {label}, which expires at {}", time(at)),
        None => format!("created {label}"),
    }
}

fn marked_holds(snapshot: &Snapshot) -> String {
    let mark = |hold: &String| match snapshot.tenant_holds.contains(hold) {
        true => format!("{hold} (set by the tenant)"),
        false => hold.clone(),
    };
    Vec::from_iter(snapshot.holds.iter().map(mark)).join(", ")
}

pub(super) fn holds(snapshot: &Snapshot) -> String {
    printable(&match snapshot.holds.as_slice() {
        [] => format!("{} has no holds", snapshot.label()),
        holds => format!("{} is held by {}", snapshot.label(), holds.join(", ")),
    })
}

/// What a person should know before deleting a snapshot.
pub(super) fn delete_consequence(snapshot: &Snapshot) -> String {
    let (label, taken) = (snapshot.label(), time(&snapshot.created_at));
    let mut text = format!("This destroys {label} (taken at {taken}) and cannot be undone.");
    if !snapshot.holds.is_empty() {
        text += &format!(" It is held by {}.", snapshot.holds.join(", "));
    }
    if snapshot.clones > 0 {
        let clones = count(snapshot.clones.into(), "clone");
        text += &format!(" The data stays for its {clones}.");
    }
    text
}

/// What a person should know before reverting to a snapshot.
pub(super) fn revert_consequence(snapshot: &Snapshot, takes_undo: bool) -> String {
    let newer = match takes_undo {
        true => "A snapshot keeps its present contents for as long as the trash keeps a disk",
        false => "What was written since its newest snapshot is destroyed",
    };
    format!(
        "This gives {} the contents and size of {} (taken at {}). {newer}. All snapshots stay.",
        snapshot.disk,
        snapshot.label(),
        time(&snapshot.created_at)
    )
}
