//! [`Reserve`]: room taken in advance, given up when a sorted file finds none.
//!
//! Invariants: what it holds is allocated; releasing it needs no room and no new descriptor;
//! who finds it released may
//! use its room, for it is taken and released under one lock. Does not: decide when to take the
//! room again (its owner calls [`Reserve::hold`]).

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use hedgerow_env::{BlockingFile, Disk, DiskError, Env, OpenMode};

/// A file that holds room. A cheap handle.
#[derive(Clone)]
pub struct Reserve(Arc<Inner>);

struct Inner {
    env: Env,
    disk: Arc<dyn Disk>,
    path: String,
    bytes: u64,
    /// The open file while it holds the room; locked while the file changes.
    held: Mutex<Option<Arc<dyn BlockingFile>>>,
}

impl Inner {
    fn held(&self) -> MutexGuard<'_, Option<Arc<dyn BlockingFile>>> {
        self.held.lock().expect("no panic under this lock")
    }

    fn hold(&self) -> Result<(), DiskError> {
        let mut held = self.held();
        if held.is_some() {
            return Ok(());
        }
        let file = self.disk.open_blocking(&self.path, OpenMode::Create)?;
        if file.length()? != self.bytes
            && let Err(error) = file.resize(self.bytes)
        {
            // What it got of it is for others.
            file.resize(0)?;
            return Err(error);
        }
        *held = Some(file);
        Ok(())
    }

    fn release(&self) {
        let mut held = self.held();
        if let Some(file) = held.take() {
            // Whoever wanted the room finds out whether there is some.
            file.resize(0).ok();
        }
    }
}

impl fmt::Debug for Reserve {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Reserve")
            .field("path", &self.0.path)
            .finish_non_exhaustive()
    }
}

impl Reserve {
    /// A reserve of `bytes` at `path`, not held yet.
    #[must_use]
    pub fn new(env: &Env, path: String, bytes: u64) -> Self {
        Self(Arc::new(Inner {
            env: env.clone(),
            disk: env.disk_handle(),
            path,
            bytes,
            held: Mutex::new(None),
        }))
    }

    /// Whether it holds its room.
    ///
    /// # Panics
    /// Never: nobody panics under its lock.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.0.held().is_some()
    }

    /// Takes the room, if it is not held.
    ///
    /// # Errors
    /// [`DiskError`]; `NoSpace` leaves nothing taken.
    pub async fn hold(&self) -> Result<(), DiskError> {
        let hold = || {
            let inner = Arc::clone(&self.0);
            self.0.env.blocking("pages-reserve", move || inner.hold())
        };
        crate::descriptors::retry(&self.0.env, hold, || {}).await
    }

    /// Gives the room up; when it returns, nobody holds it any more. Blocks.
    pub(crate) fn release(&self) {
        self.0.release();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use hedgerow_env::{BoxFuture, File};

    use super::*;
    use crate::testing::World;

    type Answer<T> = BoxFuture<'static, Result<T, DiskError>>;

    /// A disk and its one file, which notes each new length and whether another thread was kept out meanwhile.
    #[derive(Debug, Clone)]
    struct Watched {
        reserve: Weak<Inner>,
        resizes: Arc<Mutex<Vec<(u64, bool)>>>,
    }

    impl BlockingFile for Watched {
        fn resize(&self, length: u64) -> Result<(), DiskError> {
            let reserve = self.reserve.upgrade().unwrap();
            let is_locked = reserve.held.try_lock().is_err();
            self.resizes.lock().unwrap().push((length, is_locked));
            Ok(())
        }
        fn length(&self) -> Result<u64, DiskError> {
            Ok(0)
        }
        fn read_at(&self, _: u64, _: &mut [u8]) -> Result<(), DiskError> {
            unreachable!()
        }
        fn write_at(&self, _: u64, _: &[u8]) -> Result<(), DiskError> {
            unreachable!()
        }
        fn sync(&self) -> Result<(), DiskError> {
            unreachable!()
        }
    }

    impl Disk for Watched {
        fn open_blocking(&self, _: &str, _: OpenMode) -> Result<Arc<dyn BlockingFile>, DiskError> {
            Ok(Arc::new(self.clone()))
        }
        fn open(&self, _: &str, _: OpenMode) -> Answer<Arc<dyn File>> {
            unreachable!()
        }
        fn rename(&self, _: &str, _: &str) -> Answer<()> {
            unreachable!()
        }
        fn remove(&self, _: &str) -> Answer<()> {
            unreachable!()
        }
        fn list(&self, _: &str) -> Answer<Vec<String>> {
            unreachable!()
        }
        fn sync_directory(&self, _: &str) -> Answer<()> {
            unreachable!()
        }
        fn free_bytes(&self, _: &str) -> Answer<u64> {
            unreachable!()
        }
    }

    /// Who came between a release's word and its deed would find the file long, and count it as held.
    #[test]
    fn nobody_comes_in_while_the_file_of_a_reserve_changes() {
        let world = World::new(1);
        let resizes = Arc::new(Mutex::new(Vec::new()));
        let reserve = Arc::new_cyclic(|reserve: &Weak<Inner>| Inner {
            env: world.env(),
            disk: Arc::new(Watched {
                reserve: reserve.clone(),
                resizes: Arc::clone(&resizes),
            }),
            path: "reserve".to_owned(),
            bytes: 4096,
            held: Mutex::new(None),
        });
        reserve.hold().unwrap();
        reserve.release();
        assert_eq!(*resizes.lock().unwrap(), [(4096, true), (0, true)]);
    }
}
