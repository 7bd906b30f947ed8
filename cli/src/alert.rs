//! The commands `hedgerow alert ...`.

mod list;
mod silences;

use std::path::PathBuf;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{Alert, Mail, MailSettings, Webhook};

use crate::client::Session;
use crate::config_file::read_password;
use crate::out::say;
use crate::render::{self, Column::Left, word};

#[derive(Subcommand, Debug)]
pub(crate) enum AlertCommand {
    /// List the alerts that are firing, with their start times and runbooks
    List,
    /// List past and present alerts, the latest first
    History(list::HistoryOptions),
    /// Keep alerts from the webhook and from mail for a time. They stay listed
    #[command(visible_alias = "mute")]
    Silence(silences::SilenceOptions),
    /// List the silences
    Silences,
    /// End a silence early
    #[command(visible_alias = "unmute")]
    Unsilence {
        /// Its pattern, as `alert silences` lists it
        pattern: String,
    },
    /// Show, set or remove the URL that alerts are posted to
    Webhook {
        /// An http or https URL. It is sent the present alerts within seconds, and then each change
        url: Option<String>,
        /// Stop posting alerts
        #[arg(long, conflicts_with = "url")]
        remove: bool,
    },
    /// Show, set or remove the recipients that alerts are mailed to
    Mail(MailOptions),
}

#[derive(Args, Debug)]
pub(crate) struct MailOptions {
    /// The recipients. They are sent the present alerts within seconds, and then each change
    #[arg(value_name = "ADDRESS", value_delimiter = ',', requires_all = ["server", "from"])]
    to: Vec<String>,
    /// The SMTP server
    #[arg(long, value_name = "HOST[:PORT]", requires = "to")]
    server: Option<String>,
    /// The sender's address
    #[arg(long, value_name = "ADDRESS", requires = "to")]
    from: Option<String>,
    /// How the connection is secured. The port is 587, 465 or 25 by default [default: as it is for
    /// this server, or else starttls]
    #[arg(long, value_parser = ["starttls", "tls", "none"], requires = "to")]
    security: Option<String>,
    /// The account at the server
    #[arg(long, requires_all = ["to", "password_file"])]
    user: Option<String>,
    /// A file with its password; /dev/stdin reads it from standard input
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Stop mailing alerts
    #[arg(long, conflicts_with = "to")]
    remove: bool,
}

async fn mail(session: &Session, options: MailOptions) -> anyhow::Result<Mail> {
    let client = &session.client;
    if options.remove {
        return Ok(session
            .wait("changing the settings", client.set_mail(None))
            .await?);
    }
    let present = session.wait("reading the settings", client.mail()).await?;
    if options.to.is_empty() {
        return Ok(present);
    }
    let mut settings = MailSettings::default();
    settings.server = options.server.unwrap_or_default();
    let former = present.settings.filter(|it| it.server == settings.server);
    settings.security = match options.security {
        Some(name) => serde_json::from_value(name.into())?,
        None => former.as_ref().map(|it| it.security).unwrap_or_default(),
    };
    // The password cannot be read back, so the account cannot be kept.
    let dropped = former
        .and_then(|it| it.user)
        .filter(|_| options.user.is_none());
    settings.from = options.from.unwrap_or_default();
    settings.to = options
        .to
        .iter()
        .map(|address| address.trim().into())
        .collect();
    settings.user = options.user;
    if let Some(path) = options.password_file {
        let read = read_password(&path).map_err(|problem| anyhow!("{}: {problem}", path.display()));
        settings.password = Some(read?);
    }
    let client = client.if_unchanged(Some(&present.etag));
    let setting = client.set_mail(Some(settings));
    let mail = session.wait("changing the settings", setting).await?;
    if let Some(user) = dropped {
        crate::confirm::warn(&[format!(
            "mail is no longer sent as {user}; if the server needs an account, add --user and \
             --password-file"
        )]);
    }
    Ok(mail)
}

fn mail_text(mail: Mail) -> String {
    let Some(settings) = mail.settings else {
        return "no alerts are mailed".into();
    };
    let mut fields = vec![
        ("to", settings.to.join(", ")),
        ("from", settings.from),
        (
            "server",
            format!("{} ({})", settings.server, word(settings.security)),
        ),
    ];
    fields.extend(settings.user.map(|user| ("user", user)));
    fields.push((
        "last delivered",
        mail.delivered_at.unwrap_or_else(|| "not yet".into()),
    ));
    fields.extend(mail.error.map(|error| ("failing", error)));
    render::fields(fields)
}

#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: AlertCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (client, in_json) = (&session.client, session.options.json);
        match command {
            AlertCommand::List => list::firing(session).await?,
            AlertCommand::History(options) => list::history(session, options).await?,
            AlertCommand::Silence(options) => silences::set(session, options).await?,
            AlertCommand::Silences => silences::list(session).await?,
            AlertCommand::Unsilence { pattern } => silences::end(session, &pattern).await?,
            AlertCommand::Mail(options) => {
                let mail = mail(session, options).await?;
                say!(
                    "{}",
                    if in_json {
                        render::json(&mail)
                    } else {
                        mail_text(mail)
                    }
                );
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
