//! [`KeystoneClient`]: the two HTTP requests to Keystone, each on a connection of its own.
//!
//! Invariant: an error never quotes a token or the password.
//! Does not: time out, follow redirects, or use a proxy.

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_http::client::{HttpClient, Transport, server_name, system_roots};
use http_body_util::Full;
use hyper::http::request::Builder;
use hyper::{Request, StatusCode};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::KeystoneConfig;
use crate::gateway::parse_url;

/// A token's description without the catalogue has a few KiB.
const ANSWER_BYTES_MAX: usize = 256 << 10;

pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) subject_token: Option<String>,
    pub(super) body: Bytes,
}

pub(super) struct KeystoneClient {
    http: HttpClient,
    host: String,
    path: String,
}

impl KeystoneClient {
    pub(super) fn new(env: &Env, config: &KeystoneConfig) -> Result<Self, String> {
        let wrong_url = || "the URL must be like https://HOST:5000/v3".to_owned();
        let uri = parse_url(&config.url).ok_or_else(wrong_url)?;
        let (authority, base) = (uri.authority(), uri.path().trim_end_matches('/'));
        let authority = (authority.filter(|_| base.ends_with("/v3"))).ok_or_else(wrong_url)?;
        let transport = if uri.scheme_str() == Some("https") {
            server_name(authority.host()).map_err(|_| wrong_url())?;
            Transport::TlsWithRoots(roots(config.ca_pem.as_deref())?)
        } else if config.ca_pem.is_some() {
            return Err("a certificate authority needs an https URL".into());
        } else {
            Transport::Plain
        };
        Ok(Self {
            http: HttpClient::new(env.clone(), authority.host(), uri.port_u16(), transport),
            host: authority.to_string(),
            path: format!("{base}/auth/tokens?nocatalog"),
        })
    }

    pub(super) async fn login(&self, json: String) -> Result<Answer, String> {
        let request = Request::post(&self.path).header("content-type", "application/json");
        self.send(request, json.into()).await
    }

    /// With `allow_expired`, Keystone also accepts a token that has expired recently.
    pub(super) async fn validate(
        &self,
        own: &str,
        subject: &str,
        allow_expired: bool,
    ) -> Result<Answer, String> {
        let query = if allow_expired {
            "&allow_expired=1"
        } else {
            ""
        };
        let request = Request::get(format!("{}{query}", self.path)).header("x-auth-token", own);
        // Keystone calls a restricted token invalid unless the caller enforces its rules.
        let request = request.header("openstack-identity-access-rules", "1");
        let request = request.header("x-subject-token", subject);
        self.send(request, Bytes::new()).await
    }

    async fn send(&self, request: Builder, body: Bytes) -> Result<Answer, String> {
        let request = (request.header("host", &self.host))
            .header("accept", "application/json")
            .body(Full::new(body))
            .map_err(|error| error.to_string())?;
        let exchange = async {
            self.http
                .connect()
                .await?
                .send(request, ANSWER_BYTES_MAX)
                .await
        };
        let (head, body) = exchange
            .await
            .map_err(|error| error.to_string())?
            .into_parts();
        if body.len() > ANSWER_BYTES_MAX {
            return Err("length limit exceeded".into());
        }
        let token = head.headers.get("x-subject-token");
        Ok(Answer {
            status: head.status,
            subject_token: token.and_then(|token| token.to_str().ok().map(str::to_owned)),
            body,
        })
    }
}

/// The authorities in `ca_pem`, or else the system's.
fn roots(ca_pem: Option<&str>) -> Result<RootCertStore, String> {
    let roots = match ca_pem {
        Some(pem) => {
            let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
                .collect::<Result<_, _>>()
                .map_err(|error| format!("the certificate authority is not PEM: {error}"))?;
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates);
            roots
        }
        None => system_roots(),
    };
    if roots.is_empty() {
        return Err("no certificate authority was found for the https URL".into());
    }
    Ok(roots)
}
