//! [`SavedFolder`]: the local files in which an import keeps what it does not apply.

#![expect(
    clippy::disallowed_methods,
    reason = "a user's files are outside the node's pools, and are not simulated"
)]

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use bytes::Bytes;
use hedgerow_env::Env;

use crate::{BackupError, Result};

pub(super) struct SavedFolder {
    env: Env,
    path: PathBuf,
}

impl SavedFolder {
    pub(super) async fn create(env: &Env, path: PathBuf) -> Result<Self> {
        let env = env.clone();
        let folder = Self { env, path };
        let create = |path| DirBuilder::new().recursive(true).mode(0o700).create(path);
        folder.run("", create).await.map(|()| folder)
    }

    pub(super) async fn write(&self, name: &str, contents: Bytes) -> Result<()> {
        self.run(name, |path| fs::write(path, contents)).await
    }

    /// Adds one line of JSON.
    pub(super) async fn append(&self, name: &str, value: &impl serde::Serialize) -> Result<()> {
        let line = serde_json::to_string(value).expect("it has only string keys") + "\n";
        let append = move |path| {
            let mut file = File::options().append(true).create(true).open(path)?;
            file.write_all(line.as_bytes())
        };
        self.run(name, append).await
    }

    async fn run(
        &self,
        name: &str,
        work: impl FnOnce(PathBuf) -> io::Result<()> + Send + 'static,
    ) -> Result<()> {
        let (path, shown) = (self.path.join(name), self.path.join(name));
        let done = self.env.blocking("import-save", || work(path)).await;
        done.map_err(|error| {
            BackupError::Store(format!("cannot write {}: {error}", shown.display()))
        })
    }
}
