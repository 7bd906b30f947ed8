//! Finds the nodes that would not start this release with their configuration files.
//!
//! A node reads its file when it is asked, so a change counts without a restart.
//! Does not: ask a node that runs with TLS, whose file has `[tls]`.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hedgerow_admin::{AdminClient, AdminError, ErrorCode, Node};
use hedgerow_env::Env;
use hedgerow_protocol::TlsMode;

use crate::config_file::Exposure;

/// A node's own checks end sooner.
const ASK_TIMEOUT: Duration = Duration::from_secs(15);
/// Each answer may hold a few MiB of metrics.
const NODES_AT_ONCE: usize = 16;

/// What a node's file needs before the node restarts.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum FileState {
    Ready,
    /// The change, and its reason.
    NeedsChange(String),
    /// The node may answer later.
    Silent,
    /// The node cannot show its file.
    Unknown,
}

impl FileState {
    /// What the operator has to do.
    pub(super) fn advice(&self) -> Option<String> {
        const CHECK: &str = "unless it listens only on loopback, its file needs a [tls] table";
        match self {
            Self::Ready => None,
            Self::NeedsChange(change) => Some(change.clone()),
            Self::Silent => Some(format!("it does not answer; {CHECK}")),
            Self::Unknown => Some(format!("it does not show its file; {CHECK}")),
        }
    }

    /// For the JSON that a node reports of its file.
    fn of(config: &str) -> Self {
        match serde_json::from_str::<Exposure>(config).map(|file| file.problem()) {
            Ok(None) => Self::Ready,
            Ok(Some(problem)) => Self::NeedsChange(format!(
                "add the lines `[tls]` and `mode = \"off\"` at the end of its file: {problem}"
            )),
            Err(_) => Self::NeedsChange(
                "correct its file, which is unreadable or invalid: `hedgerow doctor` names the line"
                    .into(),
            ),
        }
    }
}

/// The state of each node's file, in the order of `nodes`.
pub(super) async fn check(env: &Env, nodes: &[&Node]) -> Result<Vec<FileState>, AdminError> {
    let asking = stream::iter(nodes).map(|node| check_one(env, node));
    asking.buffered(NODES_AT_ONCE).try_collect().await
}

async fn check_one(env: &Env, node: &Node) -> Result<FileState, AdminError> {
    if (node.security.as_ref()).is_some_and(|report| report.mode != TlsMode::Off) {
        return Ok(FileState::Ready);
    }
    let Ok(client) = AdminClient::new(env.clone(), vec![node.address.clone()]) else {
        return Ok(FileState::Unknown);
    };
    let files = match env.timeout(ASK_TIMEOUT, client.inspect(true)).await {
        Ok(Ok(inspection)) => inspection.files,
        Ok(Err(error)) => {
            return match error.code {
                // The command has a credential, and needs `--allow-plaintext` for this node.
                ErrorCode::Unauthenticated => Err(error),
                ErrorCode::Unreachable | ErrorCode::Unavailable | ErrorCode::UnknownOutcome => {
                    Ok(FileState::Silent)
                }
                _ => Ok(FileState::Unknown),
            };
        }
        Err(_) => return Ok(FileState::Silent),
    };
    Ok(match files.iter().find(|(name, _)| name == "config.json") {
        Some((_, config)) => FileState::of(config),
        // A node of `hedgerow dev` has no file.
        None if node.exposed == Some(false) => FileState::Ready,
        None => FileState::Unknown,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_ready_only_with_a_valid_choice() {
        let advice = |rest: &str| {
            FileState::of(&format!(r#"{{ "listen": "10.0.0.1:7100"{rest} }}"#)).advice()
        };
        assert_eq!(advice(r#", "tls": { "mode": "off" }"#), None);
        for rest in ["", r#", "iscsi": { "tls": { "mode": "off" } }"#] {
            assert!(advice(rest).unwrap().contains(r#"`mode = "off"`"#));
        }
        let misspelt = advice(r#", "tls": { "mode": "Off" }"#).unwrap();
        assert!(misspelt.starts_with("correct its file"), "{misspelt}");
        let damaged = FileState::of(r#"{ "error": "it is not valid TOML" }"#);
        assert_eq!(damaged.advice(), Some(misspelt));
    }
}
