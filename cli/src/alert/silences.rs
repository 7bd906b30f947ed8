//! `hedgerow alert silence`, `silences` and `unsilence`.

use std::time::Duration;

use clap::Args;
use hedgerow_admin::{Alert, NewSilence, Severity, Silence};
use hedgerow_protocol::SilenceRecord;
use serde_json::json;

use super::list::in_seconds;
use crate::client::Session;
use crate::out::say;
use crate::render::{self, Column::Left};
use crate::{confirm, duration};

#[derive(Args, Debug)]
pub(crate) struct SilenceOptions {
    /// An alert's id or kind, or the start of an id followed by `*`. It need not be firing yet
    pattern: String,
    /// For how long, such as 2h or 3d; at most 90 days
    #[arg(long = "for", value_name = "TIME", value_parser = duration::parse_long)]
    duration: Duration,
    /// Also silence critical alerts. Otherwise a warning that becomes critical is sent
    #[arg(long)]
    critical: bool,
    /// Why, for whoever reads the list
    #[arg(long)]
    comment: Option<String>,
}

pub(super) async fn set(session: &Session, options: SilenceOptions) -> anyhow::Result<()> {
    let mut new = NewSilence::default();
    (new.pattern, new.duration_seconds) = (options.pattern, options.duration.as_secs());
    (new.critical, new.comment) = (options.critical, options.comment.unwrap_or_default());
    let reading = session.client.silences();
    let mut all = session
        .wait("reading the silences", reading)
        .await?
        .into_iter();
    let former = all.find(|it| it.pattern == new.pattern.trim());
    let client = (session.client).if_unchanged(former.as_ref().map(|it| it.etag.as_str()));
    let silence = session.wait("silencing", client.silence(new)).await?;
    if session.options.json {
        say!(
            "{}",
            render::json(&json!({ "silence": silence, "replaced": former }))
        );
        return Ok(());
    }
    say!("{}", table(std::slice::from_ref(&silence)));
    if let Some(former) = former {
        let (author, until) = (former.author, in_seconds(&former.expires_at));
        confirm::warn(&[format!(
            "it replaces the silence that {author} had set until {until}"
        )]);
    }
    if let Ok(alerts) = session
        .wait("reading the alerts", session.client.alerts())
        .await
    {
        confirm::warn(&surprises(&silence, &alerts));
    }
    Ok(())
}

/// Says where `silence` does less than its author may think.
fn surprises(silence: &Silence, alerts: &[Alert]) -> Vec<String> {
    let mut record = SilenceRecord::default();
    record.pattern.clone_from(&silence.pattern);
    let mut matching = Vec::from_iter(alerts.iter().filter(|it| record.covers(&it.id, false)));
    if matching.is_empty() {
        return vec!["no alert that is firing now matches this pattern".into()];
    }
    matching.retain(|alert| alert.severity == Severity::Critical && !silence.critical);
    let warning = |it: &Alert| format!("{} is not silenced: that needs --critical", it.id);
    matching.into_iter().map(warning).collect()
}

pub(super) async fn list(session: &Session) -> anyhow::Result<()> {
    let reading = session.client.silences();
    let silences = session.wait("reading the silences", reading).await?;
    match session.options.json {
        true => say!("{}", render::json(&json!({ "silences": silences }))),
        false if silences.is_empty() => say!("no silences"),
        false => say!("{}", table(&silences)),
    }
    Ok(())
}

pub(super) async fn end(session: &Session, pattern: &str) -> anyhow::Result<()> {
    let ending = session.client.unsilence(pattern);
    session.wait("ending the silence", ending).await?;
    match session.options.json {
        true => say!("{}", render::json(&json!({ "ended": pattern }))),
        false => say!("ended the silence of {}", render::printable(pattern)),
    }
    Ok(())
}

fn table(silences: &[Silence]) -> String {
    let columns = ["PATTERN", "COVERS", "UNTIL", "BY", "COMMENT"].map(|title| Left(title, 0));
    let row = |silence: &Silence| {
        [
            silence.pattern.clone(),
            if silence.critical { "all" } else { "warnings" }.into(),
            in_seconds(&silence.expires_at),
            silence.author.clone(),
            silence.comment.clone(),
        ]
    };
    render::table(columns, silences.iter().map(row))
}
