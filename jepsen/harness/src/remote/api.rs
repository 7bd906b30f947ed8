//! Requests to the REST API of a running cluster, retried at each of its addresses.
//!
//! Invariant: requests are sent one at a time and never abandoned, so after Ctrl-C the deletion
//! of a disk does not overtake its creation.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use hedgerow_backup::BearerClient;
use hedgerow_env::Env;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;
use tokio::sync::Mutex;

use super::RemoteOptions;

pub(super) const BASE: &str = "/api/v1";
/// A cluster whose last fault has just ended elects leaders and waits for leases to expire.
pub(super) const RECOVERY_TIME: Duration = Duration::from_secs(90);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Api {
    env: Env,
    clients: Vec<(String, Arc<BearerClient>)>,
    turn: Arc<Mutex<()>>,
}

/// An answer that a retry would not change.
pub(super) struct Answer {
    pub(super) status: u16,
    body: Json,
}

impl Answer {
    /// The body of a success.
    pub(super) fn body(self) -> anyhow::Result<Json> {
        if !(200..300).contains(&self.status) {
            let detail = self.body["detail"].as_str();
            let detail = detail.unwrap_or("is this the REST API of a cluster?");
            bail!("status {}: {detail}", self.status);
        }
        Ok(self.body)
    }
}

impl Api {
    pub(super) fn new(env: &Env, options: &RemoteOptions) -> anyhow::Result<Self> {
        let (token, ca_pem) = (options.token()?, options.ca_pem()?);
        let mut clients = Vec::new();
        for url in &options.api {
            let url = url.trim_end_matches('/').trim_end_matches(BASE);
            let client = BearerClient::new(env.clone(), url, &token, ca_pem.clone());
            let client = client.map_err(|why| anyhow!("the API: {why}"))?;
            clients.push((url.to_owned(), Arc::new(client)));
        }
        Ok(Self {
            env: env.clone(),
            clients,
            turn: Arc::default(),
        })
    }

    /// A client for each address, for requests that need no order and no retry.
    pub(super) fn clients(&self) -> Vec<Arc<BearerClient>> {
        let clients = self.clients.iter();
        clients.map(|(_, client)| Arc::clone(client)).collect()
    }

    /// Tries every address, again and again for `patience`. A `body` makes it a creation.
    pub(super) async fn ask(
        &self,
        (method, path): (&'static str, &str),
        body: Option<&Json>,
        patience: Duration,
    ) -> anyhow::Result<Answer> {
        let give_up = self.env.now() + patience;
        loop {
            let mut failure = String::new();
            for (url, client) in &self.clients {
                match self.attempt(client, (method, path), body).await {
                    Ok(answer) => return Ok(answer),
                    Err(why) => failure = format!("{url}: {why}"),
                }
            }
            if self.env.now() >= give_up {
                bail!(failure);
            }
            self.env.sleep(RETRY_PAUSE).await;
        }
    }

    async fn attempt(
        &self,
        client: &Arc<BearerClient>,
        (method, path): (&'static str, &str),
        body: Option<&Json>,
    ) -> Result<Answer, String> {
        client.connect().await?;
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let key = body.and_then(|body| Some(format!("{}{path}", body["name"].as_str()?)));
        let (path, text) = (format!("{BASE}{path}"), body.map(Json::to_string));
        let (env, client) = (self.env.clone(), Arc::clone(client));
        let sending = async move {
            let _turn = turn;
            let header = key.as_deref().map(|key| ("idempotency-key", key));
            let sending = client.send(method, &path, header.as_slice(), text.unwrap_or_default());
            let late = |_| format!("no answer within {} s", REQUEST_TIMEOUT.as_secs());
            env.timeout(REQUEST_TIMEOUT, sending).await.map_err(late)?
        };
        let (status, bytes) = self.env.to_the_end("api", sending).await?;
        let body: Json = serde_json::from_slice(&bytes).unwrap_or_default();
        if matches!(status, 408 | 429 | 500..) || body["code"] == "in_progress" {
            let detail = body["detail"].as_str().unwrap_or("no reason");
            return Err(format!("status {status}: {detail}"));
        }
        Ok(Answer { status, body })
    }

    /// Every item of the list at `path`.
    pub(super) async fn list(&self, path: &str) -> anyhow::Result<Vec<Json>> {
        let (mut items, mut query) = (Vec::new(), String::new());
        loop {
            let page = format!("{path}?limit=500{query}");
            let page = self
                .ask(("GET", &page), None, RECOVERY_TIME)
                .await?
                .body()?;
            items.extend(page["items"].as_array().into_iter().flatten().cloned());
            let Some(cursor) = page["next_cursor"].as_str() else {
                return Ok(items);
            };
            let encoded = utf8_percent_encode(cursor, NON_ALPHANUMERIC);
            query = format!("&cursor={encoded}");
        }
    }
}
