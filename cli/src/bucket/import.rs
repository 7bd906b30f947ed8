//! `hedgerow bucket import`.
//!
//! Invariant: it writes only to a bucket that an import from the same source has created.

use std::path::PathBuf;

use clap::Args;
use hedgerow_admin::{AdminError, Bucket, ErrorCode};
use hedgerow_backup::{ImportOptions, ImportReport, ImportSource, Locks, Progress};
use hedgerow_env::ByteCount;
use serde_json::json;

use super::CreateBucket;
use crate::backup::{Location, S3Flags, failure};
use crate::client::Session;
use crate::out::say;
use crate::process;
use crate::render::{self, count, printable};

/// `hedgerow bucket import`
#[derive(Args, Debug)]
#[command(mut_arg("description", |arg| arg.hide(true)))]
pub(crate) struct ImportBucket {
    /// s3://BUCKET or s3://BUCKET/PREFIX, with the keys in AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY
    source: String,
    #[command(flatten)]
    bucket: CreateBucket,
    #[command(flatten)]
    s3: S3Flags,
    /// Copy retentions and legal holds, and enable object lock. Nobody may be able to lift them
    #[arg(long)]
    with_locks: bool,
    /// Copy locked objects without their retentions and legal holds
    #[arg(long, conflicts_with = "with_locks")]
    without_locks: bool,
    /// Save the source's grants and rules, and the list of what was left, in this folder
    /// [default: NAME-import]
    #[arg(long, value_name = "FOLDER")]
    save_to: Option<PathBuf>,
    /// Copy this many objects at once. Each takes up to 16 MiB of memory
    #[arg(long, value_name = "N", default_value_t = 16)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=128))]
    transfers: u8,
}

pub(super) async fn run(session: &Session, mut command: ImportBucket) -> anyhow::Result<()> {
    let (env, name) = (&session.env, command.bucket.name.clone());
    let invalid = |text: &str| AdminError::new(ErrorCode::Invalid, text);
    if !command.source.starts_with("s3://") {
        anyhow::bail!(invalid(
            "write the source as s3://BUCKET or s3://BUCKET/PREFIX"
        ));
    } else if !command.bucket.description.is_empty() {
        anyhow::bail!(invalid(
            "the description names the source: change it after the last run"
        ));
    }
    let target = Location::new(command.source, command.s3).target()?;
    let source = ImportSource::new(env.clone(), &target).map_err(failure)?;
    let kept = command.with_locks.then_some(Locks::Keep);
    let options = ImportOptions {
        locks: kept.or(command.without_locks.then_some(Locks::Drop)),
        transfers: command.transfers.into(),
        folder: (command.save_to).unwrap_or_else(|| format!("{name}-import").into()),
    };
    command.bucket.description = source.description();
    let earlier = earlier_bucket(session, &command.bucket).await?;
    let surveying = source.survey(env, &options);
    let line = || String::from("reading the source's settings");
    let survey = session.show(line, surveying).await.map_err(failure)?;
    let bucket = match earlier {
        Some(bucket) => bucket,
        None => super::create_quietly(session, &command.bucket).await?,
    };
    let progress = Progress::default();
    let importing = source.import(
        (env, &session.client),
        (&bucket, &survey),
        &options,
        &progress,
    );
    let importing = session.show(|| progress.view().to_string(), importing);
    let report = process::unless_stopped(async { importing.await.map_err(failure) }).await?;
    let folder = options.folder.to_string_lossy();
    match session.options.json {
        true => {
            let document = json!({ "bucket": name, "folder": folder, "import": report });
            say!("{}", render::json(&document));
        }
        false => say!("{}", text(&name, &folder, &report)),
    }
    match report.left_count {
        0 => Ok(()),
        left => anyhow::bail!(
            "{} stayed behind: see {folder}/left.jsonl",
            count(left, "version")
        ),
    }
}

/// The bucket of an earlier run, if there was one.
async fn earlier_bucket(session: &Session, new: &CreateBucket) -> anyhow::Result<Option<Bucket>> {
    let finding = session.client.find_bucket(&new.name);
    match session.wait("looking for the bucket", finding).await {
        Ok(bucket) if bucket.description == new.description => {
            let spec = new.spec()?;
            let differs = spec
                .encryption
                .is_some_and(|it| it != bucket.policy.encryption);
            if bucket.tenant == spec.tenant && !differs {
                return Ok(Some(bucket));
            }
            let text = format!(
                "{} exists with another tenant or encryption: give the options of the first run, \
                 or import into a new bucket",
                new.name
            );
            Err(AdminError::new(ErrorCode::Exists, text).into())
        }
        Ok(_) => {
            let text = format!(
                "{} exists, and its description is not {:?}: import into a new bucket",
                new.name, new.description
            );
            Err(AdminError::new(ErrorCode::Exists, text).into())
        }
        Err(error) if error.code == ErrorCode::NotFound => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn text(name: &str, folder: &str, report: &ImportReport) -> String {
    let mut lines = vec![format!(
        "Copied {} ({}) and {} into {name}; {} were there already.",
        count(report.versions, "version"),
        ByteCount(report.bytes),
        count(report.delete_markers, "delete marker"),
        report.present
    )];
    let mut add = |number: u64, noun: &str, text: &str| {
        lines.extend((number > 0).then(|| format!("{} {text}", count(number, noun))));
    };
    let unchecked = "had no known checksum at the source, so only the length was checked.";
    add(report.checked_by_length, "version", unchecked);
    let shared = format!("had grants, which are not applied: see {folder}/object-acls.jsonl");
    add(report.object_acls, "version", &shared);
    if !report.saved.is_empty() {
        let files = report.saved.join(", ");
        lines.push(format!("Not applied, and saved in {folder}: {files}"));
    }
    for left in &report.left {
        let version = left.version.as_deref().unwrap_or("null");
        let state = if left.current { "current" } else { "older" };
        lines.push(format!(
            "LEFT {:?} ({state} version {version}): {}",
            left.key, left.reason
        ));
    }
    let lines = Vec::from_iter(lines.iter().map(|line| printable(line)));
    lines.join("\n") + &render::warnings(&report.warnings)
}
