//! The silences of alerts in the root's records.
//!
//! Invariant: every silence expires. Expired rows are ignored, and deleted when another is set.

use hedgerow_admin::{AlertKind, etag};
use hedgerow_env::WallTime;
use hedgerow_protocol::{Expectation, Principal, RECORD_KEY_BYTES_MAX, RecordTable, SilenceRecord};

use super::Health;
use crate::control::AdminError;

const TABLE: RecordTable = RecordTable::SILENCES;
/// Long enough to wait for a spare part, and short enough that a forgotten silence ends.
const DAYS_MAX: u64 = 90;
/// Every notifier reads all silences every few seconds, in one page of records.
const SILENCES_MAX: usize = 200;
/// A sentence, or a link to a ticket.
const COMMENT_CHARS_MAX: usize = 500;

/// Refuses a pattern that no alert can match, since a typing error would silence nothing.
fn check_pattern(pattern: &str) -> Result<(), String> {
    if pattern.len() > RECORD_KEY_BYTES_MAX {
        return Err(format!(
            "a pattern has at most {RECORD_KEY_BYTES_MAX} bytes"
        ));
    }
    let prefix = pattern.strip_suffix('*');
    if prefix.unwrap_or(pattern).contains('*') {
        return Err(format!("pattern {pattern:?}: a `*` can only be at the end"));
    }
    let fits = |name: &str| match (pattern.split_once(':'), prefix) {
        (Some((kind, subject)), _) => kind == name && !subject.is_empty(),
        (None, Some(prefix)) => name.starts_with(prefix),
        (None, None) => pattern == name,
    };
    let names = Vec::from_iter(AlertKind::ALL.iter().map(|kind| kind.name()));
    match names.iter().any(|name| fits(name)) {
        true => Ok(()),
        false => Err(format!(
            "no alert can match {pattern:?}: use KIND or KIND:SUBJECT, where KIND is one of {}",
            names.join(", ")
        )),
    }
}

fn check(pattern: &str, duration_seconds: u64, comment: &str) -> Result<(), String> {
    if !(1..=DAYS_MAX * 86_400).contains(&duration_seconds) {
        return Err(format!("a silence lasts from 1 second to {DAYS_MAX} days"));
    }
    if comment.chars().count() > COMMENT_CHARS_MAX {
        return Err(format!(
            "a comment has at most {COMMENT_CHARS_MAX} characters"
        ));
    }
    check_pattern(pattern)
}

impl Health {
    /// The silences that have not expired, by pattern.
    pub(super) async fn silences(&self) -> Result<Vec<SilenceRecord>, AdminError> {
        let rows = self.cluster.records::<SilenceRecord>(TABLE, b"").await?;
        let silences = rows.into_iter().map(|(_, silence)| silence);
        Ok(silences.filter(|it| self.is_in_force(it)).collect())
    }

    fn is_in_force(&self, silence: &SilenceRecord) -> bool {
        silence.expires > self.env.cluster_time().estimate
    }

    pub(super) async fn silence(
        &self,
        caller: &Principal,
        (pattern, expected): (String, &Expectation),
        duration_seconds: u64,
        covers_critical: bool,
        comment: String,
    ) -> Result<SilenceRecord, AdminError> {
        check(&pattern, duration_seconds, &comment).map_err(AdminError::invalid)?;
        let mut others = 0;
        for (key, silence) in self.cluster.records::<SilenceRecord>(TABLE, b"").await? {
            if self.is_in_force(&silence) {
                others += usize::from(silence.pattern != pattern);
            } else {
                let keep = |row: Option<_>| Ok(row.filter(|row| self.is_in_force(row)));
                self.cluster.update_record(TABLE, &key, keep).await?;
            }
        }
        if others >= SILENCES_MAX {
            return Err(AdminError::invalid(format!(
                "a cluster has at most {SILENCES_MAX} silences: end some, or use a pattern with `*`"
            )));
        }
        let mut silence = SilenceRecord::default();
        let always_critical = [AlertKind::NoQuorum, AlertKind::DataUnavailable];
        let is_named = |kind: &AlertKind| pattern.starts_with(kind.name());
        silence.covers_critical = covers_critical || always_critical.iter().any(is_named);
        silence.pattern = pattern;
        (silence.comment, silence.author) = (comment, caller.name.clone());
        silence.expires = WallTime(self.env.cluster_time().estimate.0 + duration_seconds * 1000);
        self.replace_silence(&silence.pattern, Some(silence.clone()), expected)
            .await?;
        Ok(silence)
    }

    pub(super) async fn unsilence(
        &self,
        pattern: &str,
        expected: &Expectation,
    ) -> Result<(), AdminError> {
        self.replace_silence(pattern, None, expected).await
    }

    async fn replace_silence(
        &self,
        pattern: &str,
        wanted: Option<SilenceRecord>,
        expected: &Expectation,
    ) -> Result<(), AdminError> {
        let tag_of = |present: Option<SilenceRecord>| {
            let present = present.filter(|it| self.is_in_force(it));
            present.as_ref().map(etag::silence)
        };
        let (row, what) = (
            (TABLE, pattern.as_bytes()),
            format!("the silence of {pattern}"),
        );
        self.cluster
            .replace_record(row, wanted, (expected, &what), tag_of)
            .await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silence_that_could_match_nothing_or_would_not_end_is_refused() {
        for good in [
            "*",
            "node_down",
            "mirror_*",
            "node_down:n1",
            "nearly_full:n1/*",
        ] {
            assert_eq!(check(good, 60, ""), Ok(()), "{good}");
        }
        for bad in ["", "node", "node-down:n1", "node_down:", "*:n1", "x*"] {
            assert!(check(bad, 60, "").is_err(), "{bad}");
        }
        assert!(check("*", 0, "").is_err() && check("*", u64::MAX, "").is_err());
        assert!(check("*", 60, &"x".repeat(501)).is_err());
    }
}
