//! What schedules will delete at a target, and which backups they leave behind.
//!
//! Invariant: it takes no lock and reads no chunk.
//! Does not: know of damage that nobody has found. An expiry that finds some keeps more.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hedgerow_admin::{ScheduledBackup, parse_time};
use hedgerow_env::BoxFuture;

use crate::expire::Candidate;
use crate::manifest::{MANUAL, UNMARKED};
use crate::{ExpiryRule, Progress, Repository, Result};

/// What becomes of the backups of one scheduled disk, or of the metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Forecast {
    /// The backups that expire after the next one, unless the expiry is paused. Oldest first.
    pub expiring: Vec<String>,
    /// The schedule's other backups, each with the reasons why it stays.
    pub kept: Vec<(String, Vec<String>)>,
    /// How many backups the schedule has not made.
    pub foreign_count: u64,
    /// For each mark, how many backups are beyond the schedule's limits, but never expire. Those that
    /// were made by hand are left out.
    pub leftovers: BTreeMap<String, u64>,
}

impl Forecast {
    /// `backups` are those of one disk with their ids, newest first. The next is due at `due_ms`.
    fn of(rule: &ExpiryRule, backups: &[(&str, Candidate<'_>)], now_ms: u64, due_ms: u64) -> Self {
        let (own, foreign): (Vec<&(&str, Candidate<'_>)>, Vec<_>) =
            (backups.iter()).partition(|(_, it)| rule.may_delete(it.made_by));
        let next = Candidate {
            // The clock here may be behind the one that dates the backups.
            taken_ms: (own.iter().map(|it| it.1.taken_ms)).fold(due_ms, u64::max),
            is_good: true,
            is_whole: true,
            made_by: rule.made_by.as_deref(),
        };
        let with_next = Vec::from_iter(std::iter::once(next).chain(own.iter().map(|it| it.1)));
        let verdicts = rule.select(&with_next, due_ms).0.into_iter().skip(1);
        let verdicts = own.iter().map(|it| it.0.to_owned()).zip(verdicts).rev();
        let (gone, kept): (Vec<_>, _) = verdicts.partition(|(_, reasons)| reasons.is_empty());
        let mut forecast = Self {
            expiring: gone.into_iter().map(|(id, _)| id).collect(),
            kept,
            foreign_count: foreign.len() as u64,
            leftovers: BTreeMap::new(),
        };
        let all = Vec::from_iter(backups.iter().map(|it| it.1));
        let marks = BTreeSet::from_iter(foreign.iter().map(|it| it.1.made_by.unwrap_or(UNMARKED)));
        for mark in marks.into_iter().filter(|mark| *mark != MANUAL) {
            let by_hand = ExpiryRule {
                made_by: Some(mark.to_owned()),
                ..rule.clone()
            };
            let (reasons, _) = by_hand.select(&all, now_ms);
            let count = reasons.into_iter().filter(Vec::is_empty).count() as u64;
            (forecast.leftovers).extend((count > 0).then(|| (mark.to_owned(), count)));
        }
        forecast
    }
}

impl Repository {
    /// A forecast for each of `jobs`, which are those of disks or of the metadata in `cluster`.
    ///
    /// # Errors
    /// The store fails, or a repository that was here is missing.
    pub fn forecast<'a>(
        &'a self,
        cluster: &'a str,
        jobs: &'a [ScheduledBackup],
    ) -> BoxFuture<'a, Result<Vec<Forecast>>> {
        Box::pin(async move {
            if !self.exists().await? {
                self.refuse_if_expected()?;
                return Ok(vec![Forecast::default(); jobs.len()]);
            }
            let (mut items, mut metadata) = (Vec::new(), Vec::new());
            if jobs.iter().any(|job| job.disk_id.is_some()) {
                items = self.catalog(None).await?;
                items.retain(|item| item.is_finished);
                self.apply_marks(&mut items, &self.marks().await?).await?;
                items.sort_by_key(|item| Reverse(item.position()));
            }
            if jobs.iter().any(|job| job.disk_id.is_none()) {
                metadata = self.list_metadata(false, &Progress::default()).await?;
                metadata.retain(|it| it.cluster.as_deref() == Some(cluster));
                metadata.sort_by_key(|it| Reverse(it.taken));
            }
            let mut by_disk = BTreeMap::<Option<u64>, Vec<(&str, Candidate<'_>)>>::new();
            for item in &items {
                let source = item.manifest.as_ref().map(|known| &known.disk);
                if let Some(disk) = source.filter(|disk| disk.cluster == cluster) {
                    let backups = by_disk.entry(Some(disk.id)).or_default();
                    backups.push((item.id.as_str(), item.candidate()));
                }
            }
            for backup in &metadata {
                (by_disk.entry(None).or_default()).push((backup.id.as_str(), backup.candidate()));
            }
            let now_ms = self.env.cluster_time().earliest.0;
            let forecast = |job: &ScheduledBackup| {
                let backups = by_disk.get(&job.disk_id).map_or(&[][..], Vec::as_slice);
                let due = job
                    .next_at
                    .as_deref()
                    .and_then(|it| parse_time("", it).ok());
                let due_ms = due.map_or(now_ms, |due| due.0.max(now_ms));
                Forecast::of(&ExpiryRule::of_job(job, cluster), backups, now_ms, due_ms)
            };
            Ok(jobs.iter().map(forecast).collect())
        })
    }
}
