//! [`Issuers`]: the OpenID Connect issuers of the configuration, and their signing keys.
//!
//! Invariant: a token only chooses among the configured issuers, so no caller can make the node call
//! another address, or call one often.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::{Env, Instant, event};
use hedgerow_http::client::{HttpClient, Transport, is_secure_url};
use http_body_util::Full;
use hyper::{Request, StatusCode, Uri, header};
use openidconnect::core::{CoreJsonWebKey, CoreJsonWebKeySet};
use serde_json::Value;

use super::jwt::{Jwt, WebIdentity, invalid};
use super::refusal;
use crate::error::Result;

/// Keys are fetched again at this age, so that a withdrawn one stops working.
const KEYS_AGE: Duration = Duration::from_secs(300);
/// While the issuer does not answer, its keys are used up to this age.
const KEYS_AGE_MAX: Duration = Duration::from_secs(86_400);
/// Least time between two fetches, which anybody can cause with a token of an unknown key.
const FETCH_GAP: Duration = Duration::from_secs(5);
/// Of a discovery and the keys together.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Of a discovery document or a set of keys.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An issuer whose tokens `AssumeRoleWithWebIdentity` accepts.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct IssuerConfig {
    /// The claim `iss` of its tokens. Unless keys are given, they are discovered below it.
    pub url: String,
    /// A token's claim `aud` must have one of these.
    pub audiences: Vec<String>,
    /// Where its keys are, in place of a discovery.
    pub jwks_url: Option<String>,
    /// Its keys, as a JSON Web Key Set. Nothing is fetched then.
    pub jwks: Option<String>,
    /// The authorities to trust instead of the system's, in PEM.
    pub ca_pem: Option<String>,
}

type Keys = Arc<[CoreJsonWebKey]>;

struct Issuer {
    config: IssuerConfig,
    /// With the time at which they were fetched.
    keys: Mutex<Option<(Instant, Keys)>>,
    /// The end of the last fetch, and why it failed. Held during a fetch.
    attempt: tokio::sync::Mutex<Option<(Instant, Option<String>)>>,
}

pub(crate) struct Issuers {
    env: Env,
    all: Vec<Issuer>,
}

fn parse_keys(json: &[u8]) -> std::result::Result<Keys, String> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    let set: CoreJsonWebKeySet = serde_json::from_slice(json)
        .map_err(|cause| format!("its keys are not a JSON Web Key Set: {cause}"))?;
    match set.keys().is_empty() {
        true => Err("its JSON Web Key Set has no usable key".into()),
        false => Ok(set.keys().as_slice().into()),
    }
}

impl Issuers {
    /// The error names the issuer and the setting that is wrong.
    pub(crate) fn new(env: &Env, configs: &[IssuerConfig]) -> std::result::Result<Self, String> {
        let mut all = Vec::<Issuer>::new();
        for config in configs {
            if all.iter().any(|other| other.config.url == config.url) {
                return Err(format!("issuer {:?} is listed twice", config.url));
            }
            let issuer = Issuer::new(env, config.clone());
            all.push(issuer.map_err(|problem| format!("issuer {:?}: {problem}", config.url))?);
        }
        let env = env.clone();
        Ok(Self { env, all })
    }

    pub(super) async fn verify(&self, token: &str) -> Result<WebIdentity> {
        let jwt = Jwt::parse(token)?;
        let Some(issuer) = self.all.iter().find(|it| it.config.url == jwt.issuer()) else {
            return Err(invalid(&format!(
                "the token's issuer {:?} is not among this node's s3.issuers",
                jwt.issuer()
            )));
        };
        let is_signed = |age| (issuer.keys_within(&self.env, age)).map(|it| jwt.is_signed_by(&it));
        if is_signed(KEYS_AGE) != Some(true) {
            // It may have a new key.
            let failure = issuer.refresh(&self.env).await;
            match (is_signed(KEYS_AGE_MAX), failure) {
                (Some(true), _) => {}
                (_, Some(_)) => {
                    let text = "the issuer's keys cannot be fetched; the node's log says why";
                    return Err(refusal("IDPCommunicationError", text));
                }
                (_, None) => return Err(invalid("no key of its issuer has signed the token")),
            }
        }
        jwt.into_identity(&issuer.config.audiences, self.env.cluster_time().estimate)
    }
}

impl Issuer {
    fn new(env: &Env, config: IssuerConfig) -> std::result::Result<Self, String> {
        let fetched = config.jwks_url.as_ref().unwrap_or(&config.url);
        if config.url.is_empty() || config.audiences.iter().all(String::is_empty) {
            return Err("it needs a URL and an audience".into());
        } else if config.jwks.is_some() && config.jwks_url.is_some() {
            return Err("give its keys either as a file or as a URL".into());
        } else if config.jwks.is_none() && !is_secure_url(fetched) {
            return Err("its keys are fetched only over https://, or from this machine".into());
        }
        if let Ok(uri) = fetched.parse() {
            Transport::of_url(&uri, config.ca_pem.as_deref())?;
        }
        let keys = config.jwks.as_ref().map(|json| parse_keys(json.as_bytes()));
        Ok(Self {
            keys: Mutex::new(keys.transpose()?.map(|keys| (env.now(), keys))),
            attempt: tokio::sync::Mutex::default(),
            config,
        })
    }

    /// Its keys, unless they were fetched more than `age` ago.
    fn keys_within(&self, env: &Env, age: Duration) -> Option<Keys> {
        let (fetched, keys) = self
            .keys
            .lock()
            .expect("no panic under this lock")
            .clone()?;
        (self.config.jwks.is_some() || env.now().since(fetched) < age).then_some(keys)
    }

    /// Fetches its keys, unless that was just tried. Returns why the last attempt failed.
    async fn refresh(&self, env: &Env) -> Option<String> {
        let mut attempt = self.attempt.lock().await;
        let is_due =
            (attempt.as_ref()).is_none_or(|(ended, _)| env.now().since(*ended) >= FETCH_GAP);
        if is_due && self.config.jwks.is_none() {
            let fetched = env
                .timeout(FETCH_TIMEOUT, Box::pin(self.fetch_keys(env)))
                .await;
            let failure = match fetched.unwrap_or_else(|_| Err("it does not answer".into())) {
                Ok(keys) => {
                    *self.keys.lock().expect("no panic under this lock") = Some((env.now(), keys));
                    None
                }
                Err(reason) => {
                    event!(env, Warn, "s3", "issuer {}: {reason}", self.config.url);
                    Some(reason)
                }
            };
            *attempt = Some((env.now(), failure));
        }
        attempt.as_ref()?.1.clone()
    }

    /// OpenID Connect Discovery 1.0, section 4. Kubernetes's document has little but `jwks_uri`.
    async fn fetch_keys(&self, env: &Env) -> std::result::Result<Keys, String> {
        if let Some(url) = &self.config.jwks_url {
            return parse_keys(&self.get(env, url).await?);
        }
        let base = self.config.url.trim_end_matches('/');
        let document = (self.get(env, &format!("{base}/.well-known/openid-configuration"))).await?;
        let document: Value = serde_json::from_slice(&document).unwrap_or_default();
        match document["jwks_uri"].as_str() {
            Some(url) if document["issuer"] == self.config.url => {
                parse_keys(&self.get(env, url).await?)
            }
            Some(_) => Err(format!(
                "its discovery names the issuer {}",
                document["issuer"]
            )),
            None => Err("its discovery document has no jwks_uri".into()),
        }
    }

    async fn get(&self, env: &Env, url: &str) -> std::result::Result<Bytes, String> {
        let uri = url.parse::<Uri>().ok().filter(|_| is_secure_url(url));
        let uri = uri.ok_or_else(|| format!("{url:?} is not a URL with https://"))?;
        let authority = uri.authority().ok_or("a URL has no host")?;
        let transport = Transport::of_url(&uri, self.config.ca_pem.as_deref())?;
        let client = HttpClient::new(
            env.clone(),
            authority.host(),
            authority.port_u16(),
            transport,
        );
        let request = Request::get(uri.path_and_query().map_or("/", |it| it.as_str()))
            .header(header::HOST, authority.as_str())
            .header(header::USER_AGENT, "hedgerow")
            .body(Full::default())
            .map_err(|error| error.to_string())?;
        let exchange = async {
            client
                .connect()
                .await?
                .send(request, RESPONSE_BYTES_MAX)
                .await
        };
        let response = exchange.await.map_err(|error| format!("{url}: {error}"))?;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            status => Err(format!("{url} answered {status}")),
        }
    }
}
