//! [`Findings`]: keeps a store's damaged copies, and which of them are beyond repair, over a
//! restart.
//!
//! Invariants: a change of the repair queue is written within [`PAUSE`], or as soon as the journal
//! has room; nothing is written below feature level 25; a stale finding costs one check of its
//! copy.
//! Does not: keep the blobs of write logs (`damaged_logs` does, before the store serves).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::BlobName;
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_protocol::{CorruptBlob, Envelope, LEVEL_SAFE_DEFAULTS, LOG_INDEX, encode};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::local::LocalStore;
use crate::ports::ControlKey;
use crate::repair_queue::RepairQueue;

/// Between two writes, so that a failing drive does not fill the journal with them.
const PAUSE: Duration = Duration::from_millis(250);
/// The findings are spread over so many records, and a change rewrites only one.
const PAGES: u64 = 64;
/// One and a half times a page's share of a full repair queue. It keeps a record below 40 KiB.
const PAGE_FINDINGS_MAX: usize = 384;
/// A longer list of corrupt units is stored as unknown. The next repair makes it again.
const UNITS_MAX: usize = 16;

/// One damaged copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Finding {
    name: BlobName,
    /// The corrupt units and their bytes, if its repair finds no intact source.
    corrupt: Option<(Vec<u16>, u64)>,
}

/// One control record, ascending by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FindingsPage(Vec<Finding>);

impl Envelope for FindingsPage {
    const KIND: u16 = 605;
    const VERSION: u16 = 1;
}

/// The pages that a store has written, by number.
#[derive(Debug, Default)]
pub(crate) struct Findings(pub(crate) BTreeMap<u8, FindingsPage>);

fn page_of(name: BlobName) -> u8 {
    u8::try_from((name.writer.0 ^ name.sequence.0) % PAGES).expect("there are few pages")
}

impl Findings {
    /// Lists the stored findings for repair.
    pub(crate) fn recall(&self, local: &LocalStore) {
        for Finding { name, corrupt } in self.0.values().flat_map(|page| page.0.clone()) {
            local.wound(name);
            if let Some((units, bytes)) = corrupt
                && !active(Mutant::StartForgetsCorruptUnits)
            {
                let blob = CorruptBlob { name, units };
                local.with_wounds(|queue| queue.set_unrepairable(blob, bytes));
            }
        }
    }

    /// Stores the changes of the repair queue, for as long as the task lives.
    pub(crate) async fn keep(mut self, context: &Context, local: &LocalStore) {
        let mut stored = 0;
        loop {
            let revision = local.with_wounds(|queue| queue.revision());
            if revision == stored && local.wound_counters().damaged == 0 {
                local.found_damage.notified().await;
                continue;
            }
            if revision != stored
                && context.shards.view().state.feature_level >= LEVEL_SAFE_DEFAULTS
                && !active(Mutant::FindingsNotStored)
                && self.store(local).await
            {
                stored = revision;
            }
            context.env.sleep(PAUSE).await;
        }
    }

    /// Writes the pages that have changed. Returns whether all are durable.
    async fn store(&mut self, local: &LocalStore) -> bool {
        let changed = local.with_wounds(|queue| self.changed_pages(queue));
        let writes = changed.iter().map(|(number, page)| {
            (local.store()).put_record(ControlKey::Findings(*number), encode(page))
        });
        let written = join_all(Vec::from_iter(writes)).await;
        let mut is_complete = true;
        for ((number, page), written) in changed.into_iter().zip(written) {
            match written.map_err(|fault| local.refusal(fault)) {
                Ok(()) => drop(self.0.insert(number, page)),
                Err(_) => is_complete = false,
            }
        }
        is_complete
    }

    fn changed_pages(&self, queue: &RepairQueue) -> BTreeMap<u8, FindingsPage> {
        let mut pages = BTreeMap::from_iter(self.0.keys().map(|it| (*it, FindingsPage::default())));
        for name in queue.names() {
            if name.container.index == LOG_INDEX {
                continue;
            }
            let corrupt = queue.corrupt_units(name).map(|(units, bytes)| {
                let known = Some(units).filter(|it| it.len() <= UNITS_MAX);
                (known.unwrap_or_default().to_vec(), bytes)
            });
            let page = &mut pages.entry(page_of(name)).or_default().0;
            if page.len() < PAGE_FINDINGS_MAX {
                page.push(Finding { name, corrupt });
            }
        }
        pages.retain(|number, page| self.0.get(number) != Some(&*page));
        pages
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_env::Instant;

    use super::*;
    use crate::testing::name;

    #[test]
    fn the_record_has_its_golden_bytes() {
        let (name, corrupt) = (name(5), Some((vec![2, 3], 9)));
        let page = FindingsPage(vec![Finding { name, corrupt }]);
        let golden = [93, 2, 1, 0, 1, 1, 1, 0, 1, 5, 1, 2, 2, 3, 9];
        assert_eq!(encode(&page), golden[..]);
    }

    #[test]
    fn a_full_queue_is_stored_whole_and_a_change_rewrites_one_page() {
        let (mut queue, count) = (RepairQueue::default(), crate::QUEUED_REPAIRS_MAX);
        for name in (1..).map(name).take(count) {
            queue.found(Instant::default(), name);
        }
        let findings = Findings(Findings::default().changed_pages(&queue));
        let stored: usize = findings.0.values().map(|page| page.0.len()).sum();
        assert_eq!(stored, count);
        queue.settled(name(7));
        let changed = findings.changed_pages(&queue);
        assert_eq!(Vec::from_iter(changed.into_keys()), [page_of(name(7))]);
    }
}
