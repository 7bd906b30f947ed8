//! The commands `hedgerow bucket versions`, `get` and `restore`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context as _;
use clap::{ArgGroup, Args};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_admin::{
    AdminError, Bucket, ErrorCode, Extent, ObjectFilter, ObjectVersion, RestoredObject,
    VersionRestore, parse_version,
};
use hedgerow_env::ByteCount;
use hedgerow_protocol::{LISTED_MAX, TRANSFER_BYTES_MAX, VersionChoice};
use serde_json::json;

use super::find;
use crate::client::Session;
use crate::disk::image_target::{ImageTarget, cannot_write, on_target};
use crate::out::say;
use crate::render::{self, printable};
use crate::{confirm, process};

/// Pieces of a download that are read at once.
const READS_IN_FLIGHT: usize = 4;

/// `hedgerow bucket versions`
#[derive(Args, Debug)]
pub(crate) struct ListVersions {
    /// The bucket's name
    name: String,
    /// Only the keys that begin with this
    prefix: Option<String>,
    /// Only the deleted objects, each with the time of its deletion
    #[arg(long)]
    deleted: bool,
}

/// `hedgerow bucket get`
#[derive(Args, Debug)]
pub(crate) struct GetObject {
    /// The bucket's name
    name: String,
    /// The object's key
    key: String,
    /// The file to create, or `-` for standard output
    file: PathBuf,
    /// The version, from `bucket versions` [default: the current one]
    #[arg(long = "version-id", value_name = "ID")]
    id: Option<String>,
    /// Overwrite the file
    #[arg(long)]
    force: bool,
}

/// `hedgerow bucket restore`
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("keys").required(true)))]
pub(crate) struct RestoreObjects {
    /// The bucket's name
    name: String,
    /// One key. Alone, it gets back the version that it had before its deletion
    #[arg(group = "keys")]
    key: Option<String>,
    /// All keys that begin with this; '' is the whole bucket
    #[arg(long, group = "keys", value_name = "TEXT", requires = "as_of")]
    prefix: Option<String>,
    /// This version of the key, from `bucket versions`
    #[arg(long = "version-id", value_name = "ID", conflicts_with_all = ["as_of", "prefix"])]
    id: Option<String>,
    /// The versions that were current then, such as 2026-12-24T18:00:00Z. A date is its start in UTC
    #[arg(long, value_name = "TIME")]
    as_of: Option<String>,
    /// Also put a delete marker on each key that had no object then
    #[arg(long, requires = "as_of")]
    delete_newer: bool,
    /// Only say what it would do
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before a prefix is restored (only a terminal is asked)
    #[arg(long, short)]
    yes: bool,
}

fn line(version: &ObjectVersion) -> String {
    let (size, state) = match (version.delete_marker, version.current) {
        (true, true) => ("-".into(), "deleted"),
        (true, false) => ("-".into(), "marker"),
        (false, true) => (ByteCount(version.size_bytes).to_string(), "current"),
        (false, false) => (ByteCount(version.size_bytes).to_string(), "older"),
    };
    let (time, id, key) = (
        &version.modified_at,
        &version.version,
        printable(&version.key),
    );
    format!("{time:24}  {size:>10}  {state:7}  {id:32}  {key}")
}

pub(super) async fn list(session: &Session, options: ListVersions) -> anyhow::Result<()> {
    let (client, name, is_json) = (&session.client, &options.name, session.options.json);
    let mut filter = ObjectFilter {
        prefix: options.prefix.unwrap_or_default(),
        limit: Some(LISTED_MAX),
        ..ObjectFilter::default()
    };
    let (mut all, mut count) = (Vec::new(), 0_u64);
    loop {
        let listing = client.with_retries(|| client.page_versions(name, filter.clone()));
        let mut page = session.wait("listing versions", listing).await?;
        (page.versions).retain(|it| !options.deleted || it.current && it.delete_marker);
        if count == 0 && !is_json && !page.versions.is_empty() {
            say!(
                "{:24}  {:>10}  {:7}  {:32}  KEY",
                "MODIFIED",
                "SIZE",
                "STATE",
                "VERSION"
            );
        }
        count += page.versions.len() as u64;
        match is_json {
            true => all.extend(page.versions),
            false => page.versions.iter().for_each(|it| say!("{}", line(it))),
        }
        filter.after = page.next;
        if filter.after.is_none() {
            break;
        }
    }
    match (is_json, count, options.deleted) {
        (true, ..) => say!("{}", render::json(&json!({ "versions": all }))),
        (false, 0, true) => say!("no deleted objects; only a bucket with versioning keeps them"),
        (false, 0, false) => say!("no versions"),
        _ => {}
    }
    Ok(())
}

pub(super) async fn get(session: &Session, options: GetObject) -> anyhow::Result<()> {
    let version = options.id.as_deref().map(parse_version).transpose()?;
    let (bucket, path) = (find(session, &options.name).await?, options.file.as_path());
    let target = ImageTarget::open(path, options.force).with_context(|| cannot_write(path))?;
    let temporary = target.temporary();
    let copying = download(
        session,
        &bucket,
        (&options, version.unwrap_or_default()),
        target,
    );
    let copied = process::unless_stopped(copying).await;
    if let Some(file) = temporary.filter(|_| copied.is_err()) {
        // After Ctrl-C the process may end before the thread that holds the target drops it.
        std::fs::remove_file(file).ok();
    }
    let version = copied?;
    let (key, id, size) = (
        &version.key,
        &version.version,
        ByteCount(version.size_bytes),
    );
    match session.options.json && path.is_file() {
        true => say!("{}", render::json(&json!({ "version": version }))),
        false => eprintln!("Saved version {id} of {}: {size}", printable(key)),
    }
    Ok(())
}

async fn download(
    session: &Session,
    bucket: &Bucket,
    (options, version): (&GetObject, VersionChoice),
    mut target: ImageTarget,
) -> anyhow::Result<ObjectVersion> {
    let (client, key, path) = (&session.client, options.key.as_str(), &options.file);
    let read = |version, offset| {
        client.with_retries(move || client.read_version(bucket, (key, version), offset))
    };
    let first = session.wait("reading the object", read(version, 0)).await;
    let (head, data) = first.map_err(|mut error: AdminError| {
        if error.code == ErrorCode::NotFound {
            let list = session
                .options
                .command_line(&format!("bucket versions {}", bucket.name));
            error.message += &format!("; `{list}` shows the versions");
        }
        error
    })?;
    target
        .begin(head.size)
        .with_context(|| cannot_write(path))?;
    let (done, exact) = (Cell::new(0), VersionChoice::Exactly(head.stamp));
    let later = (TRANSFER_BYTES_MAX.into()..head.size).step_by(TRANSFER_BYTES_MAX as usize);
    let later = stream::iter(later).map(|offset| read(exact, offset));
    let later = later.buffered(READS_IN_FLIGHT).map_ok(|(_, data)| data);
    let mut pieces = stream::iter([Ok(data)]).chain(later).boxed_local();
    let copying = async {
        while let Some(data) = pieces.try_next().await? {
            let (offset, length) = (done.get(), data.len() as u64);
            let write = move |target: &mut ImageTarget| target.write(&Extent { offset, data });
            (target, _) = on_target(session, (target, path), write).await?;
            done.set(offset + length);
        }
        on_target(session, (target, path), |it| it.finish().map(|()| 0)).await
    };
    let line = || {
        format!(
            "saving: {} of {}",
            ByteCount(done.get()),
            ByteCount(head.size)
        )
    };
    session.show(line, copying).await?;
    Ok(head.into())
}

pub(super) async fn restore(session: &Session, options: RestoreObjects) -> anyhow::Result<()> {
    let (client, bucket) = (&session.client, find(session, &options.name).await?);
    let request = VersionRestore {
        key: options.key,
        prefix: options.prefix,
        version: options.id,
        as_of: options.as_of,
        delete_newer: options.delete_newer,
        dry_run: options.dry_run,
    };
    if let Some(prefix) = &request.prefix
        && !request.dry_run
        && !options.yes
        && confirm::is_interactive()
    {
        let consequence = "Clients will see the earlier objects. No version is lost, and copies \
                           take space. --dry-run lists the changes.";
        confirm::ask(
            consequence,
            &format!("Restore {prefix:?} in {}?", bucket.name),
        )?;
    }
    let (mut restored, mut next) = (BTreeMap::new(), Some(String::new()));
    while let Some(after) = next {
        let step = client.with_retries(|| client.restore_versions(&bucket, &request, &after));
        let line = format!(
            "restoring: {} so far",
            render::count(restored.len() as u64, "key")
        );
        let keys;
        (keys, next) = session.show(|| line.clone(), step).await?;
        for mut object in keys {
            object.running = false;
            restored.insert(object.key.clone(), object);
        }
    }
    report(
        session,
        &Vec::from_iter(restored.into_values()),
        request.dry_run,
    )
}

fn report(session: &Session, objects: &[RestoredObject], dry_run: bool) -> anyhow::Result<()> {
    let count = |actions: &[&str]| {
        let matching = objects.iter().filter(|it| actions.contains(&it.action));
        matching.count() as u64
    };
    if session.options.json {
        let document = json!({ "objects": objects, "dry_run": dry_run });
        say!("{}", render::json(&document));
    } else {
        for object in objects {
            let why = object.error.as_ref().map(|why| format!(": {why}"));
            let text = format!("{}{}", object.key, why.unwrap_or_default());
            say!("{:9}  {}", object.action, printable(&text));
        }
        let changed = render::count(count(&["undeleted", "copied", "deleted"]), "key");
        match (objects.is_empty(), dry_run) {
            (true, _) => say!("nothing to change"),
            (false, true) => say!("would change {changed}"),
            (false, false) => say!("changed {changed}"),
        }
        if let newer @ 1.. = count(&["newer"]) {
            let newer = render::count(newer, "key");
            say!("{newer} had no object then; --delete-newer hides those behind delete markers");
        }
    }
    match count(&["failed"]) {
        0 => Ok(()),
        failed => anyhow::bail!("{} could not be restored", render::count(failed, "key")),
    }
}
