//! Releases disks, one at a time or all at a clean stop.
//!
//! Invariant: the root hears of a release only after nothing of a former holder can take effect any more.

use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::{BoxFuture, event};

use super::Proxy;
use crate::attachment::VirtualDisk;
use crate::error::AttachError;
use crate::error::retry_attach;

/// How long a clean stop tries to settle and release each disk. The root and a quorum answer in
/// milliseconds when they answer at all, and the lease ends five seconds after the last renewal.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

impl Proxy {
    /// Releases a disk: waits for what is under way, and until nothing of an earlier holder can
    /// take effect any more, then lets others attach it.
    ///
    /// # Errors
    /// [`AttachError::TryAgain`]: a shard or the root did not answer. The root is asked again until it
    /// answers, or the lease ends. Where a shard did not, the disk is still attached, for the caller to use
    /// or to release again ([`Proxy::release`]): nobody else gets it before.
    pub async fn detach(&self, disk: &VirtualDisk) -> Result<(), AttachError> {
        self.detach_boxed(disk).await
    }

    #[inline(never)]
    fn detach_boxed<'a>(&'a self, disk: &'a VirtualDisk) -> BoxFuture<'a, Result<(), AttachError>> {
        Box::pin(async move {
            disk.idle().await;
            let settled = self
                .0
                .env
                .timeout(self.0.session.config().attach_limit, disk.settled());
            match settled.await {
                // Fenced: it is somebody else's by now, and the release below changes nothing.
                Ok(Ok(()) | Err(_)) => {}
                Err(elapsed) => {
                    let text = format!("its containers are not all fenced yet: {elapsed}");
                    return Err(AttachError::TryAgain(text));
                }
            }
            let unpaused = disk.unpaused().await;
            if let Some(replacement) = disk.replacement() {
                drop(unpaused);
                // The writes that the change of mode has held back.
                drop(disk.inflight().lock_all().await);
                return self.detach_boxed(replacement).await;
            }
            self.detach_settled(disk).await
        })
    }

    /// The rest of a detach. The caller keeps the term from changing.
    pub(super) async fn detach_settled(&self, disk: &VirtualDisk) -> Result<(), AttachError> {
        self.collect_heat(disk);
        disk.stop().await;
        // What was overwritten under marks that no commit carried could not be freed before somebody
        // attaches the disk again, if anybody does. A shard that gives no answer is not waited for.
        let told = disk.fences().tell_low_water(None);
        let told = self
            .0
            .env
            .timeout(self.0.session.config().attach_limit, told)
            .await;
        if let Err(elapsed) = told {
            let name = &disk.record().name;
            event!(self.0.env, Warn, "proxy", "{name}: its marks: {elapsed}");
        }
        if !disk.is_lost() {
            self.0.keys.forget(disk.id());
        }
        disk.detached();
        self.0.session.release(disk).await.map_err(retry_attach)
    }

    /// Releases a disk in the background, however long that takes: for whoever does not wait for it.
    pub fn release(&self, disk: VirtualDisk) {
        let proxy = self.clone();
        self.0.env.spawn("proxy-release", async move {
            // Each time it waits for what was lacking.
            while !disk.latest().is_lost() && proxy.detach(&disk).await.is_err() {}
        });
    }

    /// Releases everything, within [`RELEASE_TIMEOUT`]; for a clean stop. What cannot be released by
    /// then (a write without a quorum, a root without a leader) is left to the end of the lease.
    pub async fn shutdown(&self) {
        self.shutdown_boxed().await;
    }

    #[inline(never)]
    fn shutdown_boxed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.0.session.begin_stop();
            self.0.pauses.resume_all();
            let releasing = self.attached().into_iter().map(|disk| async move {
                let release = self.0.env.timeout(RELEASE_TIMEOUT, self.detach(&disk));
                let text = match release.await {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => error.to_string(),
                    Err(elapsed) => elapsed.to_string(),
                };
                disk.latest().lose("the node is stopping");
                let name = &disk.record().name;
                event!(self.0.env, Warn, "proxy", "{name}: not released: {text}");
            });
            join_all(releasing).await;
            if let Some(cache) = self.0.client_cache.get() {
                cache.flash().close().await;
            }
        })
    }
}
