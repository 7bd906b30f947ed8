//! The commands `hedgerow alert ...`.

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{Alert, Webhook};
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::{self, Column::Left, word};

#[derive(Subcommand, Debug)]
pub(crate) enum AlertCommand {
    /// List the alerts that are firing
    List,
    /// Show, set or remove the URL that alerts are posted to
    Webhook {
        /// An http or https URL. It is sent the present alerts within seconds, and then each change
        url: Option<String>,
        /// Stop posting alerts
        #[arg(long, conflicts_with = "url")]
        remove: bool,
    },
}

#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: AlertCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (client, in_json) = (&session.client, session.options.json);
        match command {
            AlertCommand::List => {
                let alerts = session.wait("reading the alerts", client.alerts()).await?;
                match in_json {
                    true => say!("{}", render::json(&json!({ "alerts": alerts }))),
                    false if alerts.is_empty() => say!("no alerts"),
                    false => say!("{}", table(&alerts)),
                }
            }
            AlertCommand::Webhook { url, remove } => {
                let webhook = match remove || url.is_some() {
                    true => {
                        session
                            .wait("setting the webhook", client.set_webhook(url))
                            .await?
                    }
                    false => {
                        session
                            .wait("reading the webhook", client.webhook())
                            .await?
                    }
                };
                say!(
                    "{}",
                    if in_json {
                        render::json(&webhook)
                    } else {
                        text(webhook)
                    }
                );
            }
        }
        Ok(())
    })
}

pub(crate) fn table(alerts: &[Alert]) -> String {
    let columns = [Left("ALERT", 20), Left("SEVERITY", 9), Left("MESSAGE", 0)];
    let row = |alert: &Alert| {
        [
            word(alert.kind),
            word(alert.severity),
            alert.message.clone(),
        ]
    };
    render::table(columns, alerts.iter().map(row))
}

fn text(webhook: Webhook) -> String {
    let Some(url) = webhook.url else {
        return "no webhook is set".into();
    };
    let delivered = webhook.delivered_at.unwrap_or_else(|| "not yet".into());
    let error = webhook.error.map(|error| ("failing", error));
    render::fields(
        [("webhook", url), ("last delivered", delivered)]
            .into_iter()
            .chain(error),
    )
}
