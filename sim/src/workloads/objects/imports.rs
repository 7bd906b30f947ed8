//! Imports a key's history into a bucket of its own, and makes its first version current again.
//!
//! Oracle `object-history`: however often steps are repeated, the key has each acknowledged version
//! and marker once and in order; after a restore its current bytes are those of the wanted version.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_env::Random;
use hedgerow_protocol::{
    AdminReply, AdminRequest, Attributes, BucketRef, BucketReply, BucketRequest,
    IMPORT_DESCRIPTION, IMPORT_NOTE, ImportReply, ImportStep, ImportedBody, ImportedVersion,
    LISTED_MAX, ListRange, NewBucket, ObjectHead, Stamp, VersionChoice, VersionReply,
    VersionRequest, WantedVersion, WantedVersions,
};

use super::workload::Workload;
use super::{bodies, operator};
use crate::failure::Failure;

const ORACLE: &str = "object-history";
const KEY: &str = "moved";
const PAUSE_MS_MAX: u64 = 4_000;

pub(super) async fn work(workload: &Arc<Workload>) {
    // A root that has lost its majority may forget the bucket.
    let cluster = &workload.cluster;
    if !cluster.plan().imported_objects || !cluster.survival().spares_groups() {
        return;
    }
    let mut random = workload.random("bucket import", 0);
    while workload.next_step(&mut random, PAUSE_MS_MAX).await {
        if let Some(trial) = Trial::begin(workload, &mut random).await {
            trial.run(&mut random).await;
            return;
        }
    }
}

/// The workload's ending deletes its bucket.
struct Trial<'a> {
    workload: &'a Workload,
    bucket: BucketRef,
}

async fn ask(workload: &Workload, request: BucketRequest) -> Option<BucketReply> {
    let request = AdminRequest::Buckets(request);
    match workload.console.retry(&request).await.done()? {
        AdminReply::Buckets(reply) => Some(*reply),
        other => panic!("unexpected reply to a request on a bucket: {other:?}"),
    }
}

fn version(origin: &str, newest: Option<Stamp>) -> ImportedVersion {
    ImportedVersion {
        key: KEY.into(),
        origin: origin.into(),
        attributes: Attributes::default(),
        is_encrypted: false,
        newest,
    }
}

impl<'a> Trial<'a> {
    async fn begin(workload: &'a Workload, random: &mut Random) -> Option<Self> {
        let mut settings = operator::any_settings(workload.cluster.plan(), random);
        settings.description = Some(format!("{IMPORT_DESCRIPTION}a simulation"));
        let (nonce, name) = (workload.nonce(), format!("bucket-{}", workload.number()));
        let new = NewBucket {
            nonce,
            name: name.clone(),
            partitions: Some(1),
            settings,
            ..NewBucket::default()
        };
        let BucketReply::Bucket(entry) = ask(workload, BucketRequest::Create(new.into())).await?
        else {
            return None;
        };
        workload.cluster.asked_copies().created(&entry.disk.record);
        let disk = entry.disk.record.disk;
        let bucket = BucketRef { name, disk };
        Some(Self { workload, bucket })
    }

    async fn step(&self, step: ImportStep) -> Option<ImportReply> {
        let (bucket, step) = (self.bucket.clone(), Box::new(step));
        match ask(self.workload, BucketRequest::Import { bucket, step }).await? {
            BucketReply::Imported(reply) => Some(reply),
            other => panic!("unexpected reply to a step of an import: {other:?}"),
        }
    }

    async fn stamp(&self, step: ImportStep) -> Option<Stamp> {
        match self.step(step).await? {
            ImportReply::Stamp(stamp) => Some(stamp),
            other => panic!("unexpected reply to a step of an import: {other:?}"),
        }
    }

    fn write(
        &self,
        version: ImportedVersion,
        part: Option<(Stamp, u32)>,
        data: Bytes,
    ) -> ImportStep {
        let body = ImportedBody {
            nonce: self.workload.nonce(),
            version,
            part,
            size: data.len() as u64,
            md5: None,
        };
        ImportStep::Write {
            body,
            offset: 0,
            data,
        }
    }

    async fn on_versions(&self, request: VersionRequest) -> Option<BucketReply> {
        ask(self.workload, BucketRequest::Versions(Box::new(request))).await
    }

    fn expect(&self, holds: bool, text: impl FnOnce() -> String) -> Option<()> {
        if !holds {
            let text = format!("in {}, {}", self.bucket.name, text());
            (self.workload.cluster.alarm()).raise(Failure::correctness(ORACLE, text));
        }
        holds.then_some(())
    }

    async fn run(&self, random: &mut Random) -> Option<()> {
        let mut body = || bodies::bytes(self.workload.number(), 1 + random.below(20_000), false);
        let (first, second) = (body(), body());
        self.step(ImportStep::Start {
            with_locks: true,
            entries: 0,
        })
        .await?;
        let upload = self
            .stamp(ImportStep::CreateUpload(version("1", None)))
            .await?;
        let part = self.write(version("1", None), Some((upload, 1)), first.clone());
        let ImportReply::Part(md5) = self.step(part).await? else {
            return None;
        };
        let completion = ImportStep::Complete {
            version: version("1", None),
            upload,
            etag: format!("{md5}-1"),
            parts: vec![md5],
        };
        let oldest = self.stamp(completion).await?;
        let (key, origin, newest) = (KEY.into(), "2".into(), Some(oldest));
        let marker = self
            .stamp(ImportStep::Mark {
                key,
                origin,
                newest,
            })
            .await?;
        (self.stamp(self.write(version("3", Some(marker)), None, second))).await?;

        let heads = self.list().await?;
        let origin = |head: &ObjectHead| head.attributes.notes.get(IMPORT_NOTE).cloned();
        let origins = String::from_iter(heads.iter().filter_map(origin));
        self.expect(origins == "321", || format!("an import has left {heads:?}"))?;
        self.workload.count("import-history");
        // Holders' clocks differ, so only a time before both later entries names the first.
        let time = heads[2].modified;
        let version = match heads[..2].iter().all(|later| later.modified > time) {
            true => WantedVersion::AsOf(time),
            false => WantedVersion::Named(VersionChoice::Exactly(oldest)),
        };
        self.restore(version, &first).await
    }

    async fn list(&self) -> Option<Vec<ObjectHead>> {
        let range = ListRange {
            limit: LISTED_MAX,
            ..ListRange::default()
        };
        let name = self.bucket.name.clone();
        match self
            .on_versions(VersionRequest::List { name, range })
            .await?
        {
            BucketReply::Objects(page) => Some(page.entries),
            other => panic!("unexpected reply to a list of versions: {other:?}"),
        }
    }

    async fn restore(&self, version: WantedVersion, expected: &Bytes) -> Option<()> {
        let request = VersionRequest::Restore {
            bucket: self.bucket.clone(),
            wanted: WantedVersions {
                name: KEY.into(),
                is_prefix: false,
                version,
                deletes_newer: false,
            },
            after: String::new(),
            dry_run: false,
        };
        let restored = self.on_versions(request).await?;
        matches!(
            restored,
            BucketReply::Versions(VersionReply::Restored { next: None, .. })
        )
        .then_some(())?;
        let read = VersionRequest::Read {
            bucket: self.bucket.clone(),
            key: KEY.into(),
            version: VersionChoice::Current,
            offset: 0,
        };
        let BucketReply::Versions(VersionReply::Data(head, data)) = self.on_versions(read).await?
        else {
            return None;
        };
        self.expect(data == expected, || {
            format!("{version:?} was restored as {head:?}")
        })?;
        let heads = self.list().await?;
        self.expect(heads.len() == 4, || {
            format!("one restore has left {heads:?}")
        })?;
        self.workload.count("restore-version");
        Some(())
    }
}
