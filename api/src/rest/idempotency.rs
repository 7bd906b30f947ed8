//! The `Idempotency-Key` header: a repeated request gets the answer of the first one.
//!
//! Invariants: a stored answer holds no secret; a claimed key is completed or released even if the
//! client disconnects.
//! Does not: store errors. After one, a repeat runs again with the same nonce.

use std::sync::Arc;

use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use hedgerow_admin::{AdminClient, IdempotencyClaim, IdempotencyState};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::IntoParams;

use super::extract;
use super::reply::Located;
use crate::Caller;
use crate::problem::Problem;

/// The node's limit. A UUID has 36.
const KEY_BYTES_MAX: usize = 255;

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(super) struct IdempotencyKey {
    /// Makes a retry safe. For 24 hours, the same request with the same key and token gets the
    /// first answer again, with the header `Idempotency-Replayed: true`. Use a new UUID for each
    /// operation.
    #[param(
        rename = "Idempotency-Key",
        pattern = "^[!-~]{1,255}$",
        nullable = false
    )]
    key: Option<String>,
}

impl IdempotencyKey {
    fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        let mut values = headers.get_all("idempotency-key").iter();
        let Some(value) = values.next() else {
            return Ok(Self { key: None });
        };
        let key = value.to_str().unwrap_or_default();
        let is_plain = key.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_plain || !(1..=KEY_BYTES_MAX).contains(&key.len()) || values.next().is_some() {
            return Err(Problem::malformed(format!(
                "Idempotency-Key: send one, of 1 to {KEY_BYTES_MAX} ASCII characters without spaces"
            )));
        }
        Ok(Self {
            key: Some(key.into()),
        })
    }
}

/// A POST with the body `T` that may have an idempotency key.
pub(super) struct Keyed<T> {
    key: Option<String>,
    /// The path, the query and the body, whatever its spacing and the order of its fields.
    fingerprint: String,
    body: T,
}

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Keyed<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let key = IdempotencyKey::of(request.headers())?.key;
        let path = match request.uri().query() {
            None | Some("") => request.uri().path().to_owned(),
            Some(query) => format!("{}?{query}", request.uri().path()),
        };
        let mut json = extract::json(request).await?;
        json.sort_all_objects();
        let (fingerprint, body) = (format!("{path} {json}"), extract::form(&json)?);
        Ok(Self {
            key,
            fingerprint,
            body,
        })
    }
}

impl Keyed<Value> {
    /// The request with its body as `read` reads it.
    pub(super) fn read<T>(
        self,
        read: impl FnOnce(Value) -> Result<T, Problem>,
    ) -> Result<Keyed<T>, Problem> {
        Ok(Keyed {
            key: self.key,
            fingerprint: self.fingerprint,
            body: read(self.body)?,
        })
    }
}

/// One attempt at a request.
pub(super) struct Attempt<T> {
    pub(super) client: Arc<AdminClient>,
    pub(super) body: T,
    /// The same for all attempts with one key, so that a later one finds what an earlier one made.
    pub(super) nonce: u64,
}

impl<T: Send + 'static> Keyed<T> {
    /// Runs `act`, unless the key shows that it has run.
    pub(super) async fn once<F>(
        self,
        caller: Caller,
        act: impl FnOnce(Attempt<T>) -> F + Send + 'static,
    ) -> Result<Response, Problem>
    where
        F: Future<Output = Result<Located, Problem>> + Send,
    {
        let Self {
            key,
            fingerprint,
            body,
        } = self;
        let Caller { client, env, .. } = caller;
        let Some(key) = key else {
            let nonce = env.random("rest-nonce").bits();
            return Ok(act(Attempt {
                client,
                body,
                nonce,
            })
            .await?
            .into_response());
        };
        let keyed = async move {
            let claim = match client
                .claim_idempotency_key(&key, fingerprint.as_bytes())
                .await?
            {
                IdempotencyState::New(claim) => claim,
                IdempotencyState::Done { status, body } => return replay(status, &body),
                IdempotencyState::InProgress => {
                    let detail =
                        "a request with this Idempotency-Key is still running; repeat it later";
                    return Err(Problem::new(StatusCode::CONFLICT, "in_progress", detail));
                }
                IdempotencyState::Reused => {
                    let detail = "this Idempotency-Key was used for a different request";
                    return Err(Problem::new(
                        StatusCode::UNPROCESSABLE_ENTITY,
                        "key_reused",
                        detail,
                    ));
                }
            };
            let attempt = Attempt {
                client: Arc::clone(&client),
                body,
                nonce: claim.nonce,
            };
            let result = act(attempt).await;
            settle(&client, &claim, result.as_ref().ok()).await;
            Ok(result?.into_response())
        };
        env.to_the_end("keyed-request", keyed).await
    }
}

/// An answer as its key stores it.
#[derive(Serialize, Deserialize)]
struct Stored {
    location: String,
    body: Value,
}

fn stored(answer: &Located) -> Vec<u8> {
    let (location, mut body) = (answer.location.clone(), answer.body.clone());
    for field in answer.secrets {
        body[*field] = Value::Null;
    }
    serde_json::to_vec(&Stored { location, body }).expect("a JSON value can be written")
}

async fn settle(client: &AdminClient, claim: &IdempotencyClaim, answer: Option<&Located>) {
    if let Some(answer) = answer {
        let completing =
            client.complete_idempotency_key(claim, answer.status.as_u16(), stored(answer));
        if completing.await.is_ok() {
            return;
        }
    }
    // If this fails too, the claim lapses by itself.
    client.release_idempotency_key(claim).await.ok();
}

fn replay(status: u16, stored: &[u8]) -> Result<Response, Problem> {
    let (Ok(status), Ok(Stored { location, body })) =
        (StatusCode::from_u16(status), serde_json::from_slice(stored))
    else {
        let detail = "the request with this Idempotency-Key was done, but its answer is unreadable";
        return Err(Problem::new(StatusCode::CONFLICT, "exists", detail));
    };
    let answer = Located {
        status,
        location,
        body,
        secrets: &[],
    };
    Ok(([("idempotency-replayed", "true")], answer).into_response())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_replay_is_the_first_answer_without_its_secret() {
        let token = json!({ "name": "ci", "secret": "hrt_1234" });
        let stored = stored(&Located::created("tokens", "ci", &token).with_secrets(&["secret"]));
        assert!(!String::from_utf8_lossy(&stored).contains("hrt_"));
        let (head, body) = replay(201, &stored).unwrap().into_parts();
        assert_eq!(head.status, StatusCode::CREATED);
        assert_eq!(head.headers["location"], "/api/v1/tokens/ci");
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        assert_eq!(body, json!({ "name": "ci", "secret": null }).to_string());
    }
}
