//! The credential of a command: which file it is, and the `Env` that uses it.
//!
//! Invariant: a command that has a credential, named or at a default place, falls back to plaintext
//! only with `--allow-plaintext`. Otherwise whoever answers at a node's address could pose as it.

use std::io::ErrorKind;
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
    let plaintext = match options.allow_plaintext {
        true => Plaintext::Allowed,
        false => Plaintext::Refused,
    };
    if let Some(path) = &options.credential {
        return named(&env, path, plaintext);
    }
    // It is for all users of a host, if they can read it.
    let shared = local_node::config_path().with_file_name("credential.pem");
    let mut places = default_credential_path()
        .into_iter()
        .chain([shared.clone()]);
    // A link to a file that has gone still shows that the user expects TLS.
    let Some(path) = places.find(|path| path.symlink_metadata().is_ok()) else {
        return Ok(env);
    };
    if dev::addresses(None)
        .is_ok_and(|nodes| address.split(',').all(|one| nodes.contains(&one.into())))
    {
        return Ok(env);
    }
    secure(&env, &path, plaintext).or_else(|error| {
        let cause = error.downcast_ref().map(std::io::Error::kind);
        let is_not_ours = path == shared && cause == Some(ErrorKind::PermissionDenied);
        let path = path.display();
        if is_not_ours || options.allow_plaintext {
            event!(env, Warn, "security", "not using {path}: {error:#}");
            return Ok(env);
        }
        let text = format!("the credential {path}: {error:#}");
        Err(AdminError::new(ErrorCode::Unauthenticated, text).into())
    })
}

/// An `Env` for commands that authenticates with the credential at `path`.
pub(crate) fn credential_env(logging: Logging, path: &Path) -> anyhow::Result<Env> {
    named(&client_env(logging), path, Plaintext::Refused)
}

/// An `Env` for commands that has no certificate, and trusts the certificate (DER) in a node's
/// chain for which `is_authority` holds.
pub(crate) fn pinned_env(
    logging: Logging,
    is_authority: impl Fn(&[u8]) -> bool + Send + Sync + 'static,
) -> anyhow::Result<Env> {
    Ok(Tls::pinned(is_authority, hedgerow_pki::identify).secure(&client_env(logging)))
}

fn named(env: &Env, path: &Path, plaintext: Plaintext) -> anyhow::Result<Env> {
    secure(env, path, plaintext).map_err(|error| {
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
