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

    /// Its own directory, and those of its journal and its read cache on flash.
    pub(super) fn directories(&self) -> impl Iterator<Item = &str> {
        let flash = self.flash.iter().flat_map(|flash| {
            let cache = flash.read_cache.as_ref().map(|(directory, _)| directory);
            flash.journal_directory.iter().chain(cache)
        });
        flash.chain([&self.config.directory]).map(String::as_str)
    }

    /// Whether it is a first pool inside the directory of a data pool. Such a pool holds no blobs.
    pub(super) fn is_nested(&self) -> bool {
        self.number == 0 && self.config.capacity_bytes == 0
    }

    /// The directory at which its drive is mounted.
    pub(crate) fn drive(&self) -> &str {
        let parent = self
            .directory()
            .rsplit_once('/')
            .filter(|_| self.is_nested());
        parent.map_or(self.directory(), |(parent, _)| parent)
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

/// The kind of a pool that is added to `others`. Disks prefer HDD pools by default, so the only HDD
/// pool of a node would take all of its data. Only an HDD pool has its journal elsewhere.
pub(super) fn residence_beside(others: &[Listed], settings: &PoolSettings) -> Residence {
    let mut others = others.iter().filter(|pool| !pool.is_nested());
    let is_flash = settings.journal_directory.is_none()
        && others.all(|pool| pool.config.residence == Residence::Flash);
    settings.residence.unwrap_or(match is_flash {
        true => Residence::Flash,
        false => Residence::Hdd,
    })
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

/// The pools of the configuration after a takeover: the first pool in `directory`, and all of
/// `configured` as data pools. It keeps its journal where the pool around it does.
pub(super) fn with_nested_first(
    configured: &[Listed],
    changes: &PoolChanges,
    directory: &str,
) -> Vec<Listed> {
    let mut first = Listed::added(directory, &PoolSettings::default(), 0);
    let all = changed(configured, changes);
    if let Some(host) = all.iter().find(|pool| pool.directory() == first.drive()) {
        let mut settings = host.settings();
        settings.capacity_bytes = None;
        first = Listed::added(directory, &settings, 0);
    }
    first.flash = first.flash.filter(|_| configured[0].flash.is_some());
    let mut pools = [&[first], configured].concat();
    pools[1].number = number(configured.len());
    pools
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
