//! One more host reserves the disk for all registrants, and preempts the others under load.
//!
//! Oracle `reservations`: beside what the history shows, every portal lists each key that was
//! registered and not preempted, and no key whose preemption was answered. After an operator has
//! cleared the reservations, no portal lists a key.

use std::collections::BTreeSet;
use std::sync::Arc;

use hedgerow_env::Random;
use hedgerow_iscsi::initiator::{CommandError, ReserveAction, ReserveOut};
use hedgerow_protocol::{AdminReply, AdminRequest, PathReply, PathRequest};

use super::clients::{ANSWER_TIMEOUT, Link, connect};
use super::gatherings::Attendance;
use super::workload::{DISK, Workload};
use crate::oracles::registers::RESERVATIONS;
use crate::plan::streams::any;

/// The key of this host, which nobody preempts.
pub(super) const KEY: u64 = u64::MAX;
/// Every registrant holds this type, so the fencing host may change portals.
const WRITE_EXCLUSIVE_ALL_REGISTRANTS: u8 = 7;
const PAUSE_MS_MAX: u64 = 5_000;
/// Unit attentions that may be pending for one session.
const ATTENTIONS_MAX: usize = 8;

/// Repeats a command after each unit attention. Returns nothing unless it succeeds.
pub(super) async fn insist<T, F: Future<Output = Result<T, CommandError>>>(
    workload: &Workload,
    command: impl Fn() -> F,
) -> Option<T> {
    for _ in 0..ATTENTIONS_MAX {
        match workload.env.timeout(ANSWER_TIMEOUT, command()).await.ok()? {
            Err(CommandError::Sense { key: 6, .. }) => {}
            answer => return answer.ok(),
        }
    }
    None
}

async fn change(workload: &Workload, link: &Link, action: ReserveAction, key: u64) -> Option<()> {
    let request = ReserveOut {
        kind: WRITE_EXCLUSIVE_ALL_REGISTRANTS,
        all_target_ports: action == ReserveAction::RegisterIgnoringKey,
        ..ReserveOut::new(action, link.key, key)
    };
    insist(workload, || link.session.reserve_out(request)).await
}

/// Registers the link's key at all target ports.
pub(super) async fn register(workload: &Workload, link: &Link) -> Option<()> {
    change(workload, link, ReserveAction::RegisterIgnoringKey, link.key).await?;
    workload.with(|state| state.registered.insert(link.key));
    Some(())
}

pub(super) async fn work(workload: Arc<Workload>) {
    let mut random = workload.random("fencing host", 0);
    let (mut is_reserved, mut fenced, mut pause_ms) = (false, BTreeSet::new(), 1);
    while workload.pause(pause_ms).await {
        pause_ms = 300;
        if workload.attendance() == Attendance::Nowhere {
            continue;
        }
        let Some(portal) = any(&mut random, workload.portals().iter()) else {
            continue;
        };
        let Some(link) = connect(&workload, KEY, portal).await else {
            continue;
        };
        if is_reserved {
            fenced.extend(preempt(&workload, &link, &fenced, &mut random).await);
            pause_ms += random.below(PAUSE_MS_MAX);
        } else if register(&workload, &link).await.is_some() {
            is_reserved = (change(&workload, &link, ReserveAction::Reserve, 0).await).is_some();
        }
    }
}

/// Checks the keys and preempts one. Returns it if it is fenced for certain.
async fn preempt(
    workload: &Workload,
    link: &Link,
    fenced: &BTreeSet<u64>,
    random: &mut Random,
) -> Option<u64> {
    let kept = workload.with(|state| &state.registered - &state.preempted);
    let (_, keys) = insist(workload, || link.session.read_keys()).await?;
    let keys = BTreeSet::from_iter(keys);
    if !keys.is_superset(&kept) || !keys.is_disjoint(fenced) {
        let text = format!(
            "READ KEYS returned {keys:?}, but should list all of the registered {kept:?} and \
             none of the preempted {fenced:?}"
        );
        workload.fail(RESERVATIONS, text);
    }
    let victim = any(random, keys.iter().filter(|key| **key != KEY))?;
    workload.hurry().await;
    // A registration that is still open may be ordered after the preemption.
    let is_registered = workload.with(|state| {
        state.preempted.insert(victim);
        state.registered.contains(&victim)
    });
    let action = [ReserveAction::Preempt, ReserveAction::PreemptAndAbort][random.index(2)];
    change(workload, link, action, victim).await?;
    is_registered.then(|| {
        workload.with(|state| state.history.fence(victim));
        workload.count("preempt");
        victim
    })
}

/// Has an operator clear the reservations, once no host sends anything more.
pub(super) async fn clear(workload: &Workload) -> Option<()> {
    let show = AdminRequest::Paths(PathRequest::Reservations(DISK.into()));
    let AdminReply::Paths(reply) = workload.console.retry(&show).await.done()? else {
        return None;
    };
    let PathReply::Reservations(seen) = *reply else {
        panic!("unexpected reply to a request for reservations: {reply:?}");
    };
    let clear = AdminRequest::Paths(PathRequest::ClearReservations {
        name: DISK.into(),
        disk: seen.disk,
        version: seen.version,
        nonce: workload.random("clearing", 0).bits(),
    });
    workload.console.retry(&clear).await.done()?;
    for portal in workload.portals() {
        if let Some(link) = connect(workload, KEY, portal).await
            && let Some((_, keys)) = insist(workload, || link.session.read_keys()).await
            && !keys.is_empty()
        {
            let text = format!("READ KEYS at {portal} returned {keys:?} after they were cleared");
            workload.fail(RESERVATIONS, text);
        }
    }
    workload.count("clear");
    Some(())
}
