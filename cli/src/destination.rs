//! The commands `hedgerow destination ...`.
//!
//! Invariant: a token is read from a file, never from the command line, and is never printed.

use std::path::PathBuf;

use anyhow::ensure;
use clap::{Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{Destination, DestinationSpec};
use serde_json::json;

use crate::client::Session;
use crate::out::say;
use crate::render::Column::Left;
use crate::{confirm, render, text_file};

/// `hedgerow destination ...`
#[derive(Subcommand, Debug)]
pub(crate) enum DestinationCommand {
    /// Create a destination, or replace its URL, token and authorities together. Events that wait go
    /// to the new URL
    Set(SetDestination),
    /// List the destinations, without their tokens and the paths of their URLs
    List,
    /// Have a node post S3's test event to a destination
    Test {
        /// The destination's name
        name: String,
    },
    /// Delete a destination. A bucket discards its events for it once no rule names it
    Delete {
        /// The destination's name
        name: String,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
}

/// `hedgerow destination set`
#[derive(Args, Debug)]
pub(crate) struct SetDestination {
    /// The name by which buckets' rules choose it
    name: String,
    /// Where each event is posted, with http:// or https://
    url: String,
    /// The only tenant whose buckets may use it, or `none` for every bucket [default: as it is, and
    /// `none` for a new destination]
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// A file with the value of the header Authorization, or `-` for standard input. `Bearer ` is
    /// put before a token that has no space
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Trust the certificate authorities in this PEM file instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

impl SetDestination {
    fn spec(&self) -> anyhow::Result<DestinationSpec> {
        let mut spec = DestinationSpec::default();
        spec.url.clone_from(&self.url);
        spec.tenant.clone_from(&self.tenant);
        if let Some(path) = &self.token_file {
            let token = text_file::read("the token file", path)?;
            ensure!(
                !token.contains('\n'),
                "the token file ({}) has more than one line",
                text_file::name(path)
            );
            spec.token = Some(token);
        }
        spec.ca_pem = self
            .ca_file
            .as_deref()
            .map(hedgerow_pki::read_pem)
            .transpose()?;
        Ok(spec)
    }
}

/// Runs a destination command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: DestinationCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let client = &session.client;
        let (document, text) = match command {
            DestinationCommand::Set(options) => {
                let set = set(session, &options).await?;
                (json!({ "destination": set }), table(&[set]))
            }
            DestinationCommand::List => {
                let all = (session.wait("listing destinations", client.destinations())).await?;
                let set = session.options.command_line("destination set NAME URL");
                let text = match all.is_empty() {
                    true => format!("there are no destinations; to create one, run `{set}`"),
                    false => table(&all),
                };
                (json!({ "destinations": all }), text)
            }
            DestinationCommand::Test { name } => {
                (session.wait("posting a test event", client.test_destination(&name))).await?;
                let text = format!("{name} accepted the test event");
                (json!({ "name": name, "accepted": true }), text)
            }
            DestinationCommand::Delete { name, yes } => {
                let finding = client.find_destination(&name);
                let found = session.wait("looking up the destination", finding).await?;
                if !yes && confirm::is_interactive() {
                    let consequence = format!(
                        "This discards the events that wait for {name} in buckets that have no \
                         rule for it. The other buckets keep queueing events."
                    );
                    confirm::ask(&consequence, &format!("Delete {name}?"))?;
                }
                let client = client.if_unchanged(Some(&found.etag));
                (session.wait("deleting the destination", client.delete_destination(&name)))
                    .await?;
                (
                    json!({ "destination": found }),
                    format!("deleted destination {name}"),
                )
            }
        };
        match session.options.json {
            true => say!("{}", render::json(&document)),
            false => say!("{text}"),
        }
        Ok(())
    })
}

async fn set(session: &Session, options: &SetDestination) -> anyhow::Result<Destination> {
    let (client, spec) = (&session.client, options.spec()?);
    let all = (session.wait("looking up the destination", client.destinations())).await?;
    let former = all.iter().find(|one| one.name == options.name);
    let is_replaced = former.is_some();
    let client = client.if_unchanged(former.map(|one| one.etag.as_str()));
    let setting = client.set_destination(&options.name, spec);
    let set = session.wait("setting the destination", setting).await?;
    if is_replaced && options.token_file.is_none() {
        confirm::warn(&[format!(
            "{} has no token now; if it needs one, add --token-file",
            set.name
        )]);
    }
    if is_replaced && options.ca_file.is_none() && set.host.starts_with("https:") {
        confirm::warn(&[format!(
            "{} trusts the system's certificate authorities now; for others, add --ca-file",
            set.name
        )]);
    }
    Ok(set)
}

fn table(all: &[Destination]) -> String {
    let columns = [
        Left("NAME", 12),
        Left("HOST", 24),
        Left("TENANT", 9),
        Left("CHANGED", 24),
        Left("CHANGED BY", 0),
    ];
    let row = |one: &Destination| {
        [
            one.name.clone(),
            one.host.clone(),
            one.tenant.as_deref().unwrap_or("(any)").to_owned(),
            one.changed.clone(),
            one.changed_by.clone(),
        ]
    };
    render::table(columns, all.iter().map(row))
}
