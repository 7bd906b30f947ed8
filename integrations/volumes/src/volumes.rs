//! [`Volumes`]: the drivers' operations on the cluster. Each is idempotent.
//!
//! Invariant: a block volume's list of initiators is its lock. It changes only by compare-and-swap,
//! and the cluster ends the sessions of every host that is not in it.

use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::api::Api;
use crate::disk::{BLOCK_BYTES_MAX, Disk, Label, Shape};
use crate::error::{Kind, Result, found};
use crate::host::Attachment;
use crate::names::{self, NOBODY};
use crate::options::Options;
use crate::protocol::Protocol;
use crate::service::Patience;

/// A node ends a masked session within about 1 s, and releases an idle disk after 2 s.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The API's largest page.
const PAGE_DISKS: usize = 500;
/// Nodes export a new disk within about 1 s.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Volumes(pub(crate) Api);

/// A disk to be created.
pub(crate) struct NewDisk<'a> {
    pub(crate) name: &'a str,
    pub(crate) size_bytes: u64,
    pub(crate) options: Options,
    pub(crate) label: Label,
    /// What it is a clone of.
    pub(crate) source: Option<&'a Disk>,
}

#[derive(Deserialize)]
struct Page {
    items: Vec<Disk>,
    next_cursor: Option<String>,
}

impl Volumes {
    pub(crate) async fn get(&self, name: &str) -> Result<Disk> {
        self.0.get(&path(name)?).await
    }

    /// The disks and shares whose names begin with `prefix`, by name.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<Disk>> {
        let (mut disks, mut cursor) = (Vec::new(), String::new());
        loop {
            let path = format!("/disks?limit={PAGE_DISKS}&search={prefix}{cursor}");
            let page: Page = self.0.get(&path).await?;
            let items = page.items.into_iter().filter(|disk| !disk.is_bucket());
            disks.extend(items.filter(|disk| disk.name.starts_with(prefix)));
            match page.next_cursor {
                Some(next) => cursor = format!("&cursor={next}"),
                None => return Ok(disks),
            }
        }
    }

    /// A field of the policy that a new disk with `options` gets; `null` for the default.
    pub(crate) async fn policy(&self, options: &Options, field: &str) -> Result<Value> {
        if let Some(value) = options.0.get(field) {
            return Ok(value.clone());
        }
        let Some(name) = options.text("class") else {
            return Ok(Value::Null);
        };
        let path = format!("/classes/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
        let class: Option<Value> = found(self.0.get(&path).await)?;
        let unknown = || Kind::Invalid.because(format!("no class is called {name:?}"));
        let class = class.ok_or_else(unknown)?;
        // Later settings are beside the policy, which is frozen.
        Ok(class["policy"].get(field).unwrap_or(&class[field]).clone())
    }

    /// The disk that an earlier attempt at `request` made, completed if need be. It may have data by
    /// now, so it is never deleted here.
    pub(crate) async fn created(
        &self,
        name: &str,
        request: &str,
        options: &Options,
    ) -> Result<Option<Disk>> {
        let Some(disk) = found(self.get(name).await)? else {
            return Ok(None);
        };
        if disk.label().is_none_or(|label| label.request != request) {
            return Err(Kind::Exists.because(format!("{name} exists, with other settings")));
        }
        if !disk.read_only {
            disk.check_mountable()?;
        }
        self.complete(disk, options).await.map(Some)
    }

    pub(crate) async fn create(&self, new: NewDisk<'_>) -> Result<Disk> {
        let (mut options, mut label) = (new.options.clone(), new.label);
        let is_share = new.source.map_or(options.is_share(), Disk::is_share);
        label.protocol = options.take_protocol()?.unwrap_or_default();
        let path = if let Some(source) = new.source {
            (label.protocol).check(source.shape(), source.block_bytes(), false)?;
            source.take_fixed(&mut options)?;
            options.0.remove("schedule");
            label.source = Some(source.name.clone());
            path(&source.name)? + "/clones"
        } else {
            let block_bytes = self.policy(&options, "block_size").await?.as_u64();
            if !is_share && block_bytes > Some(BLOCK_BYTES_MAX) {
                return Err(Kind::Invalid.because("Linux needs a block-size of 512 or 4096"));
            }
            label
                .protocol
                .check(Shape::of(&options), block_bytes, false)?;
            "/disks".to_owned()
        };
        if let Err(refusal) = self.0.host_ranges.admit(&mut options, new.source) {
            // A volume that exists has its rules already.
            let earlier = self.created(new.name, &label.request, &new.options).await?;
            return earlier.ok_or(refusal);
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        label.created_seconds = now.unwrap_or_default().as_secs();
        let mut body = Value::Object(options.0);
        body["name"] = json!(new.name);
        body["size_bytes"] = json!(new.size_bytes);
        body["description"] = json!(json!(label).to_string());
        if !is_share {
            body["access"]["initiators"] = json!([NOBODY]);
        }
        if label.protocol == Protocol::Nvme {
            (self.0.nvme_secrets.read().await?).add_to(&mut body["access"]);
        }
        match self.0.call(Method::POST, &path, &body).await {
            Ok(disk) => {
                let disk = self.keep_if_served(disk).await?;
                self.complete(disk, &new.options).await
            }
            Err(error) if error.kind == Kind::Exists => {
                let earlier = self.created(new.name, &label.request, &new.options).await?;
                earlier.ok_or(error)
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes a disk that was just created for NVMe, and fails, if no node serves it so. Only its
    /// URLs show that to every token.
    async fn keep_if_served(&self, mut disk: Disk) -> Result<Disk> {
        let patience = Patience::new(EXPORT_TIMEOUT);
        while disk.protocol() == Protocol::Nvme
            && let Err(error) = disk.portals(Protocol::Nvme, &[])
        {
            if error.kind == Kind::Invalid || !patience.wait().await {
                if disk.protected {
                    self.change(&disk, json!({ "protected": false })).await?;
                }
                self.delete(&disk.name).await?;
                return Err(error);
            }
            disk = self.get(&disk.name).await?;
        }
        Ok(disk)
    }

    /// The cluster sets a schedule in a second step, and for a clone not at all.
    async fn complete(&self, disk: Disk, options: &Options) -> Result<Disk> {
        let wanted = options.0.get("schedule").filter(|_| !disk.read_only);
        if let (Some(schedule), None) = (wanted, &disk.schedule) {
            self.change(&disk, json!({ "schedule": schedule })).await?;
        }
        Ok(disk)
    }

    pub(crate) async fn change(&self, disk: &Disk, change: Value) -> Result<()> {
        let path = path(&disk.name)?;
        let changed = self.0.call::<Value>(Method::PATCH, &path, &change).await;
        changed.map(drop)
    }

    /// Stores the label that `edited` makes of a disk's, if it makes one. It runs again if another
    /// host has changed the disk since it was `seen`.
    pub(crate) async fn relabel(
        &self,
        seen: &Disk,
        edited: impl Fn(&Disk) -> Option<Label>,
    ) -> Result<()> {
        let (path, patience) = (path(&seen.name)?, Patience::new(SETTLE_TIMEOUT));
        let mut newer: Option<Disk> = None;
        loop {
            let disk = newer.as_ref().unwrap_or(seen);
            let Some(label) = edited(disk) else {
                return Ok(());
            };
            let change = json!({ "description": json!(label).to_string() });
            let etag = disk.etag.as_deref();
            let changed = (self.0.call_if::<Value>(Method::PATCH, &path, &change, etag)).await;
            match changed {
                Err(error) if error.kind == Kind::Busy && patience.wait().await => {}
                changed => return changed.map(drop),
            }
            newer = Some(self.get(&seen.name).await?);
        }
    }

    pub(crate) async fn grow(&self, disk: &Disk, size_bytes: u64) -> Result<()> {
        let path = path(&disk.name)? + "/resize";
        let body = json!({ "size_bytes": size_bytes });
        let grown = self.0.call::<Value>(Method::POST, &path, &body).await;
        grown.map(drop)
    }

    /// Moves a volume to the trash. Refuses one that a host holds or uses, or that has a held
    /// snapshot.
    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let patience = Patience::new(SETTLE_TIMEOUT);
        while let Some(disk) = found(self.get(name).await)? {
            if disk.is_bucket() {
                return Err(Kind::Refused.because(format!("{name} is a bucket, not a volume")));
            }
            if !disk.holders().is_empty() {
                return Err(disk.in_use_by(&disk.holders()));
            }
            // A host that reserves it meanwhile changes its tag.
            let (path, etag) = (path(name)?, disk.etag.as_deref());
            let deleting = (self.0).call_if::<Value>(Method::DELETE, &path, &Value::Null, etag);
            match found(deleting.await) {
                Err(error)
                    if matches!(error.kind, Kind::Busy | Kind::InUse) && patience.wait().await => {}
                deleted => return deleted.map(drop),
            }
        }
        Ok(())
    }

    /// Lets the host `node` attach the volume; a block volume is then reserved for it. Returns when
    /// all other sessions have ended, and unless it `may_be_connected` also those in its own name.
    pub(crate) async fn publish(
        &self,
        mut disk: Disk,
        (node, protocol): (&str, Protocol),
        may_be_connected: bool,
    ) -> Result<Attachment> {
        if disk.is_share() {
            protocol.check(disk.shape(), None, false)?;
            return self.publish_share(&disk).await;
        }
        // A volume that no node serves is not reserved.
        disk.portals(protocol, &[])?;
        let initiator = &*protocol.initiator(node);
        let patience = Patience::new(SETTLE_TIMEOUT);
        let is_own = |name: &&str| may_be_connected && *name == initiator;
        loop {
            disk.check_free_for(initiator)?;
            let is_held = disk.access.initiators == [initiator];
            if is_held && disk.sessions().is_some_and(|open| open.iter().all(is_own)) {
                return Ok(Attachment {
                    urls: disk.portals(protocol, &self.virtual_addresses().await?)?,
                    protocol,
                    is_empty: self.is_empty(&disk).await?,
                    shape: disk.shape(),
                });
            }
            let is_swapped = !is_held && self.swap(&disk, &[initiator]).await?;
            if !is_swapped && !patience.wait().await {
                let open = disk.sessions().unwrap_or_default().join(", ");
                let message = format!("{} still has sessions of [{open}]", disk.name);
                return Err(Kind::Unavailable.because(message));
            }
            disk = self.get(&disk.name).await?;
        }
    }

    /// Lets the host `node` attach a clustered or read-only block volume beside its other hosts.
    pub(crate) async fn publish_shared(
        &self,
        mut disk: Disk,
        (node, protocol): (&str, Protocol),
    ) -> Result<Attachment> {
        disk.portals(protocol, &[])?;
        let initiator = &*protocol.initiator(node);
        let patience = Patience::new(SETTLE_TIMEOUT);
        while !disk.holders().contains(&initiator) {
            if disk.access.initiators.is_empty() {
                disk.check_free_for(initiator)?;
            }
            if (self.swap(&disk, &[disk.holders(), vec![initiator]].concat())).await? {
                break;
            }
            if !patience.wait().await {
                return Err(Kind::Busy.because(format!("{} keeps changing", disk.name)));
            }
            disk = self.get(&disk.name).await?;
        }
        let mut urls = disk.portals(protocol, &self.virtual_addresses().await?)?;
        if !disk.shape().is_clustered {
            self.put_holder_first(&disk, protocol, &mut urls).await?;
        }
        Ok(Attachment {
            urls,
            protocol,
            is_empty: false,
            shape: disk.shape(),
        })
    }

    /// Only the holder's portal takes I/O while other hosts use the disk, and a host does not
    /// connect to every portal. A volume of one host simply moves to the first portal.
    async fn put_holder_first(
        &self,
        disk: &Disk,
        protocol: Protocol,
        urls: &mut [String],
    ) -> Result<()> {
        let paths: Value = self.0.get(&(path(&disk.name)? + "/paths")).await?;
        let paths = paths["paths"].as_array().into_iter().flatten();
        let mut held = paths.filter(|path| path["attached"] == true);
        let Some(holder) = held.find_map(|path| path["address"].as_str()) else {
            return Ok(());
        };
        // That is its iSCSI address. Its NVMe gateway has another port.
        let start = match (protocol, holder.rsplit_once(':')) {
            (Protocol::Nvme, Some((host, _))) => format!("nvme://{host}:"),
            _ => format!("iscsi://{holder}/"),
        };
        urls.sort_by_key(|url| !url.starts_with(&start));
        Ok(())
    }

    /// Names every node that is up, because Kubernetes keeps the answer for later mounts.
    async fn publish_share(&self, share: &Disk) -> Result<Attachment> {
        share.check_mountable()?;
        let virtual_addresses = self.virtual_addresses().await?;
        let urls = share.portals(Protocol::default(), &virtual_addresses)?;
        let with_server = |share: &Disk| {
            let mut label = share.label()?;
            let former = label.server.replace(urls[0].clone());
            (former.as_ref() != Some(&urls[0])).then_some(label)
        };
        self.relabel(share, with_server).await?;
        Ok(Attachment {
            urls,
            protocol: Protocol::default(),
            is_empty: false,
            shape: share.shape(),
        })
    }

    async fn virtual_addresses(&self) -> Result<Vec<IpAddr>> {
        if !self.0.virtual_addresses.is_empty() {
            return Ok(self.0.virtual_addresses.clone());
        }
        let path = format!("/pairs?limit={PAGE_DISKS}");
        let page: Value = match self.0.get(&path).await {
            Err(error) if error.kind == Kind::Forbidden => Value::Null,
            page => page?,
        };
        let pairs = page["items"].as_array().into_iter().flatten();
        let address = |pair: &Value| pair["address"].as_str()?.parse().ok();
        Ok(pairs.filter_map(address).collect())
    }

    /// Ends the reservation of the host of `initiator`, or of whoever has it. That host is fenced.
    pub(crate) async fn unpublish(&self, name: &str, initiator: Option<&str>) -> Result<()> {
        let patience = Patience::new(SETTLE_TIMEOUT);
        while let Some(disk) = found(self.get(name).await)? {
            let mut others = disk.holders();
            others
                .retain(|holder| initiator.is_some_and(|name| !names::is_same_host(name, holder)));
            if others == disk.holders() || self.swap(&disk, &others).await? {
                break;
            }
            if !patience.wait().await {
                return Err(Kind::Busy.because(format!("{name} keeps changing")));
            }
        }
        Ok(())
    }

    /// Ends the reservation of `initiator` once it has no session, so that nobody is cut off.
    pub(crate) async fn unpublish_idle(&self, name: &str, initiator: &str) -> Result<()> {
        let patience = Patience::new(SETTLE_TIMEOUT);
        while let Some(disk) = found(self.get(name).await)? {
            let is_idle = disk.sessions().is_some_and(|open| open.is_empty());
            if !disk.is_held_by(initiator) || is_idle && self.swap(&disk, &[]).await? {
                break;
            }
            if !patience.wait().await {
                return Err(disk.in_use_by(&[initiator]));
            }
        }
        Ok(())
    }

    /// Whether the initiators were still those of `seen`, and so are now `holders`.
    async fn swap(&self, seen: &Disk, holders: &[&str]) -> Result<bool> {
        let initiators = if holders.is_empty() {
            &[NOBODY]
        } else {
            holders
        };
        let change = json!({
            "if_initiators": seen.access.initiators,
            "access": { "initiators": initiators },
        });
        match self.change(seen, change).await {
            Err(error) if error.kind == Kind::Busy => Ok(false),
            changed => changed.map(|()| true),
        }
    }

    /// Whether no block has data. `used_bytes` may be unknown, and omits what a clone inherits.
    async fn is_empty(&self, disk: &Disk) -> Result<bool> {
        match disk.used_bytes {
            Some(1..) => Ok(false),
            Some(0) if disk.parent.is_none() => Ok(true),
            _ => {
                // Measuring a large disk can time out. That must not keep it from being attached.
                let space = self.0.get::<Value>(&(path(&disk.name)? + "/space")).await;
                Ok(space.is_ok_and(|space| space["mapped_bytes"] == 0))
            }
        }
    }
}

pub(crate) fn path(name: &str) -> Result<String> {
    match names::is_disk(name) {
        true => Ok(format!("/disks/{name}")),
        false => Err(Kind::NotFound.because(format!("no virtual disk is called {name:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use axum::{Json, Router};
    use clap::{Args as _, FromArgMatches as _};
    use hyper::StatusCode;

    use super::*;
    use crate::api::Access;

    /// A cluster that answers every request with `disk`, and records the requests' methods.
    async fn cluster(disk: Value, methods: Arc<Mutex<Vec<Method>>>) -> Volumes {
        let answer = move |method: Method| {
            methods.lock().unwrap().push(method);
            std::future::ready(Json(disk.clone()))
        };
        serve(Router::new().fallback(answer)).await
    }

    async fn serve(router: Router) -> Volumes {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = format!("--api=http://{}", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, router).into_future());
        let command = Access::augment_args(clap::Command::new("test"));
        // Any file of one word will do as the token.
        let matches = command.get_matches_from(["test", &api, "--token-file=/proc/self/oom_score"]);
        let access = Access::from_arg_matches(&matches).unwrap();
        Volumes(Api::new(access).await.unwrap())
    }

    #[tokio::test]
    async fn a_new_volume_that_no_node_serves_over_nvme_is_deleted_even_if_protected() {
        let label = Label {
            protocol: Protocol::Nvme,
            ..Label::default()
        };
        let disk = json!({
            "name": "db", "size_bytes": 1, "kind": "block", "description": json!(label).to_string(),
            "policy": {}, "data_centres": [], "access": { "initiators": [NOBODY] },
            "protected": true, "urls": ["iscsi://a/db/0"], "attached_to": [],
        });
        let methods = Arc::default();
        let volumes = cluster(disk.clone(), Arc::clone(&methods)).await;
        let kept = volumes.keep_if_served(serde_json::from_value(disk).unwrap());
        assert!(kept.await.unwrap_err().message.contains("[nvme]"));
        let mut changes = methods.lock().unwrap().clone();
        changes.retain(|method| method != Method::GET);
        assert_eq!(changes, [Method::PATCH, Method::DELETE]);
    }

    /// A volume whose last access rule was removed, in a cluster that closes new disks.
    fn closed(kind: &str) -> Value {
        json!({
            "name": "db", "size_bytes": 1, "kind": kind,
            "description": json!(Label::default()).to_string(),
            "policy": {}, "data_centres": [], "access": { "initiators": [] }, "closed": true,
            "urls": ["iscsi://a/db/0", "nfs://a/db"], "attached_to": [], "clients": [],
        })
    }

    #[tokio::test]
    async fn a_repeated_creation_does_not_delete_a_volume_that_was_closed_since() {
        for (kind, refusal) in [("block", None), ("share", Some(Kind::Refused))] {
            let methods = Arc::default();
            let volumes = cluster(closed(kind), Arc::clone(&methods)).await;
            let created = volumes.created("db", "", &Options::default()).await;
            assert_eq!(*methods.lock().unwrap(), [Method::GET], "{kind}");
            assert_eq!(created.err().map(|error| error.kind), refusal, "{kind}");
        }
    }

    #[tokio::test]
    async fn only_a_token_that_may_not_list_pairs_finds_none() {
        for (status, code, expected) in [
            (StatusCode::FORBIDDEN, "forbidden", Ok(0)),
            (StatusCode::CONFLICT, "refused", Err(Kind::Refused)),
            (StatusCode::NOT_FOUND, "not_found", Err(Kind::NotFound)),
        ] {
            let problem = json!({ "code": code, "detail": "no" });
            let answer = move || std::future::ready((status, Json(problem.clone())));
            let volumes = serve(Router::new().fallback(answer)).await;
            let found = volumes.virtual_addresses().await;
            let found = found.map(|all| all.len()).map_err(|error| error.kind);
            assert_eq!(found, expected, "{code}");
        }
    }

    #[tokio::test]
    async fn a_closed_share_is_not_published() {
        let methods = Arc::default();
        let volumes = cluster(closed("share"), Arc::clone(&methods)).await;
        let share = serde_json::from_value(closed("share")).unwrap();
        let published = volumes.publish(share, ("a", Protocol::Iscsi), true).await;
        assert!(published.is_err_and(|error| error.message.contains("db is closed")));
        assert!(methods.lock().unwrap().is_empty());
    }
}
