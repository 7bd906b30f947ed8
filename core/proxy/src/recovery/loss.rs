//! A recovery that leaves writes out: whether an operator allows that, and the record behind the alert.
//!
//! Invariant: the root has that record before the range is closed.

use hedgerow_env::{StoreId, event};
use hedgerow_protocol::{
    DamageAnswer, DamageQuery, MissingWrites, RangeId, RecordChange, RecordQuery, RecordTable,
    RefusalKind, RootAnswer, RootCommand, RootOutcome, RootQuery, RootRefusal, ShardReply,
    ShardRequest, encode,
};

use super::seals::Seals;
use super::{RangeRecovery, Unfinished};
use crate::timeouts::FENCE_TIMEOUT;

impl RangeRecovery<'_> {
    /// Notes that acknowledged writes may be left out.
    pub(super) fn report_loss(&self, reason: &str) {
        let (name, id) = (&self.lease.record().name, self.container.id);
        let text = format!("{name}: acknowledged writes to {id} may be lost: {reason}");
        event!(self.env, Error, "proxy", "{text}");
        self.loss.get_or_init(|| reason.to_owned());
    }

    /// Whether an operator has given up the log's corrupt records, and every member that could still
    /// have them has answered.
    pub(super) async fn is_given_up(&self, seals: &Seals<'_>) -> bool {
        let groups = self.groups;
        let state = groups.directory().view().state;
        let is_gone = |store: StoreId| {
            state.is_removed_store(store)
                || state.store(store).is_some_and(|it| it.failure.is_some())
        };
        if !seals.is_final(is_gone) {
            return false;
        }
        let Some(group) = self.lease.group_of(self.container) else {
            return false;
        };
        let request = ShardRequest::Damage(Box::new(DamageQuery::Log(self.container.id)));
        matches!(
            groups.shard(group, request, FENCE_TIMEOUT).await,
            Ok(ShardReply::Damage(DamageAnswer::Log {
                is_given_up: true,
                ..
            }))
        )
    }

    /// Has the root keep the loss that was reported, if there is one. The report of `hedgerow recover`
    /// already names the disks whose ranges it has opened.
    pub(super) async fn record_loss(&self) -> Result<(), Unfinished> {
        let (env, groups) = (self.env, self.groups);
        let is_due = self.unrecovered.range.id.number != RangeId::DOUBTFUL;
        let Some(reason) = self.loss.get().filter(|_| is_due) else {
            return Ok(());
        };
        let unrecorded = || Unfinished::Waits("the root has not recorded a loss of writes".into());
        let table = RecordTable::MISSING_WRITES;
        let key = self.lease.record().disk.0.to_be_bytes().to_vec();
        let (from, limit) = (key.clone(), 1);
        let query = RootQuery::Records(RecordQuery { table, from, limit });
        let Ok(RootAnswer::Records(page)) = groups.root_query(query, FENCE_TIMEOUT).await else {
            return Err(unrecorded());
        };
        let present = page.rows.first().filter(|(found, _)| *found == key);
        let record = MissingWrites::new(env.cluster_time().estimate, reason.clone());
        let command = RootCommand::ChangeRecord(RecordChange {
            table,
            seen: present.map_or(page.absent_revision, |(_, row)| row.revision),
            key,
            nonce: env.random("record-nonce").bits(),
            value: Some(encode(&record).to_vec()),
        });
        match groups.root_command(command, FENCE_TIMEOUT).await {
            // A full table must not keep the disk from being served.
            Ok(
                RootOutcome::Done
                | RootOutcome::Refused(RootRefusal::Coded {
                    kind: RefusalKind::QUOTA_EXCEEDED,
                    ..
                }),
            ) => Ok(()),
            Ok(_) | Err(_) => Err(unrecorded()),
        }
    }
}
