//! Deletes backups, one by name or the old ones by a rule.
//!
//! Invariant: if a rule removes a good backup of a disk, it keeps a good one. Damage that nobody
//! has found yet is no exception: what a kept backup does not share with a removed one is read
//! first. A schedule removes and counts only the backups that have its mark.

use std::collections::BTreeMap;

use hedgerow_admin::ScheduledBackup;
use hedgerow_env::{BoxFuture, ByteCount};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::catalog::{BACKUPS, COMPLETED, Item, UNFINISHED};
use crate::collect::check_readable;
use crate::lock::{Lock, Mode};
use crate::manifest::{MANUAL, UNMARKED, id_parts};
use crate::verify::Checker;
use crate::{BackupError, Progress, Repository, Result};

/// Which backups of each disk to keep. One that either limit covers is kept, and so is always the
/// newest good one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpiryRule {
    /// Keep this many of the newest good backups.
    #[schema(minimum = 1, example = 7)]
    pub keep_last: Option<u32>,
    /// Keep those whose snapshots are younger than this.
    pub keep_within_seconds: Option<u64>,
    /// Expire only the backups of the disks of this name.
    #[schema(pattern = "^[a-z0-9.-]{1,128}$")]
    pub disk: Option<String>,
    /// Expire only the backups of the cluster with this id.
    pub cluster: Option<String>,
    /// Expire only the backups of that cluster's disks with these ids, under any name.
    #[serde(default)]
    pub disk_ids: Vec<u64>,
    /// Delete only the backups with this maker's mark: `manual`, that of a schedule, or `none` for
    /// those without one. The others still count towards `keep_last`.
    #[schema(pattern = "^(manual|none|schedule:.+|class:.+)$")]
    pub made_by: Option<String>,
    /// Only report which backups would be deleted.
    #[serde(default)]
    pub dry_run: bool,
}

/// Who applies a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// A command or a request.
    Request,
    /// The schedule with the rule's mark. It knows its disk by id, and ignores backups of others.
    Schedule,
    /// A schedule that is to delete no backup. It still frees chunks.
    Paused,
}

impl Scope {
    /// Whether `rule` counts a backup with this mark.
    pub(crate) fn counts(self, rule: &ExpiryRule, made_by: Option<&str>) -> bool {
        match self {
            Self::Request => true,
            Self::Schedule => rule.may_delete(made_by),
            Self::Paused => false,
        }
    }
}

/// What a rule goes by, of one backup.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) taken_ms: u64,
    /// No damage is known.
    pub(crate) is_good: bool,
    /// It is good, and has no zeros for lost data.
    pub(crate) is_whole: bool,
    pub(crate) made_by: Option<&'a str>,
}

impl Item {
    /// Ascends with the snapshots of one disk.
    pub(crate) fn position(&self) -> (u64, u64) {
        let known = self.manifest.as_ref().map(|known| &known.snapshot);
        known.map_or((0, 0), |snapshot| (snapshot.id, snapshot.created_ms))
    }

    pub(crate) fn candidate(&self) -> Candidate<'_> {
        Candidate {
            taken_ms: self.position().1,
            is_good: self.good().is_some(),
            is_whole: (self.good()).is_some_and(|known| known.gap().is_none()),
            made_by: (self.manifest.as_ref()).and_then(|known| known.made_by.as_deref()),
        }
    }
}

/// What a deletion or an expiry did.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Removal {
    /// The ids of the backups that were deleted.
    pub deleted: Vec<String>,
    /// Bytes of chunks that were deleted, as they were stored.
    pub freed_bytes: u64,
    /// Whether nothing was really deleted.
    pub dry_run: bool,
    /// Damage that was found, and why space was not freed.
    pub warnings: Vec<String>,
}

impl Removal {
    /// One line for people.
    #[must_use]
    pub fn summary(&self) -> String {
        let count = self.deleted.len();
        let backups = format!("{count} backup{}", if count == 1 { "" } else { "s" });
        match self.dry_run {
            true => format!("would delete {backups}"),
            false => format!("deleted {backups}, freed {}", ByteCount(self.freed_bytes)),
        }
    }
}

impl ExpiryRule {
    /// The rule by which `job`, of the cluster with this id, expires its backups.
    pub(crate) fn of_job(job: &ScheduledBackup, cluster: &str) -> Self {
        Self {
            keep_last: job.schedule.keep_last,
            keep_within_seconds: job.schedule.keep_within_seconds,
            disk: job.disk_id.map(|_| job.name.clone()),
            cluster: Some(cluster.to_owned()),
            disk_ids: Vec::from_iter(job.disk_id),
            made_by: Some(job.mark.clone().expect("a job has a mark")),
            dry_run: false,
        }
    }

    /// Checks that it has a limit.
    ///
    /// # Errors
    /// It has none, would keep nothing, or names its backups wrongly.
    pub fn check(&self) -> Result<()> {
        if !self.disk_ids.is_empty() && self.cluster.is_none() {
            return Err(BackupError::invalid(
                "a disk's id is unique only in its cluster: give the cluster's id too",
            ));
        }
        let is_mark = |mark: &str| match mark.split_once(':') {
            Some((kind, _)) => matches!(kind, "schedule" | "class"),
            None => matches!(mark, MANUAL | UNMARKED),
        };
        if !self.made_by.as_deref().is_none_or(is_mark) {
            return Err(BackupError::invalid(
                "a maker is `manual`, `none`, or a schedule's mark from `hedgerow backup list`",
            ));
        }
        match (self.keep_last, self.keep_within_seconds) {
            (Some(0), _) => Err(BackupError::invalid(
                "keep at least 1 backup; `hedgerow backup delete` removes a disk's last one",
            )),
            (None, None) => Err(BackupError::invalid(
                "say how many backups to keep, or for how long",
            )),
            _ => Ok(()),
        }
    }

    pub(crate) fn may_delete(&self, made_by: Option<&str>) -> bool {
        (self.made_by.as_deref()).is_none_or(|mark| mark == made_by.unwrap_or(UNMARKED))
    }

    /// Whether `item` is of a cluster and a disk whose ids it names, if it names any.
    fn has_source_of(&self, item: &Item) -> bool {
        item.manifest.as_ref().is_some_and(|known| {
            (self.cluster.iter()).all(|cluster| *cluster == known.disk.cluster)
                && (self.disk_ids.is_empty() || self.disk_ids.contains(&known.disk.id))
        })
    }

    /// Which of a disk's backups to keep; they are given by falling snapshot id. Also the one that is
    /// kept only because it is the newest whole one.
    pub(crate) fn select(
        &self,
        backups: &[Candidate<'_>],
        now_ms: u64,
    ) -> (Vec<bool>, Option<usize>) {
        let facts = Vec::from_iter(backups.iter().map(|it| (it.taken_ms, it.is_good)));
        let mut keeps = self.keeps_by_id_or_time(&facts, now_ms);
        for (is_kept, backup) in keeps.iter_mut().zip(backups) {
            *is_kept |= !self.may_delete(backup.made_by);
        }
        let spared = (backups.iter().position(|it| it.is_whole))
            .filter(|newest| !std::mem::replace(&mut keeps[*newest], true));
        (keeps, spared)
    }

    /// Which of a disk's backups to keep. They are given newest first, as (time, is good).
    pub(crate) fn keeps(
        &self,
        backups: impl Iterator<Item = (u64, bool)>,
        now_ms: u64,
    ) -> Vec<bool> {
        let (wanted, mut good) = (self.keep_last.unwrap_or(1), 0);
        let within_ms = (self.keep_within_seconds).map_or(0, |limit| limit.saturating_mul(1000));
        let keep = |(taken_ms, is_good): (u64, bool)| {
            let is_kept = good < wanted || now_ms.saturating_sub(taken_ms) < within_ms;
            good += u32::from(is_good);
            is_kept
        };
        backups.map(keep).collect()
    }

    /// Those that either order keeps; they are given by falling snapshot id. Clocks can be wrong, and
    /// a cluster that was put back from copies of its pools hands out ids again.
    fn keeps_by_id_or_time(&self, backups: &[(u64, bool)], now_ms: u64) -> Vec<bool> {
        let mut keeps = self.keeps(backups.iter().copied(), now_ms);
        let mut by_time: Vec<usize> = (0..backups.len()).collect();
        by_time.sort_by_key(|index| std::cmp::Reverse(backups[*index].0));
        let newest = self.keeps(by_time.iter().map(|index| backups[*index]), now_ms);
        for (index, is_kept) in by_time.into_iter().zip(newest) {
            keeps[index] |= is_kept;
        }
        keeps
    }
}

impl Repository {
    /// Deletes a backup, also a damaged or an unfinished one, and the chunks that only it needs.
    ///
    /// # Errors
    /// There is no such backup, another job uses the repository, or the store fails.
    pub async fn delete(&self, id: &str, progress: &Progress) -> Result<Removal> {
        self.delete_boxed(id, progress).await
    }

    #[inline(never)]
    fn delete_boxed<'a>(
        &'a self,
        id: &'a str,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Removal>> {
        Box::pin(async move {
            self.require().await?;
            let disk = id_parts(id).ok_or_else(|| self.no_such_backup(id))?.0;
            let lock = &self.lock(Mode::Exclusive, "a deletion", progress).await?;
            let work = async {
                if !(self.catalog(Some(disk)).await?.iter()).any(|item| item.id == id) {
                    return Err(self.no_such_backup(id));
                }
                self.remove(id, lock).await?;
                let mut removal = Removal::default();
                removal.deleted.push(id.to_owned());
                // Otherwise two damaged backups would each keep the other from being deleted.
                match self.collect(lock, progress).await {
                    Err(BackupError::Damaged(problem)) => removal.warnings.push(problem),
                    freed => removal.freed_bytes = freed?,
                }
                Ok(removal)
            };
            lock.during(Box::pin(work)).await
        })
    }

    /// Deletes the backups that `rule` does not keep, and the chunks that no backup needs.
    ///
    /// # Errors
    /// A manifest or a page is unreadable, another job uses the repository, or the store fails.
    pub async fn expire(&self, rule: &ExpiryRule, progress: &Progress) -> Result<Removal> {
        self.expire_boxed(rule, Scope::Request, true, progress)
            .await
    }

    /// Chunks stay unless it `collects`.
    #[inline(never)]
    pub(crate) fn expire_boxed<'a>(
        &'a self,
        rule: &'a ExpiryRule,
        scope: Scope,
        collects: bool,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Removal>> {
        Box::pin(async move {
            rule.check()?;
            self.require().await?;
            let plan = self.plan_expiry((rule, scope), collects, progress);
            if rule.dry_run {
                return self
                    .reading("an expiry's dry run", progress, Box::pin(plan))
                    .await;
            }
            let lock = &self.lock(Mode::Exclusive, "an expiry", progress).await?;
            let work = async {
                let mut removal = plan.await?;
                for id in &removal.deleted {
                    self.remove(id, lock).await?;
                }
                if collects {
                    removal.freed_bytes = self.collect(lock, progress).await?;
                }
                Ok(removal)
            };
            lock.during(Box::pin(work)).await
        })
    }

    /// The backups that are to go. If it `reads_all` manifests, an unreadable one of any disk stops it.
    async fn plan_expiry(
        &self,
        (rule, scope): (&ExpiryRule, Scope),
        reads_all: bool,
        progress: &Progress,
    ) -> Result<Removal> {
        let mut items = self
            .catalog(rule.disk.as_deref().filter(|_| !reads_all))
            .await?;
        check_readable(&items)?;
        let is_wanted = |item: &Item| rule.disk.iter().all(|name| name == item.disk_name());
        // A schedule knows its disk by id, so its backups under a former name count too.
        items.retain(|item| item.is_finished && (scope != Scope::Request || is_wanted(item)));
        items.retain(|item| {
            rule.has_source_of(item) && scope.counts(rule, item.candidate().made_by)
        });
        let mut checker = Checker::new(self, progress).await?;
        self.apply_marks(&mut items, &checker.marks).await?;
        let mut disks = BTreeMap::<_, Vec<Item>>::new();
        for item in items {
            let identity = item.manifest.as_ref().map(|known| known.disk.identity());
            disks.entry(identity).or_default().push(item);
        }
        let mut removal = Removal {
            dry_run: rule.dry_run,
            ..Removal::default()
        };
        progress.doing("checking the backups that are kept");
        for items in disks.into_values() {
            self.plan(items, rule, &mut checker, &mut removal).await?;
        }
        Ok(removal)
    }

    /// Adds those of one disk's backups that are to go to `removal`.
    async fn plan(
        &self,
        mut items: Vec<Item>,
        rule: &ExpiryRule,
        checker: &mut Checker<'_>,
        removal: &mut Removal,
    ) -> Result<()> {
        items.sort_by_key(|item| std::cmp::Reverse(item.position()));
        // Each further round follows one more backup that was found damaged.
        'plan: loop {
            let candidates = Vec::from_iter(items.iter().map(Item::candidate));
            let (keeps, spared) = rule.select(&candidates, self.env.cluster_time().earliest.0);
            let (kept, removed): (Vec<usize>, Vec<usize>) =
                (0..items.len()).partition(|index| keeps[*index]);
            // The oldest shares most with those that go. One with zeros replaces no whole one.
            let survivor = (kept.into_iter())
                .filter(|index| candidates[*index].is_good)
                .max_by_key(|index| (candidates[*index].is_whole, *index));
            for &index in &removed {
                let (Some(survivor), Some(old)) = (survivor, items[index].good()) else {
                    continue;
                };
                let mut verdict = checker.check(&items[survivor], Some(old)).await?;
                if let Some(problem) = verdict.problems.pop() {
                    (removal.warnings).push(format!("{} is damaged: {problem}", verdict.id));
                    items[survivor].problem = Some(problem);
                    continue 'plan;
                }
            }
            removal.warnings.extend(spared.map(|index| {
                let id = &items[index].id;
                format!("{id} is kept, because every later backup has zeros for lost data")
            }));
            let oldest_first = removed.into_iter().rev();
            (removal.deleted).extend(oldest_first.map(|index| items[index].id.clone()));
            return Ok(());
        }
    }

    async fn remove(&self, id: &str, lock: &Lock<'_>) -> Result<()> {
        lock.confirm().await?;
        // In this order, a crash leaves nothing that looks like a lost manifest.
        for folder in [UNFINISHED, COMPLETED, BACKUPS] {
            self.store.delete(&format!("{folder}/{id}")).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `states` has a `g` for each good backup and a `d` for each damaged one, newest first and
    /// one second apart. The result has a `-` for each that goes.
    fn check(states: &str, keep_last: Option<u32>, keep_within_seconds: Option<u64>) -> String {
        let rule = ExpiryRule {
            keep_last,
            keep_within_seconds,
            ..ExpiryRule::default()
        };
        let times = (0..100).rev().map(|second| second * 1000);
        let keeps = rule.keeps(times.zip(states.chars().map(|c| c == 'g')), 100_000);
        let shown = |(state, is_kept)| if is_kept { state } else { '-' };
        states.chars().zip(keeps).map(shown).collect()
    }

    #[test]
    fn either_limit_keeps_a_backup_and_damaged_ones_do_not_count() {
        assert_eq!(check("gggg", Some(2), None), "gg--");
        assert_eq!(check("gggg", Some(1), Some(4)), "ggg-");
        assert_eq!(check("gggg", None, Some(0)), "g---");
        assert_eq!(check("dgdgdg", Some(2), None), "dgdg--");
        assert_eq!(check("ddgg", None, Some(2)), "ddg-");
        assert_eq!(check("ddd", Some(1), None), "ddd");
    }
}
