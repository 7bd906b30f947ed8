//! [`Cache`]: the values that were used last, each loaded once however many tasks want it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use tokio::sync::OnceCell;

use crate::Result;

/// Made for a few hundred values, by offset. A failed load is not remembered.
pub(crate) struct Cache<V> {
    capacity: usize,
    /// The most recently used is first.
    cells: Mutex<VecDeque<(u64, Arc<OnceCell<V>>)>>,
}

impl<V: Clone> Cache<V> {
    pub(crate) fn new(capacity: usize) -> Self {
        let cells = Mutex::default();
        Self { capacity, cells }
    }

    /// The value at `offset`. `load` is polled only if it is absent.
    pub(crate) async fn get(
        &self,
        offset: u64,
        load: impl Future<Output = Result<V>>,
    ) -> Result<V> {
        self.cell(offset).get_or_try_init(|| load).await.cloned()
    }

    fn cell(&self, offset: u64) -> Arc<OnceCell<V>> {
        let mut cells = self.cells.lock().expect("no panic under this lock");
        let found = cells.iter().position(|cell| cell.0 == offset);
        let (_, cell) = found.and_then(|at| cells.remove(at)).unwrap_or_default();
        cells.push_front((offset, Arc::clone(&cell)));
        cells.truncate(self.capacity);
        cell
    }
}
