//! The commands `hedgerow recover suspended` and `hedgerow recover confirm`.

use clap::{Args, ValueEnum};
use hedgerow_admin::{Suspended, SuspendedKind};
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::{self, Column::Left};

/// What a recovery can suspend.
#[derive(ValueEnum, Debug, Clone, Copy)]
enum Kind {
    Token,
    #[value(alias = "key", alias = "access_key")]
    AccessKey,
    Credential,
    #[value(alias = "host_certificate")]
    HostCertificate,
    Peer,
    #[value(alias = "temp_url_key")]
    TempUrlKey,
}

impl From<Kind> for SuspendedKind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Token => Self::Token,
            Kind::AccessKey => Self::AccessKey,
            Kind::Credential => Self::Credential,
            Kind::HostCertificate => Self::HostCertificate,
            Kind::Peer => Self::Peer,
            Kind::TempUrlKey => Self::TempUrlKey,
        }
    }
}

/// What to confirm.
#[derive(Args, Debug)]
pub(crate) struct Choice {
    /// What it is
    #[arg(required_unless_present = "all", requires = "name")]
    kind: Option<Kind>,
    /// Its name, or its id if several have that name
    name: Option<String>,
    /// Confirm all that `hedgerow recover suspended` lists
    #[arg(long, conflicts_with_all = ["kind", "name"])]
    all: bool,
}

pub(crate) async fn list(session: &Session) -> anyhow::Result<()> {
    let all = session.wait("listing", session.client.suspended()).await?;
    if session.options.json {
        say!("{}", render::json(&json!({ "suspended": all })));
    } else if all.is_empty() {
        say!("nothing is suspended");
    } else {
        say!(
            "{}\n\nRevoke what should not work. Then run `hedgerow recover confirm --all`, or \
             `hedgerow recover confirm KIND NAME` for each.",
            table(&all)
        );
    }
    Ok(())
}

pub(crate) async fn confirm(session: &Session, choice: Choice) -> anyhow::Result<()> {
    let named = choice
        .kind
        .map(SuspendedKind::from)
        .zip(choice.name.as_deref());
    assert_eq!(named.is_none(), choice.all, "clap demands one of them");
    let confirming = session.client.confirm_suspended(named);
    let confirmed = session.wait("confirming", confirming).await?;
    if session.options.json {
        say!("{}", render::json(&json!({ "confirmed": confirmed })));
    } else if confirmed.is_empty() {
        say!("nothing awaited a confirmation");
    } else {
        say!(
            "{}\n\nThese work again, on every node within seconds.",
            table(&confirmed)
        );
    }
    Ok(())
}

fn table(all: &[Suspended]) -> String {
    let columns = [
        Left("KIND", 9),
        Left("NAME", 12),
        Left("TENANT", 9),
        Left("ID", 0),
    ];
    let row = |one: &Suspended| {
        [
            render::word(one.kind).replace('_', "-"),
            one.name.clone(),
            one.tenant.as_deref().unwrap_or("-").to_owned(),
            one.id.clone(),
        ]
    };
    render::table(columns, all.iter().map(row))
}
