//! Prints drives, for `hedgerow pool list` and `hedgerow pool drives`.

use std::collections::BTreeMap;

use hedgerow_admin::{Drive, DriveHealth, DriveInventory, DrivePool, DriveState};

use crate::client::Session;
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::render::{self, printable, word};

/// `hedgerow pool drives`
pub(super) async fn list(
    session: &Session,
    node: Option<&str>,
    only_unused: bool,
) -> anyhow::Result<()> {
    let mut all = session
        .wait("listing drives", session.client.drives(node))
        .await?;
    if only_unused {
        all.drives
            .retain(|it| matches!(it.state, DriveState::Unused | DriveState::Unmounted));
    }
    match session.options.json {
        true => say!("{}", render::json(&all)),
        false => say!("{}", text(&all)),
    }
    Ok(())
}

/// A table, and below it the reasons for each health other than `ok`.
pub(super) fn text(all: &DriveInventory) -> String {
    let columns = [
        Left("DRIVE", 12),
        Left("NODE", 9),
        Left("MODEL", 5),
        Left("SERIAL", 6),
        Right("SIZE", 9),
        Left("HEALTH", 7),
        Left("USE", 3),
    ];
    let row = |drive: &Drive| {
        [
            drive.device.clone(),
            drive.node.clone(),
            drive.model.as_deref().unwrap_or("-").to_owned(),
            drive.serial.as_deref().unwrap_or("-").to_owned(),
            render::size(Some(drive.size_bytes)),
            word(drive.health),
            usage(drive),
        ]
    };
    let mut lines = vec![match all.drives.is_empty() {
        true => "no drives found".into(),
        false => render::table(columns, all.drives.iter().map(row)),
    }];
    lines.extend(notes(all).iter().map(|note| printable(note)));
    lines.join("\n")
}

fn usage(drive: &Drive) -> String {
    let part = |pool: &DrivePool| match pool.part.as_str() {
        "data" => pool.directory.clone(),
        part => format!("{part} of {}", pool.directory),
    };
    let parts = drive.pools.iter().map(part).chain(drive.contents.clone());
    let parts = Vec::from_iter(parts).join(", ");
    match drive.state {
        DriveState::Pool => parts,
        state if parts.is_empty() => word(state),
        state => format!("{}: {parts}", word(state)),
    }
}

fn notes(all: &DriveInventory) -> Vec<String> {
    let note =
        |drive: &Drive, reason: &str| format!("{} of {}: {reason}", drive.device, drive.node);
    let mut notes = Vec::new();
    // Without smartctl, all drives of a node have the same reason.
    let mut unknown = BTreeMap::<_, Vec<&Drive>>::new();
    for drive in &all.drives {
        match drive.health_reason.as_deref() {
            Some(reason) if drive.health == DriveHealth::Unknown => {
                unknown
                    .entry((&drive.node, reason))
                    .or_default()
                    .push(drive);
            }
            Some(reason) => notes.push(note(drive, reason)),
            None => {}
        }
    }
    for ((node, reason), drives) in unknown {
        notes.push(match drives[..] {
            [drive] => note(drive, reason),
            _ => format!("{} drives of {node}: {reason}", drives.len()),
        });
    }
    notes.extend(
        all.unreported
            .iter()
            .map(|it| format!("drives of {}: {}", it.node, it.reason)),
    );
    notes
}
