//! On the healed cluster, a disk goes through the trash while an iSCSI host is logged in to it.
//!
//! Oracle `trash`: the deletion needs force, nobody logs in to the disk in the trash, and after the
//! undelete the former host is barred while another gets in.

use std::time::Duration;

use hedgerow_env::Random;
use hedgerow_iscsi::initiator::{InitiatorConfig, InitiatorSession};
use hedgerow_iscsi::target_name;

use super::operator;
use super::volume::DISK;
use super::workload::Workload;
use crate::world::NodeIndex;

const FORMER_HOST: &str = "iqn.2026-11.io.hedgerow.sim:former";
const NEW_HOST: &str = "iqn.2026-11.io.hedgerow.sim:new";
/// Longer than a portal waits for a list of disks.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(6);
/// By then a node has reported a login, or has seen a deletion.
const SETTLE_MS: u64 = 6_000;

pub(super) async fn trial(workload: &Workload, random: &mut Random) -> Option<()> {
    let volume = operator::prepare(workload, DISK, false, random).await?;
    let name = volume.name().to_owned();
    let (portal, session) = log_in_anywhere(workload, FORMER_HOST, &name).await;
    let incarnation = || workload.cluster.world().incarnation(portal);
    let at_login = incarnation();
    workload.sleep_ms(SETTLE_MS).await;
    // A damaged node may stop by itself, and an idle host does not notice every kill.
    (session.failure().is_none() && incarnation() == at_login).then_some(())?;
    if workload.insist(&volume.deletion(false)).await.is_ok() {
        return workload.fail(format!("{name} was deleted without force while in use"));
    }
    let trashed = operator::delete(workload, volume, random).await?;
    workload.sleep_ms(SETTLE_MS).await;
    if log_in(workload, portal, NEW_HOST, &name).await.is_some() {
        return workload.fail(format!("a host logged in to {name} in the trash"));
    }
    let volume = trashed.undelete(workload).await?;
    let (portal, new_session) = log_in_anywhere(workload, NEW_HOST, volume.name()).await;
    if (log_in(workload, portal, FORMER_HOST, volume.name()).await).is_some() {
        return workload.fail(format!("the former host of {name} is not barred from it"));
    }
    drop((session, new_session));
    volume.check(workload).await?;
    workload.count("bar-host");
    volume.destroy(workload).await
}

async fn log_in_anywhere(
    workload: &Workload,
    host: &str,
    disk: &str,
) -> (NodeIndex, InitiatorSession) {
    loop {
        for portal in workload.cluster.indexes() {
            if let Some(session) = log_in(workload, portal, host, disk).await {
                return (portal, session);
            }
        }
        (workload.console).note(format!("{host} cannot log in to {disk}"));
        workload.pause().await;
    }
}

async fn log_in(
    workload: &Workload,
    portal: NodeIndex,
    host: &str,
    disk: &str,
) -> Option<InitiatorSession> {
    let cluster = &workload.cluster;
    let (env, portal) = (
        cluster.world().env(cluster.machine())?,
        cluster.portal(portal),
    );
    let config = InitiatorConfig::new(host, &target_name(disk).expect("a plain name"));
    let login = InitiatorSession::connect(&env, &portal, config);
    env.timeout(LOGIN_TIMEOUT, login).await.ok()?.ok()
}
