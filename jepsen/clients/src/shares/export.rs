//! [`NfsExport`]: the workload `share` on any NFS server, in a new directory of its export.
//!
//! Invariants: nothing outside that directory is changed; the directory is noted for removal before
//! it is created; a protocol that the server has and the test does not use is logged.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use hedgerow_env::{Env, event};
use hedgerow_nfs::rpc::User;

use super::failed::{Failed, NO_ENTRY};
use super::names::{Names, file_name, unmount};
use super::nfs3::{Nfs3, StaleLocks};
use super::nfs4::Nfs4;
use super::record::{Record, file_count};
use super::server::{NFS3, NFS4, NLM, Server};
use super::{Files, Layout, NfsUrl, ShareClients, persist};

/// For what a server that is up does at once.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Locks are tried on this record, by an owner that the workload does not use.
const PROBE: (Record, i64) = (Record { file: 0, offset: 0 }, 0);
const REFUSAL_HINT: &str = "the export must admit this host and let the user write (?uid=N&gid=N \
                            in the URL names another user), and a `secure` export needs the \
                            reserved ports that only root may use";

/// An export of a server that is held only to what the protocols promise.
pub struct NfsExport {
    server: Server,
    /// Of the directory. The names of the hosts begin with it too.
    name: String,
    has_nfs3: bool,
    has_nfs4: bool,
    /// Whether the directory may exist.
    is_made: AtomicBool,
}

impl NfsExport {
    /// How long a server may take to serve again: twice the usual grace period of 90 s.
    pub const RECOVERY_TIME: Duration = Duration::from_secs(180);

    /// Finds out which versions serve `url`. Changes nothing. The directory will be called `name`,
    /// and belong to `(uid, gid)` unless the URL names others.
    ///
    /// # Errors
    /// Why neither version serves the export.
    pub async fn open(
        env: &Env,
        url: &NfsUrl,
        (uid, gid): (u32, u32),
        name: String,
    ) -> Result<Self, String> {
        let user = User {
            uid: url.uid.unwrap_or(uid),
            gid: url.gid.unwrap_or(gid),
            groups: Vec::new(),
        };
        let server = Server {
            env: env.clone(),
            url: url.clone(),
            name: url.address(),
            user,
            is_foreign: true,
        };
        let mut export = Self {
            server,
            name,
            has_nfs3: url.version != Some(4),
            has_nfs4: url.version != Some(3),
            is_made: AtomicBool::new(false),
        };
        let mut failures = Vec::new();
        if export.has_nfs3 {
            let failed = export.briefly(export.reach()).await.err();
            export.has_nfs3 = failed.is_none();
            failures.extend(failed.map(|failed| ("NFSv3", failed)));
        }
        if export.has_nfs4 {
            // Beside NFSv3 the export may have another path, which `find_by_nfs4` finds.
            let failed = match export.has_nfs3 {
                true => export.server.ping(NFS4).await.err(),
                false => export.briefly(export.reach()).await.err(),
            };
            export.has_nfs4 = failed.is_none();
            failures.extend(failed.map(|failed| ("NFSv4.1", failed)));
        }
        if !(export.has_nfs3 || export.has_nfs4) {
            return Err(explain(&format!("mounting {url}"), &failures));
        }
        for (protocol, failed) in &failures {
            export.leave_out(protocol, failed);
        }
        Ok(export)
    }

    /// Creates the directory with files for `keys` records, and waits for a grace period to end.
    ///
    /// # Errors
    /// What failed.
    pub async fn prepare(&self, hosts: u32, keys: u32) -> Result<ShareClients, String> {
        let (env, place, count) = (&self.server.env, self.place(), file_count(keys));
        let failure = |doing: &str, protocol: &'static str, failed: Failed| {
            explain(&format!("{doing} {place}"), &[(protocol, failed)])
        };
        event!(env, Info, "jepsen", "creating the directory {place}");
        let created = self.patiently(|| self.create(count)).await;
        let first = if self.has_nfs3 { "NFSv3" } else { "NFSv4.1" };
        let created = created.map_err(|failed| failure("creating", first, failed))?;
        let (files3, files4) = match (self.has_nfs3, self.has_nfs4) {
            (false, _) => (None, Some(created)),
            (true, false) => (Some(created), None),
            (true, true) => {
                let found = self.patiently(|| self.find_by_nfs4(count)).await;
                let found = found.inspect_err(|failed| self.leave_out("NFSv4.1", failed));
                (Some(created), found.ok())
            }
        };
        if let Some(files) = &files4 {
            let locked = self.patiently(|| self.try_nfs4_lock(files)).await;
            locked.map_err(|failed| failure("locking a file in", "NFSv4.1", failed))?;
        }
        let mut has_nlm = false;
        if let Some(files) = &files3 {
            let located = self.briefly(self.server.locate(NLM)).await;
            has_nlm = (located.inspect_err(|failed| self.leave_out("NLM", failed))).is_ok();
            if has_nlm {
                let locked = self.patiently(|| self.try_nlm_lock(files)).await;
                locked.map_err(|failed| failure("locking a file in", "NLM", failed))?;
            }
        }
        let layout = Layout {
            servers: vec![self.server.clone()],
            host_prefix: self.name.clone(),
            files3,
            files4,
            has_nlm,
        };
        event!(env, Info, "jepsen", "testing {}", layout.protocols());
        Ok(ShareClients::new(layout, hosts))
    }

    /// Releases what the hosts of `clients` hold, and removes the directory.
    ///
    /// # Errors
    /// What may be left, and why.
    pub async fn remove(&self, clients: Option<&ShareClients>, keys: u32) -> Result<(), String> {
        let (env, place) = (&self.server.env, self.place());
        if self.is_made.load(Relaxed) {
            let removed = self
                .patiently(|| self.delete(clients, file_count(keys)))
                .await;
            removed.map_err(|why| format!("the directory {place} may be left ({why})"))?;
            self.is_made.store(false, Relaxed);
            event!(env, Info, "jepsen", "removed the directory {place}");
        }
        if self.has_nfs3 {
            _ = env.timeout(ANSWER_TIMEOUT, unmount(&self.server)).await;
        }
        Ok(())
    }

    fn place(&self) -> String {
        let url = self.server.url.to_string();
        format!("{}/{}", url.trim_end_matches('/'), self.name)
    }

    fn leave_out(&self, protocol: &str, why: &Failed) {
        let env = &self.server.env;
        event!(env, Warn, "jepsen", "testing without {protocol}: {why}");
    }

    /// The name under which the set-up and the removal call the server.
    fn host(&self) -> String {
        format!("{}-setup", self.name)
    }

    fn names(&self) -> Names {
        match self.has_nfs3 {
            true => Names::v3(&self.server),
            false => Names::v4(&self.server, self.host()),
        }
    }

    async fn briefly<T>(&self, work: impl Future<Output = Result<T, Failed>>) -> Result<T, Failed> {
        let outcome = self.server.env.timeout(ANSWER_TIMEOUT, work).await;
        outcome.unwrap_or_else(|elapsed| Err(Failed::NoReply(elapsed.to_string())))
    }

    async fn patiently<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Failed>
    where
        F: Future<Output = Result<T, Failed>>,
    {
        let env = &self.server.env;
        persist(env, Self::RECOVERY_TIME, Failed::is_transient, attempt).await
    }

    async fn reach(&self) -> Result<(), Failed> {
        let program = if self.has_nfs3 { NFS3 } else { NFS4 };
        self.server.ping(program).await?;
        let mut names = self.names();
        let opened = names.open(&self.server.url.components()).await;
        names.close().await;
        opened.map(drop)
    }

    async fn create(&self, count: u32) -> Result<Files, Failed> {
        let mut names = self.names();
        let creating = async {
            let top = names.open(&self.server.url.components()).await?;
            let was_made = self.is_made.swap(true, Relaxed);
            let made = names.make_directory(&top, &self.name).await;
            if let Err(Failed::Status(_) | Failed::Rejected(_)) = made {
                self.is_made.store(was_made, Relaxed);
            }
            made?;
            let directory = names.look_up(&top, &self.name).await?;
            names.create_files(&directory, count).await
        };
        let created = creating.await;
        names.close().await;
        created
    }

    /// The root of NFSv4 may be any directory above the export, so ever shorter ends of the path
    /// are tried. The directory's random name shows which one is right.
    async fn find_by_nfs4(&self, count: u32) -> Result<Files, Failed> {
        let mut names = Names::v4(&self.server, self.host());
        let mut path = self.server.url.components();
        path.push(&self.name);
        let mut found = Err(Failed::Status(NO_ENTRY));
        for skipped in 0..path.len() {
            found = names.open(&path[skipped..]).await;
            if !matches!(found, Err(Failed::Status(NO_ENTRY))) {
                break;
            }
        }
        let files = match found {
            Ok(directory) => names.files(&directory, count).await,
            Err(Failed::Status(NO_ENTRY)) => {
                Err(Failed::Denied("the export has another path there"))
            }
            Err(failed) => Err(failed),
        };
        names.close().await;
        files
    }

    async fn try_nfs4_lock(&self, files: &Files) -> Result<(), Failed> {
        let mut client = Nfs4::new(&self.server, Arc::clone(files), self.host());
        let trying = async {
            client.lock(PROBE.0, true).await?;
            client.unlock().await
        };
        let tried = trying.await;
        client.destroy().await;
        tried
    }

    async fn try_nlm_lock(&self, files: &Files) -> Result<(), Failed> {
        let (files, stale) = (Arc::clone(files), StaleLocks::default());
        let mut client = Nfs3::new(&self.server, files, self.host(), stale);
        let trying = async {
            client.lock(PROBE.0, PROBE.1, true).await?;
            client.unlock(PROBE.0, PROBE.1).await
        };
        // NFS has just answered, so only a grace period is worth waiting for.
        self.briefly(trying).await.map_err(|failed| match failed {
            Failed::Grace => failed,
            other => Failed::Other(other.to_string()),
        })
    }

    /// Looks every handle up again, since a server that lost data may have lost the old ones.
    async fn delete(&self, clients: Option<&ShareClients>, count: u32) -> Result<(), Failed> {
        let mut names = self.names();
        let deleting = async {
            let top = names.open(&self.server.url.components()).await?;
            if let Some(clients) = clients {
                _ = (self.server.env.timeout(ANSWER_TIMEOUT, clients.release())).await;
            }
            let directory = match names.look_up(&top, &self.name).await {
                Err(Failed::Status(NO_ENTRY)) => return Ok(()),
                other => other?,
            };
            for number in 0..count {
                names.remove(&directory, &file_name(number), false).await?;
            }
            names.remove(&top, &self.name, true).await
        };
        let deleted = deleting.await;
        names.close().await;
        deleted
    }
}

fn explain(doing: &str, failures: &[(&str, Failed)]) -> String {
    let mut texts = Vec::new();
    for (protocol, failed) in failures {
        texts.push(format!("{protocol}: {failed}"));
    }
    if failures.iter().any(|(_, failed)| failed.is_refusal()) {
        texts.push(REFUSAL_HINT.to_owned());
    }
    format!("{doing}: {}", texts.join("; "))
}
