//! The commands `hedgerow tenant ...`.
//!
//! Invariant: a tenant is looked up by name once, and the change names that tenant by its id.

use clap::{ArgGroup, Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{
    AdminError, BlockedCommand, NewTenant, Tenant, TenantChange, TenantOptions, TrashedDisk,
};
use hedgerow_env::ByteCount;
use serde_json::json;

use crate::client::Session;
use crate::limit::Limit;
use crate::out::say;
use crate::render::Column::{Left, Right};
use crate::trash::{self, PurgeFlag};
use crate::{confirm, render};

/// `hedgerow tenant ...`
#[derive(Subcommand, Debug)]
pub(crate) enum TenantCommand {
    /// Create a tenant
    Create {
        /// The tenant's name: 1 to 63 lower-case letters, digits, hyphens and dots
        name: String,
        #[command(flatten)]
        flags: TenantFlags,
    },
    /// List the tenants with their usage
    List,
    /// Show a tenant's quota, usage and proxies
    Show {
        /// The tenant's name
        name: String,
    },
    /// Change a tenant's quota, proxies or description
    #[command(group(ArgGroup::new("setting").required(true).multiple(true).args(TenantFlags::IDS)))]
    Set {
        /// The tenant's name
        name: String,
        #[command(flatten)]
        flags: TenantFlags,
    },
    /// Delete a tenant that owns no disks or buckets, and that no peer or destination names.
    /// Its tokens and access keys stop working
    Delete {
        /// The tenant's name
        name: String,
        #[command(flatten)]
        purge: PurgeFlag,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
}

/// The settings of a tenant.
#[derive(Args, Debug)]
pub(crate) struct TenantFlags {
    /// Limit on the sizes of its disks together, such as 1TiB, or `none`
    #[arg(long, value_name = "SIZE", value_parser = Limit::bytes)]
    quota: Option<Limit>,
    /// Count each snapshot against the quota, with the size that its disk had [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    quota_counts_snapshots: Option<bool>,
    /// Export its disks only at these nodes, separated by commas, which then serve only the tenants
    /// that name them. `any` returns it to the shared proxies
    #[arg(long, value_name = "NODES", value_delimiter = ',', alias = "proxy")]
    proxies: Option<Vec<String>>,
    /// Free text that `tenant show` prints
    #[arg(long)]
    description: Option<String>,
}

impl TenantFlags {
    const IDS: [&str; 4] = ["quota", "quota_counts_snapshots", "proxies", "description"];

    fn options(&self) -> TenantOptions {
        let mut options = TenantOptions::default();
        options.quota_counts_snapshots = self.quota_counts_snapshots;
        options
    }

    fn into_change(self) -> TenantChange {
        TenantChange {
            description: self.description,
            quota_bytes: self.quota.map(|limit| limit.0),
            proxies: self.proxies.as_deref().map(crate::disk::trimmed),
        }
    }
}

/// Runs a tenant command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: TenantCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let client = &session.client;
        match command {
            TenantCommand::Create { name, flags } => {
                let (options, change) = (flags.options(), flags.into_change());
                let tenant = NewTenant {
                    name,
                    description: change.description.unwrap_or_default(),
                    quota_bytes: change.quota_bytes.flatten(),
                    proxies: change.proxies.unwrap_or_default(),
                };
                let creating = client.create_tenant_with(tenant, options, None);
                let created = session.wait("creating the tenant", creating).await?;
                print(session, &created);
            }
            TenantCommand::List => {
                let tenants = (session.wait("listing tenants", client.list_tenants())).await?;
                match session.options.json {
                    true => say!("{}", render::json(&json!({ "tenants": tenants }))),
                    false => say!("{}", table(&tenants)),
                }
            }
            TenantCommand::Show { name } => show_with_trash(session, &name).await?,
            TenantCommand::Set { name, flags } => {
                let seen = show(session, &name).await?;
                let (options, change) = (flags.options(), flags.into_change());
                let changing = client.change_tenant_with(&seen, change, options);
                let changed = session.wait("changing the tenant", changing).await?;
                print(session, &changed);
            }
            TenantCommand::Delete { name, purge, yes } => {
                delete(session, &name, purge, yes).await?
            }
        }
        Ok(())
    })
}

async fn delete(session: &Session, name: &str, purge: PurgeFlag, yes: bool) -> anyhow::Result<()> {
    let (client, blocked) = (&session.client, BlockedCommand::DeleteTenant(name.into()));
    let seen = show(session, name).await?;
    // One that owns disks is refused, so there is nothing to confirm.
    if !yes && seen.disks == 0 && confirm::is_interactive() {
        let purged = purge.consequence(client, blocked.clone()).await?;
        let consequence =
            format!("The tokens and access keys of {name} stop working for ever.{purged}");
        confirm::ask(&consequence, &format!("Delete {name}?"))?;
    }
    let attempt = || session.wait("deleting the tenant", client.delete_tenant(&seen));
    purge.run(client, vec![blocked], attempt).await?;
    match session.options.json {
        true => say!("{}", render::json(&json!({ "tenant": seen }))),
        false => say!("deleted tenant {}", seen.name),
    }
    Ok(())
}

async fn show_with_trash(session: &Session, name: &str) -> Result<(), AdminError> {
    let tenant = show(session, name).await?;
    let reading = trash::entries(&session.client);
    let mut entries = session.wait("reading the trash", reading).await?;
    entries.retain(|entry| entry.tenant.as_ref() == Some(&tenant.name));
    if session.options.json {
        let document = json!({ "tenant": tenant, "trash": entries });
        say!("{}", render::json(&document));
    } else {
        say!("{}", details(&tenant, &entries));
    }
    Ok(())
}

async fn show(session: &Session, name: &str) -> Result<Tenant, AdminError> {
    let showing = session.client.show_tenant(name);
    session.wait("looking up the tenant", showing).await
}

fn print(session: &Session, tenant: &Tenant) {
    match session.options.json {
        true => say!("{}", render::json(&json!({ "tenant": tenant }))),
        false => say!("{}", details(tenant, &[])),
    }
}

fn quota(tenant: &Tenant) -> String {
    (tenant.quota_bytes).map_or_else(|| "none".into(), |bytes| ByteCount(bytes).to_string())
}

fn snapshots(tenant: &Tenant) -> String {
    match tenant.snapshot_bytes {
        Some(bytes) => format!("{} of what is provisioned", ByteCount(bytes)),
        None => "not counted".into(),
    }
}

fn proxies(tenant: &Tenant) -> String {
    match tenant.proxies.is_empty() {
        true => "shared".into(),
        false => tenant.proxies.join(","),
    }
}

fn table(tenants: &[Tenant]) -> String {
    let columns = [
        Left("NAME", 20),
        Right("DISKS", 5),
        Right("PROVISIONED", 11),
        Right("QUOTA", 10),
        Left("PROXIES", 0),
    ];
    let row = |tenant: &Tenant| {
        [
            tenant.name.clone(),
            tenant.disks.to_string(),
            ByteCount(tenant.provisioned_bytes).to_string(),
            quota(tenant),
            proxies(tenant),
        ]
    };
    render::table(columns, tenants.iter().map(row))
}

fn details(tenant: &Tenant, trashed: &[TrashedDisk]) -> String {
    let used = tenant.provisioned_bytes;
    let mut fields = vec![
        ("name", tenant.name.clone()),
        ("disks", tenant.disks.to_string()),
        ("provisioned", ByteCount(used).to_string()),
        ("quota", quota(tenant)),
        ("snapshots", snapshots(tenant)),
        ("proxies", proxies(tenant)),
    ];
    if !trashed.is_empty() {
        fields.push(("in the trash", trash::summary(trashed)));
    }
    if !tenant.description.is_empty() {
        fields.push(("description", tenant.description.clone()));
    }
    let mut text = render::fields(fields);
    if tenant.quota_bytes.is_some_and(|quota| used > quota) {
        let warning = "over its quota: its disks work, but none can be created or grown";
        text.push_str(&render::warnings(&[warning.into()]));
    }
    if !tenant.refused_schedules.is_empty() {
        text.push_str(&render::warnings(&[format!(
            "its quota has no room for the scheduled snapshots of {}: delete snapshots, or raise it",
            tenant.refused_schedules.join(", ")
        )]));
    }
    text
}
