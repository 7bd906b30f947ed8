//! An administrator empties lists and removes the logins of a disk, and changes the exports of a
//! share, while a stranger tries to get in at any node.
//!
//! Oracle `closing`: no change names the stranger, so it never gets in. It has another initiator name
//! than the disk's host and no CHAP secret, and it calls NFS from an unprivileged port.

use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::Random;
use hedgerow_nfs::client::Client;
use hedgerow_protocol::{
    AdminReply, AdminRequest, DiskChap, DiskEdit, Edit, ExportRule, Role, ShareEdit, TenancyRequest,
};

use super::caller::Caller;
use super::rules::{change, logs_in};
use super::tenants::host_of;
use crate::cluster::deletions::Disposal;
use crate::plan::Release;

const ORACLE: &str = "closing";
const DISK: &str = "closing-disk";
const SHARE: &str = "closing-share";
const SIZE_BYTES: u64 = 1 << 20;
/// Longer than a gateway waits for a list of shares.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(6);

/// The disk, and the share if the nodes serve NFS. An earlier release has other defaults.
fn names(caller: &Caller) -> &'static [&'static str] {
    let plan = caller.cluster.plan();
    match (plan.release, plan.files) {
        (Release::Newest, true) => &[DISK, SHARE],
        (Release::Newest, false) => &[DISK],
        _ => &[],
    }
}

/// With `admits`, a rule that leaves the stranger out. Otherwise any change that names no host.
fn draw_edit(name: &str, admits: bool, random: &mut Random) -> DiskEdit {
    let mut edit = DiskEdit::default();
    if name == SHARE {
        let exports = Some(Vec::from_iter(admits.then_some(ExportRule::new(None))));
        edit.set_share(&ShareEdit {
            exports,
            ..ShareEdit::default()
        });
        return edit;
    }
    let everywhere = || ["0.0.0.0/0", "::/0"].map(|range| range.parse().expect("a range"));
    match (admits, random.below(3)) {
        (true, 0) => {
            let (user, secret) = ("host".into(), "a-long-secret".into());
            edit.chap = Edit::Set(DiskChap { user, secret });
        }
        (true, choice) => {
            edit.initiators = Some(vec![host_of("closing")]);
            edit.ip_ranges = (choice == 1).then(|| everywhere().into());
        }
        (false, 0) => edit.ip_ranges = Some(Vec::new()),
        (false, 1) => edit.chap = Edit::Clear,
        (false, _) => edit.initiators = Some(Vec::new()),
    }
    edit
}

async fn gets_in(caller: &Caller, name: &str, random: &mut Random) -> bool {
    if name == DISK {
        return logs_in(caller, &host_of("stranger"), DISK, random).await;
    }
    let (cluster, indexes) = (&caller.cluster, caller.cluster.indexes());
    let address = cluster.nfs_address(indexes[random.index(indexes.len())]);
    let env = cluster.world().env(cluster.machine());
    let env = env.expect("the machine of the clients never fails");
    let (mut client, path) = (Client::new(&env, &address, 0), format!("/{SHARE}"));
    let mounted = env.timeout(MOUNT_TIMEOUT, client.mount(&path)).await;
    matches!(mounted, Ok(Ok(_)))
}

pub(super) async fn work(caller: &Caller) {
    let (names, mut random) = (names(caller), caller.random("closing", 0));
    if names.is_empty() {
        return;
    }
    for name in names {
        let mut edit = Box::new(draw_edit(name, true, &mut random));
        // One copy, which every cluster can place; the disk is never written.
        edit.policy.replication_factor = Some(1);
        let creation = TenancyRequest::CreateDisk {
            nonce: caller.nonce(),
            name: (*name).into(),
            size_bytes: SIZE_BYTES,
            edit,
        };
        while (caller.tenancy(Role::Admin, creation.clone()).await).is_err() {
            caller.pause().await;
        }
    }
    let administrator = async {
        while caller.next_step(&mut random).await {
            let (name, admits) = (names[random.index(names.len())], random.chance(1, 2));
            change(caller, name, draw_edit(name, admits, &mut random)).await;
        }
    };
    let stranger = async {
        let mut random = caller.random("closing", 1);
        while caller.next_step(&mut random).await {
            let name = names[random.index(names.len())];
            if gets_in(caller, name, &mut random).await {
                caller.fail(
                    ORACLE,
                    format!("a host that no rule names has opened {name}"),
                );
            }
        }
    };
    join(administrator, stranger).await;
}

/// Deletes the disk and the share.
pub(super) async fn finish(caller: &Caller) {
    for name in names(caller) {
        let show = AdminRequest::ReportDisk {
            name: (*name).into(),
        };
        while let Ok(AdminReply::DiskReport(report)) =
            caller.insist(Role::Admin, show.clone()).await
        {
            let disk = report.view.record.disk;
            caller.console.delete_disk(disk, Disposal::Purge).await;
            caller.pause().await;
        }
    }
}
