//! The [`KeyService`] over any [`Provider`]: names, limits, and the check of what is unwrapped.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{
    BoxFuture, Env, Instant, KeyError, KeyService, MASTER_KEY_NAME_BYTES_MAX, Secret,
    WRAPPED_BYTES_MAX,
};
use ring::digest::{Context, Digest, SHA256, SHA256_OUTPUT_LEN};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::kmip::Kmip;
use crate::{Cleared, KeyCommand, KeyFile, KmipConfig, wrong_key};

/// Just below the 3 s after which callers give up, so that they get the cause.
const CALL_TIMEOUT: Duration = Duration::from_millis(2800);
/// Bounds the processes, connections and threads when many disks are attached at once.
const CALLS_AT_ONCE: usize = 16;

/// Where the master keys are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Provider {
    /// In a file of this machine.
    File(KeyFile),
    /// In a KMIP server.
    Kmip(KmipConfig),
    /// Behind a program.
    Command(KeyCommand),
}

impl Provider {
    /// Checks the local files that it needs, without contacting anything. Blocks.
    ///
    /// # Errors
    /// One of them cannot be used at present.
    pub fn check_files(&self) -> Result<(), KeyError> {
        match self {
            Self::File(file) => file.names().map(drop),
            Self::Kmip(config) => config.connector().map(drop).map_err(KeyError::Unavailable),
            Self::Command(_) => Ok(()),
        }
    }

    /// Its key service. Nothing is read or contacted before the first call.
    #[must_use]
    pub fn into_service(self, env: &Env) -> Arc<dyn KeyService> {
        let backend = match self {
            Self::File(file) => Backend::File(file),
            Self::Kmip(config) => Backend::Kmip(Kmip::new(env.clone(), config)),
            Self::Command(command) => Backend::Command(command),
        };
        Arc::new(Service {
            env: env.clone(),
            backend,
            turns: Arc::new(Semaphore::new(CALLS_AT_ONCE)),
        })
    }
}

enum Backend {
    File(KeyFile),
    Kmip(Kmip),
    Command(KeyCommand),
}

struct Service {
    env: Env,
    backend: Backend,
    turns: Arc<Semaphore>,
}

/// The right to make one call.
struct Turn {
    env: Env,
    deadline: Instant,
    _permit: OwnedSemaphorePermit,
}

impl Turn {
    /// The job keeps the turn until it ends, also if its caller has given up.
    async fn blocking<T: Send + 'static>(
        self,
        job: impl FnOnce(&Env, Instant) -> T + Send + 'static,
    ) -> T {
        let env = self.env.clone();
        let job = move || {
            let turn = self;
            job(&turn.env, turn.deadline)
        };
        env.blocking("key-service", job).await
    }

    async fn run(
        self,
        command: &KeyCommand,
        operation: &[&str],
        input: &[u8],
    ) -> Result<Cleared, KeyError> {
        let (command, input) = (command.clone(), Cleared::new(input.to_vec()));
        let operation: Vec<String> = operation.iter().map(|word| (*word).to_owned()).collect();
        (self.blocking(move |env, deadline| command.run(env, &operation, &input, deadline))).await
    }
}

/// A name may come from a backup's manifest and becomes a command's argument, so it cannot pass for
/// an option, a shell's syntax or the way out of a directory.
fn is_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/@+=".contains(c);
    name.len() <= MASTER_KEY_NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_plain)
        && !name.contains("..")
}

const NAME_RULE: &str = "a master key's name has up to 256 letters, digits and -_.:/@+=, begins \
                         with a letter or digit, and has no \"..\"";

fn check_name(name: &str) -> Result<(), KeyError> {
    (is_name(name).then_some(())).ok_or_else(|| KeyError::UnknownKey(NAME_RULE.into()))
}

/// Wrapped with the secret. Nobody without the secret can make the check of a changed one.
fn check_of(context: &[u8], secret: &[u8]) -> Digest {
    let mut hash = Context::new(&SHA256);
    hash.update(b"hedgerow wrapped secret\n");
    hash.update(&(context.len() as u64).to_be_bytes());
    hash.update(context);
    hash.update(secret);
    hash.finish()
}

impl Service {
    async fn turn(&self) -> Result<Turn, KeyError> {
        let deadline = self.env.now() + CALL_TIMEOUT;
        let waiting = Arc::clone(&self.turns).acquire_owned();
        let Ok(Ok(permit)) = self.env.deadline(deadline, waiting).await else {
            let text = format!("{} is busy with {CALLS_AT_ONCE} calls", self.describe());
            return Err(KeyError::Unavailable(text));
        };
        Ok(Turn {
            env: self.env.clone(),
            deadline,
            _permit: permit,
        })
    }

    /// A cluster's first key is the last of its file, which the operator has made already.
    async fn create(&self, is_first: bool) -> Result<String, KeyError> {
        let turn = self.turn().await?;
        let name = match &self.backend {
            Backend::File(file) => {
                let file = file.clone();
                let job = move |env: &Env, _| match is_first {
                    true => file
                        .names()
                        .map(|mut names| names.pop().unwrap_or_default()),
                    false => file.append(env),
                };
                turn.blocking(job).await?
            }
            Backend::Kmip(kmip) => kmip.create(turn.deadline).await?,
            Backend::Command(command) => {
                let output = turn.run(command, &["create"], &[]).await?;
                String::from_utf8_lossy(&output).trim().to_owned()
            }
        };
        // Not quoted: a command may have printed the key instead.
        let wrong = || format!("{} named its new key wrongly: {NAME_RULE}", self.describe());
        (is_name(&name).then_some(name)).ok_or_else(|| KeyError::Unavailable(wrong()))
    }

    async fn encrypt(&self, master: &str, plain: Cleared) -> Result<Vec<u8>, KeyError> {
        let turn = self.turn().await?;
        match &self.backend {
            Backend::File(file) => {
                let (file, master) = (file.clone(), master.to_owned());
                (turn.blocking(move |env, _| file.encrypt(env, &master, &plain))).await
            }
            Backend::Kmip(kmip) => kmip.encrypt(master, &plain, turn.deadline).await,
            Backend::Command(command) => {
                Ok(turn.run(command, &["wrap", master], &plain).await?.to_vec())
            }
        }
    }

    async fn decrypt(&self, master: &str, wrapped: &[u8]) -> Result<Cleared, KeyError> {
        let turn = self.turn().await?;
        match &self.backend {
            Backend::File(file) => {
                let (file, master, wrapped) = (file.clone(), master.to_owned(), wrapped.to_vec());
                (turn.blocking(move |_, _| file.decrypt(&master, &wrapped))).await
            }
            Backend::Kmip(kmip) => kmip.decrypt(master, wrapped, turn.deadline).await,
            Backend::Command(command) => turn.run(command, &["unwrap", master], wrapped).await,
        }
    }
}

impl KeyService for Service {
    fn describe(&self) -> String {
        match &self.backend {
            Backend::File(file) => format!("key file {}", file.path().display()),
            Backend::Kmip(kmip) => format!("KMIP server {}", kmip.config.servers.join(", ")),
            Backend::Command(command) => format!("key command {}", command.program.display()),
        }
    }

    fn first_key(&self) -> BoxFuture<'_, Result<String, KeyError>> {
        Box::pin(self.create(true))
    }

    fn key_file(&self) -> BoxFuture<'_, Result<Option<Secret>, KeyError>> {
        Box::pin(async move {
            let Backend::File(file) = &self.backend else {
                return Ok(None);
            };
            let (turn, file) = (self.turn().await?, file.clone());
            turn.blocking(move |_, _| file.text()).await.map(Some)
        })
    }

    fn next_key<'a>(&'a self, current: &'a str) -> BoxFuture<'a, Result<String, KeyError>> {
        Box::pin(async move {
            let name = self.create(false).await?;
            if name == current {
                let text = format!("{} named the current key as a new one", self.describe());
                return Err(KeyError::Unavailable(text));
            }
            Ok(name)
        })
    }

    fn wrap<'a>(
        &'a self,
        master: &'a str,
        context: &'a [u8],
        secret: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, KeyError>> {
        Box::pin(async move {
            check_name(master)?;
            let check = check_of(context, secret);
            let plain = Cleared::new([secret, check.as_ref()].concat());
            let wrapped = self.encrypt(master, plain).await?;
            let problem = if wrapped.len() > WRAPPED_BYTES_MAX {
                format!("returned more than {WRAPPED_BYTES_MAX} bytes")
            } else if (wrapped.windows(SHA256_OUTPUT_LEN)).any(|part| part == check.as_ref()) {
                "returned the key without encrypting it".into()
            } else {
                return Ok(wrapped);
            };
            let text = format!("{} {problem}", self.describe());
            Err(KeyError::Unavailable(text))
        })
    }

    fn unwrap<'a>(
        &'a self,
        master: &'a str,
        context: &'a [u8],
        wrapped: &'a [u8],
    ) -> BoxFuture<'a, Result<Secret, KeyError>> {
        Box::pin(async move {
            check_name(master)?;
            if wrapped.len() > WRAPPED_BYTES_MAX {
                return Err(wrong_key(master));
            }
            let plain = self.decrypt(master, wrapped).await?;
            match plain.split_last_chunk::<SHA256_OUTPUT_LEN>() {
                Some((secret, check)) if check_of(context, secret).as_ref() == check => {
                    Ok(Secret::new(secret.to_vec()))
                }
                _ => Err(wrong_key(master)),
            }
        })
    }
}
