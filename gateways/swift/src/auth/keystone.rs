//! [`Keystone`]: validates tokens with OpenStack's Identity API v3.
//!
//! Invariant: when Keystone does not answer, a token that is not cached is neither accepted nor
//! called invalid: the client is told to retry.

use std::sync::Arc;
use std::time::Duration;

use hedgerow_env::{Env, Instant, event};
use hyper::StatusCode;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::sync::{Mutex, Semaphore};

use super::access_rules::AccessRules;
use super::keystone_client::KeystoneClient;
use super::{Identity, Level, User, token};
use crate::cache::Cache;
use crate::error::{Error, Result};
use crate::names::{ACCOUNT_PREFIX, NO_TENANT, Names, is_tenant_name};
use crate::request::Request;
use crate::{KeystoneConfig, text};

/// How long a verdict is reused, and so how long a revoked token may still work.
const VALID_FOR: Duration = Duration::from_secs(60);
/// Shorter, so that invalid tokens leave a full cache first.
const INVALID_FOR: Duration = Duration::from_secs(10);
/// For a validation, with its wait for a turn and for the service user's login.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Connections to Keystone at once.
const VALIDATIONS_MAX: usize = 16;
/// Well above Fernet and JWS tokens.
const TOKEN_BYTES_MAX: usize = 2048;
/// The role that makes an `X-Service-Token` count, as by default in keystonemiddleware.
const SERVICE_ROLE: &str = "service";
/// The pauses after consecutive refused logins; the last one repeats. Keystone can lock a user
/// after a few failures (`lockout_failure_attempts`), and with it every other gateway.
const LOGIN_PAUSES_SECONDS: [u64; 4] = [30, 300, 1800, 3600];

/// What Keystone says of a valid token.
struct Claims {
    user: String,
    project: Option<String>,
    /// In lower case.
    roles: Vec<String>,
    /// Seconds since the epoch.
    expires: u64,
    access_rules: Option<AccessRules>,
}

/// The state of the service user.
#[derive(Default)]
struct Login {
    token: Option<String>,
    /// How many logins in a row were refused, and when the next may be made.
    refused: Option<(usize, Instant)>,
}

pub(crate) struct Keystone {
    env: Env,
    config: KeystoneConfig,
    client: KeystoneClient,
    /// Locked during a login, so that only one is made.
    login: Mutex<Login>,
    turns: Semaphore,
    /// By the digest of the token, and whether it was allowed to have expired.
    verdicts: Cache<([u8; 32], bool), Option<Arc<Claims>>>,
    /// Has an entry while failures are not logged again.
    logged: Cache<(), ()>,
}

type Outcome<T> = std::result::Result<T, String>;

impl Keystone {
    pub(crate) fn new(env: &Env, config: KeystoneConfig) -> Outcome<Self> {
        let wrong = |what: String| format!("swift.keystone: {what}");
        let client = KeystoneClient::new(env, &config).map_err(wrong)?;
        if config.user.is_empty() || config.password.is_empty() {
            return Err(wrong("the service user needs a name and a password".into()));
        }
        if let Some(name) = config.tenants.values().find(|name| !is_tenant_name(name)) {
            return Err(wrong(format!("tenants: no tenant can be called {name:?}")));
        }
        Ok(Self {
            env: env.clone(),
            config,
            client,
            login: Mutex::default(),
            turns: Semaphore::new(VALIDATIONS_MAX),
            verdicts: Cache::default(),
            logged: Cache::default(),
        })
    }

    /// The holder of a token; `None` unless it is valid for `request`.
    pub(super) async fn user(
        &self,
        names: &Names,
        request: &Request,
        token: &str,
    ) -> Result<Option<User>> {
        // A service that acts for a user, as Cinder does in a backup, may outlast the user's token.
        // The access rules applied to the user's own request to that service.
        let is_relayed = self.is_from_service(request).await?;
        let is_allowed = |claims: &Arc<Claims>| {
            let allow = |rules: &AccessRules| rules.allow(request.method.as_str(), &request.path);
            is_relayed || self.is_current(claims) && claims.access_rules.as_ref().is_none_or(allow)
        };
        let Some(claims) = self.claims(token, is_relayed).await?.filter(is_allowed) else {
            return Ok(None);
        };
        let tenant = match &claims.project {
            // Only the table gives a project the buckets that have no tenant.
            Some(id) if id != NO_TENANT => names.tenant(&format!("{ACCOUNT_PREFIX}{id}")).await?,
            _ => None,
        };
        let has_any = |roles: &[String]| {
            (roles.iter()).any(|role| claims.roles.contains(&role.to_lowercase()))
        };
        let level = if has_any(&self.config.operator_roles) {
            Level::Full
        } else if has_any(&self.config.reader_roles) {
            Level::Read
        } else {
            Level::None
        };
        Ok(Some(User {
            identity: Identity::Keystone {
                user: claims.user.clone(),
                project: claims.project.clone(),
                roles: claims.roles.clone(),
            },
            tenant,
            level,
            is_read_only: false,
            class: None,
            credentials: None,
        }))
    }

    async fn is_from_service(&self, request: &Request) -> Result<bool> {
        let header = request.header("x-service-token");
        let Some(token) = header.filter(|text| !text.starts_with(token::PREFIX)) else {
            return Ok(false);
        };
        Ok(self.claims(token, false).await?.is_some_and(|claims| {
            let has_role = claims.roles.iter().any(|role| role == SERVICE_ROLE);
            has_role && self.is_current(&claims) && claims.access_rules.is_none()
        }))
    }

    fn is_current(&self, claims: &Claims) -> bool {
        self.env.cluster_time().estimate.0 / 1000 < claims.expires
    }

    async fn claims(&self, token: &str, allow_expired: bool) -> Result<Option<Arc<Claims>>> {
        if token.len() > TOKEN_BYTES_MAX || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(None);
        }
        let key = (Sha256::digest(token).into(), allow_expired);
        if let Some(verdict) = self.verdicts.get(&key, self.env.now()) {
            return Ok(verdict);
        }
        let validation = async {
            let _turn = self.turns.acquire().await;
            let asked = self.env.now();
            if let Some(verdict) = self.verdicts.get(&key, asked) {
                return Ok(verdict);
            }
            let verdict = self.validate(token, allow_expired).await?.map(Arc::new);
            let lifetime = verdict.as_ref().map_or(INVALID_FOR, |_| VALID_FOR);
            (self.verdicts).insert(key, verdict.clone(), asked + lifetime);
            Ok(verdict)
        };
        let late = |_| Err(format!("no answer within {} s", TIMEOUT.as_secs()));
        let outcome: Outcome<_> =
            (self.env.timeout(TIMEOUT, validation).await).unwrap_or_else(late);
        outcome.map_err(|reason| {
            let now = self.env.now();
            if self.logged.get(&(), now).is_none() {
                self.logged.insert((), (), now + TIMEOUT);
                event!(self.env, Warn, "swift", "Keystone: {reason}");
            }
            Error::unavailable("Keystone could not validate the token; the node's log says why")
        })
    }

    async fn validate(&self, token: &str, allow_expired: bool) -> Outcome<Option<Claims>> {
        let mut own = self.service_token(None).await?;
        let mut answer = self.client.validate(&own, token, allow_expired).await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            own = self.service_token(Some(&own)).await?;
            answer = self.client.validate(&own, token, allow_expired).await?;
        }
        match answer.status {
            StatusCode::OK => match parse_claims(&answer.body) {
                None => Err("its description of a token cannot be read".into()),
                claims => Ok(claims),
            },
            StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST => Ok(None),
            StatusCode::FORBIDDEN => {
                // The role may be granted later, and a token has those of its login.
                self.login.lock().await.token = None;
                Err("the service user may not validate tokens: give it the role service".into())
            }
            status => Err(format!("a validation was answered {status}")),
        }
    }

    /// The service user's token: a new one, if the present one is `refused`.
    async fn service_token(&self, refused: Option<&str>) -> Outcome<String> {
        let mut present = self.login.lock().await;
        if let Some(token) = present
            .token
            .as_deref()
            .filter(|token| Some(*token) != refused)
        {
            return Ok(token.to_owned());
        }
        present.token = None;
        let now = self.env.now();
        if let Some((_, next)) = present.refused.filter(|(_, next)| now < *next) {
            let seconds = next.since(now).as_secs();
            return Err(format!(
                "the service user's login was answered 401, and is tried again in {seconds} s"
            ));
        }
        let config = &self.config;
        let user = json!({
            "name": config.user,
            "domain": {"name": config.user_domain},
            "password": config.password,
        });
        let login = json!({"auth": {
            "identity": {"methods": ["password"], "password": {"user": user}},
            "scope": {"project": {"name": config.project, "domain": {"name": config.project_domain}}},
        }});
        let answer = self.client.login(login.to_string()).await?;
        let status = answer.status;
        if status == StatusCode::UNAUTHORIZED {
            let count = present.refused.map_or(0, |(count, _)| count);
            let seconds = LOGIN_PAUSES_SECONDS[count.min(LOGIN_PAUSES_SECONDS.len() - 1)];
            present.refused = Some((count + 1, now + Duration::from_secs(seconds)));
        }
        let token = answer.subject_token.filter(|_| status.is_success());
        let token =
            token.ok_or_else(|| format!("the service user's login was answered {status}"))?;
        present.refused = None;
        Ok(present.token.insert(token).clone())
    }
}

fn parse_claims(body: &[u8]) -> Option<Claims> {
    let answer: Value = serde_json::from_slice(body).ok()?;
    let token = &answer["token"];
    let roles = token["roles"].as_array().into_iter().flatten();
    let roles = roles.filter_map(|role| role["name"].as_str());
    Some(Claims {
        user: token["user"]["id"].as_str()?.to_owned(),
        project: token["project"]["id"].as_str().map(str::to_owned),
        roles: roles.map(str::to_lowercase).collect(),
        expires: text::parse_rfc3339(token["expires_at"].as_str()?)?,
        access_rules: AccessRules::of(token),
    })
}
