//! The commands `hedgerow kms ...`, and a node's key service.
//!
//! Invariant: no key material is printed.

use std::cell::Cell;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Subcommand;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::{KeyRotation, KmsNode, KmsNodeState, KmsSecrets, KmsStatus, RotationSpec};
use hedgerow_env::{Env, KeyError, event};
use hedgerow_kms::{KeyFile, Provider};
use serde_json::json;

use crate::client::{ClientOptions, Session};
use crate::out::say;
use crate::render::{self, Column, printable};
use crate::secret_file;

/// `hedgerow kms ...`
#[derive(Subcommand, Debug)]
pub(crate) enum KmsCommand {
    /// Create a key file, or add a master key to one. Needs no cluster
    Keygen {
        /// The key file
        file: PathBuf,
    },
    /// Check a key file, and list the names of its master keys. Needs no cluster
    Keys {
        /// The key file
        file: PathBuf,
    },
    /// Show the master keys in use, and whether each proxy node has them; fails if one does not
    Status,
    /// Change the master key, without rewriting data or destroying the old key. Repeat the command
    /// to resume it
    Rotate {
        /// Use this key of the key service [default: create one]
        #[arg(long, value_name = "NAME")]
        key: Option<String>,
        /// Do not wait for nodes that are marked down. They need the key when they return
        #[arg(long)]
        ignore_down: bool,
    },
}

/// Runs a KMS command.
#[inline(never)]
pub(crate) fn run(
    env: Env,
    options: ClientOptions,
    command: KmsCommand,
) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        match command {
            KmsCommand::Keygen { file } => keygen(&env, &file, options.json),
            KmsCommand::Keys { file } => {
                let names = KeyFile::new(file).names().map_err(file_failure)?;
                match options.json {
                    true => say!("{}", render::json(&json!({ "keys": names }))),
                    false => say!("{}", names.join("\n")),
                }
                Ok(())
            }
            KmsCommand::Status => status(&Session::open(env, options)?).await,
            KmsCommand::Rotate { key, ignore_down } => {
                let spec = RotationSpec { key, ignore_down };
                rotate(&Session::open(env, options)?, spec).await
            }
        }
    })
}

/// `env` with the key service of `provider`. A node starts without its keys too: it has other work.
pub(crate) fn with_key_service(env: Env, provider: Option<Provider>) -> Env {
    let Some(provider) = provider else { return env };
    if let Err(error) = provider.check_files() {
        event!(
            env,
            Warn,
            "kms",
            "encrypted disks cannot be attached: {error}"
        );
    }
    if let Provider::Kmip(kmip) = &provider {
        secret_file::warn_if_readable(&env, &kmip.private_key);
    }
    env.with_key_service(provider.into_service(&env))
}

/// The error of a key file that is used without a cluster.
pub(crate) fn file_failure(error: KeyError) -> anyhow::Error {
    match error {
        KeyError::Unavailable(text) => anyhow::Error::msg(text),
        other => other.into(),
    }
}

/// A file that root makes in a node's directory, such as /etc/hedgerow, must belong to the node's user.
fn give_to_node(path: &Path) {
    let directory = std::path::absolute(path)
        .ok()
        .and_then(|path| path.parent()?.metadata().ok());
    if let Some(owner) = directory {
        // Only root can give a file away, and only root needs to.
        std::os::unix::fs::lchown(path, Some(owner.uid()), None).ok();
    }
}

fn keygen(env: &Env, path: &Path, in_json: bool) -> anyhow::Result<()> {
    let file = KeyFile::new(path);
    let (key, is_new) = match file.create(env).map_err(file_failure)? {
        Some(key) => {
            give_to_node(path);
            (key, true)
        }
        None => (file.append(env).map_err(file_failure)?, false),
    };
    let path = path.to_string_lossy();
    if in_json {
        say!(
            "{}",
            render::json(&json!({ "file": path, "key": key, "created": is_new }))
        );
        return Ok(());
    }
    let (done, next) = match is_new {
        true => ("Created", "name it there as `file` in [kms]".to_owned()),
        false => ("Extended", format!("run `hedgerow kms rotate --key {key}`")),
    };
    say!(
        "{done} {} with the master key {key}.\nKeep a copy outside the cluster: without it, \
         encrypted disks, their backups and stored secrets are lost.\nCopy it to every proxy node, and {next}.",
        printable(&path)
    );
    Ok(())
}

async fn status(session: &Session) -> anyhow::Result<()> {
    let asking = session.client.kms_status();
    let status = session.wait("trying the key services", asking).await?;
    match session.options.json {
        true => say!("{}", render::json(&status)),
        false => say!("{}", status_text(&status, &session.options)),
    }
    let failing = (status.nodes.iter()).filter(|node| node.state == KmsNodeState::Failing);
    let failing: Vec<&str> = failing.map(|node| node.name.as_str()).collect();
    if !failing.is_empty() {
        bail!(
            "encrypted disks cannot be attached at {}",
            failing.join(", ")
        );
    }
    if let Some(node) = status.nodes.iter().find(|node| node.problem.is_some()) {
        bail!("secrets cannot be unwrapped at {}", node.name);
    }
    Ok(())
}

fn secrets_text(wrapped: u64, clear: u64) -> String {
    match (wrapped, clear) {
        (0, 0) => "none".into(),
        (wrapped, 0) => format!("{wrapped} wrapped, none in the clear"),
        (wrapped, clear) => format!(
            "{wrapped} wrapped, {clear} in the clear; a proxy node with [kms] wraps them \
             when it starts, or its log says why not (an authority's key needs feature level 25)"
        ),
    }
}

fn status_text(status: &KmsStatus, options: &ClientOptions) -> String {
    let none = || "none yet; the first encrypted disk or secret gets one".to_owned();
    let mut fields = vec![("master key", status.master_key.clone().unwrap_or_else(none))];
    for key in &status.keys_in_use {
        let rings = render::count(key.key_rings, "key ring");
        let has_secrets = |secrets: &KmsSecrets| secrets.master_keys.contains(&key.name);
        let users = match (
            key.key_rings,
            status.secrets.as_ref().is_some_and(has_secrets),
        ) {
            (_, false) => rings,
            (0, true) => "secrets".into(),
            (_, true) => format!("{rings} and secrets"),
        };
        fields.push(("in use", format!("{}, for {users}", key.name)));
    }
    if let Some(secrets) = &status.secrets {
        fields.push(("secrets", secrets_text(secrets.wrapped, secrets.clear)));
        let former = secrets.under_former_keys.iter();
        fields.extend(former.map(|name| ("needs an old key", name.clone())));
    }
    if let Some(key) = &status.rotating_to {
        let command = options.command_line("kms rotate");
        fields.push(("rotating to", format!("{key}; finish with: {command}")));
    }
    let columns = [
        Column::Left("NODE", 8),
        Column::Left("STATE", 8),
        Column::Left("KEY SERVICE", 11),
    ];
    let row = |node: &KmsNode| {
        let service = node.service.clone().unwrap_or_else(|| "-".into());
        let state = render::word(node.state).replace('_', " ");
        [node.name.clone(), state, service]
    };
    let problem = |node: &KmsNode| Some(format!("{}: {}", node.name, node.problem.as_ref()?));
    let problems: Vec<String> = status.nodes.iter().filter_map(problem).collect();
    let table = render::table(columns, status.nodes.iter().map(row));
    format!(
        "{}\n\n{table}{}",
        render::fields(fields),
        render::warnings(&problems)
    )
}

async fn rotate(session: &Session, spec: RotationSpec) -> anyhow::Result<()> {
    let beginning = session.client.begin_rotation(spec);
    let mut rotation = (session.wait("trying the new key on every proxy node", beginning)).await?;
    let amount = Cell::new(None);
    let rewrapping = async {
        while rotation.left != Some(0) {
            rotation = session.client.continue_rotation(rotation.clone()).await?;
            amount.set(rotation.left.map(|left| (rotation.rewrapped, left)));
        }
        anyhow::Ok(())
    };
    let line = || match amount.get() {
        Some((done, left)) => format!("rewrapping key rings: {done} of {}", done + left),
        None => "rewrapping key rings".into(),
    };
    session.show(line, rewrapping).await?;
    match session.options.json {
        true => say!("{}", render::json(&rotation)),
        false => say!("{}", rotated_text(&rotation)),
    }
    Ok(())
}

fn rotated_text(rotation: &KeyRotation) -> String {
    let (key, rings) = (
        &rotation.master_key,
        render::count(rotation.rewrapped, "key ring"),
    );
    let mut lines = vec![
        format!("The master key is {key}. Rewrapped {rings}."),
        "Back the new key up now: encrypted disks and secrets cannot be read without it.".into(),
    ];
    let kept = |old| format!("Keep {old} too, as long as backups that were made under it exist.");
    lines.extend(rotation.previous_key.as_ref().map(kept));
    let lines: Vec<String> = lines.iter().map(|line| printable(line)).collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_in_the_clear_need_a_key_service_and_no_upgrade() {
        let text = secrets_text(1, 2);
        assert!(text.starts_with("1 wrapped, 2 in the clear"), "{text}");
        assert!(text.contains("[kms] wraps them when it starts"), "{text}");
        assert!(!text.contains("cluster upgrade"), "{text}");
    }
}
