//! On the healed cluster, the disk is restricted to two of a host's three addresses.
//!
//! Oracle `nvme-masks`: a node then refuses the third address, although the host's name is the same
//! and it has a controller there. It still accepts both of the others.

use std::net::IpAddr;
use std::sync::Arc;

use hedgerow_env::Random;
use hedgerow_nvme::host::{Controller, HostError};
use hedgerow_protocol::{AdminReply, AdminRequest, DiskEdit, IpRange, TenancyRequest};

use super::host::{CONNECT_TIMEOUT, Host, SHUTDOWN_TIMEOUT};
use super::mishap::Schedule;
use super::{DISK, RETRY_PAUSE_MS};
use crate::workloads::hosts::workload::{Workload, addresses_of};

pub(super) const ORACLE: &str = "nvme-masks";
/// The status of a Connect to a masked disk.
const MASKED: u16 = 0x182;

/// Returns once a node has answered each address as the mask says, and the mask is lifted.
pub(super) async fn drill(workload: Arc<Workload>) {
    let host = Host::start(Arc::clone(&workload), 1, Schedule::default()).await;
    let mut random = host.random("masks", 0);
    // The host's controllers come from the allowed addresses, and stay.
    let mut allowed = addresses_of(host.number).to_vec();
    let uses_last = host
        .addresses
        .is_some_and(|used| used.contains(&allowed[2]));
    let refused = allowed.remove(2 - usize::from(uses_last));
    restrict(&workload, &allowed).await;
    await_answer(&host, refused, false, &mut random).await;
    for source in allowed {
        await_answer(&host, source, true, &mut random).await;
    }
    host.stop();
    restrict(&workload, &[]).await;
    workload.count("mask");
}

/// Returns once only `addresses` may use the disk. With none, all may.
async fn restrict(workload: &Workload, addresses: &[IpAddr]) {
    let range = |address: &IpAddr| address.to_string().parse().expect("an address is a range");
    let ranges: Vec<IpRange> = addresses.iter().map(range).collect();
    let mut edit = DiskEdit {
        ip_ranges: Some(ranges),
        ..DiskEdit::default()
    };
    edit.set_opens_on_purpose(addresses.is_empty());
    change_disk(workload, edit).await;
}

/// Returns once the disk has taken `edit`.
pub(super) async fn change_disk(workload: &Workload, edit: DiskEdit) {
    loop {
        let report = AdminRequest::ReportDisk { name: DISK.into() };
        if let Some(AdminReply::DiskReport(report)) = workload.console.ask(&report).await.done() {
            let request = AdminRequest::Tenancy(TenancyRequest::ChangeDisk {
                name: DISK.into(),
                disk: report.view.record.disk,
                revision: report.revision,
                edit: Box::new(edit.clone()),
            });
            if workload.console.ask(&request).await.done().is_some() {
                return;
            }
        }
        workload.pause(RETRY_PAUSE_MS).await;
    }
}

/// Connects from `source` until the disk's holder accepts or refuses that. A node learns of a mask
/// with a delay.
async fn await_answer(host: &Host, source: IpAddr, is_allowed: bool, random: &mut Random) {
    let workload = &host.workload;
    let env = workload.env_at(source);
    let verb = if is_allowed { "accepts" } else { "refuses" };
    loop {
        let node = host.optimized(random).await.node;
        (workload.console).note(format!(
            "waiting until {node} {verb} a Connect from {source}"
        ));
        let address = workload.cluster.nvme_address(node);
        let connecting = Box::pin(Controller::connect(&env, &address, &host.config));
        match env.timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(controller)) => {
                let _left_or_overdue = env.timeout(SHUTDOWN_TIMEOUT, controller.shut_down()).await;
                if is_allowed {
                    return;
                }
            }
            Ok(Err(HostError::Status { code: MASKED, .. })) if !is_allowed => return,
            _ => {}
        }
        workload.pause(RETRY_PAUSE_MS).await;
    }
}
