//! [`Memory`]: a store that lives as long as its repository, for the simulator.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use hedgerow_env::BoxFuture;

use super::{Listed, Store};
use crate::Result;

#[derive(Default)]
pub(crate) struct Memory(Mutex<BTreeMap<String, Bytes>>);

impl Memory {
    fn files(&self) -> MutexGuard<'_, BTreeMap<String, Bytes>> {
        self.0.lock().expect("no panic under this lock")
    }
}

impl Store for Memory {
    fn get<'a>(&'a self, key: &'a str, _: usize) -> BoxFuture<'a, Result<Option<Bytes>>> {
        Box::pin(ready(Ok(self.files().get(key).cloned())))
    }

    fn put<'a>(&'a self, key: &'a str, contents: Bytes) -> BoxFuture<'a, Result<()>> {
        self.files().insert(key.to_owned(), contents);
        Box::pin(ready(Ok(())))
    }

    fn exists<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<bool>> {
        Box::pin(ready(Ok(self.files().contains_key(key))))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<()>> {
        self.files().remove(key);
        Box::pin(ready(Ok(())))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<Listed>>> {
        let listed = |(key, contents): (&String, &Bytes)| {
            let (parent, name) = key.rsplit_once('/').unwrap_or(("", key));
            (parent == folder).then(|| Listed {
                name: name.to_owned(),
                bytes: contents.len() as u64,
            })
        };
        Box::pin(ready(Ok(self.files().iter().filter_map(listed).collect())))
    }
}
