//! Deletes backups, one by name or the old ones by a rule.
//!
//! Invariant: if a rule removes a good backup of a disk, it keeps a good one. Damage that nobody
//! has found yet is no exception: what a kept backup does not share with a removed one is read
//! first. A schedule removes and counts only the backups that have its mark.

use std::collections::BTreeMap;

use hedgerow_admin::{KeptBackup, RetentionTiers, ScheduledBackup};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, ByteCount, WallTime, duration};
use hedgerow_protocol::KeepTiers;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::catalog::{BACKUPS, COMPLETED, Item, UNFINISHED};
use crate::collect::check_readable;
use crate::lock::{Lock, Mode};
use crate::manifest::{MANUAL, UNMARKED, id_parts};
use crate::verify::Checker;
use crate::{BackupError, Progress, Repository, Result};

/// Which backups of each disk to keep. One that any limit covers is kept, and so is always the
/// newest good one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpiryRule {
    /// Keep this many of the newest good backups.
    #[schema(minimum = 1, example = 7)]
    pub keep_last: Option<u32>,
    /// Keep those whose snapshots are younger than this.
    pub keep_within_seconds: Option<u64>,
    /// Keep the good ones that these tiers select.
    #[serde(default)]
    pub keep_tiers: RetentionTiers,
    /// Expire only the backups of the disks of this name.
    #[schema(pattern = "^[a-z0-9.-]{1,128}$")]
    pub disk: Option<String>,
    /// Expire only the backups of the cluster with this id.
    pub cluster: Option<String>,
    /// Expire only the backups of that cluster's disks with these ids, under any name.
    #[serde(default)]
    pub disk_ids: Vec<u64>,
    /// Delete only the backups with this maker's mark: `manual`, that of a schedule, or `none` for
    /// those without one. The others still count towards `keep_last` and the tiers.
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

impl crate::MetadataBackup {
    pub(crate) fn candidate(&self) -> Candidate<'_> {
        Candidate {
            taken_ms: self.taken.0,
            is_good: self.problem.is_none(),
            is_whole: self.problem.is_none(),
            made_by: self.made_by.as_deref(),
        }
    }
}

/// What a deletion or an expiry did.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Removal {
    /// The ids of the backups that were deleted.
    pub deleted: Vec<String>,
    /// After a dry run, the backups that stay.
    pub kept: Vec<KeptBackup>,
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
            keep_tiers: job.schedule.keep_tiers,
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
            (None, None) if self.keep_tiers.is_empty() => Err(BackupError::invalid(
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

    /// Why each of a disk's backups stays; one without a reason goes. They are given by falling
    /// snapshot id. Also returns the one that stays only because it is the newest whole one.
    pub(crate) fn select(
        &self,
        backups: &[Candidate<'_>],
        now_ms: u64,
    ) -> (Vec<Vec<String>>, Option<usize>) {
        // Clocks can be wrong, and a cluster that was put back from copies of its pools hands out
        // ids again. So either order keeps.
        let by_id = Vec::from_iter(0..backups.len());
        let mut by_time = by_id.clone();
        by_time.sort_by_key(|index| std::cmp::Reverse(backups[*index].taken_ms));
        let mut reasons = self.reasons(backups, &[&by_id, &by_time], now_ms);
        let spared = backups.iter().position(|it| it.is_whole);
        let spared = spared.filter(|newest| reasons[*newest].is_empty());
        if let Some(newest) = spared {
            reasons[newest].push("the newest without zeros for lost data".into());
        }
        (reasons, spared)
    }

    /// Why each of `backups` stays. Each of `orders` has their indices, from the newest on.
    pub(crate) fn reasons(
        &self,
        backups: &[Candidate<'_>],
        orders: &[&[usize]],
        now_ms: u64,
    ) -> Vec<Vec<String>> {
        let mut is_last = vec![false; backups.len()];
        for order in orders {
            let mut wanted = self.keep_last.unwrap_or(1);
            for &index in *order {
                is_last[index] |= wanted > 0;
                wanted = wanted.saturating_sub(backups[index].is_good.into());
            }
        }
        // One with zeros for lost data counts for a tier, but takes no whole one's place.
        let mut tiers = [false, true].map(|needs_whole| {
            let counts = move |it: &Candidate<'_>| it.is_good && (it.is_whole || !needs_whole);
            let times = backups.iter().filter(|it| counts(it));
            let times = Vec::from_iter(times.map(|it| WallTime(it.taken_ms)));
            (
                counts,
                KeepTiers::from(self.keep_tiers).select(&times).into_iter(),
            )
        });
        let within_ms = (self.keep_within_seconds).map_or(0, |limit| limit.saturating_mul(1000));
        let reasons = |(backup, is_last): (&Candidate<'_>, bool)| {
            let mut reasons = Vec::from_iter(is_last.then(|| "last".to_owned()));
            if now_ms.saturating_sub(backup.taken_ms) < within_ms {
                reasons.push(format!("within {}", duration::text(within_ms)));
            }
            for (counts, verdicts) in &mut tiers {
                if counts(backup) && !active(Mutant::BackupTiersIgnored) {
                    let kept_by = verdicts.next().expect("one for each that counts").reasons();
                    let new =
                        Vec::from_iter(kept_by.into_iter().filter(|it| !reasons.contains(it)));
                    reasons.extend(new);
                }
            }
            if !self.may_delete(backup.made_by) {
                reasons.push(format!("made by {}", backup.made_by.unwrap_or(UNMARKED)));
            }
            reasons
        };
        backups.iter().zip(is_last).map(reasons).collect()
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
            let (reasons, spared) = rule.select(&candidates, self.env.cluster_time().earliest.0);
            let (removed, kept): (Vec<usize>, Vec<usize>) =
                (0..items.len()).partition(|index| reasons[*index].is_empty());
            for &index in &removed {
                // The next later one takes its place, and shares most with it. One with zeros
                // replaces no whole one.
                let survivor = (kept.iter().copied())
                    .filter(|other| candidates[*other].is_good)
                    .max_by_key(|other| (candidates[*other].is_whole, *other < index, *other));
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
            for index in kept.into_iter().rev().filter(|_| rule.dry_run) {
                let (id, reasons) = (items[index].id.clone(), reasons[index].clone());
                removal.kept.push(KeptBackup { id, reasons });
            }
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
        let candidate = |(second, state): (u64, char)| Candidate {
            taken_ms: second * 1000,
            is_good: state == 'g',
            is_whole: state == 'g',
            made_by: None,
        };
        let backups = Vec::from_iter((0..100).rev().zip(states.chars()).map(candidate));
        let shown = |(state, why): (char, Vec<String>)| if why.is_empty() { '-' } else { state };
        states
            .chars()
            .zip(rule.select(&backups, 100_000).0)
            .map(shown)
            .collect()
    }

    #[test]
    fn tiers_count_only_good_backups_and_each_that_stays_has_its_reasons() {
        const DAY_MS: u64 = 86_400_000;
        let rule = ExpiryRule {
            keep_within_seconds: Some(3600),
            keep_tiers: KeepTiers([0, 2, 0, 0, 0]).into(),
            made_by: Some(UNMARKED.into()),
            ..ExpiryRule::default()
        };
        let backups = [
            (9, true, None),
            (8, false, None),
            (7, true, None),
            (6, true, None),
        ];
        let backups = backups.into_iter().chain([(5, true, Some(MANUAL))]);
        let backups = Vec::from_iter(backups.map(|(day, is_good, made_by)| Candidate {
            taken_ms: day * DAY_MS,
            is_good,
            is_whole: is_good,
            made_by,
        }));
        let reasons = rule.select(&backups, 9 * DAY_MS).0.into_iter();
        let expected = ["last, within 1h, daily", "", "daily", "", "made by manual"];
        assert_eq!(Vec::from_iter(reasons.map(|it| it.join(", "))), expected);
    }

    #[test]
    fn a_backup_with_zeros_takes_no_tier_from_a_whole_one() {
        let rule = ExpiryRule {
            keep_tiers: KeepTiers([0, 3, 0, 0, 0]).into(),
            ..ExpiryRule::default()
        };
        let backups = [
            (72, true),
            (50, false),
            (49, true),
            (48, true),
            (24, true),
            (0, true),
        ];
        let backups = backups.map(|(hour, is_whole)| Candidate {
            taken_ms: hour * 3_600_000,
            is_good: true,
            is_whole,
            made_by: None,
        });
        let reasons = rule.select(&backups, 0).0;
        let stay = Vec::from_iter(reasons.iter().map(|it| !it.is_empty()));
        assert_eq!(stay, [true, true, true, false, true, false]);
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
