//! Which hosts may use the new disks and shares of `hedgerow dev`.
//!
//! Invariant: what `dev` has opened for this machine is not open to the network at a later start.

use std::time::Duration;

use hedgerow_admin::{
    AdminClient, AdminError, DiskAccessChange, DiskChange, DiskDetails, DiskFilter,
};
use hedgerow_node::Node;
use hedgerow_protocol::Settings;

use super::admin::{client, persist};

/// The addresses of this machine's clients.
const LOOPBACK: [&str; 2] = ["127.0.0.0/8", "::1"];
/// Between two attempts to reach a cluster that is forming.
const FORMING_POLL: Duration = Duration::from_millis(100);

/// On loopback, opens new disks and shares unless the user has closed them, and lets new exports
/// take any source port. Elsewhere, undoes that. `gateways` are the addresses at which hosts are served.
pub(super) async fn follow_addresses(node: &Node, gateways: &[&str]) -> Result<(), AdminError> {
    let is_local = gateways
        .iter()
        .all(|it| crate::config_file::is_loopback(it));
    let client = client(node);
    let change = |settings: &mut Settings| {
        let chosen = settings.chosen_closing();
        if is_local {
            settings.set_closes_new_disks(chosen.unwrap_or(false));
        } else if settings.new_exports_are_insecure() && chosen == Some(false) {
            settings.set_closes_new_disks(None);
        }
        settings.set_new_exports_insecure(is_local);
    };
    let follow = || async {
        let present = client.settings().await?;
        let mut wanted = present.stored().clone();
        change(&mut wanted);
        if wanted == *present.stored() {
            return Ok(());
        }
        if !is_local {
            keep_to_loopback(&client).await?;
        }
        client.change_settings(change).await.map(drop)
    };
    // This is the first request after the start, so the cluster may still be forming.
    let give_up = node.env().now() + super::READY_TIMEOUT;
    while client.settings().await.is_err() && node.env().now() < give_up {
        node.env().sleep(FORMING_POLL).await;
    }
    persist(follow).await
}

/// Limits the disks and shares that name no host to this machine.
async fn keep_to_loopback(client: &AdminClient) -> Result<(), AdminError> {
    let is_open = |it: &&DiskDetails| it.access.is_implied && !it.access.has_rule();
    for open in client
        .all_disks(DiskFilter::default())
        .await?
        .iter()
        .filter(is_open)
    {
        let access = DiskAccessChange {
            ip_ranges: Some(LOOPBACK.map(String::from).into()),
            ..DiskAccessChange::default()
        };
        let change = DiskChange {
            access,
            ..DiskChange::default()
        };
        client.change_disk(open, change).await?;
        let name = &open.disk.name;
        super::note(&format!(
            "{name} now admits only this machine; `hedgerow disk set {name} --allow-ip RANGE` \
             admits other hosts"
        ));
    }
    Ok(())
}

/// Says so if no host may use the disk `name`.
pub(super) async fn note_if_closed(node: &Node, name: &str) {
    let shown = client(node).show_disk(name).await.ok();
    if let Some(notice) = shown.filter(|it| it.closed).and_then(|it| it.access_notice) {
        super::note(&notice.to_string());
    }
}
