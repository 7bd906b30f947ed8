//! Finds the stores whose feeds have new entries.
//!
//! Invariant: it reads at most two rows for each store.

use hedgerow_env::StoreId;

use super::keys;
use crate::state::{StateError, View};

/// Those of `stores` whose feed has an entry at `position` or later.
pub(crate) fn with_entries_from(
    view: &dyn View,
    stores: &[StoreId],
    position: u64,
) -> Result<Vec<StoreId>, StateError> {
    let mut found = Vec::new();
    for store in stores {
        for (start, end) in keys::feed_from(*store, position) {
            if !view.scan(&start, &end, 1)?.is_empty() {
                found.push(*store);
                break;
            }
        }
    }
    Ok(found)
}
