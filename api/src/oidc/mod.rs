//! `/oidc`: login to the web UI by OpenID Connect. A login ends in a token with the role of the
//! user's groups.
//!
//! Invariants: a login is finished only in the browser that began it; the browser learns only the
//! class of a failure, and the log its cause; failures block no login, since all users behind a
//! load balancer have one address, and a callback has no secret that could be guessed.
//! Does not: follow changes of a user's groups before the next login, or log out at the provider.

mod config;
mod provider;
mod sessions;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::extract::{Extension, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hedgerow_admin::AdminClient;
use hedgerow_env::{Env, event};
use hedgerow_http::accept::Source;
use hedgerow_protocol::Principal;
use serde_json::json;
use tokio::sync::Semaphore;

use self::config::NoGroups;
pub use self::config::OidcConfig;
use self::provider::{Attempt, Error, Provider};
use crate::problem::Problem;
use crate::server::FailedLogins;
use crate::{Caller, Host};
pub use hedgerow_http::client::is_secure_url;

const COOKIE: &str = "hedgerow_login";
/// For the user to log in at the provider.
const COOKIE_SECONDS: u32 = 600;
/// For all requests to the provider of one step, and the wait for a turn.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(20);
/// Anybody can start a step, so only so many talk to the provider at once.
const STEPS_MAX: usize = 8;

struct Oidc {
    provider: Provider,
    host: Arc<dyn Host>,
    turns: Semaphore,
    /// Limits the lines that one address adds to the log.
    failures: Mutex<FailedLogins>,
}

/// What the login page is told, and what the log is.
type Failure = (&'static str, String);

/// The routes that need no token, and the one that does.
pub(crate) fn routers(env: &Env, host: &Arc<dyn Host>, config: Option<OidcConfig>) -> [Router; 2] {
    let url = config
        .as_ref()
        .map(|it| format!("{}/oidc/login", it.public_url));
    let open = Router::new().route("/oidc", get(Json(json!({ "login_url": url }))));
    let Some(config) = config else {
        return [open, Router::new()];
    };
    let oidc = Arc::new(Oidc {
        provider: Provider {
            env: env.clone(),
            config,
            discovered: Mutex::default(),
        },
        host: Arc::clone(host),
        turns: Semaphore::new(STEPS_MAX),
        failures: Mutex::default(),
    });
    let steps = Router::new()
        .route("/oidc/login", get(login))
        .route("/oidc/callback", get(callback));
    let closed = Router::new().route("/oidc/logout", post(logout));
    [
        open.merge(steps.with_state(Arc::clone(&oidc))),
        closed.with_state(oidc),
    ]
}

async fn login(State(oidc): State<Arc<Oidc>>, Extension(source): Extension<Source>) -> Response {
    let draw = || URL_SAFE_NO_PAD.encode(oidc.provider.env.secret(32));
    let attempt = Attempt {
        state: draw(),
        nonce: draw(),
        verifier: draw(),
    };
    let value = [&*attempt.state, &attempt.nonce, &attempt.verifier].join(".");
    match oidc.ask(Box::pin(oidc.provider.login_url(&attempt))).await {
        Ok(url) => oidc.redirect(&url, &value),
        Err(failure) => oidc.fail(source, failure),
    }
}

async fn callback(
    State(oidc): State<Arc<Oidc>>,
    Extension(source): Extension<Source>,
    Query(query): Query<BTreeMap<String, String>>,
    headers: HeaderMap,
) -> Response {
    match Box::pin(oidc.finish(source, query, &headers)).await {
        Ok(secret) => oidc.redirect(
            &format!("{}/#token={secret}", oidc.provider.config.public_url),
            "",
        ),
        Err(failure) => oidc.fail(source, failure),
    }
}

/// Revokes the caller's token if a login made it.
async fn logout(
    State(oidc): State<Arc<Oidc>>,
    Extension(source): Extension<Source>,
    caller: Caller,
) -> Result<StatusCode, Problem> {
    let (client, name) = (oidc.client(source), caller.identity.name);
    if client
        .tokens()
        .await?
        .iter()
        .any(|it| it.name == name && sessions::is_session(it))
    {
        client.revoke_token(&name).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// The attempt in the browser's cookie, if it has this `state`.
fn attempt_of(headers: &HeaderMap, state: &str) -> Option<Attempt> {
    let lines = headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|line| line.to_str().ok());
    let mut cookies = lines.flat_map(|line| line.split(';'));
    let value = cookies.find_map(|it| it.trim().strip_prefix(COOKIE)?.strip_prefix('='))?;
    let [own, nonce, verifier] = Vec::from_iter(value.split('.').map(str::to_owned))
        .try_into()
        .ok()?;
    (own == state).then_some(Attempt {
        state: own,
        nonce,
        verifier,
    })
}

impl Oidc {
    fn failures(&self) -> MutexGuard<'_, FailedLogins> {
        self.failures.lock().expect("no panic under this lock")
    }

    fn client(&self, source: Source) -> AdminClient {
        let (name, source) = (sessions::CREATOR.into(), source.0.to_string());
        let principal = Principal {
            name,
            source,
            ..Principal::local()
        };
        AdminClient::local(self.provider.env.clone(), self.host.clone(), principal)
    }

    async fn ask<T>(&self, step: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
        let in_turn = async {
            let _turn = self.turns.acquire().await;
            step.await
        };
        let ended = self.provider.env.timeout(PROVIDER_TIMEOUT, in_turn).await;
        let result = ended.unwrap_or_else(|_| Err("the provider does not answer".into()));
        result.map_err(|error| {
            let causes = std::iter::successors(error.source(), |cause| cause.source());
            (
                "provider",
                causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}")),
            )
        })
    }

    async fn finish(
        &self,
        source: Source,
        mut query: BTreeMap<String, String>,
        headers: &HeaderMap,
    ) -> Result<String, Failure> {
        let config = &self.provider.config;
        let attempt = query
            .get("state")
            .and_then(|state| attempt_of(headers, state));
        let attempt = attempt.ok_or(("expired", "the browser has not begun this login".into()))?;
        let Some(code) = query.remove("code") else {
            let error = query.remove("error").unwrap_or_default();
            let error = String::from_iter(error.chars().take(100));
            return Err(("denied", format!("the provider answers {error:?}")));
        };
        let claims = self
            .ask(Box::pin(self.provider.claims(attempt, code)))
            .await?;
        let (user, claim) = (&claims["sub"], &config.groups_claim);
        let groups = config.groups(&claims).map_err(|cause| {
            let class = match cause {
                NoGroups::Withheld => "provider",
                NoGroups::Missing | NoGroups::Unverified(_) => "role",
            };
            (
                class,
                format!("{user} has no usable claim {claim}: {cause}"),
            )
        })?;
        let Some(role) = config.role(&groups).cloned() else {
            let groups = groups.join(", ");
            return Err((
                "role",
                format!("{user} has no role; its claim {claim} has: {groups:.500}"),
            ));
        };
        let (env, client) = (&self.provider.env, self.client(source));
        let begun = sessions::begin((env, &client), &claims, role, config.session).await;
        begun.map_err(|error| ("cluster", error.to_string()))
    }

    /// Sets the cookie to `value`, or removes it.
    fn redirect(&self, url: &str, value: &str) -> Response {
        let seconds = if value.is_empty() { 0 } else { COOKIE_SECONDS };
        let is_https = self.provider.config.public_url.starts_with("https:");
        let secure = if is_https { "; Secure" } else { "" };
        let cookie = format!("{COOKIE}={value}; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
        ([(header::SET_COOKIE, cookie)], Redirect::to(url)).into_response()
    }

    fn fail(&self, source: Source, (class, cause): Failure) -> Response {
        let Provider { env, config, .. } = &self.provider;
        if self.failures().wait(source.network(), env.now()).is_none() {
            self.failures().fail(source.network(), env.now());
            event!(
                env,
                Warn,
                "oidc",
                { peer = source.0 },
                "login failed: {cause}"
            );
        }
        self.redirect(&format!("{}/#login-error={class}", config.public_url), "")
    }
}
