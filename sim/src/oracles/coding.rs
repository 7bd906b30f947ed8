//! At rest all data has the form that its readers ask for, and no companion is a quarter dead.
//!
//! Does not: demand a conversion whose target lacks members or room. Such obstacles are found from the
//! [`Census`], not from the product's report.

use hedgerow_env::ContainerId;
use hedgerow_pages::shard::inspect::Placed;

use super::census::{Census, Wanted};
use super::replication::{is_blocked, is_spread};

pub(crate) const ORACLE: &str = "coding";
/// Coded data changes its form only below this fill level.
const NEARLY_FULL_PERCENT: u8 = 90;

/// What is wrong with the first container that still has work due.
pub(crate) fn judge_all(census: &Census) -> Result<(), String> {
    let mut stores = census.view.state.stores.iter();
    let is_nearly_full = stores.any(|row| row.used_percent >= NEARLY_FULL_PERCENT);
    for placed in &census.containers {
        let (id, bytes) = (placed.container, placed.stored_bytes);
        let (target, wanted) = target_of(census, placed);
        let lacks_room = is_nearly_full && id.scheme().is_some();
        if id != target && bytes > 0 && !lacks_room && takes_blobs(census, target, &wanted) {
            return Err(format!(
                "container {id} still has {bytes} bytes that should be in {target}"
            ));
        }
        if let Some(companion) = census.companions.iter().find(|it| it.container == id)
            && companion.dead_blocks * 4 > companion.blocks
            && takes_blobs(census, id, &census.wanted(placed))
        {
            let (dead, all) = (companion.dead_blocks, companion.blocks);
            return Err(format!(
                "container {id} still has {dead} dead blocks of {all}"
            ));
        }
    }
    Ok(())
}

/// The container in which the data of `placed` belongs, and what that container is to have.
pub(super) fn target_of(census: &Census, placed: &Placed) -> (ContainerId, Wanted) {
    let (home, wanted) = (placed.container.home(), census.wanted_at_home(placed));
    match wanted.erasure {
        Some(scheme) => (
            home.companion(scheme),
            wanted.of_companion(scheme, &census.view.topology),
        ),
        None => (home, wanted),
    }
}

/// Whether `target` has, or can get, the members that a new blob needs.
pub(super) fn takes_blobs(census: &Census, target: ContainerId, wanted: &Wanted) -> bool {
    match census.containers.iter().find(|it| it.container == target) {
        _ if target.scheme().is_none() => !is_blocked(&census.hosts, wanted),
        Some(placed) => is_spread(&census.hosts, wanted, placed),
        None => wanted.fits(&census.hosts),
    }
}
