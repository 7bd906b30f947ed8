//! The credential of a command: which file it is, and the `Env` that uses it.
//!
//! Invariant: a credential that the user named never falls back to plaintext. One that was found at
//! a default place does, with a warning, since it may be meant for another cluster.

use std::path::{Path, PathBuf};

use hedgerow_admin::{AdminError, ErrorCode};
use hedgerow_env::{Env, event};
use hedgerow_net::tls::{Plaintext, Tls};

use crate::client::ClientOptions;
use crate::production::{Logging, client_env};
use crate::{dev, local_node, secret_file};

/// Where this user's default credential belongs.
fn default_credential_path() -> Option<PathBuf> {
    let directory = |name| {
        let value = std::env::var_os(name).map(PathBuf::from);
        value.filter(|path| path.is_absolute())
    };
    let home = || Some(directory("HOME")?.join(".config"));
    let config = directory("XDG_CONFIG_HOME").or_else(home)?;
    Some(config.join("hedgerow/credential.pem"))
}

/// `env`, secured as `options` ask. The development cluster is always reached in plaintext.
pub(crate) fn session_env(env: Env, options: &ClientOptions) -> anyhow::Result<Env> {
    let Some(address) = &options.connect else {
        return Ok(env);
    };
    if let Some(path) = &options.credential {
        return named(&env, path);
    }
    let places = default_credential_path().into_iter();
    // The second is for all users of a host, if they can read it.
    let mut places = places.chain([local_node::config_path().with_file_name("credential.pem")]);
    let Some(path) = places.find(|path| path.exists()) else {
        return Ok(env);
    };
    if dev::addresses(None)
        .is_ok_and(|nodes| address.split(',').all(|one| nodes.contains(&one.into())))
    {
        return Ok(env);
    }
    Ok(
        secure(&env, &path, Plaintext::Allowed).unwrap_or_else(|error| {
            let path = path.display();
            event!(env, Warn, "security", "not using {path}: {error:#}");
            env
        }),
    )
}

/// An `Env` for commands that authenticates with the credential at `path`.
pub(crate) fn credential_env(logging: Logging, path: &Path) -> anyhow::Result<Env> {
    named(&client_env(logging), path)
}

/// An `Env` for commands that has no certificate, and trusts the certificate (DER) in a node's
/// chain for which `is_authority` holds.
pub(crate) fn pinned_env(
    logging: Logging,
    is_authority: impl Fn(&[u8]) -> bool + Send + Sync + 'static,
) -> anyhow::Result<Env> {
    Ok(Tls::pinned(is_authority, hedgerow_pki::identify).secure(&client_env(logging)))
}

fn named(env: &Env, path: &Path) -> anyhow::Result<Env> {
    secure(env, path, Plaintext::Refused).map_err(|error| {
        let text = format!("--credential {}: {error:#}", path.display());
        AdminError::new(ErrorCode::Unauthenticated, text).into()
    })
}

fn secure(env: &Env, path: &Path, plaintext: Plaintext) -> anyhow::Result<Env> {
    let (credential, _) = super::parse(&super::read(path)?, env.wall())?;
    let tls = Tls::new(&credential, hedgerow_pki::identify, plaintext)?;
    secret_file::warn_if_readable(env, path);
    Ok(tls.secure(env))
}
