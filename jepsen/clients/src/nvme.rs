//! A [`Device`](crate::Device)'s clients over NVMe/TCP: each is a host with one controller.
//!
//! Invariants: no two open controllers have the same host NQN, since a target may serve only one
//! of them; a command is never sent twice, and never exceeds the target's MDTS.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_jepsen::run::workload::block::Request;
use hedgerow_nvme::host::{Command, Controller, HostConfig, HostError};

use crate::DeviceUrl;

/// The host NQNs at another vendor's target are this, a hyphen and a number.
pub const HOST_NQN_STEM: &str = "nqn.2026-11.io.hedgerow.jepsen:client";
/// A path becomes accessible within this time after its holder's death, if it is going to.
const ANA_TIMEOUT: Duration = Duration::from_secs(7);
/// Between two looks for a free host NQN.
const NAME_POLL: Duration = Duration::from_millis(10);
/// The smallest logical block that the NVM command set allows.
const BLOCK_BYTES_MIN: u32 = 512;

/// The host NQNs of a test. They are few and known beforehand, so an access list can name them.
#[derive(Clone)]
pub struct NvmeHosts(Arc<Mutex<BTreeSet<String>>>);

impl NvmeHosts {
    /// `STEM-0` to `STEM-N` for N `clients`. The extra name is for the final reads.
    #[must_use]
    pub fn new(stem: &str, clients: u32) -> Self {
        let names = (0..=clients).map(|number| format!("{stem}-{number}"));
        Self(Arc::new(Mutex::new(names.collect())))
    }

    /// The names that no controller has.
    #[must_use]
    pub fn unused(&self) -> Vec<String> {
        self.free().iter().cloned().collect()
    }

    fn free(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().expect("no panic under this lock")
    }

    fn try_take(&self) -> Option<HostName> {
        let nqn = self.free().pop_first()?;
        let hosts = self.clone();
        Some(HostName { nqn, hosts })
    }
}

/// A host NQN in use. Dropping it frees the name.
struct HostName {
    nqn: String,
    hosts: NvmeHosts,
}

impl Drop for HostName {
    fn drop(&mut self) {
        self.hosts.free().insert(std::mem::take(&mut self.nqn));
    }
}

/// One controller. Dropping it abandons its commands, which may still take effect.
pub(crate) struct NvmeSession {
    controller: Controller,
    pub(crate) sector_bytes: u32,
    pub(crate) size_bytes: u64,
    is_hedgerow: bool,
    _name: HostName,
}

impl NvmeSession {
    /// Connects, and waits until the path to `namespace` is accessible.
    pub(crate) async fn connect(
        env: &Env,
        (path, namespace): (&DeviceUrl, u32),
        hosts: &NvmeHosts,
        is_hedgerow: bool,
        process: u64,
    ) -> Result<Self, String> {
        let name = loop {
            match hosts.try_take() {
                Some(name) => break name,
                None => env.sleep(NAME_POLL).await,
            }
        };
        let mut config = HostConfig::new(&name.nqn, &path.name);
        (config.namespace, config.is_strict) = (namespace, is_hedgerow);
        // Other targets get Linux's defaults. Digests are optional, and the target of Linux 6.1
        // never answers a write that would have fitted into its capsule but waits for an R2T.
        config.digests = is_hedgerow && process % 2 == 1;
        config.in_capsule_data = !is_hedgerow || process % 3 != 2;
        let controller = Controller::connect(env, &path.address, &config).await;
        let controller = controller.map_err(|error| refusal(&error, &name.nqn, namespace))?;
        let found = controller.namespace();
        let sector_bytes = found.block_bytes;
        if found.block_count == 0 {
            return Err(format!("the subsystem has no active namespace {namespace}"));
        }
        if sector_bytes < BLOCK_BYTES_MIN || sector_bytes as usize > controller.transfer_bytes_max()
        {
            return Err(format!("the namespace has blocks of {sector_bytes} bytes"));
        }
        match env
            .timeout(ANA_TIMEOUT, until_accessible(&controller))
            .await
        {
            Ok(accessible) => accessible.map_err(|error| error.to_string())?,
            Err(_) => return Err("the ANA log says that this path is not accessible".to_owned()),
        }
        Ok(Self {
            controller,
            sector_bytes,
            size_bytes: found.block_count.saturating_mul(sector_bytes.into()),
            is_hedgerow,
            _name: name,
        })
    }

    /// Whether the path is still accessible, and the namespace has kept its format.
    pub(crate) fn is_usable(&self) -> bool {
        let namespace = self.controller.namespace();
        namespace.is_accessible && namespace.block_bytes == self.sector_bytes
    }

    pub(crate) async fn flush(&self) -> Result<(), String> {
        self.perform(Command::Flush).await.map(drop)
    }

    /// Writes `data` at `offset`, or else reads `length` bytes there.
    pub(crate) async fn transfer(
        &self,
        request: Request,
        (offset, length): (u64, u32),
        data: Option<Bytes>,
    ) -> Result<Bytes, String> {
        let sector = self.sector_bytes;
        let (first_block, block_count) = (offset / u64::from(sector), length / sector);
        if let Request::Zero(span) = request
            && self.is_hedgerow
        {
            // Both ways of zeroing, in turn.
            let command = match span.first % 2 {
                0 => Command::WriteZeroes {
                    first_block,
                    block_count,
                },
                _ => Command::Deallocate {
                    first_block,
                    block_count,
                },
            };
            return self.perform(command).await;
        }
        let (mut found, most) = (Vec::new(), self.controller.transfer_bytes_max());
        for from in (0..length).step_by(most) {
            let bytes = (length - from).min(u32::try_from(most).unwrap_or(u32::MAX));
            let first_block = first_block + u64::from(from / sector);
            let command = match &data {
                Some(data) => Command::Write {
                    first_block,
                    data: data.slice(from as usize..(from + bytes) as usize),
                },
                None => Command::Read {
                    first_block,
                    block_count: bytes / sector,
                },
            };
            found.extend_from_slice(&self.perform(command).await?);
        }
        Ok(found.into())
    }

    async fn perform(&self, command: Command) -> Result<Bytes, String> {
        if !self.is_usable() {
            return Err("the path is no longer accessible, or the namespace is gone".to_owned());
        }
        (self.controller.perform(command).await).map_err(|error| error.to_string())
    }
}

async fn until_accessible(controller: &Controller) -> Result<(), HostError> {
    let mut seen = controller.namespace();
    while !seen.is_accessible {
        seen = controller.changed(seen).await?;
    }
    Ok(())
}

/// Adds the meaning of the statuses with which a target refuses a host.
fn refusal(error: &HostError, host: &str, namespace: u32) -> String {
    let HostError::Status { code, .. } = error else {
        return error.to_string();
    };
    match code {
        0x00b => format!("{error}: the subsystem has no namespace {namespace}"),
        0x182 => format!("{error}: no such subsystem, or it is hidden from the host {host}"),
        0x184 => format!("{error}: the subsystem does not allow the host {host}"),
        0x191 => format!("{error}: the target demands authentication, which is not supported"),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_is_used_by_one_controller_at_a_time() {
        let hosts = NvmeHosts::new("nqn.a", 1);
        assert_eq!(hosts.unused(), ["nqn.a-0", "nqn.a-1"]);
        let (first, second) = (hosts.try_take().unwrap(), hosts.try_take().unwrap());
        assert_ne!(first.nqn, second.nqn);
        assert!(hosts.try_take().is_none());
        drop(second);
        assert_eq!(hosts.try_take().unwrap().nqn, "nqn.a-1");
    }
}
