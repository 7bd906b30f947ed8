//! The iSCSI gateway: each exported disk is a target with one logical unit.
//!
//! The sessions of a target share one device, because a reset aborts the tasks of all of them. Each
//! also holds a session of [`Volumes`], which keeps the disk attached.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use hedgerow_env::{Env, TaskHandle};
use hedgerow_iscsi::{
    Admission, ChapAccount, ChapCredentials, IscsiServer, LogicalUnit, TARGET_NAME_PREFIX,
    TargetCatalog, TargetDescription, target_name,
};
use hedgerow_ports::{OpenError, Peer};
use hedgerow_protocol::{AccessRules, DiskChap, DiskRecord, RefusedHost, is_wrapped_secret};
use hedgerow_proxy::{SecretKeys, VolumeCatalog, Volumes};

use super::{Gateway, catalog, reachable};
use crate::config::{Exports, IscsiConfig, NodeConfig};
use crate::error::RolesError;

pub(crate) const SERVICE: &str = "iscsi";

/// Starts the portal.
pub(crate) async fn start(
    env: &Env,
    node: &NodeConfig,
    config: &IscsiConfig,
    volumes: &Volumes,
) -> Result<Arc<dyn Gateway>, RolesError> {
    let catalog = catalog(volumes, &config.exports);
    let chap = config.chap.as_ref().map(|(user, secret)| ChapCredentials {
        initiator: ChapAccount {
            user: user.clone(),
            secret: secret.clone().into_bytes(),
        },
        target: None,
    });
    let targets = Targets {
        catalog: catalog.clone(),
        secret_keys: volumes.secret_keys().clone(),
        chap,
        portals: config.advertise.iter().cloned().collect(),
    };
    let server = Arc::new(IscsiServer::start(env, &config.listen, Arc::new(targets)).await?);
    let (watched, followed) = (Arc::clone(&server), volumes.clone());
    let withdrawing = env.spawn("iscsi-withdraw", async move {
        loop {
            followed.listed().await;
            watched.withdraw_missing();
        }
    });
    let listening = || reachable(server.address(), &node.advertise);
    let address = config.advertise.clone().unwrap_or_else(listening);
    let exports = match &config.exports {
        Exports::All => None,
        Exports::Names(names) => Some(names.clone()),
    };
    volumes.set_portal(address.clone(), exports);
    if let Some((user, secret)) = config.chap.clone() {
        volumes.set_chap(DiskChap { user, secret });
    }
    Ok(Arc::new(Portal {
        address,
        server,
        catalog,
        withdrawing,
    }))
}

struct Portal {
    server: Arc<IscsiServer>,
    address: String,
    catalog: VolumeCatalog,
    withdrawing: TaskHandle,
}

impl Gateway for Portal {
    fn service(&self) -> &'static str {
        SERVICE
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn exports(&self, names: Option<&[String]>) -> Vec<(DiskRecord, String)> {
        let records = self.catalog.narrowed(names).records().into_iter();
        let served = records.filter(|record| is_served(&self.catalog, &record.name));
        let exports = served.filter_map(|record| {
            let target = target_name(&record.name).ok()?;
            Some((record, format!("{SERVICE}://{}/{target}/0", self.address)))
        });
        exports.collect()
    }

    fn refused_hosts(&self) -> Vec<RefusedHost> {
        self.catalog.refused_hosts(SERVICE)
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        self.withdrawing.abort();
        Box::pin(self.server.stop())
    }
}

/// The exported disks as targets.
struct Targets {
    catalog: VolumeCatalog,
    secret_keys: SecretKeys,
    /// For the disks that have no CHAP account of their own. From feature level 25 on, their rules
    /// carry it.
    chap: Option<ChapCredentials>,
    /// What SendTargets shows; when empty, the address that the initiator connected to.
    portals: Vec<String>,
}

/// Whether the disk has CHAP, or no login for another protocol either.
fn is_served(catalog: &VolumeCatalog, disk: &str) -> bool {
    catalog
        .rules(disk)
        .is_some_and(|rules| rules.serves_iscsi())
}

fn account(chap: DiskChap) -> ChapAccount {
    if is_wrapped_secret(&chap.secret) {
        return ChapAccount::unavailable(chap.user);
    }
    ChapAccount {
        user: chap.user,
        secret: chap.secret.into_bytes(),
    }
}

impl TargetCatalog for Targets {
    fn target_names(&self) -> Vec<String> {
        let mut records = self.catalog.records();
        records.retain(|record| is_served(&self.catalog, &record.name));
        let names = records.iter().map(|record| target_name(&record.name));
        names.flatten().collect()
    }

    fn find(&self, name: &str) -> Option<TargetDescription> {
        let listed = self.catalog.find(name.strip_prefix(TARGET_NAME_PREFIX)?)?;
        let rules = self.catalog.rules(&listed.record.name);
        let mut rules = rules.filter(AccessRules::serves_iscsi)?;
        self.secret_keys.unwrap_held(&mut rules);
        let own = rules.chap.map(|chap| ChapCredentials {
            initiator: account(chap),
            target: rules.mutual_chap.map(account),
        });
        let unit = LogicalUnit {
            device: listed.device,
            identity: listed.identity,
            name: listed.record.name,
        };
        Some(TargetDescription {
            name: name.to_owned(),
            units: BTreeMap::from([(0, unit)]),
            chap: own.or_else(|| self.chap.clone()),
            portals: self.portals.clone(),
        })
    }

    fn is_cached(&self) -> bool {
        true
    }

    fn refresh_for<'a>(
        &'a self,
        target: Option<&'a str>,
        peer: &'a Peer,
    ) -> BoxFuture<'a, Result<(), OpenError>> {
        match target.map(|target| target.strip_prefix(TARGET_NAME_PREFIX)) {
            // No list can hold a target of another naming authority.
            Some(None) => Box::pin(std::future::ready(Ok(()))),
            disk => Box::pin(async move {
                self.catalog.refresh_for(disk.flatten(), peer).await?;
                let disk = disk
                    .flatten()
                    .filter(|disk| self.catalog.is_visible(disk, peer));
                if let Some(mut rules) = disk.and_then(|disk| self.catalog.rules(disk)) {
                    // This gets their key. Without it, `find` has the login told to retry.
                    self.secret_keys.unwrap(&mut rules).await.ok();
                }
                Ok(())
            }),
        }
    }

    fn is_visible(&self, name: &str, peer: &Peer) -> bool {
        let disk = name.strip_prefix(TARGET_NAME_PREFIX);
        disk.is_some_and(|disk| {
            self.catalog.is_visible(disk, peer) && is_served(&self.catalog, disk)
        })
    }

    fn admit(&self, target: &TargetDescription, initiator: &str) -> Result<Admission, OpenError> {
        let unit = target.units.get(&0).ok_or(OpenError::NotFound)?;
        let session = self
            .catalog
            .admit_to_port(&unit.name, unit.identity, initiator)?;
        Ok(Admission::of_session(session))
    }
}
