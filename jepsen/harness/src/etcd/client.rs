//! A client of etcd, over the JSON gateway of its third API: a cluster that we did not write, to
//! test the checkers and nemeses on.
//!
//! Each key is one of etcd's; a compare-and-set is a transaction on its value. Reads are etcd's
//! linearizable ones, unless the test asks for serializable ones, which may be stale.
//!
//! Invariant: an error says whether the request may have reached the server.
//! Does not: time out; the runner puts a deadline on every operation.

use std::error::Error as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hedgerow_env::{BoxFuture, Env};
use hedgerow_http::client::{Connection, HttpClient, Transport};
use hedgerow_jepsen::corruption::Corruption;
use hedgerow_jepsen::history::Value;
use hedgerow_jepsen::run::{Client, Completion, Operation};
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HOST};
use serde_json::{Value as Json, json};

/// The largest response body that is read; etcd limits a value to 1.5 MiB.
const BODY_BYTES_MAX: usize = 8 << 20;

/// Why a request has no result.
enum Failure {
    NotSent(String),
    /// The server may have executed the request.
    Unknown(String),
}

fn not_sent(error: impl ToString) -> Failure {
    Failure::NotSent(error.to_string())
}

/// How etcd is asked.
#[derive(Clone)]
pub struct EtcdClients {
    /// The seams.
    pub env: Env,
    /// The client addresses of the members.
    pub addresses: Vec<String>,
    /// Reads are answered by whoever is asked, from what it has: not linearizable.
    pub serializable_reads: bool,
}

/// A client that stays with one member.
pub struct EtcdClient {
    shared: EtcdClients,
    address: String,
    connection: Option<Connection>,
}

impl EtcdClient {
    /// A client for `process`: processes are spread over the members.
    ///
    /// # Panics
    /// When there are no members.
    #[must_use]
    pub fn new(shared: EtcdClients, process: u64) -> Self {
        let count = shared.addresses.len() as u64;
        let at = usize::try_from(process % count).expect("less than the members");
        Self {
            address: shared.addresses[at].clone(),
            shared,
            connection: None,
        }
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        let parts = self.address.rsplit_once(':');
        let (host, port) = parts.ok_or_else(|| not_sent("the address has no port"))?;
        let port = port.parse::<u16>().map_err(not_sent)?;
        let client = HttpClient::new(self.shared.env.clone(), host, Some(port), Transport::Plain);
        client.connect().await.map_err(not_sent)
    }

    async fn post(&mut self, path: &str, body: &Json) -> Result<Json, Failure> {
        let request = hyper::Request::post(path)
            .header(HOST, &self.address)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::from(body.to_string()))
            .map_err(not_sent)?;
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        if !connection.ready().await {
            return Err(not_sent("the connection has closed"));
        }
        let answer = connection.send(request, BODY_BYTES_MAX).await;
        // hyper's own message names only the stage that failed; the cause is its source.
        let answer = answer.map_err(|error| match error.source() {
            Some(source) => Failure::Unknown(format!("{error}: {source}")),
            None => Failure::Unknown(error.to_string()),
        })?;
        if answer.body().len() > BODY_BYTES_MAX {
            let text = format!("the response is larger than {} MiB", BODY_BYTES_MAX >> 20);
            return Err(Failure::Unknown(text));
        }
        self.connection = Some(connection);
        let json = serde_json::from_slice(answer.body());
        let json: Json = json.map_err(|error| Failure::Unknown(error.to_string()))?;
        let status = answer.status().as_u16();
        if status != 200 {
            let text = reason(&json);
            return Err(Failure::Unknown(format!("status {status}: {text}")));
        }
        Ok(json)
    }

    async fn perform_one(&mut self, operation: &Operation) -> Result<Completion, Failure> {
        let key = format!("jepsen-{}", operation.key.unwrap_or(0));
        let key = BASE64_STANDARD.encode(key);
        let encoded = |value: &Value| BASE64_STANDARD.encode(value.to_string());
        match (operation.function, &operation.argument) {
            ("read", _) => {
                let serializable = self.shared.serializable_reads;
                let body = json!({ "key": key, "serializable": serializable });
                let answer = self.post("/v3/kv/range", &body).await?;
                Ok(read_value(&answer))
            }
            ("write", value) => {
                let body = json!({ "key": key, "value": encoded(value) });
                self.post("/v3/kv/put", &body).await?;
                Ok(Completion::Ok(value.clone()))
            }
            ("cas", pair) => {
                let Some((from, to)) = pair.pair() else {
                    return Ok(Completion::Fail("a cas takes a pair".to_owned()));
                };
                let body = json!({
                    "compare": [{
                        "key": key, "target": "VALUE", "result": "EQUAL", "value": encoded(from),
                    }],
                    "success": [{ "requestPut": { "key": key, "value": encoded(to) } }],
                });
                let answer = self.post("/v3/kv/txn", &body).await?;
                // The gateway leaves out what is false.
                Ok(if answer["succeeded"].as_bool().unwrap_or(false) {
                    Completion::Ok(pair.clone())
                } else {
                    Completion::Fail("the value is another".to_owned())
                })
            }
            (other, _) => Ok(Completion::Fail(format!("etcd has no {other}"))),
        }
    }
}

/// The value in the answer of a range request for one key.
fn read_value(answer: &Json) -> Completion {
    let Some(encoded) = answer["kvs"][0]["value"].as_str() else {
        return Completion::Ok(Value::Nil);
    };
    let bytes = BASE64_STANDARD.decode(encoded);
    let bytes = bytes.unwrap_or_else(|_| encoded.as_bytes().to_vec());
    match str::from_utf8(&bytes)
        .ok()
        .and_then(|text| text.parse().ok())
    {
        Some(number) => Completion::Ok(Value::Int(number)),
        None => Completion::Ok(Corruption::describe(&bytes, 0, &[]).into_value()),
    }
}

impl Client for EtcdClient {
    fn perform<'a>(&'a mut self, operation: &'a Operation) -> BoxFuture<'a, Completion> {
        Box::pin(async move {
            match self.perform_one(operation).await {
                Ok(completion) => completion,
                Err(Failure::NotSent(text)) => Completion::Fail(text),
                // A read that failed says nothing.
                Err(Failure::Unknown(text)) if operation.function == "read" => {
                    Completion::Fail(text)
                }
                Err(Failure::Unknown(text)) => Completion::Unknown(text),
            }
        })
    }
}

/// etcd 3.5 gives the reason of a refusal as `error` and `message`; 3.6 only as `message`.
fn reason(refusal: &Json) -> &str {
    let text = refusal["error"].as_str().or(refusal["message"].as_str());
    text.unwrap_or("no reason")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_a_refusal_is_read_in_each_version() {
        let text = "etcdserver: no leader";
        assert_eq!(reason(&json!({"error": text, "code": 14})), text);
        assert_eq!(reason(&json!({"code": 14, "message": text})), text);
        assert_eq!(reason(&json!({"code": 14})), "no reason");
    }
}
