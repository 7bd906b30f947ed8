//! Which pools a node has: those of its configuration, with what operators have changed since. Pure.

use hedgerow_protocol::{PoolChanges, PoolSettings, Residence};

use crate::config::flash::PoolFlash;
use crate::config::{NodeConfig, PoolConfig};

/// A pool as it is to be opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) config: PoolConfig,
    /// `None` leaves its journal where it is.
    pub(crate) flash: Option<PoolFlash>,
    /// 0 for the first pool. It names the pool's read cache.
    pub(crate) number: u16,
    pub(crate) is_draining: bool,
}

impl Listed {
    pub(crate) fn directory(&self) -> &str {
        &self.config.directory
    }

    /// A pool that the configuration does not list. It has no capacity unless `settings` give one.
    pub(crate) fn added(directory: &str, settings: &PoolSettings, position: usize) -> Self {
        let flash = PoolFlash {
            journal_directory: settings.journal_directory.clone(),
            read_cache: None,
        };
        Self {
            config: PoolConfig {
                directory: directory.to_owned(),
                residence: settings.residence.unwrap_or(Residence::Hdd),
                capacity_bytes: settings.capacity_bytes.unwrap_or(0),
            },
            flash: Some(flash),
            number: number(position),
            is_draining: false,
        }
    }

    pub(crate) fn settings(&self) -> PoolSettings {
        let mut settings = PoolSettings::default();
        settings.capacity_bytes = Some(self.config.capacity_bytes);
        settings.residence = Some(self.config.residence);
        settings.journal_directory = self.flash.clone().and_then(|it| it.journal_directory);
        settings
    }
}

fn number(position: usize) -> u16 {
    u16::try_from(position).expect("a node has few pools")
}

/// The pools of the configuration.
pub(super) fn configured(config: &NodeConfig, flash: Option<&[PoolFlash]>) -> Vec<Listed> {
    let listed = |(position, pool): (usize, &PoolConfig)| Listed {
        config: pool.clone(),
        flash: flash.map(|all| all.get(position).cloned().unwrap_or_default()),
        number: number(position),
        is_draining: false,
    };
    config.pools.iter().enumerate().map(listed).collect()
}

/// The pools that the node has. The first of the configuration is always the first.
pub(super) fn changed(configured: &[Listed], changes: &PoolChanges) -> Vec<Listed> {
    let mut all = configured.to_vec();
    for (directory, settings) in &changes.added {
        if all.iter().all(|pool| pool.directory() != directory) {
            let mut added = Listed::added(directory, settings, all.len());
            added.flash = added.flash.filter(|_| configured[0].flash.is_some());
            all.push(added);
        }
    }
    all.retain(|pool| pool.number == 0 || !changes.removed.contains(&pool.config.directory));
    for pool in &mut all {
        pool.is_draining = changes.draining.contains(&pool.config.directory);
    }
    all
}

/// How `pools` differ from the configuration.
pub(super) fn changes(configured: &[Listed], pools: &[Listed]) -> PoolChanges {
    let lacks = |all: &[Listed], pool: &Listed| {
        all.iter()
            .all(|other| other.directory() != pool.directory())
    };
    let directory = |pool: &Listed| pool.config.directory.clone();
    let mut changes = PoolChanges::default();
    let added = pools.iter().filter(|pool| lacks(configured, pool));
    changes.added = added.map(|it| (directory(it), it.settings())).collect();
    let draining = pools.iter().filter(|pool| pool.is_draining);
    changes.draining = draining.map(directory).collect();
    let removed = configured.iter().filter(|pool| lacks(pools, pool));
    changes.removed = removed.map(directory).collect();
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::config;

    #[test]
    fn changes_come_back_and_the_configuration_may_catch_up_with_them() {
        let before = configured(&config(), Some(&[]));
        let mut settings = PoolSettings::default();
        settings.capacity_bytes = Some(1 << 30);
        let mut pools = vec![before[0].clone(), Listed::added("new", &settings, 2)];
        pools[0].is_draining = true;
        let kept = changes(&before, &pools);
        assert_eq!(changed(&before, &kept), pools);

        let mut edited = config();
        edited.pools[1].directory = "new".into();
        let edited = configured(&edited, Some(&[]));
        let pools = changed(&edited, &kept);
        assert_eq!(pools[1], edited[1]);
        let left = changes(&edited, &pools);
        assert!(left.added.is_empty() && left.removed.is_empty());
        assert_eq!(left.draining, ["pool-0"]);
    }
}
