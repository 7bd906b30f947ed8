//! The log of alerts in the root's records.
//!
//! Invariants: the root is written only when an alert starts, becomes critical or ends. An ended
//! alert is stored before its firing row is deleted, so an interruption loses none.
//! Does not: evaluate alerts. The process of the root's leader reports them every few seconds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hedgerow_protocol::{
    AlertLogReply, AlertLogRequest, AlertRecord, Expectation, LOGGED_ALERTS_MAX, Principal,
    RecordTable, RefusalKind, digest,
};

use super::Health;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::ALERT_LOG;
const FIRING: &[u8] = b"f";
const ENDED: &[u8] = b"e";

/// An id may be longer than a key, so keys hold its digest.
fn firing_key(alert: &AlertRecord) -> Vec<u8> {
    [FIRING, &digest(alert.id.as_bytes()).0.to_be_bytes()].concat()
}

fn ended_key(alert: &AlertRecord) -> Vec<u8> {
    let id = digest(alert.id.as_bytes()).0.to_be_bytes();
    [ENDED, &id, &alert.started.0.to_be_bytes()].concat()
}

/// The row of an alert that is `seen` firing. It keeps its start, and its worst severity.
fn merged(stored: Option<&AlertRecord>, seen: &AlertRecord) -> AlertRecord {
    match stored {
        Some(stored) if stored.is_critical || !seen.is_critical => stored.clone(),
        Some(stored) => AlertRecord::new(&seen.id, true, &seen.message, stored.started),
        None => seen.clone(),
    }
}

impl Health {
    pub(in crate::admin) async fn alert_log(
        &self,
        caller: &Principal,
        request: AlertLogRequest,
        expected: &Expectation,
    ) -> Result<AlertLogReply, AdminError> {
        use AlertLogRequest as R;
        let mut reply = AlertLogReply::default();
        match request {
            R::Read { with_ended } => {
                reply.alerts = self.logged(if with_ended { b"" } else { FIRING }).await?;
                reply.silences = self.silences().await?;
            }
            R::RecordFiring(_) | R::RecordEnded(_) if *caller != Principal::local() => {
                let text = "only a node records alerts".into();
                return Err(AdminError::Refused(RefusalKind::FORBIDDEN, text));
            }
            R::RecordFiring(alerts) => self.record_firing(alerts).await?,
            R::RecordEnded(alert) => {
                self.store_ended(alert).await?;
                self.prune_ended().await?;
            }
            R::Silence {
                pattern,
                duration_seconds,
                covers_critical,
                comment,
            } => {
                let set = self.silence(
                    caller,
                    (pattern, expected),
                    duration_seconds,
                    covers_critical,
                    comment,
                );
                reply.silences.push(set.await?);
            }
            R::Unsilence(pattern) => self.unsilence(&pattern, expected).await?,
        }
        Ok(reply)
    }

    /// The alerts whose keys start with `prefix`, the latest start first.
    async fn logged(&self, prefix: &[u8]) -> Result<Vec<AlertRecord>, AdminError> {
        let rows = self.cluster.records::<AlertRecord>(TABLE, prefix).await?;
        // An alert that is just ending has two rows, and is listed once.
        let keyed = |(_, it): (_, AlertRecord)| ((Reverse(it.started), it.id.clone()), it);
        let alerts = BTreeMap::from_iter(rows.into_iter().map(keyed));
        Ok(alerts.into_values().collect())
    }

    async fn record_firing(&self, mut alerts: Vec<AlertRecord>) -> Result<(), AdminError> {
        let mut ids = BTreeSet::new();
        alerts.retain(|alert| ids.insert(alert.id.clone()));
        alerts.truncate(LOGGED_ALERTS_MAX);
        let mut unseen =
            BTreeMap::from_iter(self.cluster.records::<AlertRecord>(TABLE, FIRING).await?);
        for seen in &alerts {
            let key = firing_key(seen);
            let stored = unseen.remove(&key);
            if stored != Some(merged(stored.as_ref(), seen)) {
                let merge = |row: Option<_>| Ok(Some(merged(row.as_ref(), seen)));
                self.cluster.update_record(TABLE, &key, merge).await?;
            }
        }
        if unseen.is_empty() {
            return Ok(());
        }
        for (key, alert) in unseen {
            self.store_ended(alert).await?;
            self.set_alert_row(&key, None).await?;
        }
        self.prune_ended().await
    }

    async fn store_ended(&self, mut alert: AlertRecord) -> Result<(), AdminError> {
        alert.ended = Some(self.env.cluster_time().estimate.max(alert.started));
        self.set_alert_row(&ended_key(&alert), Some(alert)).await
    }

    /// Deletes the alerts that ended first, down to the limit.
    async fn prune_ended(&self) -> Result<(), AdminError> {
        let mut rows = self.cluster.records::<AlertRecord>(TABLE, ENDED).await?;
        rows.sort_by_key(|(_, alert)| Reverse(alert.ended));
        for (key, _) in rows.iter().skip(LOGGED_ALERTS_MAX) {
            self.set_alert_row(key, None).await?;
        }
        Ok(())
    }

    async fn set_alert_row(&self, key: &[u8], row: Option<AlertRecord>) -> Result<(), AdminError> {
        self.cluster
            .update_record(TABLE, key, |_| Ok(row.clone()))
            .await?;
        Ok(())
    }
}
