//! The commands `hedgerow tenant ...`.
//!
//! Invariant: a tenant is looked up by name once, and the change names that tenant by its id.

mod usage;

use clap::{ArgGroup, Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{
    AdminError, BlockedCommand, ErrorCode, NewTenant, QosChange, Tenant, TenantChange, TrashedDisk,
};
use hedgerow_env::ByteCount;
use serde_json::json;

use crate::client::Session;
use crate::limit::{Limit, qos_text};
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
    /// List the tenants with their quotas and limits
    List,
    /// Show a tenant's quota, speed limits, classes and proxies
    Show {
        /// The tenant's name
        name: String,
    },
    /// Change a tenant's quota, speed limits, classes, proxies or description
    #[command(group(ArgGroup::new("setting").required(true).multiple(true).args(TenantFlags::IDS)))]
    Set {
        /// The tenant's name
        name: String,
        #[command(flatten)]
        flags: TenantFlags,
    },
    /// Show what tenants have used in a month or a day: storage, traffic and S3 requests
    Usage(usage::UsageOptions),
    /// Cut all of a tenant's clients off from its data. Operators, backups and mirrors still reach it
    Suspend {
        /// The tenant's name
        name: String,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
    /// Let a suspended tenant's clients in again
    Resume {
        /// The tenant's name
        name: String,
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
    /// Limit on the requests a second to all its disks, shares and buckets, at least 10, or `none`
    #[arg(long, value_name = "N", value_parser = Limit::count)]
    max_iops: Option<Limit>,
    /// Limit on all their reads and writes together, such as 100MiB/s, or `none`
    #[arg(long, value_name = "RATE", value_parser = Limit::rate)]
    max_bandwidth: Option<Limit>,
    /// Confine it to these classes, separated by commas. The first is its default. `any` lets it
    /// choose every setting again
    #[arg(long, value_name = "CLASSES", value_delimiter = ',', alias = "class")]
    classes: Option<Vec<String>>,
    /// Export its disks only at these nodes, separated by commas, which then serve only the tenants
    /// that name them. `any` returns it to the shared proxies
    #[arg(long, value_name = "NODES", value_delimiter = ',', alias = "proxy")]
    proxies: Option<Vec<String>>,
    /// Free text that `tenant show` prints
    #[arg(long)]
    description: Option<String>,
}

impl TenantFlags {
    const IDS: [&str; 7] = [
        "quota",
        "quota_counts_snapshots",
        "max_iops",
        "max_bandwidth",
        "classes",
        "proxies",
        "description",
    ];

    fn into_change(self) -> TenantChange {
        TenantChange {
            description: self.description,
            quota_bytes: self.quota.map(|limit| limit.0),
            proxies: self.proxies.as_deref().map(crate::disk::trimmed),
            quota_counts_snapshots: self.quota_counts_snapshots,
            qos: QosChange {
                max_iops: self.max_iops.map(|limit| limit.0),
                max_bytes_per_second: self.max_bandwidth.map(|limit| limit.0),
            },
            classes: self.classes.as_deref().map(crate::disk::trimmed),
            suspended: None,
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
                let change = flags.into_change();
                if change.classes.as_ref().is_some_and(Vec::is_empty) {
                    let text = "the list of classes is empty: name at least one, or leave it out";
                    return Err(AdminError::new(ErrorCode::Invalid, text).into());
                }
                let tenant = NewTenant {
                    name,
                    description: change.description.unwrap_or_default(),
                    quota_bytes: change.quota_bytes.flatten(),
                    proxies: change.proxies.unwrap_or_default(),
                    quota_counts_snapshots: change.quota_counts_snapshots,
                    qos: change.qos,
                    classes: change.classes.unwrap_or_default(),
                };
                let creating = client.create_tenant(tenant, None);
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
                change(session, &show(session, &name).await?, flags.into_change()).await?;
            }
            TenantCommand::Usage(options) => usage::run(session, options).await?,
            TenantCommand::Suspend { name, yes } => {
                set_suspended(session, &name, true, yes).await?
            }
            TenantCommand::Resume { name } => set_suspended(session, &name, false, true).await?,
            TenantCommand::Delete { name, purge, yes } => {
                delete(session, &name, purge, yes).await?
            }
        }
        Ok(())
    })
}

async fn change(session: &Session, seen: &Tenant, change: TenantChange) -> Result<(), AdminError> {
    let changing = session.client.change_tenant(seen, change);
    print(
        session,
        &session.wait("changing the tenant", changing).await?,
    );
    Ok(())
}

async fn set_suspended(session: &Session, name: &str, to: bool, yes: bool) -> anyhow::Result<()> {
    let seen = show(session, name).await?;
    if !yes && !seen.suspended && confirm::is_interactive() {
        let consequence = format!(
            "The hosts of {name} lose its disks and shares at once, as if they were unplugged, and \
             its keys and tokens are refused."
        );
        confirm::ask(&consequence, &format!("Suspend {name}?"))?;
    }
    let wanted = TenantChange {
        suspended: Some(to),
        ..TenantChange::default()
    };
    Ok(change(session, &seen, wanted).await?)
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

fn classes(tenant: &Tenant) -> String {
    match tenant.classes.is_empty() {
        true => "any".into(),
        false => tenant.classes.join(","),
    }
}

fn state(tenant: &Tenant) -> String {
    String::from(if tenant.suspended {
        "suspended"
    } else {
        "active"
    })
}

fn table(tenants: &[Tenant]) -> String {
    let columns = [
        Left("NAME", 20),
        Right("DISKS", 5),
        Right("PROVISIONED", 11),
        Right("QUOTA", 10),
        Left("PROXIES", 7),
        Left("STATE", 6),
        Left("CLASSES", 7),
        Left("LIMITS", 0),
    ];
    let row = |tenant: &Tenant| {
        [
            tenant.name.clone(),
            tenant.disks.to_string(),
            ByteCount(tenant.provisioned_bytes).to_string(),
            quota(tenant),
            proxies(tenant),
            state(tenant),
            classes(tenant),
            qos_text(&tenant.qos),
        ]
    };
    render::table(columns, tenants.iter().map(row))
}

fn details(tenant: &Tenant, trashed: &[TrashedDisk]) -> String {
    let used = tenant.provisioned_bytes;
    let mut fields = vec![
        ("name", tenant.name.clone()),
        ("state", state(tenant)),
        ("disks", tenant.disks.to_string()),
        ("provisioned", ByteCount(used).to_string()),
        ("quota", quota(tenant)),
        ("snapshots", snapshots(tenant)),
        ("speed limits", qos_text(&tenant.qos)),
        ("classes", classes(tenant)),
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
