//! When alerts started and ended, and which are silenced.
//!
//! Invariant: a silence hides no alert from a list, and a node that stops answering does not end
//! the alerts about its drives.

use hedgerow_env::WallTime;
use hedgerow_protocol::{
    AdminReply, AdminRequest, AlertLogReply, AlertLogRequest, AlertRecord, SilenceRecord,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{AdminClient, AdminError, Alert, AlertKind, ErrorCode, Severity};

/// An alert that is firing, with its start, its silence and its runbook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct FiringAlert {
    /// The alert.
    #[serde(flatten)]
    pub alert: Alert,
    /// When it was first seen (RFC 3339); `null` in the seconds until the cluster has recorded it.
    pub started_at: Option<String>,
    /// When the last silence that covers it ends (RFC 3339); `null` if it is not silenced.
    pub silenced_until: Option<String>,
    /// Its runbook, as a path below `/manual/` of any node's web UI.
    pub runbook: &'static str,
}

impl FiringAlert {
    /// `alert`, with what `log` knows of it.
    #[must_use]
    pub fn new(alert: Alert, log: &AlertLogReply) -> Self {
        let logged = log.alerts.iter().find(|logged| logged.id == alert.id);
        let is_critical = alert.severity == Severity::Critical;
        let silences = log.silences.iter();
        let silences = silences.filter(|silence| silence.covers(&alert.id, is_critical));
        let until = silences.map(|silence| silence.expires).max();
        Self {
            started_at: logged.map(|logged| logged.started.to_string()),
            silenced_until: until.map(|time| time.to_string()),
            runbook: alert.kind.runbook(),
            alert,
        }
    }
}

impl Alert {
    /// Its entry in the log, if it was first seen at `started`.
    #[must_use]
    pub fn to_record(&self, started: WallTime) -> AlertRecord {
        let is_critical = self.severity == Severity::Critical;
        AlertRecord::new(&self.id, is_critical, &self.message, started)
    }
}

/// The logged alerts that only the `silent` nodes could end.
pub(crate) fn unreported(log: &AlertLogReply, silent: &[&str]) -> Vec<Alert> {
    use AlertKind as K;
    let kinds = [
        K::DriveFailing,
        K::PoolFailed,
        K::NearlyFull,
        K::CertificateExpiring,
    ];
    let carried = |logged: &AlertRecord| {
        let (name, subject) = logged.id.split_once(':')?;
        let kind = kinds.into_iter().find(|kind| kind.name() == name)?;
        let (node, _) = subject.split_once('/')?;
        let message = format!("{} (before the node stopped answering)", logged.message);
        (silent.contains(&node)).then(|| Alert::new(kind, Severity::Warning, subject, message))
    };
    log.alerts.iter().filter_map(carried).collect()
}

/// An alert in the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct LoggedAlert {
    /// `kind` or `kind:subject`.
    pub id: String,
    /// The worst severity that it had.
    pub severity: Severity,
    /// Its message when it started, or when it became critical.
    pub message: String,
    /// When it was first seen (RFC 3339).
    pub started_at: String,
    /// When it ended (RFC 3339); `null` while it is firing.
    pub ended_at: Option<String>,
    /// How long it lasted; `null` while it is firing.
    pub duration_seconds: Option<u64>,
    /// Its runbook, as a path below `/manual/`; `null` for a kind of a later release.
    pub runbook: Option<&'static str>,
    /// The time behind `started_at`.
    #[serde(skip)]
    pub started: WallTime,
}

impl From<AlertRecord> for LoggedAlert {
    fn from(record: AlertRecord) -> Self {
        let name = record.id.split(':').next();
        let kind = AlertKind::ALL.iter().find(|kind| Some(kind.name()) == name);
        Self {
            severity: match record.is_critical {
                true => Severity::Critical,
                false => Severity::Warning,
            },
            started_at: record.started.to_string(),
            ended_at: record.ended.map(|time| time.to_string()),
            duration_seconds: (record.ended)
                .map(|end| end.0.saturating_sub(record.started.0) / 1000),
            runbook: kind.map(|kind| kind.runbook()),
            started: record.started,
            message: record.message,
            id: record.id,
        }
    }
}

/// A silence: matching alerts are neither posted nor mailed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Silence {
    /// An alert's id or kind, or the start of an id followed by `*`.
    pub pattern: String,
    /// Whether it also covers critical alerts.
    pub critical: bool,
    /// Why it was set.
    pub comment: String,
    /// Who set it.
    pub author: String,
    /// When it ends (RFC 3339).
    pub expires_at: String,
    /// Its entity tag, for `If-Match`.
    pub etag: String,
}

impl From<SilenceRecord> for Silence {
    fn from(record: SilenceRecord) -> Self {
        Self {
            etag: crate::etag::silence(&record),
            pattern: record.pattern,
            critical: record.covers_critical,
            comment: record.comment,
            author: record.author,
            expires_at: record.expires.to_string(),
        }
    }
}

/// A silence to set. It replaces one with the same pattern.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct NewSilence {
    /// An alert's id or kind, or the start of an id followed by `*`.
    #[schema(max_length = 256, example = "node_down:node-3")]
    pub pattern: String,
    /// How long it lasts.
    #[schema(minimum = 1, maximum = 7_776_000, example = 7200)]
    pub duration_seconds: u64,
    /// Also cover critical alerts. Otherwise a warning that becomes critical is sent.
    #[serde(default)]
    pub critical: bool,
    /// Why it is set.
    #[serde(default)]
    #[schema(max_length = 500)]
    pub comment: String,
}

impl AdminClient {
    /// The alerts that are firing, the most urgent first.
    ///
    /// # Errors
    /// As [`AdminClient::status`].
    pub async fn firing_alerts(&self) -> Result<Vec<FiringAlert>, AdminError> {
        let status = self.status().await?;
        let log = match status.alerts.is_empty() {
            true => AlertLogReply::default(),
            false => self.read_alert_log().await?,
        };
        let alerts = status.alerts.into_iter();
        Ok(alerts.map(|alert| FiringAlert::new(alert, &log)).collect())
    }

    /// The firing and the ended alerts, the latest start first.
    ///
    /// # Errors
    /// No answer.
    pub async fn alert_history(&self) -> Result<Vec<LoggedAlert>, AdminError> {
        let log = self.call_alert_log(AlertLogRequest::Read { with_ended: true });
        Ok(log.await?.alerts.into_iter().map(Into::into).collect())
    }

    /// The silences that have not expired, by pattern.
    ///
    /// # Errors
    /// No answer.
    pub async fn silences(&self) -> Result<Vec<Silence>, AdminError> {
        let silences = self.read_alert_log().await?.silences;
        Ok(silences.into_iter().map(Into::into).collect())
    }

    /// Sets a silence.
    ///
    /// # Errors
    /// `Invalid`, or no answer.
    pub async fn silence(&self, new: NewSilence) -> Result<Silence, AdminError> {
        let request = AlertLogRequest::Silence {
            pattern: new.pattern.trim().into(),
            duration_seconds: new.duration_seconds,
            covers_critical: new.critical,
            comment: new.comment,
        };
        let mut reply = self.call_alert_log(request).await?;
        let silence = reply.silences.pop().map(Into::into);
        silence.ok_or_else(|| AdminError::unexpected(&AdminReply::AlertLog(reply.into())))
    }

    /// Ends the silence of `pattern`.
    ///
    /// # Errors
    /// `NotFound`, or no answer.
    pub async fn unsilence(&self, pattern: &str) -> Result<(), AdminError> {
        // Checked here, because the node must answer a retry as done.
        if !(self.silences().await?.iter()).any(|silence| silence.pattern == pattern) {
            let text = format!(
                "no silence has the pattern {pattern:?}; `hedgerow alert silences` lists them"
            );
            return Err(AdminError::new(ErrorCode::NotFound, text));
        }
        let request = AlertLogRequest::Unsilence(pattern.into());
        self.call_alert_log(request).await.map(drop)
    }

    /// The silences and the firing alerts, as they are stored.
    ///
    /// # Errors
    /// No answer.
    pub async fn read_alert_log(&self) -> Result<AlertLogReply, AdminError> {
        (self.call_alert_log(AlertLogRequest::Read { with_ended: false })).await
    }

    /// For a node's recorder: sends any request about the log.
    ///
    /// # Errors
    /// A refusal, or no answer.
    pub async fn call_alert_log(
        &self,
        request: AlertLogRequest,
    ) -> Result<AlertLogReply, AdminError> {
        match self.call(AdminRequest::AlertLog(request.into())).await? {
            AdminReply::AlertLog(reply) => Ok(*reply),
            other => Err(AdminError::unexpected(&other)),
        }
    }
}
