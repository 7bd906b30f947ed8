//! Operations on one thing beside many others of its kind, which exist or once existed.
//!
//! Every disk, bucket and share of a crowd holds data, so that it has rows in a shard.

use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_admin::{
    AdminClient, BucketSpec, CloneSpec, DiskChange, DiskSpec, DiskType, NewAccessKey, NewSnapshot,
    NewTenant, NewToken, RoleName,
};
use hedgerow_env::TenantId;
use hedgerow_namespace::files::{CreateMode, NewFile, SetAttributes};
use hedgerow_nfs::client as nfs;
use hedgerow_node::{Node, OperationTag};
use hedgerow_protocol::{DeleteObject, ListRange};

use super::Workload;
use super::workloads::{GATEWAY, on_machine, text};
use crate::measures::bed::Bed;

/// The disk, bucket or share that a crowd of snapshots, clones, objects or files is of.
const BASE: &str = "base";
/// Members of a crowd that are made at once.
const DEPTH: usize = 16;
/// Entries of a page of a listing.
const PAGE: u32 = 20;
const DATA: Bytes = Bytes::from_static(&[1; 4096]);

type Done = Result<(), String>;

/// A client of the first node, with the means of all interfaces.
#[derive(Clone)]
struct Client {
    env: hedgerow_env::Env,
    admin: std::sync::Arc<AdminClient>,
    node: Node,
    nfs_address: String,
}

impl Client {
    /// Runs what `work` makes of the node as a task of that node, as a gateway would.
    async fn on_node<F>(&self, work: impl FnOnce(Node) -> F) -> Done
    where
        F: Future<Output = Done> + Send + 'static,
    {
        let (answer, result) = tokio::sync::oneshot::channel();
        let working = work(self.node.clone());
        (self.node.env()).spawn("measure", async move { drop(answer.send(working.await)) });
        result.await.map_err(text)?
    }

    async fn write(&self, name: &str) -> Done {
        let name = name.to_owned();
        self.on_node(|node| async move {
            let proxy = node.proxy().ok_or("the node has no proxy")?;
            let disk = proxy.attach(&name).await.map_err(text)?;
            disk.write(0, DATA, OperationTag(1)).await.map_err(text)?;
            proxy.detach(&disk).await.map_err(text)
        })
        .await
    }

    async fn create(&self, name: &str, disk_type: DiskType) -> Done {
        let mut spec = DiskSpec {
            name: name.into(),
            disk_type,
            size_bytes: 1 << 30,
            ..DiskSpec::default()
        };
        if disk_type == DiskType::Nfs {
            spec.access.exports = Some(vec!["*,no-root-squash,insecure".parse()?]);
        }
        self.admin.provision_disk(spec, None).await.map_err(text)?;
        match disk_type {
            DiskType::Nfs => self.add_file(name, "first", false).await,
            _ => self.write(name).await,
        }
    }

    async fn delete(&self, name: &str, purge: bool) -> Done {
        let disk = self.admin.find_disk(name).await.map_err(text)?;
        let options = hedgerow_admin::DeleteOptions {
            force: true,
            purge,
            revision: None,
        };
        (self.admin.delete_disk_with(&disk, options).await.map(drop)).map_err(text)
    }

    /// The life of a disk or a share, from its creation to the trash.
    async fn live(&self, name: &str, disk_type: DiskType) -> Done {
        self.create(name, disk_type).await?;
        let disk = self.admin.show_disk(name).await.map_err(text)?;
        let change = DiskChange {
            description: Some("changed".into()),
            ..DiskChange::default()
        };
        self.admin.change_disk(&disk, change).await.map_err(text)?;
        self.delete(name, false).await
    }

    async fn snapshot(&self, name: &str) -> Result<hedgerow_admin::Snapshot, String> {
        let new = NewSnapshot {
            name: name.into(),
            ..NewSnapshot::default()
        };
        (self.admin.create_snapshot(BASE, new, None).await).map_err(text)
    }

    async fn add_clone(&self, name: &str) -> Done {
        let spec = CloneSpec {
            name: name.into(),
            snapshot: Some(BASE.into()),
            ..CloneSpec::default()
        };
        self.admin
            .clone_disk(BASE, spec, None)
            .await
            .map_err(text)?;
        self.write(name).await
    }

    async fn add_bucket(&self, name: &str) -> Done {
        let spec = BucketSpec {
            name: name.into(),
            partitions: Some(1),
            ..BucketSpec::default()
        };
        self.admin.create_bucket(spec, None).await.map_err(text)?;
        self.add_object(name, "first", false).await
    }

    async fn add_object(&self, bucket: &str, key: &str, deletes: bool) -> Done {
        let (bucket, key) = (bucket.to_owned(), key.to_owned());
        self.on_node(|node| async move {
            let bucket = node.objects().bucket(&bucket).await.map_err(text)?;
            let mut staging = bucket.stage(None).map_err(text)?;
            staging.write(b"an object").await.map_err(text)?;
            let body = staging.finish().await.map_err(text)?;
            let put = bucket.put(&key, body, Default::default(), Default::default());
            put.await.map_err(text)?;
            if deletes {
                let request = DeleteObject {
                    key,
                    ..DeleteObject::default()
                };
                bucket.delete(request).await.map_err(text)?;
            }
            Ok(())
        })
        .await
    }

    async fn list_objects(&self) -> Done {
        self.on_node(|node| async move {
            let bucket = node.objects().bucket(BASE).await.map_err(text)?;
            let range = ListRange {
                limit: PAGE,
                ..ListRange::default()
            };
            bucket.list(range).await.map(drop).map_err(text)
        })
        .await
    }

    async fn show_bucket(&self) -> Done {
        self.admin.show_bucket(BASE).await.map_err(text)?;
        self.on_node(|node| async move {
            let page = node
                .objects()
                .service()
                .bucket_page(TenantId(0), ("", PAGE));
            page.await.map(drop).map_err(text)
        })
        .await
    }

    /// Creates a file, reads the first page of its directory, and perhaps removes it.
    async fn add_file(&self, share: &str, name: &str, removes: bool) -> Done {
        let first_xid = u32::try_from(self.env.random("xid").below(1 << 31)).map_err(text)?;
        let mut client = nfs::Client::new(&self.env, &self.nfs_address, first_xid);
        let root = client.mount(&format!("/{share}")).await.map_err(text)?;
        let (new, set) = (
            NewFile::Regular(CreateMode::Guarded),
            SetAttributes::default(),
        );
        (client.create(root, name.as_bytes(), new, set).await).map_err(text)?;
        client.list(root, 0, 1024, false).await.map_err(text)?;
        if removes {
            client.remove(root, name.as_bytes()).await.map_err(text)?;
        }
        Ok(())
    }

    async fn add_tenant(&self, name: &str) -> Result<hedgerow_admin::Tenant, String> {
        let new = NewTenant {
            name: name.into(),
            ..NewTenant::default()
        };
        self.admin.create_tenant(new, None).await.map_err(text)
    }

    async fn add_token(&self, name: &str) -> Result<String, String> {
        let new = NewToken {
            name: name.into(),
            role: RoleName::Viewer,
            tenant: None,
            expires_in_seconds: None,
        };
        let created = self.admin.create_token(&new).await.map_err(text)?;
        created.secret.ok_or_else(|| "no secret".into())
    }

    async fn add_key(&self, name: &str) -> Result<String, String> {
        let new = NewAccessKey {
            name: name.into(),
            ..NewAccessKey::default()
        };
        let created = self.admin.create_access_key(&new).await.map_err(text)?;
        Ok(created.key.id)
    }

    /// Makes what the operations work on. Returns its secret or id, if it has one.
    async fn prepare(&self, workload: Workload) -> Result<String, String> {
        match workload {
            Workload::Tokens => return self.add_token(BASE).await,
            Workload::Keys => return self.add_key(BASE).await,
            Workload::Buckets | Workload::Objects | Workload::DeletedObjects => {
                self.add_bucket(BASE).await?;
            }
            Workload::Files | Workload::DeletedFiles => self.create(BASE, DiskType::Nfs).await?,
            _ => {
                self.create(BASE, DiskType::Block).await?;
                self.snapshot(BASE).await?;
            }
        }
        Ok(String::new())
    }

    /// Adds a member to the crowd.
    async fn add(&self, workload: Workload, name: &str) -> Done {
        match workload {
            Workload::Disks => self.create(name, DiskType::Block).await,
            Workload::DeletedDisks => self.live(name, DiskType::Block).await,
            Workload::Snapshots => self.snapshot(name).await.map(drop),
            Workload::Clones => self.add_clone(name).await,
            Workload::Shares => self.create(name, DiskType::Nfs).await,
            Workload::Buckets => self.add_bucket(name).await,
            Workload::Objects => self.add_object(BASE, name, false).await,
            Workload::DeletedObjects => self.add_object(BASE, name, true).await,
            Workload::Files => self.add_file(BASE, name, false).await,
            Workload::DeletedFiles => self.add_file(BASE, name, true).await,
            Workload::Tenants => self.add_tenant(name).await.map(drop),
            Workload::Tokens => self.add_token(name).await.map(drop),
            _ => self.add_key(name).await.map(drop),
        }
    }

    /// One operation, which leaves the crowd as large as it was.
    async fn operate(&self, workload: Workload, name: &str, secret: &str) -> Done {
        match workload {
            Workload::Disks | Workload::DeletedDisks => self.live(name, DiskType::Block).await,
            Workload::Shares => self.live(name, DiskType::Nfs).await,
            Workload::Snapshots => {
                let snapshot = self.snapshot(name).await?;
                (self.admin.delete_snapshot(&snapshot, false).await).map_err(text)
            }
            Workload::Clones => {
                self.add_clone(name).await?;
                self.delete(name, true).await
            }
            Workload::Buckets => self.show_bucket().await,
            Workload::Objects | Workload::DeletedObjects => {
                self.add_object(BASE, name, true).await?;
                self.list_objects().await
            }
            Workload::Files | Workload::DeletedFiles => self.add_file(BASE, name, true).await,
            Workload::Tenants => {
                let tenant = self.add_tenant(name).await?;
                self.admin.delete_tenant(&tenant).await.map_err(text)
            }
            Workload::Tokens => self
                .admin
                .authenticate(secret)
                .await
                .map(drop)
                .map_err(text),
            _ => {
                let id = secret.to_owned();
                self.on_node(|node| async move {
                    let holder = node.objects().key_holder(&id).await.map_err(text)?;
                    holder.map(drop).map_err(text)
                })
                .await
            }
        }
    }
}

/// A crowd of one kind in a cluster.
pub(super) struct Crowd {
    workload: Workload,
    client: Client,
    secret: String,
    members: u32,
}

impl Crowd {
    pub(super) async fn prepare(bed: &Bed, workload: Workload) -> Result<Self, String> {
        let cluster = bed.cluster.clone();
        on_machine(bed, |env| async move {
            let admin = AdminClient::new(env.clone(), vec![cluster.address(GATEWAY)]);
            let client = Client {
                env,
                admin: admin.map_err(text)?.into(),
                node: cluster.node(GATEWAY).ok_or("the first node is down")?,
                nfs_address: cluster.nfs_address(GATEWAY),
            };
            let secret = Box::pin(client.prepare(workload)).await?;
            Ok(Self {
                workload,
                client,
                secret,
                members: 0,
            })
        })
        .await
    }

    pub(super) async fn grow_to(&mut self, bed: &Bed, members: u32) -> Done {
        let added: Range<u32> = std::mem::replace(&mut self.members, members)..members;
        let (client, workload) = (self.client.clone(), self.workload);
        let add = move |number| {
            let client = client.clone();
            async move { Box::pin(client.add(workload, &format!("member-{number:05}"))).await }
        };
        // Changes of one table of records, or of one disk, would only get in each other's way.
        let is_serial = matches!(
            workload,
            Workload::Tenants | Workload::Tokens | Workload::Keys | Workload::Snapshots
        );
        let adding =
            (stream::iter(added).map(add)).buffer_unordered(if is_serial { 1 } else { DEPTH });
        on_machine(bed, |_| adding.try_collect()).await
    }

    /// They are spread out, since proxies learn of the changes of one second together.
    pub(super) async fn operate(&self, bed: &Bed, operations: u32) -> Done {
        let (client, secret) = (self.client.clone(), self.secret.clone());
        let (workload, members) = (self.workload, self.members);
        on_machine(bed, |env| async move {
            for number in 0..operations {
                let name = format!("other-{members}-{number}");
                Box::pin(client.operate(workload, &name, &secret)).await?;
                env.sleep(std::time::Duration::from_millis(250)).await;
            }
            Ok(())
        })
        .await
    }
}
