//! [`MemoryCatalog`]: targets that are listed in memory, for tests and for the example server.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::port::{BlockDevice, ChapCredentials, LogicalUnit, TargetCatalog, TargetDescription};

/// A catalog that can be changed at any time.
#[derive(Debug, Default)]
pub struct MemoryCatalog {
    targets: Mutex<BTreeMap<String, TargetDescription>>,
}

impl MemoryCatalog {
    /// Exports `device` as LUN 0 of the target `name`.
    pub fn export(
        &self,
        name: &str,
        device: Arc<dyn BlockDevice>,
        identity: [u8; 16],
        chap: Option<ChapCredentials>,
    ) {
        let unit = LogicalUnit {
            device,
            identity,
            name: name.to_owned(),
        };
        let description = TargetDescription {
            name: name.to_owned(),
            units: BTreeMap::from([(0, unit)]),
            chap,
            portals: Vec::new(),
        };
        self.lock().insert(name.to_owned(), description);
    }

    /// Exports nothing under this name any more.
    pub fn remove(&self, name: &str) {
        self.lock().remove(name);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, TargetDescription>> {
        self.targets
            .lock()
            .expect("no holder of the catalog panics")
    }
}

impl TargetCatalog for MemoryCatalog {
    fn target_names(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    fn find(&self, name: &str) -> Option<TargetDescription> {
        self.lock().get(name).cloned()
    }
}
