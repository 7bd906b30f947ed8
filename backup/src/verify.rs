//! Reads backups and checks them against their hashes.
//!
//! Invariant: a damaged object is marked, so that the next backup stores it again and no rule of
//! expiry counts on it.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use hedgerow_env::{BoxFuture, ByteCount};
use serde::Serialize;

use crate::catalog::Item;
use crate::manifest::{Entry, INDEX_BYTES, LEAF_BYTES, Manifest, entry_at, id_parts, total_bytes};
use crate::repository::{MARKS_MAX, Marks};
use crate::{BackupError, IN_FLIGHT, Progress, Repository, Result};

/// Problems that are reported for one backup.
const PROBLEMS_MAX: usize = 20;
/// Chunks that are remembered as good, so that one which backups share is read once: 50 MB.
const REMEMBERED_MAX: usize = 1 << 19;

/// The verdict on one backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct VerifiedBackup {
    /// Its id.
    pub id: String,
    /// The number of its files that are damaged or missing.
    pub damaged_files: u64,
    /// What is wrong with the first 20 of those.
    pub problems: Vec<String>,
    /// Bytes that were lost or corrupt on the disk, and that it may hold as zeros.
    pub lost_bytes: u64,
    /// Why it has zeros in place of some of its disk's data, however intact its files are.
    pub gap: Option<String>,
}

impl VerifiedBackup {
    /// Whether it restores its whole disk.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.damaged_files == 0 && self.gap.is_none()
    }
}

/// The verdicts on the backups that were read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Verification {
    /// One for each backup.
    pub backups: Vec<VerifiedBackup>,
    /// Bytes of chunks that were read, before compression.
    pub read_bytes: u64,
    /// What could not be recorded in the repository.
    pub warnings: Vec<String>,
}

impl Verification {
    /// One line for people.
    ///
    /// # Errors
    /// [`BackupError::Damaged`], which names the damaged backups.
    pub fn verdict(&self) -> Result<String> {
        let damaged = self.backups.iter().filter(|one| !one.is_good());
        let damaged: Vec<&str> = damaged.map(|one| one.id.as_str()).collect();
        let (count, read) = (self.backups.len(), ByteCount(self.read_bytes));
        if damaged.is_empty() {
            return Ok(format!("{count} of {count} backups are good; read {read}"));
        }
        let (bad, names) = (damaged.len(), damaged.join(", "));
        let text = format!("{bad} of {count} backups are damaged: {names}");
        Err(BackupError::Damaged(text))
    }
}

/// Checks backups one after another.
pub(crate) struct Checker<'a> {
    repository: &'a Repository,
    progress: &'a Progress,
    pub(crate) marks: Marks,
    good: BTreeSet<Entry>,
    read_bytes: u64,
    warning: Option<String>,
}

impl Repository {
    /// Reads one backup, or all that are finished and those of metadata, and checks every file.
    ///
    /// # Errors
    /// The store fails, or there is no such backup. Damage is in the result.
    pub async fn verify(&self, id: Option<&str>, progress: &Progress) -> Result<Verification> {
        self.verify_boxed(id, progress).await
    }

    #[inline(never)]
    fn verify_boxed<'a>(
        &'a self,
        id: Option<&'a str>,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Verification>> {
        Box::pin(async move {
            let work = async {
                let mut items = match id {
                    Some(id) => vec![self.finished(id).await?],
                    None => self.catalog(None).await?,
                };
                items.retain(|item| item.is_finished);
                let manifests = items.iter().flat_map(|item| &item.manifest);
                let sizes = manifests.map(|manifest| total_bytes(&manifest.pages));
                progress.begin(sizes.fold(0, u64::saturating_add));
                let mut checker = Checker::new(self, progress).await?;
                let (mut backups, mut last_good) = (Vec::new(), None);
                for item in &items {
                    progress.doing(format!("verifying {}", item.id));
                    let verdict = checker.check(item, last_good).await?;
                    if verdict.damaged_files == 0 {
                        last_good = item.manifest.as_ref();
                    }
                    backups.push(verdict);
                }
                let mut read_bytes = checker.read_bytes;
                if id.is_none() {
                    for metadata in self.list_metadata(true, progress).await? {
                        let is_good = metadata.problem.is_none();
                        read_bytes += metadata.stored_bytes.filter(|_| is_good).unwrap_or(0);
                        backups.push(VerifiedBackup {
                            id: metadata.id,
                            damaged_files: u64::from(!is_good),
                            problems: Vec::from_iter(metadata.problem),
                            lost_bytes: 0,
                            gap: None,
                        });
                    }
                }
                Ok(Verification {
                    backups,
                    read_bytes,
                    warnings: checker.warning.into_iter().collect(),
                })
            };
            self.reading("a check", progress, Box::pin(work)).await
        })
    }

    /// Reads what the backup `id` does not share with the backup `checked`, which was read earlier,
    /// and checks that the rest still exists.
    ///
    /// # Errors
    /// [`BackupError::Damaged`] if a file is damaged. Or the store fails.
    pub(crate) async fn verify_written(
        &self,
        id: &str,
        checked: Option<&str>,
        progress: &Progress,
    ) -> Result<()> {
        let work = async {
            let item = self.finished(id).await?;
            let earlier = match checked {
                Some(checked) => self.item(checked.to_owned(), true).await?,
                None => None,
            };
            progress.doing(format!("verifying {id}"));
            progress.begin(item.report().data_bytes.unwrap_or(0));
            let mut checker = Checker::new(self, progress).await?;
            let checking = checker.check(&item, earlier.as_ref().and_then(Item::good));
            let mut problem = checking.await?.problems.into_iter().next();
            if let (None, Some(_), Some(manifest)) = (&problem, &earlier, &item.manifest) {
                match self.require_all(manifest, progress).await {
                    Err(BackupError::Damaged(found)) => problem = Some(found),
                    other => other?,
                }
            }
            match problem {
                Some(problem) => Err(BackupError::Damaged(format!("{id} is damaged: {problem}"))),
                None => Ok(()),
            }
        };
        self.reading("a check", progress, Box::pin(work)).await
    }

    /// The finished backup `id`, whatever its state.
    pub(crate) async fn finished(&self, id: &str) -> Result<Item> {
        if id_parts(id).is_some() {
            if let Some(item) = self.item(id.to_owned(), true).await? {
                return Ok(item);
            }
            if self.item(id.to_owned(), false).await?.is_some() {
                let text = format!("{id} is unfinished: repeat its `hedgerow backup create`");
                return Err(BackupError::invalid(text));
            }
        }
        Err(self.no_such_backup(id))
    }
}

impl<'a> Checker<'a> {
    pub(crate) async fn new(repository: &'a Repository, progress: &'a Progress) -> Result<Self> {
        Ok(Self {
            repository,
            progress,
            marks: repository.marks().await?,
            good: BTreeSet::new(),
            read_bytes: 0,
            warning: None,
        })
    }

    /// Checks what `item` does not share with `other` at the same offset.
    pub(crate) async fn check(
        &mut self,
        item: &Item,
        other: Option<&Manifest>,
    ) -> Result<VerifiedBackup> {
        let mut verdict = VerifiedBackup {
            id: item.id.clone(),
            damaged_files: 0,
            problems: Vec::new(),
            lost_bytes: item.report().lost_bytes,
            gap: item.manifest.as_ref().and_then(Manifest::gap),
        };
        let Some(manifest) = &item.manifest else {
            verdict.damaged_files = 1;
            verdict.problems.extend(item.problem.clone());
            return Ok(verdict);
        };
        let theirs = other.map_or(&[][..], |other| &other.pages);
        for index in &manifest.pages {
            let (leaves, theirs) = self.open(index, theirs, INDEX_BYTES, &mut verdict).await?;
            for leaf in &leaves {
                let (mut chunks, theirs) =
                    self.open(leaf, &theirs, LEAF_BYTES, &mut verdict).await?;
                let all = total_bytes(&chunks);
                chunks.retain(|chunk| {
                    entry_at(&theirs, chunk.offset) != Some(*chunk) && !self.good.contains(chunk)
                });
                self.progress.advance(all - total_bytes(&chunks));
                (self.check_chunks(chunks, manifest, &mut verdict)).await?;
            }
        }
        Ok(verdict)
    }

    /// The entries of `page`, and of the page at its offset among `theirs`. None if the two are
    /// the same, or `page` is damaged.
    async fn open(
        &mut self,
        page: &Entry,
        theirs: &[Entry],
        span: u64,
        verdict: &mut VerifiedBackup,
    ) -> Result<(Vec<Entry>, Vec<Entry>)> {
        self.progress.check()?;
        let theirs = entry_at(theirs, page.offset);
        let mut ours = None;
        if theirs != Some(*page) {
            let read = self.repository.page(page, span).await;
            ours = self.judge(page, read, verdict).await?;
        }
        let Some(ours) = ours else {
            self.progress.advance(page.bytes);
            return Ok((Vec::new(), Vec::new()));
        };
        let Some(theirs) = theirs else {
            return Ok((ours, Vec::new()));
        };
        match self.repository.page(&theirs, span).await {
            Err(BackupError::Damaged(_)) => Ok((ours, Vec::new())),
            theirs => Ok((ours, theirs?)),
        }
    }

    async fn check_chunks(
        &mut self,
        chunks: Vec<Entry>,
        manifest: &Manifest,
        verdict: &mut VerifiedBackup,
    ) -> Result<()> {
        let repository = self.repository;
        let read = |chunk: Entry| async move {
            (chunk, repository.chunk(&chunk, manifest).await.map(drop))
        };
        let mut reads = stream::iter(chunks).map(read).buffered(IN_FLIGHT).boxed();
        while let Some((chunk, result)) = reads.next().await {
            self.progress.check()?;
            self.progress.advance(chunk.bytes);
            self.read_bytes += chunk.bytes;
            let is_good = self.judge(&chunk, result, verdict).await?.is_some();
            if is_good && self.good.len() < REMEMBERED_MAX {
                self.good.insert(chunk);
            }
        }
        Ok(())
    }

    /// Records what reading `entry` has shown. `None` if it is damaged.
    async fn judge<T>(
        &mut self,
        entry: &Entry,
        read: Result<T>,
        verdict: &mut VerifiedBackup,
    ) -> Result<Option<T>> {
        let (hash, mut recorded) = (entry.sha256, Ok(()));
        let value = match read {
            Ok(value) => {
                // Somebody has put a good copy in its place.
                if self.marks.remove(&hash) && self.warning.is_none() {
                    recorded = self.repository.unmark(hash).await;
                }
                Some(value)
            }
            Err(BackupError::Damaged(problem)) => {
                verdict.damaged_files += 1;
                if verdict.problems.len() < PROBLEMS_MAX {
                    verdict.problems.push(problem);
                }
                let is_new = self.marks.len() < MARKS_MAX && self.marks.insert(hash);
                if is_new && self.warning.is_none() {
                    recorded = self.repository.mark(hash).await;
                }
                None
            }
            Err(error) => return Err(error),
        };
        if let Err(error) = recorded {
            self.warning = Some(format!(
                "the result was not recorded, so make the next backup a full one (CLI: --full) \
                 (REST: full): {error}"
            ));
        }
        Ok(value)
    }
}
