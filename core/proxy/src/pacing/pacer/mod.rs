//! [`Pacer`]: which container of an attached disk is compacted next, and how fast.
//!
//! A *pass* over a container counts its garbage and, if there is any, moves the live parts of its
//! mostly dead blobs. Every written byte is *debt* until a pass has found it live or has freed as much.
//! Whole grains are not, in a container without known garbage: what they overwrite there is freed by its
//! stores, or else is older data, which cannot grow and which a gentle pass finds.
//!
//! Invariants: a pass leaves at most four stored bytes for each live one, so the disk stores at most
//! 4 x live + debt; writers wait while debt exceeds live + [`DEBT_BYTES_MAX`]; discards are no debt,
//! so they never make a writer wait; neither does a container whose compaction fails.
//! While its stores are crowded, the disk is allowed less of both ([`Crowding`]).
//! A prune frees blocks without the holder's knowledge, so a disk with snapshots is also recounted.
//! A pass that has skipped unreadable data is repeated with backoff.
//! Does not: perform I/O, or know the operator's limit on background work.

use std::collections::BTreeMap;
use std::time::Duration;

use hedgerow_env::{Backoff, BlobName, ContainerIndex, Instant};
use hedgerow_protocol::GarbageCount;

use super::crowding::Crowding;
use super::cursor::Cursor;

/// Possible garbage beyond half of the live bytes that makes compaction brisk. A count reads a row
/// for each blob, so the half keeps its cost in proportion to the writes.
const BRISK_BYTES: u64 = 16 << 20;
/// Debt beyond the live bytes at which writers wait. At full speed they write the difference to
/// [`BRISK_BYTES`] in the time of many counts, so plain overwrites do not reach it.
pub(crate) const DEBT_BYTES_MAX: u64 = 64 << 20;
/// Pause before a container whose step failed is tried again; an election takes about as long.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Pause before an unchanged container of a disk with snapshots is counted again.
const RECOUNT_FIRST: Duration = Duration::from_secs(10);
/// The pause doubles up to this while the count stays the same: each count wakes a shard.
const RECOUNT_MAX: Duration = Duration::from_secs(160);

/// Between passes that skip unreadable data, unless a client changes the container.
pub(crate) const SKIPPED_RETRY: Backoff = Backoff::new(RETRY_PAUSE, RECOUNT_MAX);

/// How soon the next step follows the last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pace {
    /// After a long pause.
    Gentle,
    /// After as long as the last step took.
    Brisk,
    /// At once, for writers wait.
    Full,
}

/// One bounded step of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CompactionStep {
    /// Count a page of blobs.
    Count { after: Option<BlobName> },
    /// Move what a page of the map and its history has in mostly dead blobs.
    Move { from: Cursor },
}

const FIRST_MOVE: CompactionStep = CompactionStep::Move {
    from: Cursor::FIRST,
};

/// How a step ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepOutcome {
    Counted {
        count: GarbageCount,
        next: Option<BlobName>,
    },
    Moved {
        bytes: u64,
        next: Option<Cursor>,
        /// Some row stays, because its unit could not be read.
        skipped: bool,
        /// Some row stays, because a step moves little on a full store.
        is_cut: bool,
    },
    /// The move was withdrawn in favour of clients.
    Yielded,
    Failed(Setback),
}

/// Why a step failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Setback {
    #[error("a metadata group does not answer")]
    Metadata,
    #[error("a store that holds its data does not answer")]
    Read,
    #[error("a new blob was not stored or committed: check the space and the drives of its nodes")]
    Write,
}

/// What a client did to a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Changed {
    Written(u64),
    /// Written in whole grains, which the stores free themselves.
    WrittenInGrains(u64),
    Discarded(u64),
}

/// A pass in progress.
#[derive(Debug, Clone, Copy)]
struct CompactionPass {
    step: CompactionStep,
    counted: GarbageCount,
    /// The part of the debt that it settles.
    debt_bytes: u64,
    /// What it is expected to free.
    garbage_bytes: u64,
}

/// The account of one container.
#[derive(Debug, Default)]
struct ContainerDebt {
    pass: Option<CompactionPass>,
    /// Nothing has changed since the newest pass began.
    is_unchanged: bool,
    /// The last count, at the present threshold, found no garbage.
    is_clean: bool,
    /// The last count found some, so it has blobs of which overwrites make more.
    had_garbage: bool,
    /// As last counted.
    live_bytes: u64,
    debt_bytes: u64,
    /// Since the newest pass began.
    discarded_bytes: u64,
    /// Set while its last step failed.
    retry_at: Option<Instant>,
    /// When its last step was, counted in steps.
    turn: u64,
    /// When it is counted again even if no client has changed it.
    recount_at: Option<Instant>,
    recounts: u32,
    /// The pass in progress has skipped unreadable data.
    has_skipped: bool,
    /// So many passes in a row have.
    skipping_passes: u32,
}

impl ContainerDebt {
    /// The most garbage that it may have gained.
    fn suspected_bytes(&self) -> u64 {
        let in_pass = self.pass.map_or(0, |pass| pass.garbage_bytes);
        self.debt_bytes + self.discarded_bytes + in_pass
    }

    fn excess_bytes(&self, crowding: Crowding) -> u64 {
        let tolerated = crowding.allowance(self.live_bytes) / 2;
        self.suspected_bytes().saturating_sub(tolerated)
    }

    /// The debt that writers may be made to wait for.
    fn enforced_bytes(&self) -> u64 {
        let is_stuck = self.retry_at.is_some();
        if is_stuck { 0 } else { self.debt_bytes }
    }

    fn counted(&mut self, mut pass: CompactionPass, count: GarbageCount, next: Option<BlobName>) {
        pass.counted += count;
        if next.is_some() {
            pass.step = CompactionStep::Count { after: next };
            self.pass = Some(pass);
            return;
        }
        self.is_clean = pass.counted.garbage_bytes == 0;
        self.had_garbage = !self.is_clean;
        if self.live_bytes != pass.counted.live_bytes {
            self.recounts = 0;
        }
        self.live_bytes = pass.counted.live_bytes;
        pass.garbage_bytes = pass.counted.garbage_bytes;
        let settled = pass.debt_bytes.saturating_sub(pass.garbage_bytes);
        pass.debt_bytes -= settled;
        self.debt_bytes -= settled;
        pass.step = FIRST_MOVE;
        self.pass = (pass.garbage_bytes > 0).then_some(pass);
    }

    fn moved(&mut self, mut pass: CompactionPass, freed: u64, next: Option<Cursor>) {
        self.debt_bytes = self.debt_bytes.saturating_sub(freed);
        pass.debt_bytes = pass.debt_bytes.saturating_sub(freed);
        pass.garbage_bytes = pass.garbage_bytes.saturating_sub(freed);
        self.pass = next.map(|from| CompactionPass {
            step: CompactionStep::Move { from },
            ..pass
        });
        if next.is_none() {
            self.debt_bytes -= pass.debt_bytes;
        }
    }

    /// Plans the pass that is due even if no client changes the container.
    fn plan_next_pass(&mut self, now: Instant, has_history: bool) {
        self.recount_at = None;
        if has_history {
            self.plan_recount(now);
        }
        let earlier = std::mem::take(&mut self.skipping_passes);
        if std::mem::take(&mut self.has_skipped) {
            let retry_at = now + SKIPPED_RETRY.pause_after(earlier);
            self.recount_at = Some(self.recount_at.map_or(retry_at, |at| at.min(retry_at)));
            self.skipping_passes = earlier.saturating_add(1);
        }
    }

    /// A container without data has nothing that a prune could free.
    fn plan_recount(&mut self, now: Instant) {
        let pause = Backoff::new(RECOUNT_FIRST, RECOUNT_MAX).pause_after(self.recounts);
        self.recounts = self.recounts.saturating_add(1);
        self.recount_at = (self.live_bytes > 0).then(|| now + pause);
    }
}

/// Sums over all accounts.
#[derive(Debug, Default)]
struct Totals {
    live_bytes: u64,
    suspected_bytes: u64,
    enforced_bytes: u64,
}

/// The accounts of one attachment.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    accounts: BTreeMap<ContainerIndex, ContainerDebt>,
    totals: Totals,
    steps: u64,
    has_history: bool,
    pub(crate) crowding: Crowding,
}

impl Pacer {
    /// The disk can have history, whose blocks are freed without a client's change.
    pub(crate) fn expect_history(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.has_history, true) {
            for account in self.accounts.values_mut() {
                account.plan_recount(now);
            }
        }
    }

    /// At a higher threshold every container may have garbage, changed or not.
    pub(crate) fn set_crowding(&mut self, crowding: Crowding) {
        if crowding > std::mem::replace(&mut self.crowding, crowding) {
            for account in self.accounts.values_mut() {
                (account.is_unchanged, account.is_clean) = (false, false);
            }
        }
    }

    /// Makes sure that the container gets one pass: earlier holders may have left garbage.
    pub(crate) fn know(&mut self, index: ContainerIndex) {
        self.accounts.entry(index).or_default();
    }

    /// Notes a committed change; true when it raises the pace.
    pub(crate) fn note(&mut self, index: ContainerIndex, changed: Changed) -> bool {
        self.know(index);
        let before = self.pressure(&self.accounts[&index]);
        self.update(index, |account| {
            account.is_unchanged = false;
            match changed {
                Changed::WrittenInGrains(_) if !account.had_garbage => {}
                Changed::Written(bytes) | Changed::WrittenInGrains(bytes) => {
                    account.debt_bytes += bytes;
                }
                Changed::Discarded(bytes) => account.discarded_bytes += bytes,
            }
        });
        self.pressure(&self.accounts[&index]) > before
    }

    /// Whether writers have to wait.
    pub(crate) fn is_over_limit(&self) -> bool {
        self.totals.enforced_bytes
            > self.crowding.allowance(self.totals.live_bytes) + DEBT_BYTES_MAX
    }

    /// The container whose turn it is, and the pace. `is_idle`: no client's operation is under way.
    pub(crate) fn plan(&self, now: Instant, is_idle: bool) -> Option<(ContainerIndex, Pace)> {
        let has_work = |account: &ContainerDebt| {
            let is_recount_due = account.recount_at.is_some_and(|at| at <= now);
            account.pass.is_some() || !account.is_unchanged || is_recount_due
        };
        let may_try = |account: &ContainerDebt| account.retry_at.is_none_or(|at| at <= now);
        // A nearly full store tolerates no garbage, however little each disk has.
        let is_critical = self.crowding >= Crowding::Critical;
        let due = self.accounts.iter();
        let due = due.filter(|(_, account)| has_work(account) && may_try(account));
        let ranked = due.map(|(index, account)| {
            let pressure = self.pressure(account);
            let urgency = match pressure {
                Pace::Full => {
                    (account.debt_bytes).saturating_sub(self.crowding.allowance(account.live_bytes))
                }
                Pace::Brisk => account.excess_bytes(self.crowding),
                Pace::Gentle => 0,
            };
            let pass = account.pass.filter(|_| account.retry_at.is_none());
            let pace = match pass.map(|pass| pass.step) {
                // The count and the first move are one turn.
                Some(FIRST_MOVE) => pressure.max(Pace::Brisk),
                Some(CompactionStep::Move { .. }) if is_idle => pressure.max(Pace::Brisk),
                _ if is_critical && !account.is_clean => pressure.max(Pace::Brisk),
                _ => pressure,
            };
            let longest_wait = std::cmp::Reverse((account.turn, *index));
            ((pace, urgency, pass.is_some(), longest_wait), *index)
        });
        ranked.max().map(|((pace, ..), index)| (index, pace))
    }

    /// The container's next step, which is about to be taken.
    pub(crate) fn begin(&mut self, index: ContainerIndex) -> CompactionStep {
        self.steps += 1;
        let turn = self.steps;
        self.update(index, |account| {
            account.turn = turn;
            let pass = account.pass.get_or_insert_with(|| {
                account.is_unchanged = true;
                CompactionPass {
                    step: CompactionStep::Count { after: None },
                    counted: GarbageCount::default(),
                    debt_bytes: account.debt_bytes,
                    garbage_bytes: std::mem::take(&mut account.discarded_bytes),
                }
            });
            pass.step
        })
    }

    /// Takes in the outcome of the step that was begun. True if that was the last of its pass.
    pub(crate) fn end(
        &mut self,
        index: ContainerIndex,
        outcome: StepOutcome,
        now: Instant,
    ) -> bool {
        let (has_history, crowding) = (self.has_history, self.crowding);
        self.update(index, |account| {
            let pass = account.pass.expect("a step was begun");
            account.retry_at = matches!(outcome, StepOutcome::Failed(_)).then(|| now + RETRY_PAUSE);
            match outcome {
                StepOutcome::Counted { count, next } => account.counted(pass, count, next),
                StepOutcome::Moved {
                    bytes,
                    next,
                    skipped,
                    is_cut,
                } => {
                    account.is_unchanged &= !is_cut;
                    account.has_skipped |= skipped;
                    account.moved(pass, crowding.freed_bytes(bytes), next);
                }
                StepOutcome::Yielded | StepOutcome::Failed(_) => {}
            }
            if account.pass.is_none() {
                account.plan_next_pass(now, has_history);
            }
            account.pass.is_none()
        })
    }

    /// The pace that the garbage in this container and in the whole disk asks for.
    fn pressure(&self, account: &ContainerDebt) -> Pace {
        let totals = &self.totals;
        let allowance = self.crowding.allowance(totals.live_bytes);
        let is_disk_behind = totals.suspected_bytes > allowance / 2 + BRISK_BYTES;
        let tolerated = if is_disk_behind { 0 } else { BRISK_BYTES };
        if self.is_over_limit() && account.enforced_bytes() > 0 {
            Pace::Full
        } else if account.excess_bytes(self.crowding) > tolerated {
            Pace::Brisk
        } else {
            Pace::Gentle
        }
    }

    /// Changes an account, and the totals with it.
    fn update<T>(
        &mut self,
        index: ContainerIndex,
        change: impl FnOnce(&mut ContainerDebt) -> T,
    ) -> T {
        let (account, totals) = (self.accounts.entry(index).or_default(), &mut self.totals);
        totals.live_bytes -= account.live_bytes;
        totals.suspected_bytes -= account.suspected_bytes();
        totals.enforced_bytes -= account.enforced_bytes();
        let result = change(account);
        totals.live_bytes += account.live_bytes;
        totals.suspected_bytes += account.suspected_bytes();
        totals.enforced_bytes += account.enforced_bytes();
        result
    }
}

#[cfg(test)]
mod tests;
