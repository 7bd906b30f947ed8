//! Wraps the secrets that were stored in the clear, by a preview or without a key service, and from
//! level 25 on the authority's key.
//!
//! Invariant: each change is a compare-and-set, so a pass may stop anywhere, run on several nodes at
//! once, and never undoes a concurrent change. It keeps no state.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Backoff, BoxFuture, event};
use hedgerow_protocol::{
    AccessKeyRecord, AccountRecord, BackupTargetRecord, DestinationRecord, DiskEntry, DiskTenancy,
    Envelope, HasSecrets, LEVEL_SAFE_DEFAULTS, PeerRecord, RecordTable, RootCommand, RootOutcome,
    RootRefusal, TenancyCommand, WebhookRecord, is_wrapped_secret,
};

use super::Kms;
use crate::admin::cluster::GROUP_TIMEOUT;
use crate::control::AdminError;

/// Pause between looks at the feature level in this node's directory.
const LEVEL_PAUSE: Duration = Duration::from_secs(2);
/// Pauses between passes. Later ones find only what raced with the first, and each reads every disk.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));

/// What a pass has done.
#[derive(Default)]
struct SweepProgress {
    wrapped: u64,
    /// Why something stays in the clear. It holds nothing else back.
    refusal: Option<String>,
}

fn has_clear_secret(value: &mut dyn HasSecrets) -> bool {
    (value.secrets_mut().iter()).any(|secret| !is_wrapped_secret(secret))
}

impl Kms {
    /// Runs for ever on a proxy node with a key service, and ends at once on any other.
    pub(crate) fn sweep_secrets(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if self.holders.proxy().is_none() || self.env.key_service().is_err() {
                return;
            }
            let (env, mut pauses) = (&self.env, PAUSES);
            loop {
                let (level, mut pass) = (self.level(), SweepProgress::default());
                if let Err(error) = self.sweep_once(&mut pass).await {
                    event!(env, Info, "kms", "wrapping secrets: {}", error.text());
                    pauses = PAUSES;
                }
                if pass.wrapped > 0 {
                    event!(env, Info, "kms", "wrapped {} secrets", pass.wrapped);
                }
                if let Some(reason) = pass.refusal {
                    event!(env, Warn, "kms", "a secret is still in the clear: {reason}");
                }
                if level < LEVEL_SAFE_DEFAULTS {
                    let upgrade = self.until_level(LEVEL_SAFE_DEFAULTS);
                    env.timeout(pauses.next_pause(), upgrade).await.ok();
                } else {
                    env.sleep(pauses.next_pause()).await;
                }
            }
        })
    }

    fn level(&self) -> u16 {
        self.groups.directory().view().state.feature_level
    }

    async fn until_level(&self, level: u16) {
        while self.level() < level {
            self.env.sleep(LEVEL_PAUSE).await;
        }
    }

    async fn sweep_once(&self, pass: &mut SweepProgress) -> Result<(), AdminError> {
        (self.sweep_table::<AccessKeyRecord>(RecordTable::ACCESS_KEYS, pass)).await?;
        (self.sweep_table::<BackupTargetRecord>(RecordTable::BACKUP_TARGETS, pass)).await?;
        (self.sweep_table::<AccountRecord>(RecordTable::ACCOUNTS, pass)).await?;
        (self.sweep_table::<WebhookRecord>(RecordTable::ALERTS, pass)).await?;
        (self.sweep_table::<DestinationRecord>(RecordTable::DESTINATIONS, pass)).await?;
        if self.peers.can_reach_peers() {
            (self.sweep_table::<PeerRecord>(RecordTable::PEERS, pass)).await?;
        }
        for entry in self.groups.disk_entries(None, GROUP_TIMEOUT).await?.entries {
            let is_clear = |mut rules: hedgerow_protocol::AccessRules| {
                has_clear_secret(&mut rules)
                    || (rules.logins()).is_ok_and(|mut logins| has_clear_secret(&mut logins))
            };
            if entry.access_rules().is_ok_and(is_clear)
                && let Some(present) = self
                    .lookup
                    .entries_by_id(entry.record.disk)
                    .await?
                    .entries
                    .pop()
            {
                self.sweep_disk(&present, pass).await?;
            }
        }
        pass.wrapped += u64::from(self.pki.wrap_authority().await?);
        Ok(())
    }

    async fn sweep_table<T: Envelope + HasSecrets + Clone + PartialEq>(
        &self,
        table: RecordTable,
        pass: &mut SweepProgress,
    ) -> Result<(), AdminError> {
        for (key, mut seen) in self.cluster.records::<T>(table, &[]).await? {
            if !has_clear_secret(&mut seen) {
                continue;
            }
            let mut wrapped = seen.clone();
            self.secrets.wrap_secrets(&mut wrapped).await?;
            let replace = |present: Option<T>| match present {
                Some(present) if present == seen => Ok(Some(wrapped.clone())),
                changed => Ok(changed),
            };
            match self.cluster.update_record(table, &key, replace).await {
                Ok(stored) => pass.wrapped += u64::from(stored == Some(wrapped)),
                Err(AdminError::Refused(_, reason)) => {
                    pass.refusal = Some(format!("{}: {reason}", seen.secret_kind()));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn sweep_disk(
        &self,
        entry: &DiskEntry,
        pass: &mut SweepProgress,
    ) -> Result<(), AdminError> {
        let mut rules = entry.access_rules().map_err(AdminError::invalid)?;
        let mut logins = rules.logins().map_err(AdminError::invalid)?;
        if !has_clear_secret(&mut rules) && !has_clear_secret(&mut logins) {
            return Ok(());
        }
        self.secrets.wrap_rules(&mut rules).await?;
        let command = TenancyCommand::ChangeDisk {
            disk: entry.record.disk,
            revision: entry.revision,
            policy: Box::default(),
            tenancy: Box::new(DiskTenancy {
                tenant: entry.record.tenant,
                class: entry.labels().class,
                rules,
            }),
        };
        match self.cluster.command(RootCommand::Tenancy(command)).await? {
            // Another node's pass was first, or else the next pass sees to it.
            RootOutcome::Refused(RootRefusal::OptionsChanged { .. }) => {}
            RootOutcome::Refused(reason) => {
                pass.refusal = Some(format!("disk {}: {reason}", entry.record.name));
            }
            _ => pass.wrapped += 1,
        }
        Ok(())
    }
}
