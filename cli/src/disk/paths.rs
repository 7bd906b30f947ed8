//! `hedgerow disk paths` and `disk reservations`, and the flags of disks that hosts share.

use clap::Args;
use hedgerow_admin::{
    AttachmentMode, DiskDetails, DiskKind, DiskPaths, DiskReservations, Registration, TargetPath,
};

use crate::client::Session;
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::{confirm, render};

/// How the hosts of a new disk use it.
#[derive(Args, Debug)]
pub(super) struct SharingFlags {
    /// Let several proxies read and write the disk at once, for a cluster file system or a
    /// hypervisor's datastore. This cannot be turned off later
    #[arg(long)]
    pub(super) clustered: bool,
    /// A Cluster Shared Volume of a Windows failover cluster. Implies --clustered
    #[arg(long)]
    pub(super) csv: bool,
    /// For raw device mapping: the disk needs --allow-initiator, and is never shrunk
    #[arg(long)]
    pub(super) rdm: bool,
    /// Warn iSCSI hosts when this share of the disk's size is mapped, 1 to 100
    #[arg(long, value_name = "PERCENT", value_parser = threshold)]
    pub(super) space_threshold: Option<Threshold>,
}

/// A percentage, or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Threshold(pub(super) Option<u8>);

pub(super) fn threshold(text: &str) -> Result<Threshold, &'static str> {
    match text.strip_suffix('%').unwrap_or(text).parse() {
        Ok(percent @ 1..=100) => Ok(Threshold(Some(percent))),
        _ if text.eq_ignore_ascii_case("none") => Ok(Threshold(None)),
        _ => Err("use a whole percentage from 1 to 100, or `none`"),
    }
}

/// The lines of `disk show` for the options that are set.
pub(super) fn fields(details: &DiskDetails) -> impl Iterator<Item = (&'static str, String)> {
    let threshold = details.space_threshold_percent;
    let fields = [
        details.csv.then(|| ("CSV", "yes".into())),
        details.rdm.then(|| ("RDM", "yes".into())),
        threshold.map(|percent| ("space threshold", format!("{percent}%"))),
    ];
    fields.into_iter().flatten()
}

/// What follows the names of a block disk's holders in `disk show`.
pub(super) fn mode_suffix(details: &DiskDetails) -> &'static str {
    let mode = details.attachment_mode;
    match mode.filter(|_| details.kind == DiskKind::Block) {
        Some(AttachmentMode::Exclusive) if details.attachment_wanted => {
            " (exclusive; another node waits for it)"
        }
        Some(AttachmentMode::Exclusive) => " (exclusive)",
        Some(AttachmentMode::Shared) => " (shared)",
        _ => "",
    }
}

pub(super) async fn show_paths(session: &Session, name: &str) -> anyhow::Result<()> {
    let asking = session.client.disk_paths(name);
    let paths = session.wait("looking up the paths", asking).await?;
    match session.options.json {
        true => say!("{}", render::json(&paths)),
        false => say!("{}", paths_text(&paths)),
    }
    Ok(())
}

fn paths_text(paths: &DiskPaths) -> String {
    if paths.paths.is_empty() {
        return "no portal exports this disk".into();
    }
    let columns = [
        Right("PORT", 4),
        Left("PORTAL", 16),
        Left("NODES", 5),
        Left("STATE", 7),
        Left("ATTACHED", 8),
        Left("CLIENTS", 7),
    ];
    let cells = |path: &TargetPath| {
        [
            path.port.to_string(),
            format!("{},{}", path.address, path.portal_group_tag),
            path.nodes.join(", "),
            match path.optimized {
                Some(true) => "active/optimized".into(),
                Some(false) => "active/non-optimized".into(),
                None => render::word(path.state),
            },
            if path.attached { "yes" } else { "no" }.into(),
            path.clients.join(", "),
        ]
    };
    render::table(columns, paths.paths.iter().map(cells))
}

pub(super) async fn reservations(
    session: &Session,
    name: &str,
    clear: bool,
    yes: bool,
) -> anyhow::Result<()> {
    let asking = session.client.disk_reservations(name);
    let mut found = session.wait("looking up the reservations", asking).await?;
    if clear {
        if !yes && confirm::is_interactive() {
            eprintln!("{}", reservations_text(&found));
            let consequence = "Hosts that were fenced can write to the disk again.";
            confirm::ask(consequence, &format!("Clear the reservations of {name}?"))?;
        }
        let clearing = session.client.clear_reservations(name, &found);
        found = session.wait("clearing the reservations", clearing).await?;
    }
    match session.options.json {
        true => say!("{}", render::json(&found)),
        false => say!("{}", reservations_text(&found)),
    }
    Ok(())
}

fn reservations_text(found: &DiskReservations) -> String {
    let classic = found.reserved_by.clone();
    let fields = [
        (
            "reservation",
            found.reservation.clone().unwrap_or("none".into()),
        ),
        ("generation", found.generation.to_string()),
        ("registrations", found.registrations.len().to_string()),
    ];
    let classic = classic.map(|initiator| ("SCSI-2 holder", initiator));
    let head = render::fields(fields.into_iter().chain(classic));
    if found.registrations.is_empty() {
        return head;
    }
    let columns = [
        Left("KEY", 6),
        Right("PORT", 4),
        Left("HOLDER", 6),
        Left("INITIATOR", 9),
    ];
    let cells = |one: &Registration| {
        [
            one.key.clone(),
            one.port.map_or("all".into(), |port| port.to_string()),
            if one.holder { "yes" } else { "no" }.into(),
            one.initiator.clone(),
        ]
    };
    let table = render::table(columns, found.registrations.iter().map(cells));
    format!("{head}\n\n{table}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_threshold_is_a_percentage_or_none() {
        assert_eq!(threshold("80%"), Ok(Threshold(Some(80))));
        assert_eq!(threshold("100"), Ok(Threshold(Some(100))));
        assert_eq!(threshold("none"), Ok(Threshold(None)));
        for wrong in ["0", "101", "0.8", "", "80GiB"] {
            assert!(threshold(wrong).is_err(), "{wrong}");
        }
    }
}
