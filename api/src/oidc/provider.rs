//! [`Provider`]: the authorization code flow with PKCE (OpenID Connect Core 3.1), by `openidconnect`.
//!
//! Invariant: no claim is used before the ID token's signature, issuer, audience, expiry and nonce
//! are checked.
//! Does not: keep anything of a login between requests, so any node can finish a login.

use std::sync::Mutex;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hedgerow_env::{BoxFuture, Env, Instant};
use hedgerow_http::client::{HttpClient, Transport, is_secure_url};
use http_body_util::Full;
use hyper::header;
use openidconnect::core::{
    CoreAuthenticationFlow, CoreClient, CoreGenderClaim, CoreIdToken, CoreIdTokenVerifier,
    CoreProviderMetadata,
};
use openidconnect::{
    AdditionalClaims, AsyncHttpClient, AuthorizationCode, ClientId, ClientSecret, CsrfToken,
    EndpointMaybeSet, EndpointNotSet, EndpointSet, HttpRequest, HttpResponse, IssuerUrl, Nonce,
    OAuth2TokenResponse as _, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, Scope,
    SubjectIdentifier, TokenResponse as _,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::OidcConfig;
use super::config::NoGroups;

/// Of a discovery document, a set of keys or a token with many groups.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Anybody can begin a login, so that step reuses a discovery for this long.
const DISCOVERY_AGE_MAX: Duration = Duration::from_secs(60);

pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;
pub(super) type Client = CoreClient<
    EndpointSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointMaybeSet,
    EndpointMaybeSet,
>;

/// The secrets of one login, which the browser keeps meanwhile.
pub(super) struct Attempt {
    pub(super) state: String,
    pub(super) nonce: String,
    pub(super) verifier: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct OtherClaims {
    #[serde(flatten)]
    all: Map<String, Value>,
}

impl AdditionalClaims for OtherClaims {}

pub(super) struct Provider {
    pub(super) env: Env,
    pub(super) config: OidcConfig,
    /// The last discovery, with its time.
    pub(super) discovered: Mutex<Option<(Instant, Client)>>,
}

impl Provider {
    /// Discovers the provider anew, so that its rotated keys are known at once.
    async fn client(&self) -> Result<Client, Error> {
        let config = &self.config;
        let issuer = IssuerUrl::new(config.issuer.clone())?;
        let metadata = CoreProviderMetadata::discover_async(issuer, self).await?;
        let secret = config.client_secret.clone().map(ClientSecret::new);
        let id = ClientId::new(config.client_id.clone());
        let back = RedirectUrl::new(format!("{}/oidc/callback", config.public_url))?;
        Ok(CoreClient::from_provider_metadata(metadata, id, secret).set_redirect_uri(back))
    }

    /// Where the browser is to log in.
    pub(super) async fn login_url(&self, attempt: &Attempt) -> Result<String, Error> {
        let (now, kept) = (self.env.now(), || {
            self.discovered.lock().expect("no panic under this lock")
        });
        let recent = kept()
            .clone()
            .filter(|(time, _)| now.since(*time) < DISCOVERY_AGE_MAX);
        let (time, client) = match recent {
            Some(recent) => recent,
            None => (now, self.client().await?),
        };
        *kept() = Some((time, client.clone()));
        let (state, nonce) = (
            CsrfToken::new(attempt.state.clone()),
            Nonce::new(attempt.nonce.clone()),
        );
        let verifier = PkceCodeVerifier::new(attempt.verifier.clone());
        let request = client
            .authorize_url(
                CoreAuthenticationFlow::AuthorizationCode,
                || state,
                || nonce,
            )
            .add_scopes(self.config.scopes.iter().cloned().map(Scope::new))
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier));
        Ok(request.url().0.into())
    }

    /// The claims of the user to whom `code` was issued.
    pub(super) async fn claims(&self, attempt: Attempt, code: String) -> Result<Value, Error> {
        let client = self.client().await?;
        let exchange = client.exchange_code(AuthorizationCode::new(code))?;
        let exchange = exchange.set_pkce_verifier(PkceCodeVerifier::new(attempt.verifier));
        let tokens = exchange.request_async(self).await?;
        let token = tokens.id_token().ok_or("the provider sent no ID token")?;
        let (verifier, nonce) = (client.id_token_verifier(), Nonce::new(attempt.nonce));
        let subject = verify(token, verifier, &nonce, &self.config.client_id)?;
        let text = token.to_string();
        let payload = URL_SAFE_NO_PAD.decode(text.split('.').nth(1).unwrap_or_default())?;
        let claims: Value = serde_json::from_slice(&payload)?;
        if self.config.groups(&claims).is_ok() || client.user_info_url().is_none() {
            return Ok(claims);
        }
        // Core 5.4 lets a provider keep what scopes ask for out of the ID token.
        let request = client.user_info(tokens.access_token().clone(), Some(subject))?;
        let info = request
            .request_async::<OtherClaims, _, CoreGenderClaim>(self)
            .await?;
        let info = serde_json::to_value(info)?;
        // The two are never merged: one's `email_verified` says nothing of the other's address.
        let lacks_claim = self.config.groups(&info) == Err(NoGroups::Missing);
        Ok(if lacks_claim { claims } else { info })
    }

    fn transport(&self, uri: &hyper::Uri) -> Result<Transport, Error> {
        if !is_secure_url(&uri.to_string()) {
            return Err("the provider names an endpoint without HTTPS".into());
        }
        Ok(Transport::of_url(uri, self.config.ca_pem.as_deref())?)
    }

    async fn fetch(&self, request: HttpRequest) -> Result<HttpResponse, Error> {
        let (mut head, body) = request.into_parts();
        let authority = head.uri.authority().ok_or("a URL has no host")?.clone();
        let transport = self.transport(&head.uri)?;
        head.headers
            .insert(header::HOST, authority.as_str().parse()?);
        head.uri = head
            .uri
            .path_and_query()
            .map_or("/", |it| it.as_str())
            .parse()?;
        let client = HttpClient::new(
            self.env.clone(),
            authority.host(),
            authority.port_u16(),
            transport,
        );
        let request = hyper::Request::from_parts(head, Full::new(Bytes::from(body)));
        let response = client
            .connect()
            .await?
            .send(request, RESPONSE_BYTES_MAX)
            .await?;
        if response.body().len() > RESPONSE_BYTES_MAX {
            return Err("the provider's answer is larger than 1 MiB".into());
        }
        Ok(response.map(|body| without_lifetime(&body).unwrap_or_else(|| body.into())))
    }
}

/// A token response without its `expires_in`, if that is text, as from Entra ID's first version. It is not used.
fn without_lifetime(body: &[u8]) -> Option<Vec<u8>> {
    let mut response: Map<String, Value> = serde_json::from_slice(body).ok()?;
    response.remove("expires_in").filter(Value::is_string)?;
    serde_json::to_vec(&response).ok()
}

/// Checks an ID token (Core 3.1.3.7), and returns its subject. Further audiences, such as Zitadel's
/// project, are trusted only if `azp` says that the token was issued to this client.
fn verify(
    token: &CoreIdToken,
    verifier: CoreIdTokenVerifier<'_>,
    nonce: &Nonce,
    client_id: &str,
) -> Result<SubjectIdentifier, Error> {
    let claims = token.claims(&verifier.set_other_audience_verifier_fn(|_| true), nonce)?;
    let is_shared = claims.audiences().iter().any(|it| it.as_str() != client_id);
    if is_shared && claims.authorized_party().map(|it| it.as_str()) != Some(client_id) {
        return Err("the ID token has other audiences, and its azp is not this client".into());
    }
    Ok(claims.subject().clone())
}

impl<'c> AsyncHttpClient<'c> for Provider {
    type Error = std::io::Error;
    type Future = BoxFuture<'c, Result<HttpResponse, Self::Error>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(async move { self.fetch(request).await.map_err(std::io::Error::other) })
    }
}

#[cfg(test)]
mod tests {
    use openidconnect::core::CoreJsonWebKeySet;
    use serde_json::json;

    use super::*;

    /// Whether a token with these further claims passes every check but that of its signature.
    fn is_accepted(more: &Value) -> bool {
        let issuer = "https://id.example.org";
        let mut claims = json!({
            "iss": issuer, "sub": "1", "aud": "hedgerow", "nonce": "n",
            "iat": 1, "exp": 9_999_999_999_u64,
        });
        for (name, value) in more.as_object().unwrap() {
            claims[name] = value.clone();
        }
        let parts = [json!({ "alg": "RS256" }), claims];
        let [header, payload] = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let token: CoreIdToken = format!("{header}.{payload}.c2ln").parse().unwrap();
        let verifier = CoreIdTokenVerifier::new_public_client(
            ClientId::new("hedgerow".into()),
            IssuerUrl::new(issuer.into()).unwrap(),
            CoreJsonWebKeySet::new(Vec::new()),
        );
        let verifier = verifier.insecure_disable_signature_check();
        verify(&token, verifier, &Nonce::new("n".into()), "hedgerow").is_ok()
    }

    #[test]
    fn a_lifetime_in_text_is_left_out() {
        let body = without_lifetime(br#"{"expires_in": "3599", "a": 1}"#);
        assert_eq!(body.unwrap(), br#"{"a":1}"#);
        assert_eq!(without_lifetime(br#"{"expires_in": 3599}"#), None);
    }

    #[test]
    fn the_tokens_of_okta_auth0_and_zitadel_are_accepted() {
        for claims in [
            json!({ "updated_at": 1_766_487_547 }),
            json!({ "updated_at": "2025-12-23T10:59:07.841Z" }),
            json!({ "aud": ["hedgerow", "project"], "azp": "hedgerow" }),
        ] {
            assert!(is_accepted(&claims), "{claims}");
        }
    }

    #[test]
    fn a_token_that_was_issued_to_another_client_is_refused() {
        for claims in [
            json!({ "aud": ["hedgerow", "other"], "azp": "other" }),
            json!({ "aud": ["hedgerow", "other"] }),
            json!({ "aud": "other", "azp": "hedgerow" }),
        ] {
            assert!(!is_accepted(&claims), "{claims}");
        }
    }
}
