//! An administrator changes the first disk's mask and QoS limits under load, and a stranger tries
//! to log in to the tenants' disks.
//!
//! The oracles on the clients' history judge the requests that wait for a limit and the sessions
//! that a mask ends. Oracle `masking`: no node, however recently started or long cut off, lets the
//! stranger in; the tenant's own host gets in.

use std::time::Duration;

use futures_util::future::join;
use hedgerow_env::{Env, Random};
use hedgerow_iscsi::initiator::{InitiatorConfig, InitiatorSession};
use hedgerow_iscsi::target_name;
use hedgerow_protocol::{AdminReply, AdminRequest, DiskEdit, Edit, Role, TenancyRequest};

use super::caller::Caller;
use super::tenants::{Tenant, host_of};
use crate::plan::{DISK, OperatorOp};
use crate::workloads::blocks::initiators::initiator_name;

/// Longer than a portal waits for a list of disks.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(6);

pub(super) async fn work(caller: &Caller, tenants: &[Tenant]) {
    let stranger = async {
        let mut random = caller.random("stranger", 0);
        while caller.next_step(&mut random).await {
            let disk = &tenants[random.index(tenants.len())].kept.name;
            if logs_in(caller, &host_of("stranger"), disk, &mut random).await {
                caller.fail(
                    "masking",
                    format!("an initiator logged in to {disk}, which is masked from it"),
                );
            }
        }
    };
    let administrator = async {
        let mut random = caller.random("rules", 0);
        while may_change_rules(caller) && caller.next_step(&mut random).await {
            if random.chance(1, 4) {
                change(caller, DISK, draw_rules(&mut random)).await;
            }
        }
        while may_change_rules(caller) && !change(caller, DISK, no_rules()).await {
            caller.pause().await;
        }
    };
    join(stranger, administrator).await;
}

/// An operator who changes the disk's policy expects nobody else to raise its revision.
fn may_change_rules(caller: &Caller) -> bool {
    let mut actions = caller.cluster.plan().operators.iter();
    !actions.any(|action| matches!(action.deed, OperatorOp::SetPolicy(_)))
}

fn no_rules() -> DiskEdit {
    let mut edit = DiskEdit {
        initiators: Some(Vec::new()),
        ..DiskEdit::default()
    };
    edit.set_opens_on_purpose(true);
    (edit.qos.iops, edit.qos.bytes_per_second) = (Edit::Clear, Edit::Clear);
    edit
}

fn draw_rules(random: &mut Random) -> DiskEdit {
    let mut edit = no_rules();
    if random.chance(2, 3) {
        edit.qos.iops = Edit::Set(10 + random.below(20));
    }
    if random.chance(1, 2) {
        edit.qos.bytes_per_second = Edit::Set(1 << 20);
    }
    if random.chance(1, 4) {
        edit.initiators = Some(vec![initiator_name(u32::from(random.chance(1, 2)))]);
    }
    edit
}

/// Whether the change is known to be made.
pub(super) async fn change(caller: &Caller, name: &str, edit: DiskEdit) -> bool {
    let shown = caller.call(Role::Admin, AdminRequest::ReportDisk { name: name.into() });
    let Some(Ok(AdminReply::DiskReport(report))) = shown.await else {
        return false;
    };
    let request = AdminRequest::Tenancy(TenancyRequest::ChangeDisk {
        name: name.into(),
        disk: report.view.record.disk,
        revision: report.revision,
        edit: Box::new(edit),
    });
    matches!(caller.call(Role::Admin, request).await, Some(Ok(_)))
}

/// Tries the portal of some node. Returns the session with the environment of its machine.
pub(super) async fn log_in(
    caller: &Caller,
    initiator: &str,
    disk: &str,
    random: &mut Random,
) -> Option<(Env, InitiatorSession)> {
    let (cluster, indexes) = (&caller.cluster, caller.cluster.indexes());
    let portal = cluster.portal(indexes[random.index(indexes.len())]);
    let env = cluster.world().env(cluster.machine());
    let env = env.expect("the machine of the initiators never fails");
    let config = InitiatorConfig::new(initiator, &target_name(disk).expect("a plain name"));
    let login = InitiatorSession::connect(&env, &portal, config);
    let session = env.timeout(LOGIN_TIMEOUT, login).await.ok()?.ok()?;
    Some((env, session))
}

/// As [`log_in`], and logs out.
pub(super) async fn logs_in(
    caller: &Caller,
    initiator: &str,
    disk: &str,
    random: &mut Random,
) -> bool {
    let Some((env, session)) = log_in(caller, initiator, disk, random).await else {
        return false;
    };
    let _told = env.timeout(LOGIN_TIMEOUT, session.log_out()).await;
    true
}

/// Shows that it was the mask that kept the stranger out.
pub(super) async fn check(caller: &Caller, tenants: &[Tenant]) {
    let mut random = caller.random("hosts", 0);
    for tenant in tenants {
        let (host, disk) = (host_of(tenant.name()), &tenant.kept.name);
        while !logs_in(caller, &host, disk, &mut random).await {
            caller
                .console
                .note(format!("{host} cannot log in to {disk}"));
            caller.pause().await;
        }
    }
}
