//! The commands `hedgerow key ...`.
//!
//! Invariant: without `--json`, `create` prints only two shell assignments on standard output, so
//! that a script can evaluate them.

use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AccessKey, AdminError, ErrorCode, NewAccessKey};
use serde_json::json;

use crate::client::Session;
use crate::disk::unless_none;
use crate::out::say;
use crate::render::Column::Left;
use crate::render::{self, printable};

/// `hedgerow key ...`
#[derive(Subcommand, Debug)]
pub(crate) enum KeyCommand {
    /// Create an access key, and print its secret once
    Create {
        /// The key's name, unique among its tenant's keys
        name: String,
        /// The tenant whose buckets it opens [default: the buckets that have no tenant]
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// The class of service of the buckets that it creates
        #[arg(long)]
        class: Option<String>,
        /// Allow only reads and listings
        #[arg(long)]
        read_only: bool,
    },
    /// List the access keys, without their secrets
    List {
        /// Only the keys of this tenant, or with `none` those without one
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
    /// Delete an access key. Every node refuses it within two seconds
    Delete {
        /// The key's id or name
        key: String,
        /// Its tenant, or `none`, if several have a key of that name
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
    },
}

/// Runs a key command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: KeyCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (client, in_json) = (&session.client, session.options.json);
        match command {
            KeyCommand::Create {
                name,
                tenant,
                class,
                read_only,
            } => {
                let new = NewAccessKey {
                    name,
                    tenant: tenant.and_then(unless_none),
                    class: class.and_then(unless_none),
                    read_only,
                };
                let creating = client.create_access_key(&new);
                let created = session.wait("creating the key", creating).await?;
                if in_json {
                    say!("{}", render::json(&created));
                } else {
                    eprintln!("{}", printable(&announcement(&created.key)));
                    say!("export AWS_ACCESS_KEY_ID={}", created.key.id);
                    let secret = created.secret.unwrap_or_default();
                    say!("export AWS_SECRET_ACCESS_KEY={secret}");
                }
            }
            KeyCommand::List { tenant } => {
                let keys = list(session, tenant).await?;
                if in_json {
                    say!("{}", render::json(&json!({ "keys": keys })));
                } else if keys.is_empty() {
                    let create = session.options.command_line("key create NAME");
                    say!("there are no access keys; to create one, run `{create}`");
                } else {
                    say!("{}", table(&keys));
                }
            }
            KeyCommand::Delete { key, tenant } => {
                let key = choose(list(session, tenant).await?, &key)?;
                (session.wait("deleting the key", client.delete_access_key(&key))).await?;
                match in_json {
                    true => say!("{}", render::json(&key)),
                    false => say!("deleted the access key {} ({})", key.name, key.id),
                }
            }
        }
        Ok(())
    })
}

async fn list(session: &Session, tenant: Option<String>) -> Result<Vec<AccessKey>, AdminError> {
    let listing = session.client.access_keys();
    let mut keys = session.wait("listing keys", listing).await?;
    if let Some(tenant) = tenant.map(unless_none) {
        if let Some(name) = &tenant {
            // A mistyped name must not pass for a tenant without keys.
            session.client.show_tenant(name).await?;
        }
        keys.retain(|key| key.tenant == tenant);
    }
    Ok(keys)
}

/// The key with this id, or else the only one of this name.
fn choose(mut keys: Vec<AccessKey>, named: &str) -> Result<AccessKey, AdminError> {
    let is_id = keys.iter().any(|key| key.id == named);
    keys.retain(|key| named == if is_id { &key.id } else { &key.name });
    if keys.len() > 1 {
        let text = format!("several access keys are called {named:?}: give an id, or --tenant");
        return Err(AdminError::new(ErrorCode::Invalid, text));
    }
    // What was typed is not quoted: it may be a secret.
    let text = "no access key has this id or name; `hedgerow key list` shows them";
    (keys.pop()).ok_or_else(|| AdminError::new(ErrorCode::NotFound, text))
}

fn announcement(key: &AccessKey) -> String {
    let may = if key.read_only { "reads" } else { "opens" };
    let buckets = match &key.tenant {
        Some(tenant) => format!("the buckets of the tenant {tenant}"),
        None => "the buckets that have no tenant".to_owned(),
    };
    let name = &key.name;
    format!(
        "created the access key {name}, which {may} {buckets}. Its secret is shown only this once:"
    )
}

fn table(keys: &[AccessKey]) -> String {
    let columns = [
        Left("NAME", 12),
        Left("ID", 20),
        Left("TENANT", 9),
        Left("CLASS", 8),
        Left("ACCESS", 10),
        Left("CREATED", 24),
        Left("CREATED BY", 10),
    ];
    let row = |key: &AccessKey| {
        [
            key.name.clone(),
            key.id.clone(),
            key.tenant.as_deref().unwrap_or("none").to_owned(),
            key.class.as_deref().unwrap_or("none").to_owned(),
            String::from(if key.read_only { "read-only" } else { "full" }),
            key.created_at.clone(),
            key.created_by.clone(),
        ]
    };
    render::table(columns, keys.iter().map(row))
}
