//! [`StateScrub`]: reads the sorted files of a node's replicas in turn, so that damage is found while the
//! other replicas are intact.
//!
//! Invariant: a turn reads about [`TURN_BYTES`], and each file at most once.
//! Does not: repair a table. Its replica is retired, as after any read that finds damage.

use hedgerow_env::GroupId;

use super::machine::StateHandle;
use super::store::StateStore;

/// With a turn every 20 s, a pass over 20 GiB takes 14 hours.
const TURN_BYTES: u64 = 8 << 20;

/// Where the scrub goes on: a group, and a position among its tables.
#[derive(Default)]
pub(super) struct StateScrub(Option<(GroupId, usize)>);

impl StateScrub {
    /// `states` ascend by group.
    pub(super) async fn turn(&mut self, states: Vec<(GroupId, StateHandle)>) {
        let (from, mut read_bytes) = (self.0.take(), 0);
        for (group, state) in states {
            let mut position = match from {
                Some((first, _)) if group < first => continue,
                Some((first, position)) if group == first => position,
                _ => 0,
            };
            while let Some(bytes) = state.blocking(move |store| scrub(store, position)).await {
                (position, read_bytes) = (position + 1, read_bytes + bytes);
                if read_bytes >= TURN_BYTES {
                    self.0 = Some((group, position));
                    return;
                }
            }
        }
    }
}

/// The bytes of the table at `position`. A failure stays in the store, which reports it.
fn scrub(store: &StateStore, position: usize) -> Option<u64> {
    let mut bytes = None;
    let checked = store.maintain(|file| {
        bytes = file.scrub_step(position)?;
        Ok(true)
    });
    checked.ok().and(bytes)
}
