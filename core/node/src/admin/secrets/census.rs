//! Counts the secrets of the root, for `kms status` and for a rotation of the master key.
//!
//! Invariant: a secrets key is needed if it is the newest or wraps a secret. Only those hold a
//! rotation back, so deleting the secrets of a lost master key lets it finish.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hedgerow_env::KeyError;
use hedgerow_protocol::{
    AccessKeyRecord, AccountRecord, AuthorityRecord, BackupTargetRecord, DestinationRecord,
    HasSecrets, NodeKeys, NodeRecord, RecordTable, RewrapProgress, SecretsKeyRecord,
    SecretsKeyReply, SecretsKeyRequest, SecretsReport, WebhookRecord, split_wrapped_secret,
};

use super::{Secrets, unavailable};
use crate::control::AdminError;

/// For a node's answer. Its key service has failed by then, and other nodes have been asked.
const CALL_TIMEOUT: Duration = Duration::from_secs(8);
/// Things that a report names. The others show once these are dealt with.
const NAMED_MAX: usize = 20;

#[derive(Default)]
struct SecretsCensus {
    wrapped: u64,
    clear: u64,
    /// For each secrets key that wraps any secret, the first few things that have one.
    users: BTreeMap<u32, Vec<String>>,
    /// The secrets keys that are needed.
    keys: Vec<SecretsKeyRecord>,
}

impl SecretsCensus {
    fn count(&mut self, value: &mut dyn HasSecrets, name: &str) {
        for secret in value.secrets_mut() {
            let Some((number, _)) = split_wrapped_secret(secret) else {
                self.clear += 1;
                continue;
            };
            self.wrapped += 1;
            let users = self.users.entry(number).or_default();
            if users.len() < NAMED_MAX && users.last().is_none_or(|last| last != name) {
                users.push(name.to_owned());
            }
        }
    }

    fn keys_not_under(&self, master: Option<&str>) -> Vec<u32> {
        let keys = self.keys.iter();
        let stale = keys.filter(|key| Some(key.keys.master.as_str()) != master);
        stale.map(|key| key.number).collect()
    }

    fn users_of(&self, numbers: &[u32]) -> Vec<String> {
        let users = numbers.iter().filter_map(|number| self.users.get(number));
        users.flatten().take(NAMED_MAX).cloned().collect()
    }
}

/// Why a node did not do as asked.
fn failure(reply: Option<SecretsKeyReply>) -> Option<KeyError> {
    match reply {
        Some(SecretsKeyReply::Done | SecretsKeyReply::Key(_)) => None,
        Some(SecretsKeyReply::NoKey(error)) => Some(error),
        Some(SecretsKeyReply::TryAgain(reason)) => Some(KeyError::Unavailable(reason)),
        None => Some(KeyError::Unavailable("its node did not answer".into())),
    }
}

impl Secrets {
    async fn secrets_keys(&self) -> Result<Vec<SecretsKeyRecord>, AdminError> {
        let records = self.secret_keys.records().await;
        records.map_err(|error| unavailable(&error))
    }

    async fn count_secrets(&self) -> Result<SecretsCensus, AdminError> {
        let mut census = SecretsCensus::default();
        let authority =
            (self.cluster).record::<AuthorityRecord>(RecordTable::PKI, AuthorityRecord::ROW);
        if let (Some(mut authority), _) = authority.await? {
            census.count(&mut authority, "the authority's key");
        }
        let keys = (self.cluster).records::<AccessKeyRecord>(RecordTable::ACCESS_KEYS, &[]);
        for (_, mut key) in keys.await? {
            let name = format!("access key {} ({})", key.view.id, key.view.name);
            census.count(&mut key, &name);
        }
        let targets = self
            .cluster
            .records::<BackupTargetRecord>(RecordTable::BACKUP_TARGETS, &[]);
        for (_, mut target) in targets.await? {
            let name = format!("backup target {}", target.name);
            census.count(&mut target, &name);
        }
        for mut peer in self.lookup.peers().await? {
            let name = format!("peer {}", peer.name);
            census.count(&mut peer, &name);
        }
        let destinations = self
            .cluster
            .records::<DestinationRecord>(RecordTable::DESTINATIONS, &[]);
        for (_, mut record) in destinations.await? {
            let name = format!("destination {}", record.view.name);
            census.count(&mut record, &name);
        }
        let accounts = self
            .cluster
            .records::<AccountRecord>(RecordTable::ACCOUNTS, &[]);
        let accounts = accounts.await?;
        let mut owners = BTreeMap::from([(0_u32.to_be_bytes().to_vec(), "none".to_owned())]);
        if !accounts.is_empty() {
            let tenants = self.lookup.tenants().await?;
            for tenant in tenants.into_iter().map(|one| one.record) {
                owners.insert(tenant.tenant.0.to_be_bytes().to_vec(), tenant.name);
            }
        }
        for (key, mut account) in accounts {
            // A deleted tenant's account signs nothing, and nobody can remove its keys.
            if let Some(owner) = owners.get(&key) {
                census.count(&mut account, &format!("temp URL key of tenant {owner}"));
            }
        }
        let receivers = (self.cluster).records::<WebhookRecord>(RecordTable::ALERTS, &[]);
        for (key, mut record) in receivers.await? {
            let name = if key == b"mail" {
                "alerts by mail"
            } else {
                "the webhook"
            };
            census.count(&mut record, name);
        }
        self.count_logins(&mut census).await?;
        // After the secrets, so that the key of each is among them.
        let mut keys = self.secrets_keys().await?;
        let newest = keys.last().map(|key| key.number);
        keys.retain(|key| Some(key.number) == newest || census.users.contains_key(&key.number));
        Ok(SecretsCensus { keys, ..census })
    }

    async fn count_logins(&self, census: &mut SecretsCensus) -> Result<(), AdminError> {
        for entry in self.lookup.entries_with_trash().await? {
            let mut rules = entry.access_rules().map_err(AdminError::invalid)?;
            census.count(
                &mut rules,
                &format!("CHAP of disk {}", entry.record.label()),
            );
            let mut logins = rules.logins().map_err(AdminError::invalid)?;
            census.count(
                &mut logins,
                &format!("NVMe secret of disk {}", entry.record.label()),
            );
        }
        Ok(())
    }

    /// Counts the secrets, and marks the key services in `nodes` that cannot unwrap their keys.
    pub(in crate::admin) async fn report_secrets(
        &self,
        master: Option<&str>,
        nodes: &mut [(NodeRecord, NodeKeys)],
    ) -> Result<SecretsReport, AdminError> {
        let census = self.count_secrets().await?;
        let mut report = SecretsReport::default();
        (report.wrapped, report.clear) = (census.wrapped, census.clear);
        report.under_former_masters = census.users_of(&census.keys_not_under(master));
        report.masters = (census.keys.iter().map(|key| key.keys.master.clone())).collect();
        report.masters.sort();
        report.masters.dedup();
        let numbers: Vec<u32> = census.keys.iter().map(|key| key.number).collect();
        let mut asked = Vec::new();
        for (node, keys) in nodes {
            let is_fit = matches!(
                keys,
                NodeKeys::NotConfigured | NodeKeys::Checked { probe: Ok(_), .. }
            );
            if is_fit && !numbers.is_empty() {
                let request = SecretsKeyRequest::Check(numbers.clone());
                let asking = self.secret_keys.ask(node, request, CALL_TIMEOUT);
                asked.push(async move { (node, keys, failure(asking.await)) });
            }
        }
        for (node, keys, failure) in join_all(asked).await {
            match (keys, failure) {
                (_, None) => {}
                (NodeKeys::Checked { probe, .. }, Some(error)) => *probe = Err(error),
                (_, Some(error)) => (report.problems).push((node.name.clone(), error.to_string())),
            }
        }
        Ok(report)
    }

    /// Has `node` wrap the secrets keys under `master`, and adds those that are left to `progress`.
    pub(in crate::admin) async fn rewrap_secrets_keys(
        &self,
        node: &NodeRecord,
        master: &str,
        progress: &mut RewrapProgress,
    ) -> Result<(), AdminError> {
        let mut cause = None;
        for key in self.secrets_keys().await? {
            if key.keys.master != master {
                let request = SecretsKeyRequest::Rewrap(key.number);
                cause = failure(self.secret_keys.ask(node, request, CALL_TIMEOUT).await).or(cause);
            }
        }
        let Some(cause) = cause else {
            return Ok(());
        };
        let left = self.count_secrets().await?.keys_not_under(Some(master));
        if !left.is_empty() {
            progress.left += left.len() as u64;
            progress.problem.get_or_insert(format!(
                "the key of secrets: {cause}. If it is lost, delete or replace the secrets that \
                 `hedgerow kms status` names"
            ));
        }
        Ok(())
    }
}
