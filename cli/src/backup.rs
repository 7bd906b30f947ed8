//! The commands `hedgerow backup ...`.
//!
//! Invariant: only `create`, `restore`, `target`, `schedule`, `verify --keys`, the name of a target and
//! encrypted data need a cluster.

mod location;
mod metadata;
mod parts;
pub(crate) mod schedules;
mod targets;
mod text;

use std::pin::pin;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{AdminClient, AdminError, ErrorCode};
use hedgerow_backup::{
    BackupError, BackupOptions, ExpiryRule, NewBackup, Progress, Removal, Repository,
    RestoreRequest,
};
use hedgerow_env::Env;
use serde::Serialize;
use serde_json::json;

pub(crate) use self::location::{Location, S3Flags};
use crate::client::{ClientOptions, Session};
use crate::disk::DiskFlags;
use crate::disk::handover::HandoverFlags;
use crate::keep_flags::TierFlags;
use crate::out::say;
use crate::snapshot::Source;
use crate::{confirm, duration, process, progress, render};

/// After Ctrl-C a job has this long to save its checkpoint, or to delete its incomplete disk.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// `hedgerow backup ...`
#[derive(Subcommand, Debug)]
pub(crate) enum BackupCommand {
    /// Copy a snapshot to a directory or to S3: in full at first, and then only what changed.
    /// Repeat the command to resume it
    Create {
        /// DISK@SNAPSHOT, or DISK to take a snapshot now. A bucket's name will do too
        #[arg(value_name = "DISK[@SNAPSHOT]")]
        source: Source,
        #[command(flatten)]
        location: Location,
        /// Read and store every chunk, also those that the target has
        #[arg(long)]
        full: bool,
        #[command(flatten)]
        flags: ContentFlags,
    },
    /// List the backups at a target. Needs no cluster
    List {
        #[command(flatten)]
        location: Location,
        /// Only those of the disk of this name
        disk: Option<String>,
    },
    /// Read backups and check every chunk; fails if one is damaged or has zeros for lost data. Needs no cluster
    Verify {
        #[command(flatten)]
        location: Location,
        /// The backup's id [default: all]
        id: Option<String>,
        /// Also check that the cluster has the master keys of encrypted backups
        #[arg(long)]
        keys: bool,
    },
    /// Copy a backup into a new disk, in any cluster. The policy that is not given is that of the
    /// disk that was backed up, whatever default a flag shows. In the same cluster so are the tenant
    /// and the data centres; `--tenant none` and `--data-centres any` remove them
    Restore(Box<Restore>),
    /// List the files or objects in the backup of a share or a bucket. Needs a cluster only if that is encrypted
    Files(parts::Files),
    /// Copy a file, folder, object or prefix from the backup of a share or a bucket into a new local
    /// folder. Needs a cluster only for encrypted data
    Extract(parts::Extract),
    /// Serve a disk's backup read-only over NBD on a Unix socket, until Ctrl-C. Needs a cluster only
    /// if the backup is encrypted
    Serve(parts::Serve),
    /// Delete a backup, and the chunks that no other needs. Needs no cluster
    Delete {
        #[command(flatten)]
        location: Location,
        /// The backup's id
        id: String,
        /// Do not ask for confirmation (only a terminal is asked)
        #[arg(long, short)]
        yes: bool,
    },
    /// Delete each disk's old backups, but never its last good one. Needs no cluster
    Expire(Expire),
    /// Have the cluster back a disk, a class or its metadata up by itself, and show how that goes
    Schedule {
        #[command(subcommand)]
        command: schedules::ScheduleCommand,
    },
    /// Back the cluster's metadata up, for `hedgerow recover`
    Metadata {
        #[command(subcommand)]
        command: metadata::MetadataCommand,
    },
    /// Add, list and remove the named targets
    Target {
        #[command(subcommand)]
        command: targets::TargetCommand,
    },
}

/// What a backup holds.
#[derive(Args, Debug, Clone, Copy)]
pub(crate) struct ContentFlags {
    /// Encrypt it under the cluster's master key, even if the disk is not encrypted. The disk's later
    /// backups at this target then are too
    #[arg(long)]
    encrypt: bool,
    /// Store zeros for data that is lost or corrupt beyond repair, instead of failing
    #[arg(long)]
    skip_lost: bool,
}

/// `hedgerow backup restore`
#[derive(Args, Debug)]
pub(crate) struct Restore {
    #[command(flatten)]
    location: Location,
    /// The backup's id, or a disk's name for its newest backup
    #[arg(value_name = "ID|DISK")]
    backup: String,
    /// The new disk's name: 1 to 128 lower-case letters, digits, hyphens and dots
    #[arg(value_name = "NEW")]
    name: String,
    /// Restore a damaged backup, or one made with --skip-lost, as far as it is intact. The rest reads as zeros
    #[arg(long)]
    skip_damaged: bool,
    #[command(flatten)]
    flags: DiskFlags,
    #[command(flatten)]
    handover: HandoverFlags,
}

/// `hedgerow backup expire`
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("keep").required(true).multiple(true).args(TierFlags::IDS)))]
pub(crate) struct Expire {
    #[command(flatten)]
    location: Location,
    /// Only the backups of the disk of this name
    disk: Option<String>,
    /// Keep this many of the newest good backups of each disk
    #[arg(long, value_name = "N", group = "keep")]
    keep_last: Option<u32>,
    /// Keep the backups whose snapshots are younger than this, such as 30d or 6mo
    #[arg(long, value_name = "TIME", group = "keep", value_parser = duration::parse_retention)]
    keep_within: Option<Duration>,
    #[command(flatten)]
    tiers: TierFlags,
    /// Only the backups of the cluster with this id, which `backup list --json` shows
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Only the backups of that cluster's disks with these ids, under any name
    #[arg(long, value_name = "IDS", value_delimiter = ',', requires = "cluster")]
    disk_ids: Vec<u64>,
    /// That cluster's backups of metadata, instead of those of disks
    #[arg(long, requires = "cluster", conflicts_with_all = ["disk", "disk_ids"])]
    metadata: bool,
    /// Delete only the backups that `backup list` shows with this maker: manual, none, or a
    /// schedule's mark. The others still count towards the numbers to keep
    #[arg(long, value_name = "MARK")]
    made_by: Option<String>,
    /// Only list what would be deleted, and say why each other backup stays
    #[arg(long)]
    dry_run: bool,
}

/// One command, with the progress of its job.
struct Runner {
    env: Env,
    options: ClientOptions,
    progress: Progress,
}

/// Runs a backup command.
#[inline(never)]
pub(crate) fn run(
    env: Env,
    options: ClientOptions,
    command: BackupCommand,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let runner = Runner {
            env,
            options,
            progress: Progress::default(),
        };
        match command {
            BackupCommand::Create {
                source: Source { disk, snapshot },
                location,
                full,
                flags,
            } => {
                let new = NewBackup {
                    disk,
                    snapshot,
                    full,
                };
                runner.create(&location, &new, flags).await
            }
            BackupCommand::List { location, disk } => runner.list(&location, disk.as_deref()).await,
            BackupCommand::Verify { location, id, keys } => {
                runner.verify(&location, id.as_deref(), keys).await
            }
            BackupCommand::Restore(restore) => runner.restore(*restore).await,
            BackupCommand::Files(files) => runner.files(files).await,
            BackupCommand::Extract(extract) => runner.extract(extract).await,
            BackupCommand::Serve(serve) => runner.serve(serve).await,
            BackupCommand::Delete { location, id, yes } => runner.delete(&location, &id, yes).await,
            BackupCommand::Expire(expire) => runner.expire(expire).await,
            BackupCommand::Schedule { command } => {
                schedules::run(&Session::open(runner.env, runner.options)?, command).await
            }
            BackupCommand::Metadata { command } => runner.metadata(command).await,
            BackupCommand::Target { command } => {
                targets::run(&Session::open(runner.env, runner.options)?, command).await
            }
        }
    })
}

/// Keeps the code of a request's error, which decides the exit code.
pub(crate) fn failure(error: BackupError) -> anyhow::Error {
    match error {
        BackupError::Request(error) => error.into(),
        other => other.into(),
    }
}

impl Runner {
    async fn repository(&self, location: &Location) -> anyhow::Result<Repository> {
        let (repository, doubt) = self.look_up(location).await?;
        if let Some(error) = doubt {
            eprintln!("warning: {}", render::printable(&format!("{error:#}")));
        }
        Ok(repository)
    }

    /// A repository at a relative path comes before a named target, and that before a new directory.
    /// With the last comes the error, if the cluster did not say whether it has such a target.
    async fn look_up(
        &self,
        location: &Location,
    ) -> anyhow::Result<(Repository, Option<anyhow::Error>)> {
        let at_path = Repository::new(self.env.clone(), &location.target()?);
        let name = match location.name() {
            Some(name) if at_path.exists().await == Ok(false) => name,
            _ => return Ok((at_path, None)),
        };
        let asking = async { anyhow::Ok(self.client()?.backup_target(name).await?) };
        let line = || format!("looking for the target {name}");
        let error = match progress::shown(&self.env, line, Box::pin(asking)).await {
            Ok(named) => {
                let (is_expected, target) = (named.has_repository, location.named(named)?);
                let repository = Repository::new(self.env.clone(), &target);
                return Ok((repository.expected(is_expected), None));
            }
            Err(error) => error,
        };
        let code = error.downcast_ref().map(|it: &AdminError| it.code);
        let has_none = code == Some(ErrorCode::NotFound);
        let text = format!("{name} may be a named target; ./{name} is a directory");
        Ok((at_path, (!has_none).then(|| error.context(text))))
    }

    fn client(&self) -> anyhow::Result<AdminClient> {
        Ok(Session::open(self.env.clone(), self.options.clone())?.client)
    }

    /// Awaits `job` and shows its progress. SIGINT and SIGTERM ask it to stop.
    async fn wait<T>(
        &self,
        job: impl Future<Output = Result<T, BackupError>>,
    ) -> anyhow::Result<T> {
        let line = || self.progress.view().to_string();
        (self.wait_quietly(progress::shown(&self.env, line, Box::pin(job)))).await
    }

    /// As [`Self::wait`], without a line of progress.
    async fn wait_quietly<T>(
        &self,
        job: impl Future<Output = Result<T, BackupError>>,
    ) -> anyhow::Result<T> {
        let mut job = pin!(job);
        tokio::select! {
            biased;
            () = process::stop_signal() => self.progress.interrupt(),
            result = &mut job => return result.map_err(failure),
        }
        let result = self.env.timeout(CLEAN_UP_TIMEOUT, job).await;
        (result.unwrap_or(Err(BackupError::Interrupted))).map_err(failure)
    }

    fn print(&self, result: &impl Serialize, text: &str, warnings: &[String]) {
        match self.options.json {
            true => say!("{}", render::json(result)),
            false => say!("{text}{}", render::warnings(warnings)),
        }
    }

    async fn create(
        &self,
        location: &Location,
        new: &NewBackup,
        flags: ContentFlags,
    ) -> anyhow::Result<()> {
        let mut options = BackupOptions::default();
        (options.encrypt, options.skip_lost) = (flags.encrypt, flags.skip_lost);
        let ((repository, doubt), client) = (self.look_up(location).await?, self.client()?);
        doubt.map_or(Ok(()), Err)?;
        let creating = repository.create_with(&client, new, options, &self.progress);
        let created = self.wait(creating).await?;
        let text = format!("{}: {}", repository.location(), created.summary());
        self.print(&created, &render::printable(&text), &created.warnings);
        Ok(())
    }

    async fn list(&self, location: &Location, disk: Option<&str>) -> anyhow::Result<()> {
        let repository = self.repository(location).await?;
        let line = || String::from("reading the manifests");
        let listing = progress::shown(&self.env, line, repository.list(disk));
        let backups = listing.await.map_err(failure)?;
        self.print(&json!({ "backups": backups }), &text::table(&backups), &[]);
        Ok(())
    }

    async fn verify(
        &self,
        location: &Location,
        id: Option<&str>,
        keys: bool,
    ) -> anyhow::Result<()> {
        let repository = self.repository(location).await?;
        if keys {
            (self.wait(repository.verify_keys(&self.client()?, id, &self.progress))).await?;
        }
        let verified = self.wait(repository.verify(id, &self.progress)).await?;
        self.print(&verified, &text::verdicts(&verified), &verified.warnings);
        verified.verdict().map(drop).map_err(failure)
    }

    async fn restore(&self, restore: Restore) -> anyhow::Result<()> {
        let (repository, client) = (self.repository(&restore.location).await?, self.client()?);
        restore.flags.confirm(&client).await?;
        let (tenant, purge) = (restore.flags.tenant(), restore.flags.purge());
        anyhow::ensure!(
            tenant.is_some() || !purge.purge,
            "--purge needs --tenant, to say whose trash may be purged"
        );
        let mut spec = RestoreRequest::from(restore.flags.into_spec(restore.name, 0)?);
        spec.disk.tenant.clone_from(&tenant);
        spec.keep_access = restore.handover.keep_access;
        spec.drop_access = restore.handover.drop_access;
        let (which, progress) = (&restore.backup, &self.progress);
        let restoring = async |spec: RestoreRequest| match restore.skip_damaged {
            true => (repository.restore_skipping_damage(&client, which, spec, progress)).await,
            false => repository.restore(&client, which, spec, progress).await,
        };
        let attempt = || self.wait(restoring(spec.clone()));
        let restored = purge.provide(&client, tenant, attempt).await?;
        self.print(
            &restored,
            &text::restored(&restored),
            &restored.disk.warnings,
        );
        crate::disk::print_access_notice(&self.options, &restored.disk);
        Ok(())
    }

    async fn delete(&self, location: &Location, id: &str, yes: bool) -> anyhow::Result<()> {
        let repository = self.repository(location).await?;
        if !yes && confirm::is_interactive() {
            let consequence = "A deleted backup cannot be restored. Other backups stay whole.";
            confirm::ask(consequence, &format!("Delete {id}?"))?;
        }
        self.print_removal(&self.wait(repository.delete(id, &self.progress)).await?);
        Ok(())
    }

    async fn expire(&self, expire: Expire) -> anyhow::Result<()> {
        let repository = self.repository(&expire.location).await?;
        let rule = ExpiryRule {
            keep_last: expire.keep_last,
            keep_within_seconds: expire.keep_within.map(|time| time.as_secs()),
            keep_tiers: expire.tiers.tiers(),
            disk: expire.disk,
            cluster: expire.cluster,
            disk_ids: expire.disk_ids,
            made_by: expire.made_by,
            dry_run: expire.dry_run,
        };
        let warning = match rule.keep_within_seconds {
            Some(_) => self.consult_cluster_clock().await,
            None => None,
        };
        let progress = &self.progress;
        let mut removal = match expire.metadata {
            true => {
                self.wait(repository.expire_cluster_metadata(&rule, progress))
                    .await?
            }
            false => self.wait(repository.expire(&rule, progress)).await?,
        };
        removal.warnings.extend(warning);
        self.print_removal(&removal);
        Ok(())
    }

    /// If a cluster is named or is this server's, makes ages go by the earlier of its time and this machine's. Returns a
    /// warning if it does not answer.
    async fn consult_cluster_clock(&self) -> Option<String> {
        let is_local = crate::local_node::is_meant(&self.options).unwrap_or(false);
        (is_local || self.options.connect.is_some()).then_some(())?;
        let reading = async { anyhow::Ok(self.client()?.read_clock().await?) };
        let line = || String::from("reading the cluster's time");
        match progress::shown(&self.env, line, Box::pin(reading)).await {
            Ok(reading) => {
                self.env.set_clock_readings(Some(Vec::from_iter(reading)));
                None
            }
            Err(error) => {
                self.env.set_clock_readings(None);
                Some(format!(
                    "no backup counts as old, since the cluster's time is unknown: {error:#}. To go \
                     by this machine's clock, leave out --connect and HEDGEROW_CONNECT, and on a server \
                     set HEDGEROW_CONFIG=none"
                ))
            }
        }
    }

    fn print_removal(&self, removal: &Removal) {
        let mut lines = match removal.dry_run {
            true => text::plan(&removal.deleted, &removal.kept),
            false => removal.deleted.clone(),
        };
        lines.push(removal.summary());
        self.print(removal, &lines.join("\n"), &removal.warnings);
    }
}
