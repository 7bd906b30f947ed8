//! Backups and verdicts as text for people.

use hedgerow_admin::KeptBackup;
use hedgerow_backup::{Backup, RestoredBackup, Verification};
use hedgerow_env::ByteCount;

use crate::render::{self, Column, printable};

pub(super) fn table(backups: &[Backup]) -> String {
    let columns = [
        Column::Left("ID", 32),
        Column::Left("STATE", 10),
        Column::Right("SIZE", 9),
        Column::Right("DATA", 9),
        Column::Left("KIND", 11),
        Column::Left("MADE BY", 7),
        Column::Left("SNAPSHOT", 8),
    ];
    let size = |bytes: Option<u64>| bytes.map_or("-".into(), |bytes| ByteCount(bytes).to_string());
    let row = |backup: &Backup| {
        let kind = match (&backup.snapshot, &backup.base) {
            (None, _) => "-",
            (Some(_), None) => "full",
            (Some(_), Some(_)) => "incremental",
        };
        [
            backup.id.clone(),
            render::word(backup.state),
            (backup.size_bytes).map_or("-".into(), |bytes| render::disk_size(bytes, backup.bucket)),
            size(backup.data_bytes),
            kind.to_owned(),
            backup.made_by.clone().unwrap_or_else(|| "none".into()),
            backup.snapshot.clone().unwrap_or_else(|| "-".into()),
        ]
    };
    let problem = |it: &Backup| Some(format!("{}: {}", it.id, it.problem.as_ref()?));
    let problems: Vec<String> = backups.iter().filter_map(problem).collect();
    render::table(columns, backups.iter().map(row)) + &render::warnings(&problems)
}

pub(super) fn verdicts(verification: &Verification) -> String {
    let mut lines = Vec::new();
    for backup in &verification.backups {
        let state = match backup.damaged_files {
            0 if backup.is_good() => "good".to_owned(),
            0 => "DAMAGED".to_owned(),
            count => format!("DAMAGED in {}", render::count(count, "file")),
        };
        lines.push(format!("{}: {state}", backup.id));
        let problems = backup.problems.iter().chain(&backup.gap);
        lines.extend(problems.map(|problem| format!("  {}", printable(problem))));
    }
    lines.extend(verification.verdict().ok());
    lines.join("\n")
}

/// The disk's URLs come last, as after `disk create`.
pub(super) fn restored(restored: &RestoredBackup) -> String {
    let (backup, disk) = (&restored.backup, &restored.disk.disk);
    let (size, data) = (
        render::disk_size(disk.size_bytes, backup.bucket),
        render::size(backup.data_bytes),
    );
    let head = format!(
        "Restored {} as {}: {size}, {data} of data",
        backup.id, disk.name
    );
    let skipped = restored.skipped.iter().map(|range| {
        let (length, offset) = (ByteCount(range.length), range.offset);
        format!("SKIPPED {length} from byte {offset}: {}", range.problem)
    });
    let lines = std::iter::once(head).chain(skipped);
    let lines = lines.chain(disk.urls.iter().cloned());
    let lines: Vec<String> = lines.map(|line| printable(&line)).collect();
    lines.join("\n")
}

/// What a dry run has found, by disk and time.
pub(super) fn plan(deleted: &[String], kept: &[KeptBackup]) -> Vec<String> {
    let deleted = deleted.iter().map(|id| (id, format!("delete  {id}")));
    let kept = (kept.iter()).map(|it| {
        (
            &it.id,
            format!("keep    {}  {}", it.id, it.reasons.join(", ")),
        )
    });
    let lines = std::collections::BTreeMap::from_iter(deleted.chain(kept));
    lines.values().map(|line| printable(line)).collect()
}
