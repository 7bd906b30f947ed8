//! An [`ObjectService`] with unversioned buckets of small objects, which belong to the tenant `acme`.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{BoxFuture, FamilyId, Generation, TenantId, VirtualDiskId};
use hedgerow_namespace::{Account, ObjectService};
use hedgerow_protocol::*;

type Answer<T> = BoxFuture<'static, Result<T, ObjectError>>;

/// Ids of keys, which are also their names, and their tenants. The secret is the id in lower case.
/// `NAMESAKE` has the name `INTERN`.
const KEYS: [(&str, &str); 6] = [
    ("OWNER", "acme"),
    ("INTERN", "acme"),
    ("READER", "acme"),
    ("OTHER", "globex"),
    ("NAMESAKE", "globex"),
    ("PLAIN", "none"),
];

#[derive(Default)]
pub(super) struct State {
    pub(super) tenants: BTreeMap<&'static str, TenantId>,
    pub(super) objects: BTreeMap<(String, String), (ObjectHead, Bytes)>,
    pub(super) configs: BTreeMap<String, BucketConfig>,
    /// Every key has been replaced by one of the same name, whose id ends in 2.
    pub(super) keys_are_replaced: bool,
    /// By the id of their key.
    pub(super) limits: BTreeMap<&'static str, KeyLimits>,
    /// Who made each change in a bucket with notification rules.
    pub(super) origins: Vec<EventOrigin>,
    upload: Upload,
    parts: BTreeMap<u32, ObjectPart>,
    /// Bytes that were written to stages.
    pub(super) staged: usize,
    /// What every change fails with.
    pub(super) failure: Option<ObjectError>,
    /// How long every change takes.
    pub(super) delay: Duration,
}

pub(super) struct Store(Mutex<State>);

impl Store {
    pub(super) fn new() -> Self {
        let tenants = [("none", 0), ("acme", 1), ("globex", 2)];
        Self(Mutex::new(State {
            tenants: tenants.map(|(name, id)| (name, TenantId(id))).into(),
            ..State::default()
        }))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl State {
    fn view(&self, (name, tenant): (&str, &str)) -> AccessKeyView {
        let mut view = AccessKeyView {
            id: name.into(),
            name: name.replace("NAMESAKE", "INTERN"),
            tenant: self.tenants[tenant],
            tenant_name: (tenant != "none").then(|| tenant.into()),
            read_only: name == "READER",
            ..AccessKeyView::default()
        };
        if let Some(limits) = self.limits.get(name) {
            view.set_limits(limits);
        }
        if self.keys_are_replaced {
            view.id.push('2');
            view.extensions.set(TAG_GRANTED_BY_ID, Vec::new());
        }
        view
    }

    fn put(&mut self, bucket: &str, head: ObjectHead, data: Bytes) -> ObjectReply {
        let head = ObjectHead {
            is_null: true,
            is_current: true,
            ..head
        };
        self.objects
            .insert((bucket.into(), head.key.clone()), (head.clone(), data));
        ObjectReply::Head(head.into())
    }

    fn read(
        &mut self,
        bucket: &str,
        action: ObjectAction,
    ) -> Result<(ObjectReply, Bytes), ObjectError> {
        let find = |key| {
            self.objects
                .get(&(bucket.into(), key))
                .cloned()
                .ok_or(ObjectError::NoSuchKey)
        };
        let reply = match action {
            ObjectAction::Describe { .. } => {
                let config = self.configs.get(bucket).cloned().unwrap_or_default();
                ObjectReply::Config(Some(config.into()))
            }
            ObjectAction::Head { key, .. } => ObjectReply::Head(find(key)?.0.into()),
            ObjectAction::Open { key, .. } => {
                let (head, data) = find(key)?;
                let (range, head, reader) = (0..head.size, head.into(), None);
                return Ok((
                    ObjectReply::Opened {
                        head,
                        range,
                        reader,
                    },
                    data,
                ));
            }
            ObjectAction::List { .. } => ObjectReply::Objects(Listing {
                entries: self
                    .objects
                    .values()
                    .map(|object| object.0.clone())
                    .collect(),
                prefixes: Vec::new(),
                is_truncated: false,
            }),
            ObjectAction::ListParts { after, .. } => ObjectReply::Parts {
                upload: Some(self.upload.clone().into()),
                parts: self
                    .parts
                    .range(after + 1..)
                    .map(|part| part.1.clone())
                    .collect(),
                is_truncated: false,
            },
            ObjectAction::Begin { .. } | ObjectAction::BeginFor { .. } => {
                ObjectReply::Stage(TransferId(Stamp(0, 0)))
            }
            ObjectAction::Write { .. } | ObjectAction::Close(_) => ObjectReply::Done,
            other => panic!("not expected: {other:?}"),
        };
        Ok((reply, Bytes::new()))
    }

    fn change(&mut self, bucket: &str, action: ObjectAction, data: Bytes) -> ObjectReply {
        let head = |key, etag, size, attributes| ObjectHead {
            key,
            etag,
            size,
            attributes,
            ..ObjectHead::default()
        };
        match action {
            ObjectAction::Attributed { change, origin } => {
                self.origins.push(*origin);
                self.change(bucket, change.into(), data)
            }
            ObjectAction::Configure(config) => {
                self.configs.insert(bucket.into(), *config.clone());
                ObjectReply::Config(Some(config))
            }
            ObjectAction::Put(put) => {
                let head = head(put.key, put.content.etag, put.content.size, put.attributes);
                self.put(bucket, head, data)
            }
            ObjectAction::Update(update) => {
                let data = self.objects[&(bucket.into(), update.head.key.clone())]
                    .1
                    .clone();
                self.put(bucket, update.head, data)
            }
            ObjectAction::Delete(delete) => {
                self.objects.remove(&(bucket.into(), delete.key));
                ObjectReply::Deleted(Deletion::default())
            }
            ObjectAction::CreateUpload { key, attributes } => {
                (self.upload.key, self.upload.attributes) = (key, *attributes);
                ObjectReply::Upload(self.upload.clone().into())
            }
            ObjectAction::PutPart(put) => {
                let part = self.parts.entry(put.number).or_default();
                (part.number, part.note) = (put.number, put.note);
                (part.size, part.etag) = (put.content.size, put.content.etag);
                ObjectReply::Part(part.clone())
            }
            ObjectAction::Complete(complete) => {
                let mut attributes = self.upload.attributes.clone();
                attributes.notes.extend(complete.notes);
                self.put(
                    bucket,
                    head(complete.key, complete.etag, 0, attributes),
                    data,
                )
            }
            other => panic!("not expected: {other:?}"),
        }
    }
}

impl ObjectService for Store {
    fn call(
        &self,
        bucket: &BucketEntry,
        action: ObjectAction,
        data: Bytes,
    ) -> Answer<(ObjectReply, Bytes)> {
        let (mut state, bucket) = (self.state(), &bucket.disk.record.name);
        if !action.is_change() {
            state.staged += data.len();
            return Box::pin(ready(state.read(bucket, action)));
        }
        let outcome = match state.failure.clone() {
            Some(failure) => Err(failure),
            None => Ok((state.change(bucket, action, data), Bytes::new())),
        };
        let delay = state.delay;
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            outcome
        })
    }

    fn find(&self, name: &str, _fresh: bool) -> Answer<Arc<BucketEntry>> {
        let mut disk = DiskEntry::from(DiskRecord {
            disk: VirtualDiskId(1),
            family: FamilyId(1),
            name: name.into(),
            size_bytes: 0,
            container_bytes: 0,
            policy: Policy {
                encryption: match name {
                    "aes" => Encryption::Aes256Gcm,
                    "chacha" => Encryption::XChaCha20Poly1305,
                    _ => Encryption::None,
                },
                ..Policy::default()
            },
            layers: Vec::new(),
            generation: Generation(1),
            attachments: Vec::new(),
            state: DiskState::Ready,
            tenant: TenantId(1),
            qos_class: 0,
            description: String::new(),
        });
        disk.set_labels(&DiskLabels {
            tenant: Some("acme".into()),
            ..DiskLabels::default()
        });
        Box::pin(ready(Ok(Arc::new(BucketEntry {
            disk,
            shape: BucketShape::default(),
            usage: BucketUsage::default(),
            reserved_bytes: 0,
            extensions: Extensions::default(),
        }))))
    }

    fn buckets(&self, _tenant: TenantId) -> Answer<Vec<BucketEntry>> {
        let entries = ["box", "bux"].map(|name| self.find(name, false));
        Box::pin(async move {
            let entries = futures_util::future::try_join_all(entries).await?;
            Ok(entries.into_iter().map(Arc::unwrap_or_clone).collect())
        })
    }

    /// `shared` serves every tenant, and `globex` only that one.
    fn destination(&self, name: &str) -> Answer<Option<DestinationView>> {
        let mut view = DestinationView::default();
        view.tenant = (name == "globex").then(|| (TenantId(2), name.into()));
        let exists = matches!(name, "shared" | "globex");
        Box::pin(ready(Ok(exists.then_some(view))))
    }

    fn create(&self, _principal: Principal, _bucket: NewBucket) -> Answer<BucketEntry> {
        Box::pin(ready(Err(ObjectError::NameTaken)))
    }

    fn access_key(&self, id: &str) -> Answer<Option<Arc<AccessKeyRecord>>> {
        let mut views = KEYS.map(|key| self.state().view(key)).into_iter();
        let key = views
            .find(|view| view.id == id)
            .map(|view| AccessKeyRecord {
                secret: id.to_lowercase(),
                view,
            });
        Box::pin(ready(Ok(key.map(Arc::new))))
    }

    fn access_keys(&self) -> Answer<Vec<AccessKeyView>> {
        let keys = KEYS.map(|key| self.state().view(key));
        Box::pin(ready(Ok(keys.into())))
    }

    fn account(&self, tenant: Option<&str>) -> Answer<Option<Account>> {
        let tenant = self.state().tenants.get(tenant.unwrap_or("none")).copied();
        let account = tenant.map(|tenant| Account {
            tenant,
            ..Account::default()
        });
        Box::pin(ready(Ok(account)))
    }

    fn set_account(&self, _account: Account) -> Answer<()> {
        unreachable!("S3 does not change accounts")
    }

    fn classes(&self) -> Answer<Vec<ClassRecord>> {
        Box::pin(ready(Ok(Vec::new())))
    }
}
