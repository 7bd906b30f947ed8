//! [`RestSnapshots`]: takes, reads and deletes snapshots of the scratch disk through the REST API.
//!
//! Invariant: a request is sent once, and counts as failed only if it cannot have changed anything.
//! Does not: clean up. Deleting the disk deletes its snapshots.

use std::sync::Arc;

use bytes::Bytes;
use hedgerow_backup::BearerClient;
use hedgerow_env::BoxFuture;
use hedgerow_jepsen::run::Completion;
use hedgerow_jepsen_clients::SnapshotService;
use serde_json::{Value as Json, json};

use super::api::{Api, BASE};

#[derive(Clone)]
pub(super) struct RestSnapshots {
    clients: Vec<Arc<BearerClient>>,
    /// The path of the disk's snapshots.
    path: String,
}

/// The ids of the disk and of the snapshot, which make up the snapshot's `ETag`.
type Id = (u64, u64);

impl RestSnapshots {
    pub(super) fn new(api: &Api, disk: &str) -> Self {
        Self {
            clients: api.clients(),
            path: format!("{BASE}/disks/{disk}/snapshots"),
        }
    }

    /// Returns the body of a success. `rest` follows the path of the disk's snapshots.
    async fn send(
        &self,
        turn: u64,
        (method, rest): (&str, &str),
        headers: &[(&str, &str)],
        body: String,
    ) -> Result<Bytes, Completion> {
        let at = usize::try_from(turn % self.clients.len() as u64).expect("less than the nodes");
        let (client, path) = (&self.clients[at], format!("{}{rest}", self.path));
        client.connect().await.map_err(Completion::Fail)?;
        outcome(method, client.send(method, &path, headers, body).await)
    }
}

/// After a 4xx status nothing has changed. After a 5xx status or no answer, a change may happen.
fn outcome(method: &str, answer: Result<(u16, Bytes), String>) -> Result<Bytes, Completion> {
    let (why, is_refused) = match answer {
        Ok((200..300, body)) => return Ok(body),
        Ok((status, body)) => {
            let problem: Json = serde_json::from_slice(&body).unwrap_or_default();
            let detail = problem["detail"].as_str().unwrap_or("no reason");
            // Each name is asked for once, so a reverse proxy has repeated the request.
            let is_repeated = problem["code"] == "exists";
            let is_refused = (400..500).contains(&status) && !is_repeated;
            (format!("status {status}: {detail}"), is_refused)
        }
        Err(why) => (why, false),
    };
    Err(match is_refused || method == "GET" {
        true => Completion::Fail(why),
        false => Completion::Unknown(why),
    })
}

fn id_of(body: &[u8]) -> Result<Id, Completion> {
    let snapshot: Json = serde_json::from_slice(body).unwrap_or_default();
    let id = snapshot["disk_id"].as_u64().zip(snapshot["id"].as_u64());
    id.ok_or_else(|| Completion::Unknown("the answer is no snapshot".to_owned()))
}

impl SnapshotService for RestSnapshots {
    type Id = Id;

    fn create(&self, turn: u64, name: String) -> BoxFuture<'_, Result<Id, Completion>> {
        let body = json!({ "name": name }).to_string();
        Box::pin(async move { id_of(&self.send(turn, ("POST", ""), &[], body).await?) })
    }

    fn find(&self, turn: u64, name: String) -> BoxFuture<'_, Result<Id, Completion>> {
        Box::pin(async move {
            let rest = format!("/{name}");
            id_of(&self.send(turn, ("GET", &rest), &[], String::new()).await?)
        })
    }

    fn delete(&self, turn: u64, (name, _): (String, Id)) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let rest = format!("/{name}");
            drop(self.send(turn, ("DELETE", &rest), &[], String::new()).await);
        })
    }

    fn read(
        &self,
        turn: u64,
        (name, (disk, id)): (String, Id),
        (offset, length): (u64, u32),
    ) -> BoxFuture<'_, Result<Bytes, Completion>> {
        Box::pin(async move {
            let range = format!("bytes={offset}-{}", offset + u64::from(length) - 1);
            let (tag, rest) = (format!("\"{disk}-{id}\""), format!("/{name}/image"));
            let headers = [("range", range.as_str()), ("if-match", tag.as_str())];
            let reading = self.send(turn, ("GET", &rest), &headers, String::new());
            match reading.await? {
                bytes if bytes.len() == length as usize => Ok(bytes),
                bytes => Err(Completion::Fail(format!(
                    "the answer has {} bytes instead of {length}",
                    bytes.len()
                ))),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_counts_as_not_taken_only_after_a_refusal() {
        let answer = |status, code: &str| Ok((status, json!({ "code": code }).to_string().into()));
        for (method, answer, has_failed) in [
            ("POST", answer(409, "quota_exceeded"), true),
            ("POST", answer(409, "exists"), false),
            ("POST", answer(503, "unavailable"), false),
            ("POST", Err("the connection broke".to_owned()), false),
            ("GET", answer(503, "unavailable"), true),
        ] {
            let ending = outcome(method, answer).unwrap_err();
            let is_failure = matches!(ending, Completion::Fail(_));
            assert_eq!(is_failure, has_failed, "{method}: {ending:?}");
        }
    }
}
