//! One tenant reads its disk through any portal while its speed limit changes, and another is suspended.
//!
//! Oracle `usage`: the tenant's usage has no more bytes than it asked for, and no fewer than it got
//! unless it names a gap; that still holds once the tenant is deleted. Oracle `suspension`: no node lets
//! a host in to a disk whose tenant has been suspended since before the disk was created.

use std::time::Duration;

use futures_util::future::join3;
use hedgerow_env::{Random, WallTime};
use hedgerow_iscsi::initiator::Command;
use hedgerow_protocol::{
    AdminRequest, Day, Edit, Figure, RefusalKind, Role, TenancyReply, TenancyRequest, TenantEdit,
    TermsEdit, UsageQuery,
};

use super::caller::Caller;
use super::rules::{log_in, logs_in};
use super::tenants::{Tenant, creation, host_of};
use crate::plan::nanoseconds;
use crate::world::wall_time;

const BLOCK_BYTES: u32 = 512;
const BLOCKS_MAX: u64 = 64;
const READS_PER_SESSION: u32 = 6;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than a node takes to report, and the root to miss a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// The two tenants, and what the reader has seen.
pub(super) struct Billing {
    reader: Tenant,
    suspended: Tenant,
    asked_bytes: u64,
    received_bytes: u64,
}

fn locked_disk(tenant: &Tenant) -> String {
    format!("{}-locked", tenant.name())
}

/// False if the cluster's feature level has no terms.
async fn set_terms(caller: &Caller, tenant: &Tenant, terms: &TermsEdit) -> bool {
    let mut edit = TenantEdit::default();
    edit.set_terms(terms);
    while let Some(report) = tenant.report(caller).await {
        let request = TenancyRequest::SetTenant {
            name: report.record.name,
            tenant: report.record.tenant,
            revision: report.record.revision,
            edit: edit.clone(),
        };
        match caller
            .call(Role::Admin, AdminRequest::Tenancy(request))
            .await
        {
            Some(Ok(_)) => return true,
            Some(Err((RefusalKind::NEEDS_UPGRADE, _))) => break,
            _ => caller.pause().await,
        }
    }
    false
}

fn suspension(is_suspended: bool) -> TermsEdit {
    TermsEdit {
        is_suspended: Some(is_suspended),
        ..TermsEdit::default()
    }
}

/// The bytes that one session has asked for, and those that it has got.
async fn read(caller: &Caller, tenant: &Tenant, random: &mut Random) -> (u64, u64) {
    let host = host_of(tenant.name());
    let Some((env, session)) = log_in(caller, &host, &tenant.kept.name, random).await else {
        return (0, 0);
    };
    let (mut asked, mut received) = (0, 0);
    for _ in 0..READS_PER_SESSION {
        let block_count = u32::try_from(1 + random.below(BLOCKS_MAX)).expect("a small number");
        asked += u64::from(block_count * BLOCK_BYTES);
        let reading = session.perform(Command::Read {
            first_block: random.below(BLOCKS_MAX),
            block_count,
            block_size_bytes: BLOCK_BYTES,
        });
        match env.timeout(READ_TIMEOUT, reading).await {
            Ok(result) => received += result.map_or(0, |data| data.len() as u64),
            Err(_) => break,
        }
    }
    let _told = env.timeout(READ_TIMEOUT, session.log_out()).await;
    (asked, received)
}

async fn change_limits(caller: &Caller, tenant: &Tenant) {
    let mut random = caller.random("tenant-limits", 0);
    while caller.next_step(&mut random).await {
        if random.chance(1, 6) {
            let mut terms = TermsEdit::default();
            terms.limits.iops = Edit::Set(10 + random.below(20));
            set_terms(caller, tenant, &terms).await;
        }
    }
}

async fn try_locked_disk(caller: &Caller, tenant: &Tenant) {
    let (mut random, disk) = (caller.random("suspended", 0), locked_disk(tenant));
    let mut request = creation(caller, tenant.name(), "locked", 1 << 20);
    if let TenancyRequest::CreateDisk { edit, .. } = &mut request {
        edit.tenant = Edit::Set(tenant.name().into());
    }
    while caller.tenancy(Role::Admin, request.clone()).await.is_err() {
        caller.pause().await;
    }
    while caller.next_step(&mut random).await {
        if logs_in(caller, &host_of(tenant.name()), &disk, &mut random).await {
            let text = format!("a host logged in to {disk}, whose tenant is suspended");
            caller.fail("suspension", text);
        }
    }
}

/// Works until the faults end. `None` below feature level 25.
pub(super) async fn work(caller: &Caller) -> Option<Billing> {
    let suspended = Tenant::create(caller, 2).await;
    if !set_terms(caller, &suspended, &suspension(true)).await {
        suspended.delete_disks(caller).await;
        return None;
    }
    let reader = Tenant::create(caller, 3).await;
    let (mut asked_bytes, mut received_bytes) = (0, 0);
    let reading = async {
        let mut random = caller.random("reader", 0);
        while caller.next_step(&mut random).await {
            let (asked, received) = read(caller, &reader, &mut random).await;
            (asked_bytes, received_bytes) = (asked_bytes + asked, received_bytes + received);
        }
    };
    let limiting = change_limits(caller, &reader);
    join3(reading, limiting, try_locked_disk(caller, &suspended)).await;
    Some(Billing {
        reader,
        suspended,
        asked_bytes,
        received_bytes,
    })
}

impl Billing {
    /// The bytes that the reader's usage has, and whether it names a gap. A world begins with a
    /// month, so a slow clock counts for the one before.
    async fn counted(&self, caller: &Caller) -> (u64, bool) {
        let (start, mut bytes, mut has_gap) = (Day::of(wall_time(0)), 0, false);
        let eve = Day::of(WallTime(start.start().0 - 1));
        for (first, last) in [(Day(eve.0 - 30), eve), (start, Day(start.0 + 30))] {
            let query = UsageQuery {
                first,
                last,
                name: Some(self.reader.name().into()),
                ..UsageQuery::default()
            };
            match caller
                .tenancy(Role::Admin, TenancyRequest::Usage(query))
                .await
            {
                Ok(TenancyReply::Usage(page)) => {
                    let days = page.tenants.iter().flat_map(|tenant| &tenant.days);
                    bytes += days.map(|(_, amounts)| amounts[Figure::Read]).sum::<u64>();
                    has_gap |= !page.gaps.is_empty();
                }
                other => caller.fail("usage", format!("a tenant's usage is missing: {other:?}")),
            }
        }
        (bytes, has_gap)
    }

    /// Runs on the healed cluster, and deletes the tenants' disks.
    pub(super) async fn check(&self, caller: &Caller) {
        let (tenant, mut random) = (&self.suspended, caller.random("resumed", 0));
        set_terms(caller, tenant, &suspension(false)).await;
        while !logs_in(
            caller,
            &host_of(tenant.name()),
            &locked_disk(tenant),
            &mut random,
        )
        .await
        {
            caller.pause().await;
        }
        tenant.delete_disks(caller).await;
        self.reader.delete(caller).await;

        let (world, (asked, received)) = (
            caller.cluster.world(),
            (self.asked_bytes, self.received_bytes),
        );
        let give_up_ns = world.now_ns() + nanoseconds(REPORT_TIMEOUT);
        loop {
            let (counted, has_gap) = self.counted(caller).await;
            let is_short = counted < received && !has_gap;
            if counted > asked || (is_short && world.now_ns() >= give_up_ns) {
                let text = format!(
                    "a tenant's usage has {counted} bytes read, but it asked for {asked} and got \
                     {received}; it names a gap: {has_gap}"
                );
                return caller.fail("usage", text);
            }
            if !is_short {
                return;
            }
            world.sleep(Duration::from_secs(1)).await;
        }
    }
}
