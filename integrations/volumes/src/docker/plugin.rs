//! [`Plugin`]: what each of Docker's calls does.
//!
//! Invariants: a volume is reserved before it is attached, and released only after it is detached.
//! Its users count only while it is mounted, so a reboot clears them. A volume is deleted only
//! by the last of the hosts that have used it, since an engine knows only its own containers.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::catalogue::Catalogue;
use super::users::Users;
use crate::disk::{Disk, Label};
use crate::error::{Kind, Result, found};
use crate::host::mounts::{self, Mount};
use crate::host::{FileSystem, Host};
use crate::locks::Locks;
use crate::names;
use crate::options::{self, Options};
use crate::volumes::{NewDisk, Volumes};

/// Disks are thin, so a generous default costs nothing.
const SIZE_DEFAULT: &str = "10GiB";
/// Docker waits a minute for `Get`, and then takes the volume for absent.
const GET_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Plugin {
    volumes: Volumes,
    host: Host,
    prefix: String,
    /// The folder of the mount points.
    mounts: String,
    users: Users,
    catalogue: Catalogue,
    locks: Locks,
}

impl Plugin {
    pub(super) fn new(
        volumes: Volumes,
        host: Host,
        prefix: String,
        state: &Path,
    ) -> anyhow::Result<Self> {
        let users = Users::open(state.join("users"))?;
        let mounts = state.canonicalize()?.join("mounts");
        Ok(Self {
            volumes,
            host,
            prefix,
            mounts: mounts.to_str().context("it is not UTF-8")?.to_owned(),
            users,
            catalogue: Catalogue::open(state.join("catalogue"))?,
            locks: Locks::default(),
        })
    }

    pub(super) async fn create(&self, name: &str, given: &BTreeMap<String, String>) -> Result<()> {
        let disk = names::disk(&self.prefix, name)?;
        let options = Options::parse(given, &["size", "fs"])?;
        let size = given.get("size").map_or(SIZE_DEFAULT, String::as_str);
        let size_bytes = options::volume_size(size)?;
        let fs = given.get("fs").cloned();
        if let Some(file_system) = FileSystem::parse(fs.as_deref().unwrap_or_default())? {
            if options.is_share() {
                return Err(Kind::Invalid.because("a volume with type=nfs takes no fs"));
            }
            file_system.check_size(size_bytes)?;
        }
        let _lock = self.locks.lock(&disk).await?;
        // `docker run -v NAME:...` names a volume without repeating its options.
        if given.is_empty() && found(self.volumes.get(&disk).await)?.is_some() {
            self.catalogue.insert(&disk);
            return Ok(());
        }
        let label = Label {
            volume: name.to_owned(),
            request: names::hash(&json!([options.0, size_bytes, fs]).to_string()),
            fs,
            hosts: vec![self.host_name().to_owned()],
            ..Label::default()
        };
        let new = NewDisk {
            name: &disk,
            size_bytes,
            options,
            label,
            source: None,
        };
        self.volumes.create(new).await?;
        self.catalogue.insert(&disk);
        Ok(())
    }

    pub(super) async fn remove(&self, name: &str) -> Result<()> {
        let disk = names::disk(&self.prefix, name)?;
        let _lock = self.locks.lock(&disk).await?;
        if !self.ids(&disk)?.is_empty() {
            return Err(Kind::InUse.because(format!("{name} is mounted on this host")));
        }
        self.release_unused(&disk).await?;
        if let Some(details) = found(self.volumes.get(&disk).await)? {
            self.leave(name, &details).await?;
            self.volumes.delete(&disk).await?;
        }
        self.catalogue.remove(&disk);
        Ok(())
    }

    /// Fails if a stopped container of another host may need the volume, which then no longer
    /// counts as used by this one. `volume prune` makes the same call as `volume rm`.
    async fn leave(&self, name: &str, disk: &Disk) -> Result<()> {
        if !disk.holders().is_empty() {
            return Err(disk.in_use_by(&disk.holders()));
        }
        let kept = |cause: &str| {
            let advice = format!("`hedgerow-docker --remove {name}` deletes it");
            Kind::InUse.because(format!("{name} is kept, because {cause}; {advice}"))
        };
        let Some(mut label) = label_of(name, disk) else {
            return Err(kept(
                "its disk has a description in place of the list of its hosts",
            ));
        };
        label.hosts.retain(|host| host != self.host_name());
        if label.hosts.is_empty() {
            return Ok(());
        }
        let without_host = |disk: &Disk| {
            let mut label = label_of(name, disk)?;
            let place = label.hosts.iter().position(|it| it == self.host_name())?;
            label.hosts.remove(place);
            Some(label)
        };
        self.volumes.relabel(disk, without_host).await?;
        let hosts = label.hosts.join(", ");
        Err(kept(&format!("it has not been removed on {hosts}")))
    }

    /// Records in the cluster that this host uses the volume.
    async fn join(&self, name: &str, disk: &str) -> Result<()> {
        let disk = self.volumes.get(disk).await?;
        let with_host = |disk: &Disk| {
            let mut label = label_of(name, disk)?;
            label.add_host(self.host_name()).then_some(label)
        };
        self.volumes.relabel(&disk, with_host).await
    }

    /// A volume in the catalogue exists until the cluster says otherwise. Its mount then fails, with
    /// the reason.
    pub(super) async fn get(&self, name: &str) -> Result<Value> {
        let disk = names::disk(&self.prefix, name)?;
        let asking = self.volumes.get(&disk);
        let answer = match self.catalogue.contains(&disk) {
            true => tokio::time::timeout(GET_TIMEOUT, asking).await,
            false => Ok(asking.await),
        };
        let late = |_| Err(Kind::Unavailable.because("the Hedgerow cluster does not answer"));
        let status = match answer.unwrap_or_else(late) {
            Ok(details) => {
                self.catalogue.insert(&disk);
                status(&details)
            }
            Err(error) if error.kind == Kind::NotFound => {
                self.catalogue.remove(&disk);
                return Err(error);
            }
            Err(error) if self.catalogue.contains(&disk) => {
                json!({ "disk": disk, "error": error.message })
            }
            Err(error) => return Err(error),
        };
        Ok(json!({ "Name": name, "Mountpoint": self.path(name)?, "Status": status }))
    }

    pub(super) async fn list(&self) -> Result<Vec<Value>> {
        // A volume that is created during the listing may be missing from it, and must stay.
        let known = self.catalogue.all();
        let disks = self.volumes.list(&self.prefix).await?;
        let listed = disks.iter().map(|disk| disk.name.clone()).collect();
        self.catalogue.update(&known, &listed);
        let names = disks.iter().filter_map(|disk| self.name_of(disk));
        let entry = |name: String| Ok(json!({ "Name": name, "Mountpoint": self.path(&name)? }));
        names.map(entry).collect()
    }

    /// Empty unless it is mounted.
    pub(super) fn path(&self, name: &str) -> Result<String> {
        let path = self.mount_point(&names::disk(&self.prefix, name)?);
        Ok(Mount::at(&path)?.map(|_| path).unwrap_or_default())
    }

    pub(super) async fn mount(&self, name: &str, id: String) -> Result<String> {
        let disk = names::disk(&self.prefix, name)?;
        let _lock = self.locks.lock(&disk).await?;
        let (details, mut ids) = (self.volumes.get(&disk).await?, self.ids(&disk)?);
        let is_held = details.is_share() || details.is_held_by(&self.host.id);
        if ids.is_empty() {
            // What is left of an earlier mount may be older than another host's writes.
            self.host.unmount(&disk, &self.mount_point(&disk)).await?;
            self.users.write(&disk, &[])?;
            if let Err(error) = self.attach(name, details).await {
                // If this fails too, the next sweep repeats it.
                self.release_unused(&disk).await.ok();
                return Err(error);
            }
        } else if !is_held || self.host.mount_of(&disk, &self.mount_point(&disk)).is_err() {
            return Err(Kind::Refused.because(format!(
                "this host has lost {name}; stop the containers that still have it mounted"
            )));
        }
        ids.push(id);
        self.users.write(&disk, &ids)?;
        Ok(self.mount_point(&disk))
    }

    async fn attach(&self, volume: &str, disk: Disk) -> Result<()> {
        let fs = disk.label().and_then(|label| label.fs).unwrap_or_default();
        let (name, wanted) = (disk.name.clone(), FileSystem::parse(&fs)?);
        // This host has no session now. One in its name would be of a host with the same name.
        let host = (&*self.host.id, disk.protocol());
        let publishing = self.volumes.publish(disk, host, false);
        let (attachment, path) = (publishing.await?, self.mount_point(&name));
        (self.host.mount((&name, &attachment), &path, wanted, &[])).await?;
        if !attachment.shape.is_share {
            // An engine gives a volume the image's files and owner only if it is empty. This fails
            // if the folder has files, and `e2fsck` makes it again when it needs it.
            tokio::fs::remove_dir(format!("{path}/lost+found"))
                .await
                .ok();
        }
        self.join(volume, &name).await
    }

    pub(super) async fn unmount(&self, name: &str, id: &str) -> Result<()> {
        let disk = names::disk(&self.prefix, name)?;
        let _lock = self.locks.lock(&disk).await?;
        let mut ids = self.ids(&disk)?;
        let index = ids.iter().position(|one| one == id);
        if let Some(index) = index {
            ids.remove(index);
            self.users.write(&disk, &ids)?;
        }
        self.release_unused(&disk).await?;
        if index.is_some() && ids.is_empty() {
            // Of two hosts that mount a share at once, one may overwrite the other's record.
            found(self.join(name, &disk).await)?;
        }
        Ok(())
    }

    pub(super) async fn maintain_paths(&self) {
        self.host.maintain_paths(&self.locks).await;
    }

    /// Releases the volumes that a crash, a reboot or an unreachable cluster has left reserved.
    pub(super) async fn sweep(&self) {
        for disk in self.users.disks() {
            let releasing = async {
                let _lock = self.locks.lock(&disk).await?;
                self.release_unused(&disk).await
            };
            if let Err(error) = releasing.await {
                eprintln!("releasing {disk}: {:?}", error.message);
            }
        }
    }

    async fn release_unused(&self, disk: &str) -> Result<()> {
        if self.users.read(disk)?.is_none() || !self.ids(disk)?.is_empty() {
            return Ok(());
        }
        let (path, initiator) = (self.mount_point(disk), &self.host.id);
        self.host.unmount(disk, &path).await?;
        // A session in this host's name that stays is of a host with the same name.
        self.volumes.unpublish_idle(disk, initiator).await?;
        mounts::remove_point(&path)?;
        self.users.remove(disk)
    }

    fn ids(&self, disk: &str) -> Result<Vec<String>> {
        match Mount::at(&self.mount_point(disk))? {
            Some(_) => Ok(self.users.read(disk)?.unwrap_or_default()),
            None => Ok(Vec::new()),
        }
    }

    fn host_name(&self) -> &str {
        names::host_of(&self.host.id).expect("the name is a host's")
    }

    fn mount_point(&self, disk: &str) -> String {
        format!("{}/{disk}", self.mounts)
    }

    /// A disk that was made or cloned by hand is a volume too, under the rest of its name.
    fn name_of(&self, disk: &Disk) -> Option<String> {
        let rest = disk.name.strip_prefix(&self.prefix).map(str::to_owned);
        let names = [disk.label().map(|label| label.volume), rest].into_iter();
        let is_its =
            |name: &String| names::disk(&self.prefix, name).is_ok_and(|of| of == disk.name);
        names.flatten().find(is_its)
    }
}

/// `None` for a disk with a person's description, which is not overwritten.
fn label_of(name: &str, disk: &Disk) -> Option<Label> {
    let new = || Label {
        volume: name.to_owned(),
        ..Label::default()
    };
    (disk.label()).or_else(|| disk.description.is_empty().then(new))
}

fn status(disk: &Disk) -> Value {
    let holders = disk.holders().into_iter().filter_map(names::host_of);
    json!({
        "disk": disk.name,
        "size_bytes": disk.size_bytes,
        "used_bytes": disk.used_bytes,
        "policy": disk.policy,
        "protocol": if disk.is_share() { "nfs" } else { disk.protocol().name() },
        "hosts": holders.collect::<Vec<_>>(),
        "used_by": disk.label().unwrap_or_default().hosts,
    })
}
