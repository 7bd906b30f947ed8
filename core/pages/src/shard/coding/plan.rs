//! [`CodingPlan`]: the jobs and AGE commands that a shard's containers are due.
//!
//! Invariants: it reads container rows alone; each job has something to move, and members that can take it;
//! a conversion that may take more space stops before the stores are full.

use std::collections::BTreeSet;
use std::sync::Arc;

use hedgerow_env::{BlobName, ClusterTime, ContainerId, Knob};
use hedgerow_protocol::{Age, CodingJob, CodingJobs, Erasure, ShardCommand};

use crate::fields::after_prefix;
use crate::placement::{Policies, Rules, Stores, stripes};
use crate::shard::moving::Own;
use crate::shard::rows::ContainerRow;
use crate::shard::{keys, tables};
use crate::state::{StateError, View};

/// Container rows for one answer: a few milliseconds in which the replica applies nothing.
const PAGE_ROWS: usize = 1024;
/// From this fill level on, copies are coded before they are cold.
const EARLY_PERCENT: u8 = 85;
/// That needs enough of them for a whole blob.
const EARLY_BYTES_MIN: u64 = 1 << 20;

/// Coded data is rewritten once no more than this is live. Stores cannot drop any of it by themselves, so
/// these shares are higher than those for copies.
fn live_percent(used_percent: u8) -> u8 {
    match used_percent {
        0..75 => 75,
        75..85 => 80,
        85..89 => 85,
        89..93 => 90,
        93..100 => 93,
        100.. => 97,
    }
}

/// If so, at least one of its blobs is as sparse.
fn is_sparse(row: &ContainerRow, live_percent: u8) -> bool {
    let (kept, wasted) = (row.counted.kept_blocks, row.counted.wasted_blocks);
    wasted > 0 && (kept - wasted) * 100 <= kept * u64::from(live_percent)
}

/// What one page of containers is judged by.
pub(crate) struct CodingPlan {
    pub(crate) policies: Arc<Policies>,
    pub(crate) stores: Stores,
    pub(crate) time: ClusterTime,
    /// Coded data changes its form only below this fill level.
    pub(crate) fill_limit_percent: u8,
    /// Blobs with a corrupt unit that only their relocation gets rid of.
    pub(crate) damaged: BTreeSet<BlobName>,
}

impl CodingPlan {
    /// The jobs of the containers that follow `after`, and their AGE commands.
    pub(crate) fn page(
        &self,
        view: &dyn View,
        after: Option<ContainerId>,
    ) -> Result<(CodingJobs, Vec<ShardCommand>), StateError> {
        let (first, limit) = (
            keys::kind(keys::CONTAINER),
            Knob::SurveyContainers.of(PAGE_ROWS),
        );
        let end = after_prefix(&first);
        let from = after.map_or(first, |last| after_prefix(&keys::container(last)));
        let (own, rows) = (Own::of(view)?, view.scan(&from, &end, limit)?);
        let (mut page, mut ages, mut seen) = (CodingJobs::default(), Vec::new(), BTreeSet::new());
        page.is_in_use = self.policies.has_erasure();
        let damaged = self.damaged_containers(view)?;
        page.is_waiting = !damaged.is_empty();
        for (key, _) in &rows {
            let id = keys::container_of_key(key)?;
            page.next = (rows.len() == limit).then_some(id);
            page.is_in_use |= id.scheme().is_some();
            let Some(rules) = self.policies.rules(id.disk, None) else {
                page.is_waiting |= id.scheme().is_some();
                continue;
            };
            let (home, is_concerned) =
                (id.home(), rules.erasure.is_some() || id.scheme().is_some());
            if !(is_concerned || damaged.contains(&id)) || !own.has(home) || !seen.insert(home) {
                continue;
            }
            let row = tables::container(view, home)?.unwrap_or_default();
            if let Some(erasure) = rules
                .erasure
                .filter(|_| row.live_blobs > row.ages.cold_blobs)
            {
                page.is_waiting = true;
                ages.extend(self.age(home, &row, erasure));
            }
            let read = |id| Ok((id, tables::container(view, id)?.unwrap_or_default()));
            let companions: Result<Vec<_>, StateError> = home.companions().map(read).collect();
            page.jobs
                .extend(self.job(&rules, (home, &row), &companions?, &damaged));
        }
        Ok((page, ages))
    }

    /// The containers of the damaged blobs that rows still refer to.
    fn damaged_containers(&self, view: &dyn View) -> Result<BTreeSet<ContainerId>, StateError> {
        let mut containers = BTreeSet::new();
        for name in &self.damaged {
            if tables::blob(view, *name)?.is_some_and(|blob| blob.live_blocks > 0) {
                containers.insert(name.container);
            }
        }
        Ok(containers)
    }

    fn age(
        &self,
        container: ContainerId,
        row: &ContainerRow,
        erasure: Erasure,
    ) -> Option<ShardCommand> {
        let (noted_ms, now_ms) = (row.ages.noted_ms, self.time.latest.0);
        let after_ms = u64::from(erasure.after_seconds) * 1000;
        // A time that a wrong clock has noted is not waited for.
        let is_due = self.time.earliest.0 >= noted_ms.saturating_add(after_ms)
            || noted_ms > now_ms.saturating_add(after_ms);
        is_due.then_some(ShardCommand::Age(Age {
            container,
            noted_ms,
            now_ms,
        }))
    }

    fn job(
        &self,
        rules: &Rules,
        (home, copies): (ContainerId, &ContainerRow),
        companions: &[(ContainerId, ContainerRow)],
        damaged: &BTreeSet<ContainerId>,
    ) -> Option<CodingJob> {
        let wanted = rules.erasure.map_or(home, |it| home.companion(it.scheme));
        let has_unwanted = companions
            .iter()
            .any(|(id, row)| *id != wanted && row.live_blobs > 0);
        let mut targets = Vec::from_iter(companions.iter().map(|(id, row)| (*id, row)));
        targets.extend((wanted == home).then_some((home, copies)));
        targets.sort_by_key(|(id, _)| *id != wanted);
        targets.into_iter().find_map(|(target, row)| {
            let used_percent = self.used_percent(copies).max(self.used_percent(row));
            let codes = target == wanted && target != home;
            let job = CodingJob {
                target,
                live_percent: live_percent(used_percent),
                takes_cold: codes && copies.ages.cold_blobs > 0,
                takes_fresh: codes
                    && used_percent >= EARLY_PERCENT
                    && copies.stored_bytes >= EARLY_BYTES_MIN,
                takes_coded: target == wanted
                    && has_unwanted
                    && used_percent < self.fill_limit_percent,
                used_percent,
            };
            let (stores, members) = (&self.stores, writable(row));
            if job != job.garbage_only()
                && stripes::obstacle(target, stores, rules, &members).is_none()
            {
                return Some(job);
            }
            let has_garbage = target != home && is_sparse(row, job.live_percent);
            let frees = (has_garbage || damaged.contains(&target))
                && stripes::rewrite_obstacle(target, stores, rules, &members).is_none();
            frees.then(|| job.garbage_only())
        })
    }

    fn used_percent(&self, row: &ContainerRow) -> u8 {
        let stores = writable(row)
            .into_iter()
            .filter_map(|it| self.stores.get(it));
        stores.map(|store| store.used_percent).max().unwrap_or(0)
    }
}

fn writable(row: &ContainerRow) -> Vec<hedgerow_env::StoreId> {
    let members = row.placement.iter().flat_map(|it| &it.members);
    members
        .filter(|it| it.is_writable())
        .map(|it| it.store)
        .collect()
}
