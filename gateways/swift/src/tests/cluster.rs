//! [`Cluster`]: buckets in memory, for objects of one piece and without versions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use hedgerow_env::{BoxFuture, FamilyId, Generation, TenantId, VirtualDiskId, WallTime};
use hedgerow_namespace::{Account, ObjectService};
use hedgerow_protocol::{
    AccessKeyRecord, AccessKeyView, BucketConfig, BucketEntry, BucketShape, BucketUsage,
    ClassRecord, Deletion, DiskEntry, DiskOptions, DiskRecord, DiskState, KeyLimits, ListRange,
    Listing, NewBucket, ObjectAction, ObjectError, ObjectHead, ObjectRange, ObjectReply, Principal,
};

type Answer<T> = BoxFuture<'static, Result<T, ObjectError>>;
type Reply = Result<(ObjectReply, Bytes), ObjectError>;

/// By id. Each has the keys `NAME`, `NAMEAPP`, `NAMEBRIEF` and `NAMEREADER`, in upper case.
const TENANTS: [&str; 3] = ["none", "acme", "rival"];
pub(super) const SECRET: &str = "secret";
/// So few that listings need several pages.
const PAGE_ENTRIES_MAX: u32 = 2;

#[derive(Default)]
pub(super) struct Cluster(Mutex<State>);

#[derive(Default)]
pub(super) struct State {
    pub(super) buckets: BTreeMap<String, Held>,
    pub(super) keys_are_deleted: bool,
    pub(super) suspension: Option<WallTime>,
    /// By the id of their key.
    pub(super) limits: BTreeMap<&'static str, KeyLimits>,
    /// The outcome of every change.
    pub(super) failure: Option<ObjectError>,
    accounts: BTreeMap<TenantId, Account>,
    disks: u32,
}

pub(super) struct Held {
    pub(super) entry: BucketEntry,
    pub(super) config: BucketConfig,
    pub(super) objects: BTreeMap<String, (ObjectHead, Bytes)>,
}

impl Cluster {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

fn ready<T: Send + 'static>(result: Result<T, ObjectError>) -> Answer<T> {
    Box::pin(std::future::ready(result))
}

fn tenant_id(name: &str) -> Option<TenantId> {
    let found = (0..).zip(TENANTS).find(|(_, tenant)| *tenant == name);
    found.map(|(id, _)| TenantId(id))
}

impl ObjectService for Cluster {
    fn call(
        &self,
        bucket: &BucketEntry,
        action: ObjectAction,
        data: Bytes,
    ) -> Answer<(ObjectReply, Bytes)> {
        let (mut state, name) = (self.state(), &bucket.disk.record.name);
        if let Some(failure) = state.failure.clone().filter(|_| action.is_change()) {
            return ready(Err(failure));
        }
        let is_deletion = action == ObjectAction::DeleteBucket;
        let held = state.buckets.get_mut(name).ok_or(ObjectError::NoSuchBucket);
        let reply = held.and_then(|held| held.serve(action, data));
        if is_deletion && reply.is_ok() {
            state.buckets.remove(name);
        }
        ready(reply)
    }

    fn find(&self, name: &str, _fresh: bool) -> Answer<Arc<BucketEntry>> {
        let entry = (self.state().buckets.get(name)).map(|held| Arc::new(held.entry.clone()));
        ready(entry.ok_or(ObjectError::NoSuchBucket))
    }

    fn buckets(&self, tenant: TenantId) -> Answer<Vec<BucketEntry>> {
        let state = self.state();
        let entries = state.buckets.values().map(|held| held.entry.clone());
        let own = entries.filter(|entry| entry.disk.record.tenant == tenant);
        ready(Ok(own.collect()))
    }

    fn create(&self, principal: Principal, new: NewBucket) -> Answer<BucketEntry> {
        let mut state = self.state();
        if state.buckets.contains_key(&new.name) {
            return ready(Err(ObjectError::NameTaken));
        }
        state.disks += 1;
        let entry = entry(state.disks, principal.tenant().unwrap_or_default(), &new);
        let held = Held {
            entry: entry.clone(),
            config: BucketConfig::default(),
            objects: BTreeMap::new(),
        };
        state.buckets.insert(new.name, held);
        ready(Ok(entry))
    }

    fn access_key(&self, id: &str) -> Answer<Option<Arc<AccessKeyRecord>>> {
        let base = ["APP", "BRIEF", "READER", "PAUSED"]
            .iter()
            .find_map(|it| id.strip_suffix(it));
        let name = base.unwrap_or(id).to_lowercase();
        let tenant = tenant_id(&name).filter(|_| !self.state().keys_are_deleted);
        ready(Ok(tenant.map(|tenant| {
            let mut view = AccessKeyView {
                id: id.into(),
                tenant,
                tenant_name: (tenant.0 != 0).then_some(name),
                read_only: id.ends_with("READER"),
                ..AccessKeyView::default()
            };
            if let Some(limits) = self.state().limits.get(id) {
                view.set_limits(limits);
            }
            view.extensions.set_suspended(id.ends_with("PAUSED"));
            let secret = SECRET.into();
            Arc::new(AccessKeyRecord { secret, view })
        })))
    }

    fn account(&self, name: Option<&str>) -> Answer<Option<Account>> {
        ready(Ok(tenant_id(name.unwrap_or("none")).map(|tenant| {
            let stored = self.state().accounts.get(&tenant).cloned();
            Account {
                tenant,
                ..stored.unwrap_or_default()
            }
        })))
    }

    fn set_account(&self, account: Account) -> Answer<()> {
        self.state().accounts.insert(account.tenant, account);
        ready(Ok(()))
    }

    fn container_key_suspension(&self) -> Answer<Option<WallTime>> {
        ready(Ok(self.state().suspension))
    }

    fn classes(&self) -> Answer<Vec<ClassRecord>> {
        ready(Ok(Vec::new()))
    }
}

fn entry(number: u32, tenant: TenantId, new: &NewBucket) -> BucketEntry {
    let record = DiskRecord {
        disk: VirtualDiskId(number.into()),
        family: FamilyId(number.into()),
        name: new.name.clone(),
        size_bytes: 0,
        container_bytes: 0,
        policy: Default::default(),
        layers: Vec::new(),
        generation: Generation(1),
        attachments: Vec::new(),
        state: DiskState::Ready,
        tenant,
        qos_class: 0,
        description: String::new(),
    };
    let shape = BucketShape {
        container: new.container.clone(),
        ..BucketShape::default()
    };
    let mut options = DiskOptions::default();
    options.set_bucket(&shape);
    BucketEntry {
        disk: DiskEntry {
            record,
            options,
            revision: 0,
            clients: Vec::new(),
            barred: Vec::new(),
            extensions: Default::default(),
        },
        shape,
        usage: BucketUsage::default(),
        reserved_bytes: 0,
        extensions: Default::default(),
    }
}

impl Held {
    fn serve(&mut self, action: ObjectAction, data: Bytes) -> Reply {
        let reply = match action {
            ObjectAction::Describe { .. } => ObjectReply::Config(Some(self.config.clone().into())),
            ObjectAction::Configure(config) => {
                self.config = *config;
                ObjectReply::Config(None)
            }
            ObjectAction::Usage => ObjectReply::Usage(BucketUsage {
                objects: self.objects.len() as u64,
                ..BucketUsage::default()
            }),
            ObjectAction::Put(put) => {
                let head = ObjectHead {
                    key: put.key.clone(),
                    size: put.content.size,
                    etag: put.content.etag,
                    attributes: put.attributes,
                    ..ObjectHead::default()
                };
                self.objects.insert(put.key, (head.clone(), data));
                ObjectReply::Head(head.into())
            }
            ObjectAction::Head { key, .. } => ObjectReply::Head(self.object(&key)?.0.into()),
            ObjectAction::Open { key, range, .. } => return self.open(&key, range),
            ObjectAction::Update(update) => {
                let object = self.objects.get_mut(&update.head.key).unwrap();
                object.0 = update.head.clone();
                ObjectReply::Head(update.head.into())
            }
            ObjectAction::Delete(delete) => ObjectReply::Deleted(Deletion {
                found: self.objects.remove(&delete.key).is_some(),
                marker: None,
            }),
            ObjectAction::List { range, .. } => ObjectReply::Objects(self.list(&range)),
            ObjectAction::DeleteBucket if self.objects.is_empty() => ObjectReply::Done,
            ObjectAction::DeleteBucket => return Err(ObjectError::NotEmpty("objects".into())),
            action => panic!("not modelled: {action:?}"),
        };
        Ok((reply, Bytes::new()))
    }

    fn object(&self, key: &str) -> Result<(ObjectHead, Bytes), ObjectError> {
        self.objects.get(key).cloned().ok_or(ObjectError::NoSuchKey)
    }

    fn open(&self, key: &str, range: ObjectRange) -> Reply {
        let (head, data) = self.object(key)?;
        let range = match range {
            ObjectRange::Between(start, end) => start.min(head.size)..end.min(head.size),
            ObjectRange::Suffix(count) => head.size.saturating_sub(count)..head.size,
            ObjectRange::All | ObjectRange::Part(_) => 0..head.size,
        };
        let [start, end] = [range.start, range.end].map(|at| usize::try_from(at).unwrap());
        let opened = ObjectReply::Opened {
            head: head.into(),
            range,
            reader: None,
        };
        Ok((opened, data.slice(start..end)))
    }

    fn list(&self, range: &ListRange) -> Listing<ObjectHead> {
        let mut names = BTreeMap::new();
        for (key, (head, _)) in &self.objects {
            let Some(rest) = key.strip_prefix(&range.prefix) else {
                continue;
            };
            match (rest.split_once(&range.delimiter)).filter(|_| !range.delimiter.is_empty()) {
                Some((part, _)) => {
                    names.insert(format!("{}{part}{}", range.prefix, range.delimiter), None)
                }
                None => names.insert(key.clone(), Some(head.clone())),
            };
        }
        names.retain(|name, _| *name > range.after);
        let limit = range.limit.min(PAGE_ENTRIES_MAX) as usize;
        let mut listing = Listing {
            entries: Vec::new(),
            prefixes: Vec::new(),
            is_truncated: names.len() > limit,
        };
        for (name, head) in names.into_iter().take(limit) {
            match head {
                Some(head) => listing.entries.push(head),
                None => listing.prefixes.push(name),
            }
        }
        listing
    }
}
