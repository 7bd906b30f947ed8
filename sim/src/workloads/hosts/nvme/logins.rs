//! On the healed cluster, the disk demands each login that a connected host does not have.
//!
//! Oracle `nvme-logins`: the host then loses every controller, and no node accepts another. It gets a
//! path back once the demand is lifted.

use std::sync::Arc;

use hedgerow_nvme::host::{Controller, HostError};
use hedgerow_protocol::{DiskEdit, Edit, HostLoginsEdit, NvmeSecret};

use super::RETRY_PAUSE_MS;
use super::host::{CONNECT_TIMEOUT, Host};
use super::masks::change_disk;
use super::mishap::Schedule;
use crate::workloads::hosts::workload::Workload;

pub(super) const ORACLE: &str = "nvme-logins";
const SECRET: &str = "DHHC-1:00:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQHMnzFi:";
const AUTHENTICATION_REQUIRED: u16 = 0x191;

pub(super) async fn drill(workload: Arc<Workload>) {
    let host = Host::start(Arc::clone(&workload), 1, Schedule::default()).await;
    let mut random = host.random("logins", 0);
    let node = host.optimized(&mut random).await.node;
    let has_secret = random.chance(1, 2);
    let secret = Edit::Set(NvmeSecret(SECRET.to_owned()));
    match has_secret {
        true => demand(&workload, secret, false).await,
        false => demand(&workload, Edit::Keep, true).await,
    }
    host.note("waiting until its controllers are closed");
    while !host.paths().is_empty() {
        workload.pause(RETRY_PAUSE_MS).await;
    }
    await_refusal(&host, &workload.cluster.nvme_address(node)).await;
    demand(&workload, Edit::Clear, false).await;
    host.optimized(&mut random).await;
    host.stop();
    workload.count("login");
}

async fn demand(workload: &Workload, nvme_secret: Edit<NvmeSecret>, require_tls: bool) {
    let (mut logins, mut edit) = (HostLoginsEdit::default(), DiskEdit::default());
    (logins.nvme_secret, logins.require_tls) = (nvme_secret, Some(require_tls));
    edit.set_logins(&logins);
    // Otherwise the disk would be closed when it loses its logins.
    edit.set_opens_on_purpose(true);
    change_disk(workload, edit).await;
}

/// The node at `address` has closed a controller for the demand, so it knows of it.
async fn await_refusal(host: &Host, address: &str) {
    let (workload, env) = (&host.workload, &host.workload.env);
    loop {
        let connecting = Box::pin(Controller::connect(env, address, &host.config));
        match env.timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(Ok(controller)) => {
                controller.abandon();
                let text = format!("{address} accepts a host without the disk's login");
                return workload.fail(ORACLE, text);
            }
            Ok(Err(HostError::Status { code, .. })) if code == AUTHENTICATION_REQUIRED => return,
            _ => workload.pause(RETRY_PAUSE_MS).await,
        };
    }
}
