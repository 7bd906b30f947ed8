//! The commands `hedgerow bucket ...`.
//!
//! Invariant: a bucket is looked up by name once, and each change names that bucket by its id.

mod import;
mod notify;
mod text;
mod versions;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{ArgGroup, Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{
    AdminError, Bucket, BucketChange, BucketDetails, BucketSetting, BucketSettings, BucketSpec,
    DiskChange, DiskKind, ErrorCode, HasPolicy as _,
};
use hedgerow_protocol::EVENT_QUEUE_MAX;
use serde_json::json;

use crate::client::Session;
use crate::disk::handover::HandoverFlags;
use crate::disk::services::{FixedFlags, RefusedFlags};
use crate::disk::{CommonFlags, PolicyFlags, trimmed, unless_none};
use crate::limit::{Limit, QosFlags};
use crate::out::say;
use crate::trash::{self, DeleteFlags, PurgeFlag};
use crate::{confirm, render, text_file};

/// `hedgerow bucket ...`
#[derive(Subcommand, Debug)]
pub(crate) enum BucketCommand {
    /// Create a bucket
    Create(CreateBucket),
    /// List the buckets, with totals that may be a few seconds old
    List {
        /// Only the buckets of this tenant
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Show a bucket's endpoints, exact totals, quotas, versioning, policy and notifications
    Show {
        /// The bucket's name
        name: String,
    },
    /// Change a bucket's quotas, versioning, policy, owner or limits, also while it is in use
    Set(SetBucket),
    /// List the versions and delete markers of a bucket's objects
    Versions(versions::ListVersions),
    /// Save an object, or an earlier version of it, to a file
    Get(versions::GetObject),
    /// Undelete an object, or make earlier versions current: of one key, or of a prefix as of a time
    Restore(versions::RestoreObjects),
    /// Copy a bucket of any S3 service, with its versions, into a new private bucket. Repeat the
    /// command to resume it, or to catch up. A repeat ignores the flags that create the bucket
    Import(Box<import::ImportBucket>),
    /// Add, list and remove the rules that send a bucket's events to webhooks
    #[command(subcommand)]
    Notify(notify::NotifyCommand),
    /// Delete a bucket that has no objects, versions or snapshots. With --force, move any bucket to
    /// the trash, which keeps it for a day by default. Its clones keep their objects
    Delete {
        /// The bucket's name
        name: String,
        #[command(flatten)]
        flags: DeleteFlags,
    },
    /// Bring a deleted bucket back from the trash, with its objects and snapshots
    Undelete(trash::Undelete),
}

/// `hedgerow bucket create`
#[derive(Args, Debug)]
pub(crate) struct CreateBucket {
    /// The bucket's name: 3 to 63 lower-case letters, digits, hyphens and dots
    name: String,
    #[command(flatten)]
    common: CommonFlags,
    #[command(flatten)]
    fixed: FixedFlags,
    /// Block size in bytes: 512, 4096 or 65536. An object takes whole blocks [default: 4096]
    #[arg(long)]
    block_size: Option<u32>,
    /// Spread the keys over this many partitions, 1 to 1024. More take more concurrent writes, and
    /// make listings slower [default: 16]
    #[arg(long, value_name = "N")]
    partitions: Option<u16>,
    /// Free text that `bucket show` prints
    #[arg(long, default_value = "")]
    description: String,
    /// Refuse to delete the bucket until `bucket set NAME --protect false`
    #[arg(long)]
    protect: bool,
    #[command(flatten)]
    quotas: QuotaFlags,
    #[command(flatten)]
    qos: QosFlags,
}

impl CreateBucket {
    pub(crate) fn spec(&self) -> Result<BucketSpec, AdminError> {
        let policy = self
            .common
            .policy
            .fields_with(&self.fixed, self.block_size)?;
        Ok(BucketSpec {
            name: self.name.clone(),
            description: self.description.clone(),
            tenant: self.common.tenant.clone().and_then(unless_none),
            class: self.common.class.clone().and_then(unless_none),
            data_centres: trimmed(&self.common.data_centres),
            protected: self.protect,
            partitions: self.partitions,
            qos: self.qos.change(),
            ..BucketSpec::from_policy(policy)
        })
    }
}

/// `hedgerow bucket set`
#[derive(Args, Debug)]
#[command(group(
    ArgGroup::new("setting").required(true).multiple(true).args(QuotaFlags::IDS)
        .args(CommonFlags::IDS).args(PolicyFlags::IDS).args(QosFlags::IDS).arg("drop_access")
))]
#[command(override_usage = "hedgerow bucket set <NAME> <OPTION>...")]
#[command(mut_args(PolicyFlags::without_default))]
pub(crate) struct SetBucket {
    /// The bucket's name
    name: String,
    #[command(flatten)]
    quotas: QuotaFlags,
    #[command(flatten)]
    common: CommonFlags,
    #[command(flatten)]
    handover: HandoverFlags,
    #[command(flatten)]
    _fixed: RefusedFlags,
    /// Free text that `bucket show` prints
    #[arg(long, group = "setting")]
    description: Option<String>,
    /// Whether the bucket refuses to be deleted
    #[arg(long, group = "setting", action = clap::ArgAction::Set, value_name = "BOOL")]
    protect: Option<bool>,
    /// Keep the versions that are overwritten or deleted. `off` suspends that, and keeps the
    /// versions that exist
    #[arg(long, group = "setting", value_name = "STATE", value_parser = ["on", "off"])]
    versioning: Option<String>,
    /// Set the S3 bucket policy to the JSON document in this file, or `-` for standard input
    #[arg(long, group = "setting", value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Remove the S3 bucket policy
    #[arg(long, group = "setting", conflicts_with = "policy")]
    no_policy: bool,
    /// Refuse changes while this many events wait for delivery, 1 to 1000000
    #[arg(long, group = "setting", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(EVENT_QUEUE_MAX)))]
    event_queue_limit: Option<u32>,
    #[command(flatten)]
    qos: QosFlags,
}

impl SetBucket {
    /// Each with its name. The policy comes first, since it is the likeliest to be refused.
    fn settings(&self) -> anyhow::Result<Vec<(&'static str, BucketSetting)>> {
        let policy = self
            .policy
            .as_deref()
            .map(text_file::read_policy)
            .transpose()?;
        let policy = (policy.is_some() || self.no_policy).then_some(BucketSetting::Policy(policy));
        let versioning = (self.versioning.as_ref()).map(|it| BucketSetting::Versioning(it == "on"));
        let limit = self.event_queue_limit.map(BucketSetting::EventQueueLimit);
        let all = [
            ("policy", policy),
            ("versioning", versioning),
            ("event queue limit", limit),
        ];
        Ok(all
            .into_iter()
            .filter_map(|(name, it)| Some((name, it?)))
            .collect())
    }

    pub(crate) fn disk_change(&self) -> DiskChange {
        let policy = self.common.policy.fields();
        DiskChange {
            tenant: self.common.tenant.clone().map(unless_none),
            keep_access: self.handover.keep_access,
            drop_access: self.handover.drop_access,
            class: self.common.class.clone().map(unless_none),
            description: self.description.clone(),
            data_centres: Some(trimmed(&self.common.data_centres))
                .filter(|names| !names.is_empty()),
            protected: self.protect,
            qos: self.qos.change(),
            ..DiskChange::from_policy(policy)
        }
    }
}

#[derive(Args, Debug)]
struct QuotaFlags {
    /// Limit on the bytes of all its versions and uploads, such as 100GiB, or `none`
    #[arg(long, value_name = "SIZE", value_parser = Limit::bytes)]
    quota: Option<Limit>,
    /// Limit on the number of its objects, or `none`
    #[arg(long, value_name = "N", value_parser = Limit::count)]
    quota_objects: Option<Limit>,
}

impl QuotaFlags {
    const IDS: [&str; 2] = ["quota", "quota_objects"];

    /// `None` if no flag is given.
    fn change(&self) -> Option<BucketChange> {
        let change = BucketChange {
            quota_bytes: self.quota.map(|limit| limit.0),
            quota_objects: self.quota_objects.map(|limit| limit.0),
        };
        (change != BucketChange::default()).then_some(change)
    }
}

/// Runs a bucket command.
#[inline(never)]
pub(crate) fn run(
    session: &Session,
    command: BucketCommand,
) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            BucketCommand::Create(options) => create(session, options).await?,
            BucketCommand::List { tenant } => {
                let listing = session.client.list_buckets(tenant);
                let buckets = session.wait("listing buckets", listing).await?;
                if session.options.json {
                    say!("{}", render::json(&json!({ "buckets": buckets })));
                } else if buckets.is_empty() {
                    let create = session.options.command_line("bucket create NAME");
                    say!("there are no buckets; to create one, run `{create}`");
                } else {
                    say!("{}", text::table(&buckets));
                }
            }
            BucketCommand::Show { name } => show_with_backup(session, &name).await?,
            BucketCommand::Set(options) => set(session, options).await?,
            BucketCommand::Versions(options) => versions::list(session, options).await?,
            BucketCommand::Get(options) => versions::get(session, options).await?,
            BucketCommand::Restore(options) => versions::restore(session, options).await?,
            BucketCommand::Import(options) => import::run(session, *options).await?,
            BucketCommand::Notify(command) => notify::run(session, command).await?,
            BucketCommand::Delete { name, flags } => delete(session, &name, flags).await?,
            BucketCommand::Undelete(options) => {
                trash::undelete(session, options, Some(DiskKind::Bucket)).await?;
            }
        }
        Ok(())
    })
}

async fn create_quietly(session: &Session, options: &CreateBucket) -> anyhow::Result<Bucket> {
    let client = &session.client;
    let spec = options.spec()?;
    options.common.policy.confirm(client).await?;
    let attempt = || {
        session.wait(
            "creating the bucket",
            client.create_bucket(spec.clone(), None),
        )
    };
    let creating = (options.common.purge).provide(client, spec.tenant.clone(), attempt);
    let bucket = creating.await?;
    if let Some(change) = options.quotas.change() {
        let setting = client.change_bucket(&bucket, change);
        (session.wait("setting its quota", setting).await)
            .context("the bucket was created, but setting its quota failed")?;
    }
    Ok(bucket)
}

async fn create(session: &Session, options: CreateBucket) -> anyhow::Result<()> {
    let (client, bucket) = (&session.client, create_quietly(session, &options).await?);
    if session.options.json {
        say!("{}", render::json(&json!({ "bucket": bucket })));
        return Ok(());
    }
    say!("{}", text::table([&bucket]));
    if bucket.erasure.is_some()
        && let Ok(disk) = client.show_disk(&bucket.name).await
    {
        confirm::warn(&disk.warnings);
    }
    let opens = |key: &hedgerow_admin::AccessKey| key.tenant == bucket.tenant;
    if (client.access_keys().await).is_ok_and(|keys| !keys.iter().any(opens)) {
        let tenant = bucket.tenant.map(|name| format!(" --tenant {name}"));
        let create = format!("key create NAME{}", tenant.unwrap_or_default());
        let create = session.options.command_line(&create);
        eprintln!("No access key opens it yet; to create one, run `{create}`");
    }
    Ok(())
}

async fn set(session: &Session, options: SetBucket) -> anyhow::Result<()> {
    let client = &session.client;
    let bucket = find(session, &options.name).await?;
    let mut change = options.disk_change();
    // Like the new rules of a disk, a new tenant's policy replaces all former grants.
    let changes_tenant = (change.tenant.as_ref()).is_some_and(|it| *it != bucket.tenant);
    change.drop_access |= changes_tenant && options.policy.is_some() && !change.keep_access;
    options.common.policy.confirm(client).await?;
    let (mut changed, mut warnings, mut settings) = (Vec::new(), Vec::new(), None);
    let (given, purge) = (options.settings()?, options.common.purge);
    let changes_disk = change != DiskChange::default();
    // A new policy is for the new tenant, and must not be dropped with the former grants.
    let is_handover = change.tenant.is_some() || change.drop_access;
    if is_handover {
        warnings = change_disk(session, &bucket, change.clone(), purge).await?;
        changed.push(if change.drop_access {
            "grants"
        } else {
            "tenant"
        });
    }
    for (name, setting) in given {
        let changing = client.configure_bucket(&bucket, setting);
        let result = session.wait("changing the bucket", changing).await;
        let result = result.map_err(text_file::naming_policy(options.policy.clone()));
        settings = Some(after(&changed, result)?);
        changed.push(name);
    }
    if changes_disk && !is_handover {
        warnings = after(&changed, change_disk(session, &bucket, change, purge).await)?;
    }
    let mut details = match options.quotas.change() {
        None => show(session, &bucket.name).await?,
        Some(quotas) => {
            let setting = client.change_bucket(&bucket, quotas);
            let set = session.wait("setting its quota", setting).await;
            match changes_disk {
                true => set.context("the bucket was changed, but setting its quota failed")?,
                false => after(&changed, set)?,
            }
        }
    };
    warnings.retain(|warning| !details.warnings.contains(warning));
    details.warnings.extend(warnings);
    let settings = match settings {
        Some(settings) => Some(settings),
        None => settings_if_known(session, &mut details).await,
    };
    match session.options.json {
        true => say!(
            "{}",
            render::json(&json!({ "bucket": details, "settings": settings }))
        ),
        false => say!("{}", text::details(&details, settings.as_ref())),
    }
    Ok(())
}

/// Changes the settings that a bucket has as a disk. Returns the warnings.
async fn change_disk(
    session: &Session,
    bucket: &Bucket,
    change: DiskChange,
    purge: PurgeFlag,
) -> anyhow::Result<Vec<String>> {
    let client = &session.client;
    let disk = (session.wait("looking up the bucket", client.show_disk(&bucket.name))).await?;
    if disk.disk.id != bucket.id {
        let text = format!("bucket {} was deleted meanwhile", bucket.name);
        return Err(AdminError::new(ErrorCode::NotFound, text).into());
    }
    let attempt = || {
        session.wait(
            "changing the bucket",
            client.change_disk(&disk, change.clone()),
        )
    };
    let blocked = trash::blocked_change(&bucket.name, &change);
    Ok(purge.run(client, blocked, attempt).await?.warnings)
}

/// An error names the settings that were `changed` before it.
fn after<T>(changed: &[&str], result: Result<T, impl Into<anyhow::Error>>) -> anyhow::Result<T> {
    let result: anyhow::Result<T> = result.map_err(Into::into);
    match changed {
        [] => result,
        _ => result
            .with_context(|| format!("its {} changed, but not the rest", changed.join(" and "))),
    }
}

async fn delete(session: &Session, name: &str, flags: DeleteFlags) -> anyhow::Result<()> {
    let mut bucket = find(session, name).await?;
    let mut warnings = flags.warnings(session, name).await;
    let mut revision = None;
    // Without force only an empty one is deleted, and a protected one is refused.
    if flags.force && flags.asks() && !bucket.protected {
        bucket = show(session, name).await?.bucket;
        revision = Some(bucket.revision());
        let subject = text::delete_subject(&bucket);
        let consequence = flags.consequence(session, &subject).await;
        confirm::ask_warned(&warnings, &consequence, &format!("Delete {name}?"))?;
    }
    let deleting = session
        .client
        .delete_bucket_with(&bucket, flags.options(revision));
    let deleted = session.wait("deleting the bucket", deleting).await;
    let explain = |error| flags.explain(session, &format!("bucket delete {name}"), error);
    let deleted = deleted.map_err(explain)?;
    warnings.extend_from_slice(&deleted.warnings);
    if session.options.json {
        let document = json!({ "bucket": bucket, "trash": deleted.trash, "warnings": warnings });
        say!("{}", render::json(&document));
    } else {
        say!("deleted bucket {}", bucket.name);
        flags.print_notice(session, name, &deleted);
        confirm::warn(&warnings);
    }
    Ok(())
}

async fn find(session: &Session, name: &str) -> Result<Bucket, AdminError> {
    let finding = session.client.find_bucket(name);
    session.wait("looking up the bucket", finding).await
}

async fn show(session: &Session, name: &str) -> Result<BucketDetails, AdminError> {
    let showing = session.client.show_bucket(name);
    session.wait("looking up the bucket", showing).await
}

async fn settings(session: &Session, name: &str) -> Result<BucketSettings, AdminError> {
    let showing = session.client.bucket_settings(name);
    session
        .wait("looking up the bucket's settings", showing)
        .await
}

/// `None` while the bucket's holder does not answer.
async fn settings_if_known(
    session: &Session,
    details: &mut BucketDetails,
) -> Option<BucketSettings> {
    // The holder has just failed to answer, and a warning says so.
    details.versioning?;
    match settings(session, &details.bucket.name).await {
        Ok(settings) => Some(settings),
        Err(error) => {
            (details.warnings).push(format!("its endpoints and rules are unknown: {error}"));
            None
        }
    }
}

async fn show_with_backup(session: &Session, name: &str) -> Result<(), AdminError> {
    let mut details = show(session, name).await?;
    let settings = settings_if_known(session, &mut details).await;
    let [backup, second] = crate::backup::schedules::of_disk(session, name).await;
    if session.options.json {
        say!(
            "{}",
            render::json(&json!({
                "bucket": details, "settings": settings, "backup": backup, "second_backup": second,
            }))
        );
    } else {
        let fields = (backup.iter().chain(&second)).map(crate::backup::schedules::fields);
        let text = text::details(&details, settings.as_ref());
        say!("{text}{}", String::from_iter(fields));
    }
    Ok(())
}
