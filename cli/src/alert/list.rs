//! `hedgerow alert list` and `hedgerow alert history`.

use clap::Args;
use hedgerow_admin::{Alert, AlertKind, ErrorCode, FiringAlert, LoggedAlert, Severity};
use hedgerow_protocol::AlertLogReply;
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::{self, Column::Left, word};

#[derive(Args, Debug)]
pub(crate) struct HistoryOptions {
    /// List only the alerts whose id contains this text, such as a kind or a node's name
    text: Option<String>,
    /// List at most this many
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50)]
    limit: usize,
}

/// An RFC 3339 time in UTC, without its fraction of a second.
pub(super) fn in_seconds(time: &str) -> String {
    (time.split_once('.')).map_or_else(|| time.into(), |(whole, _)| format!("{whole}Z"))
}

/// The root group cannot report its own outage.
fn no_quorum() -> Alert {
    let message = "no majority of the metadata nodes answers, so other alerts are unknown";
    Alert::new(
        AlertKind::NoQuorum,
        Severity::Critical,
        "root",
        message.into(),
    )
}

pub(super) async fn firing(session: &Session) -> anyhow::Result<()> {
    let reading = session.client.firing_alerts();
    let (alerts, outcome) = match session.wait("reading the alerts", reading).await {
        Ok(alerts) => (alerts, Ok(())),
        Err(error) if error.code == ErrorCode::Unavailable => (
            vec![FiringAlert::new(no_quorum(), &AlertLogReply::default())],
            Err(error),
        ),
        Err(error) => return Err(error.into()),
    };
    match session.options.json {
        true => say!("{}", render::json(&json!({ "alerts": alerts }))),
        false if alerts.is_empty() => say!("no alerts"),
        false => say!("{}", firing_text(&alerts)),
    }
    // Without a quorum the list is incomplete, and the exit code says so.
    Ok(outcome?)
}

/// The table of `status`, and below it what that lacks.
fn firing_text(alerts: &[FiringAlert]) -> String {
    let plain = Vec::from_iter(alerts.iter().map(|one| one.alert.clone()));
    let time = |time: Option<&str>| time.map_or("-".into(), in_seconds);
    let columns = [
        Left("ID", 20),
        Left("SINCE", 0),
        Left("SILENCED UNTIL", 0),
        Left("RUNBOOK", 0),
    ];
    let row = |one: &FiringAlert| {
        [
            one.alert.id.clone(),
            time(one.started_at.as_deref()),
            time(one.silenced_until.as_deref()),
            one.runbook.into(),
        ]
    };
    format!(
        "{}\n\n{}\n\nRunbooks are below /manual/ of the web UI, and in /usr/share/doc/hedgerow/docs.",
        super::table(&plain),
        render::table(columns, alerts.iter().map(row))
    )
}

pub(super) async fn history(session: &Session, options: HistoryOptions) -> anyhow::Result<()> {
    let reading = session.client.alert_history();
    let mut alerts = session.wait("reading the history", reading).await?;
    alerts.retain(|alert| options.text.iter().all(|text| alert.id.contains(text)));
    let total = alerts.len();
    alerts.truncate(options.limit);
    let columns = [
        Left("STARTED", 0),
        Left("ENDED", 0),
        Left("ID", 0),
        Left("SEVERITY", 9),
        Left("MESSAGE", 0),
    ];
    let row = |alert: &LoggedAlert| {
        [
            in_seconds(&alert.started_at),
            alert
                .ended_at
                .as_deref()
                .map_or("firing".into(), in_seconds),
            alert.id.clone(),
            word(alert.severity),
            alert.message.clone(),
        ]
    };
    match session.options.json {
        true => say!(
            "{}",
            render::json(&json!({ "alerts": alerts, "total": total }))
        ),
        false if total == 0 => say!("no alerts"),
        false => {
            say!("{}", render::table(columns, alerts.iter().map(row)));
            if total > alerts.len() {
                say!("`--limit {total}` lists all");
            }
        }
    }
    Ok(())
}
