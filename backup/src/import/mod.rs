//! Copies a bucket of another S3 service into a new bucket, with its versions in their order.
//!
//! Invariants: it adds versions and markers, and removes or replaces none; it writes nothing to a
//! bucket that has a version of anybody else; a version that may succeed later holds back the later
//! ones of its key, so a repeat keeps their order; whatever stays behind is named.
//! Does not: keep any state outside the bucket, or follow changes of a version that it has copied.

mod folder;
mod listing;
mod plan;
mod source;
mod transfer;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, try_join};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_admin::{
    AdminClient, AdminError, Bucket, BucketSetting, BucketSettings, ErrorCode, VersioningState,
};
use hedgerow_env::{BoxFuture, ByteCount, Env};
use hedgerow_protocol::{
    IMPORT_NOTE, ImportReply, ImportStep, LISTED_MAX, ListRange, ObjectHead, Stamp, VersionChoice,
};
use serde::Serialize;
use tokio::sync::{OnceCell, Semaphore, mpsc};

use self::folder::SavedFolder;
use self::listing::{Cursor, Listed};
use self::plan::{Imported, Newest, fingerprint};
pub use self::source::ImportSource;
use self::source::{SETTINGS, SharedAcl};
use self::transfer::stamp_of;
use crate::object::Hash;
use crate::{BackupError, Progress, Result};

const NEEDS_LOCK_CHOICE: &str = "it is locked: give --with-locks or --without-locks";
const CHANGED: &str = "the source has changed it meanwhile, or lists it wrongly: run this again";
const LEFT_FILE: &str = "left.jsonl";
const ACL_FILE: &str = "object-acls.jsonl";
/// The origin of a marker for a key that the source no longer lists.
const VANISHED: &str = "vanished";
/// What a report names itself. The file has all.
const LEFT_SHOWN_MAX: usize = 100;
/// Keys that are listed before their turn: a page.
const KEYS_AHEAD: usize = 1000;
/// The size of a page that is to tell whether one version is still there.
const RELISTED_MAX: u32 = 50;
/// What a failed run spends on aborting its uploads.
const CLEAN_UP_TIME: Duration = Duration::from_secs(5);

/// What becomes of retentions and legal holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Locks {
    /// The copies have them, and the bucket has object lock.
    Keep,
    /// The copies have none.
    Drop,
}

/// How to import.
#[derive(Debug, Clone)]
pub struct ImportOptions {
    /// `None` refuses a source with object lock.
    pub locks: Option<Locks>,
    /// Keys, and bodies, that are copied at once. Each takes up to 16 MiB.
    pub transfers: usize,
    /// Where settings and the list of what was left are saved. It is created if necessary.
    pub folder: PathBuf,
}

/// What an import has done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ImportReport {
    /// Versions that this run has copied.
    pub versions: u64,
    /// The sum of their sizes.
    pub bytes: u64,
    /// Those of them whose entity tag is no known digest, so that only their length was checked.
    pub checked_by_length: u64,
    /// Delete markers that it has added.
    pub delete_markers: u64,
    /// Versions and markers that earlier runs had copied.
    pub present: u64,
    /// Versions whose ACLs were saved, and not applied.
    pub object_acls: u64,
    /// The files with the bucket's settings, which are not applied.
    pub saved: Vec<String>,
    /// How many versions were left behind.
    pub left_count: u64,
    /// The first of those.
    pub left: Vec<LeftVersion>,
    /// Settings that could not be read, and changes of the bucket.
    pub warnings: Vec<String>,
    #[serde(skip)]
    sent_bytes: u64,
}

/// A version that was not copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct LeftVersion {
    /// Its key.
    pub key: String,
    /// Its id at the source.
    pub version: Option<String>,
    /// Whether it is current there. The bucket then has an older state of the key, or none.
    pub current: bool,
    /// Why.
    pub reason: String,
}

/// Why a version was not copied.
enum Stop {
    /// The source does not have it as it was listed, and says this.
    Gone(String),
    /// It never can be. Later versions of its key go on.
    Version(String),
    /// Neither are the later versions of its key.
    Key(String),
    Cluster(AdminError),
    All(BackupError),
}

impl From<BackupError> for Stop {
    fn from(error: BackupError) -> Self {
        Self::All(error)
    }
}

impl From<AdminError> for Stop {
    fn from(error: AdminError) -> Self {
        Self::Cluster(error)
    }
}

/// What is known of a source before a bucket is created for it.
pub struct Survey {
    has_versions: bool,
    has_acls: bool,
    has_lock: bool,
    folder: SavedFolder,
    report: ImportReport,
}

/// One run.
struct Import<'a> {
    env: &'a Env,
    client: &'a AdminClient,
    source: &'a ImportSource,
    bucket: &'a Bucket,
    options: &'a ImportOptions,
    progress: &'a Progress,
    survey: &'a Survey,
    transfers: Semaphore,
    /// Set once the bucket's versioning is on.
    versioning: OnceCell<()>,
    /// The keys of earlier runs that the source has not listed yet, by their hash.
    imported: Mutex<BTreeMap<u128, Imported>>,
    report: Mutex<ImportReport>,
}

fn hash_of(key: &str) -> u128 {
    let hash = Hash::of(key.as_bytes()).0;
    u128::from_le_bytes(*hash.first_chunk().expect("it has 32 bytes"))
}

impl ImportSource {
    /// Saves the source's settings as files.
    ///
    /// # Errors
    /// The source or the folder fails, or the source has object lock and `options` make no choice.
    pub async fn survey(&self, env: &Env, options: &ImportOptions) -> Result<Survey> {
        let has_versions = self.has_versions().await?;
        let (mut report, mut found) = (ImportReport::default(), BTreeMap::new());
        let mut may_hide_locks = false;
        for setting in &SETTINGS {
            let name = setting.name;
            match self.setting(setting).await? {
                Ok(document) => found.extend(document.map(|document| (name, document))),
                Err(why) => {
                    may_hide_locks |= has_versions && name == "object-lock";
                    (report.warnings).push(format!("the source's {name} is not saved: {why}"));
                }
            }
        }
        let has_lock = found.contains_key("object-lock");
        if (has_lock || may_hide_locks) && options.locks.is_none() {
            let cause = match has_lock {
                true => "the source has object lock",
                false => "this key may not read whether the source has object lock",
            };
            return Err(BackupError::invalid(format!(
                "{cause}. Give --with-locks to copy retentions and legal holds, which nobody may \
                 be able to lift, or --without-locks to leave them"
            )));
        }
        let ownership = found
            .get("ownershipControls")
            .map(|it| String::from_utf8_lossy(it));
        let has_acls = !ownership.is_some_and(|it| it.contains("BucketOwnerEnforced"));
        let folder = SavedFolder::create(env, options.folder.clone()).await?;
        for (name, document) in found {
            let file = format!("{name}.{}", if name == "policy" { "json" } else { "xml" });
            folder.write(&file, document).await?;
            report.saved.push(file);
        }
        Ok(Survey {
            has_versions,
            has_acls,
            has_lock,
            folder,
            report,
        })
    }

    /// Copies what `bucket` lacks. The bucket must have [`ImportSource::description`].
    ///
    /// # Errors
    /// Somebody else has written to the bucket, or the source or the cluster fails. A repeat resumes.
    pub fn import<'a>(
        &'a self,
        (env, client): (&'a Env, &'a AdminClient),
        (bucket, survey): (&'a Bucket, &'a Survey),
        options: &'a ImportOptions,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<ImportReport>> {
        Box::pin(async move {
            let import = Import {
                env,
                client,
                source: self,
                bucket,
                options,
                progress,
                survey,
                transfers: Semaphore::new(options.transfers),
                versioning: OnceCell::new(),
                imported: Mutex::default(),
                report: Mutex::new(survey.report.clone()),
            };
            import.run().await?;
            Ok(import.report().clone())
        })
    }
}

impl Import<'_> {
    fn report(&self) -> MutexGuard<'_, ImportReport> {
        self.report.lock().expect("no panic under this lock")
    }

    fn imported(&self) -> MutexGuard<'_, BTreeMap<u128, Imported>> {
        self.imported.lock().expect("no panic under this lock")
    }

    async fn step(&self, step: ImportStep) -> std::result::Result<ImportReply, AdminError> {
        let send = || self.client.import_step(self.bucket, step.clone());
        self.client.with_retries(send).await
    }

    fn note_sent(&self, bytes: u64) {
        let mut report = self.report();
        report.sent_bytes += bytes;
        let (versions, present, sent) = (report.versions, report.present, report.sent_bytes);
        (self.progress).doing(format!(
            "importing: {versions} versions and {} copied, {present} were here",
            ByteCount(sent)
        ));
    }

    async fn run(&self) -> Result<()> {
        let (mut next, mut entries) = (Some(ListRange::default()), 0);
        while let Some(range) = next {
            let heads;
            (heads, next) = self.own_page(range).await?;
            self.remember(&heads)?;
            entries += heads.len() as u64;
        }
        let may_lock = self.survey.has_lock || self.survey.has_versions;
        let with_locks = self.options.locks == Some(Locks::Keep) && may_lock;
        if with_locks && self.survey.has_lock && entries > 0 && !self.settings().await?.object_lock
        {
            return Err(BackupError::invalid(
                "an earlier run has copied objects without their locks: import into a new bucket",
            ));
        }
        self.step(ImportStep::Start {
            with_locks,
            entries,
        })
        .await?;
        self.survey.folder.write(LEFT_FILE, Bytes::new()).await?;
        if self.survey.has_versions {
            self.keep_versions().await?;
        }
        let copied = self.copy_all().await;
        let report = self.report().clone();
        entries += report.versions + report.delete_markers;
        if entries + report.left_count == 0 {
            (self.report().warnings).push("the source lists no object: check its name".into());
        }
        // Unfinished uploads are not to take space until the next run.
        let ending = self.step(ImportStep::Start {
            with_locks,
            entries,
        });
        match copied {
            Ok(()) => Ok(ending.await.map(drop)?),
            Err(error) => {
                self.env.timeout(CLEAN_UP_TIME, ending).await.ok();
                Err(error)
            }
        }
    }

    async fn copy_all(&self) -> Result<()> {
        let (sender, mut keys) = mpsc::channel(KEYS_AHEAD);
        let listing = async move {
            let (mut next, mut held) = (Some(Cursor::new()), Vec::new());
            while let Some(cursor) = next {
                let page;
                (page, next) = self.source.page(self.survey.has_versions, &cursor).await?;
                for key in listing::ended_keys(&mut held, page, next.as_ref()) {
                    sender.send(key).await.ok();
                }
            }
            Ok(())
        };
        let copies = stream::poll_fn(|context| keys.poll_recv(context));
        let copies = copies.map(|entries| self.import_key(entries));
        let copies = copies.buffer_unordered(self.options.transfers).boxed();
        try_join(listing, copies.try_collect::<()>()).await?;
        self.mark_vanished().await
    }

    async fn settings(&self) -> Result<BucketSettings> {
        let read = || self.client.bucket_settings(&self.bucket.name);
        Ok(self.client.with_retries(read).await?)
    }

    /// A page of the bucket's versions, and where the next begins.
    async fn own_page(&self, mut range: ListRange) -> Result<(Vec<ObjectHead>, Option<ListRange>)> {
        self.progress.check()?;
        range.limit = LISTED_MAX;
        let list = || self.client.list_heads(&self.bucket.name, range.clone());
        let page = self.client.with_retries(list).await?;
        let next = page
            .entries
            .last()
            .filter(|_| page.is_truncated)
            .map(|last| ListRange {
                after: last.key.clone(),
                after_version: Some(VersionChoice::Exactly(last.stamp)),
                ..range
            });
        Ok((page.entries, next))
    }

    fn remember(&self, heads: &[ObjectHead]) -> Result<()> {
        let mut imported = self.imported();
        for head in heads {
            let Some(origin) = head.attributes.notes.get(IMPORT_NOTE) else {
                return Err(self.written_by_others(&head.key));
            };
            let known = imported.entry(hash_of(&head.key)).or_default();
            known.newest.get_or_insert(Newest {
                stamp: head.stamp,
                is_marker: head.is_delete_marker,
            });
            known.origins.push(fingerprint(origin));
        }
        (self.progress).doing(format!("reading the bucket: {} keys", imported.len()));
        Ok(())
    }

    fn written_by_others(&self, key: &str) -> BackupError {
        let text = format!(
            "somebody else has written {key:?} in {}, and an import could hide such changes: \
             import into a new bucket",
            self.bucket.name
        );
        AdminError::new(ErrorCode::Changed, text).into()
    }

    /// Turns the bucket's versioning on, before a key gets a second version.
    async fn keep_versions(&self) -> Result<()> {
        let enable = || async {
            let (client, name) = (self.client, &self.bucket.name);
            if self.settings().await?.versioning != VersioningState::Enabled {
                let on = || client.configure_bucket(self.bucket, BucketSetting::Versioning(true));
                client.with_retries(on).await?;
                self.report()
                    .warnings
                    .extend((!self.survey.has_versions).then(|| {
                    format!(
                        "the source has replaced or deleted objects, so {name} now has versioning \
                         and keeps their former versions; `hedgerow bucket set {name} --versioning \
                         off` ends that after the last run"
                    )
                }));
            }
            Result::Ok(())
        };
        self.versioning.get_or_try_init(enable).await.copied()
    }

    async fn import_key(&self, mut entries: Vec<Listed>) -> Result<()> {
        self.progress.check()?;
        let first = entries[0].clone();
        let key = first.key.clone();
        let imported = self.imported().remove(&hash_of(&key)).unwrap_or_default();
        listing::oldest_first(&mut entries);
        let has_news = imported.missing(&entries) != (Vec::new(), &[]);
        if has_news && entries.iter().any(|it| it.is_doubtful) {
            // A page of one entry cannot hide the order.
            entries = self.source.history(true, &key, 1).await?;
            listing::oldest_first(&mut entries);
        }
        let Some(current) = entries.last() else {
            return self.leave(&first, true, CHANGED).await;
        };
        let ((passed, new), mut newest) = (imported.missing(&entries), imported.newest);
        self.report().present += (entries.len() - passed.len() - new.len()) as u64;
        self.note_sent(0);
        for entry in passed {
            let why = "an earlier run left it, and later versions of its key are here";
            self.leave(entry, false, why).await?;
        }
        let mut held_back = None;
        for entry in new {
            let outcome = match held_back {
                Some(why) => Err(Stop::Version(String::from(why))),
                None => self.append(entry, newest).await,
            };
            let why = match outcome {
                Ok(written) => {
                    newest = Some(written);
                    continue;
                }
                Err(Stop::Gone(why)) if self.is_listed(entry).await? => why,
                Err(Stop::Gone(_)) => {
                    self.leave(entry, entry == current, CHANGED).await?;
                    continue;
                }
                Err(Stop::Version(why)) => {
                    self.leave(entry, entry == current, &why).await?;
                    continue;
                }
                Err(Stop::Key(why)) => why,
                Err(Stop::Cluster(error)) => self.refusal(error, &entry.key)?,
                // If the source answers otherwise, the fault is this object's.
                Err(Stop::All(BackupError::Store(why))) => {
                    self.source.has_versions().await?;
                    why
                }
                Err(Stop::All(error)) => return Err(error),
            };
            held_back = Some("an earlier version of its key was left, and their order is to stay");
            self.leave(entry, entry == current, &why).await?;
        }
        Ok(())
    }

    async fn is_listed(&self, entry: &Listed) -> Result<bool> {
        let listing = (self.source).history(self.survey.has_versions, &entry.key, RELISTED_MAX);
        Ok((listing.await?.iter()).any(|it| it.origin() == entry.origin()))
    }

    /// Why the cluster has refused one key, unless it would refuse the next too.
    fn refusal(&self, error: AdminError, key: &str) -> Result<String> {
        match error.code {
            ErrorCode::Changed => Err(self.written_by_others(key)),
            ErrorCode::Invalid => Ok(error.message),
            _ => Err(error.into()),
        }
    }

    async fn append(
        &self,
        entry: &Listed,
        newest: Option<Newest>,
    ) -> std::result::Result<Newest, Stop> {
        let is_marker = entry.is_marker;
        if is_marker || newest.is_some() {
            self.keep_versions().await?;
        }
        let stamp = if is_marker {
            let (key, origin) = (entry.key.clone(), entry.origin());
            self.mark(key, origin, newest).await?
        } else {
            let acl = async {
                match self.survey.has_acls {
                    true => self.source.shared_acl(entry).await,
                    false => Ok(Ok(None)),
                }
            };
            let copy = Box::pin(self.copy(entry, newest.map(|it| it.stamp)));
            let (copied, acl) = join(copy, acl).await;
            let (stamp, is_checked) = copied?;
            let acl = acl.unwrap_or_else(|error: BackupError| Err(error.to_string()));
            self.save_acl(entry, stamp, acl).await?;
            let mut report = self.report();
            (report.versions, report.bytes) = (report.versions + 1, report.bytes + entry.size);
            report.checked_by_length += u64::from(!is_checked);
            stamp
        };
        Ok(Newest { stamp, is_marker })
    }

    async fn mark(
        &self,
        key: String,
        origin: String,
        newest: Option<Newest>,
    ) -> std::result::Result<Stamp, Stop> {
        let newest = newest.map(|it| it.stamp);
        let marked = self
            .step(ImportStep::Mark {
                key,
                origin,
                newest,
            })
            .await?;
        self.report().delete_markers += 1;
        stamp_of(&marked)
    }

    /// Gives a delete marker to each object that the source no longer has.
    async fn mark_vanished(&self) -> Result<()> {
        (self.imported()).retain(|_, known| known.newest.is_some_and(|it| !it.is_marker));
        let mark = |(key, known): (String, Imported)| async move {
            // A listing of a bucket in use can miss a key.
            if !self.source.lacks(&key).await? {
                return self.leave(&Listed::of_key(&key), true, CHANGED).await;
            }
            self.keep_versions().await?;
            match self.mark(key.clone(), VANISHED.into(), known.newest).await {
                Err(Stop::Cluster(error)) => {
                    self.refusal(error.clone(), &key).and(Err(error.into()))
                }
                _ => Ok(()),
            }
        };
        let mut next = Some(ListRange::default());
        while let Some(range) = next.filter(|_| !self.imported().is_empty()) {
            let heads;
            (heads, next) = self.own_page(range).await?;
            let take = |head: ObjectHead| {
                let known = self.imported().remove(&hash_of(&head.key))?;
                Some((head.key, known))
            };
            let marks = stream::iter(Vec::from_iter(heads.into_iter().filter_map(take))).map(mark);
            let marks = marks.buffer_unordered(self.options.transfers).boxed();
            marks.try_collect::<()>().await?;
        }
        Ok(())
    }

    async fn leave(&self, entry: &Listed, current: bool, reason: &str) -> Result<()> {
        let left = LeftVersion {
            key: entry.key.clone(),
            version: entry.version_id.clone(),
            current,
            reason: reason.into(),
        };
        self.survey.folder.append(LEFT_FILE, &left).await?;
        let mut report = self.report();
        report.left_count += 1;
        if report.left.len() < LEFT_SHOWN_MAX {
            report.left.push(left);
        }
        Ok(())
    }

    /// Saves the ACL of a version that is shared with somebody, and has been copied as `copy`.
    async fn save_acl(&self, entry: &Listed, copy: Stamp, acl: SharedAcl) -> Result<()> {
        match acl {
            Ok(None) => {}
            Ok(Some(acl)) => {
                let line = serde_json::json!({
                    "key": entry.key,
                    "source_version": entry.version_id,
                    "version": self.versioning.get().map(|()| copy.to_string()),
                    "acl": acl,
                });
                self.survey.folder.append(ACL_FILE, &line).await?;
                self.report().object_acls += 1;
            }
            Err(why) => {
                let (start, mut report) = ("ACLs of objects are not saved", self.report());
                if !report.warnings.iter().any(|it| it.starts_with(start)) {
                    let key = &entry.key;
                    (report.warnings).push(format!("{start}, such as that of {key:?}: {why}"));
                }
            }
        }
        Ok(())
    }
}
