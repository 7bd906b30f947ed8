//! Turns a request's bearer token (RFC 6750) into a [`Caller`].
//!
//! Invariants: the root is asked about the token of every API request, so a revocation takes effect
//! at once; a token appears in no log and no response.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::extract::{Extension, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use hedgerow_admin::{AdminClient, AdminError, ErrorCode, Identity};
use hedgerow_env::{Env, event};
use hedgerow_namespace::ObjectStore;
use hedgerow_protocol::Principal;
use sha2::{Digest as _, Sha256};

use super::Source;
use super::logins::{FAILURES_MAX, FailedLogins};
use crate::Host;
use crate::backup_jobs::BackupJobs;
use crate::problem::Problem;

/// Tokens that are remembered as having worked.
const KNOWN_MAX: usize = 1024;
/// How long a scrape with a known token waits for the root.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(1);

/// An authenticated caller; an extension of its request.
#[derive(Clone)]
pub(crate) struct Caller {
    /// Acts in the caller's name.
    pub(crate) client: Arc<AdminClient>,
    pub(crate) identity: Identity,
    pub(crate) env: Env,
    pub(crate) backup_jobs: Arc<BackupJobs>,
    /// Held while a request has all disks in memory.
    pub(crate) whole_list: Arc<tokio::sync::Mutex<()>>,
    /// Checks no rights: it is for transfers that `client` has had authorised.
    pub(crate) objects: Option<ObjectStore>,
}

/// Why a request is not let in.
pub(super) enum Rejection {
    NoToken,
    Failed(AdminError),
    TooManyFailures(Duration),
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let challenge = |value| [(header::WWW_AUTHENTICATE, value)];
        match self {
            Self::NoToken => {
                let text = "send a token as `Authorization: Bearer TOKEN`; `hedgerow token create` makes one";
                let problem = Problem::from(AdminError::new(ErrorCode::Unauthenticated, text));
                (challenge("Bearer"), problem).into_response()
            }
            Self::Failed(error) if error.code == ErrorCode::Unauthenticated => (
                challenge("Bearer error=\"invalid_token\""),
                Problem::from(error),
            )
                .into_response(),
            Self::Failed(error) => Problem::from(error).into_response(),
            Self::TooManyFailures(wait) => {
                let seconds = wait.as_secs() + 1;
                let text =
                    format!("too many failed logins from this address: retry in {seconds} s");
                let problem = Problem::new(
                    StatusCode::TOO_MANY_REQUESTS,
                    "too_many_failed_logins",
                    text,
                );
                ([(header::RETRY_AFTER, HeaderValue::from(seconds))], problem).into_response()
            }
        }
    }
}

#[derive(Default)]
struct Memory {
    failures: FailedLogins,
    /// Tokens that worked here the last time, by their hash. They pass the limit on failed logins,
    /// so that a neighbour's mistakes behind a shared address lock nobody out.
    known: BTreeMap<[u8; 32], Identity>,
}

pub(super) struct Authenticator {
    env: Env,
    host: Arc<dyn Host>,
    memory: Mutex<Memory>,
    backup_jobs: Arc<BackupJobs>,
    whole_list: Arc<tokio::sync::Mutex<()>>,
}

fn bearer(headers: &HeaderMap) -> Result<&str, Rejection> {
    let value = headers
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok());
    match value.and_then(|value| value.split_once(' ')) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => Ok(token.trim()),
        _ => Err(Rejection::NoToken),
    }
}

fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token).into()
}

impl Authenticator {
    pub(super) fn new(env: Env, host: Arc<dyn Host>) -> Self {
        let own = AdminClient::local(env.clone(), host.clone(), Principal::local());
        Self {
            backup_jobs: BackupJobs::new(env.clone(), own),
            whole_list: Arc::default(),
            env,
            host,
            memory: Mutex::default(),
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().expect("no panic under this lock")
    }

    fn client(&self, principal: Principal) -> AdminClient {
        AdminClient::local(self.env.clone(), self.host.clone(), principal)
    }

    async fn identify(&self, token: &str, source: Source) -> Result<Identity, Rejection> {
        let key = hash(token);
        let is_known = self.memory().known.contains_key(&key);
        let wait = self
            .memory()
            .failures
            .wait(source.network(), self.env.now());
        if let Some(wait) = wait.filter(|_| !is_known) {
            return Err(Rejection::TooManyFailures(wait));
        }
        let result = self.client(Principal::local()).authenticate(token).await;
        let mut memory = self.memory();
        match &result {
            Ok(identity) => {
                if memory.known.len() >= KNOWN_MAX && !is_known {
                    memory.known.pop_first();
                }
                memory.known.insert(key, identity.clone());
            }
            Err(error) if error.code == ErrorCode::Unauthenticated => {
                memory.known.remove(&key);
                let peer = source.0;
                event!(
                    self.env,
                    Info,
                    "api",
                    { peer = peer },
                    "login failed: {error}"
                );
                if memory.failures.fail(source.network(), self.env.now()) {
                    event!(
                        self.env,
                        Warn,
                        "api",
                        { peer = peer },
                        "{FAILURES_MAX} logins failed: refusing more for up to a minute"
                    );
                }
            }
            Err(_) => {}
        }
        result.map_err(Rejection::Failed)
    }

    /// Who scrapes the metrics. They matter most when the root has no quorum, so while it does not
    /// answer, a token that worked the last time works until it expires.
    pub(super) async fn identify_scraper(
        &self,
        headers: &HeaderMap,
        source: Source,
    ) -> Result<Identity, Rejection> {
        let token = bearer(headers)?;
        // Times of one format and zone sort as text.
        let now = self.env.wall().to_string();
        let is_live = |known: &Identity| known.expires_at.as_ref().is_none_or(|end| now < *end);
        let known = self.memory().known.get(&hash(token)).cloned();
        let Some(known) = known.filter(is_live) else {
            return self.identify(token, source).await;
        };
        match self
            .env
            .timeout(SCRAPE_TIMEOUT, self.identify(token, source))
            .await
        {
            Ok(Err(Rejection::Failed(error))) if error.code != ErrorCode::Unauthenticated => {
                Ok(known)
            }
            Ok(result) => result,
            Err(_) => Ok(known),
        }
    }
}

/// Middleware that refuses a request without a valid token, before its body is read.
pub(super) async fn authenticate(
    State(authenticator): State<Arc<Authenticator>>,
    Extension(source): Extension<Source>,
    mut request: Request,
    next: Next,
) -> Result<Response, Rejection> {
    let token = bearer(request.headers())?.to_owned();
    let identity = authenticator.identify(&token, source).await?;
    if let Some(slot) = request.extensions().get::<hedgerow_env::Slot>() {
        slot.prove();
    }
    let client = authenticator.client(identity.principal(source.0.to_string()));
    request.extensions_mut().insert(Caller {
        client: Arc::new(client),
        identity,
        env: authenticator.env.clone(),
        backup_jobs: Arc::clone(&authenticator.backup_jobs),
        whole_list: Arc::clone(&authenticator.whole_list),
        objects: authenticator.host.objects(),
    });
    Ok(next.run(request).await)
}
