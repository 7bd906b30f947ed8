//! [`BearerClient`]: single requests to a JSON API, over the connections that S3 requests use too.
//!
//! Invariant: an error never quotes the token. Does not: retry, or follow redirects.

use bytes::Bytes;
use hedgerow_env::Env;
use http_body_util::Full;
use hyper::Request;

use super::http::Client;
use crate::target::{Endpoint, authorities};

/// A page of a list, with room to spare.
const ANSWER_BYTES_MAX: usize = 16 << 20;

/// A client of one endpoint, with a bearer token.
pub struct BearerClient {
    client: Client,
    authority: String,
    token: String,
}

impl BearerClient {
    /// A client of `http://HOST[:PORT]` or `https://HOST[:PORT]` that trusts the authorities in
    /// `ca_pem`, or else the system's.
    ///
    /// # Errors
    /// What is wrong with the URL, the token or the certificates.
    pub fn new(
        env: Env,
        url: &str,
        token: &str,
        ca_pem: Option<String>,
    ) -> Result<Self, &'static str> {
        let endpoint = Endpoint::parse(url)
            .ok_or("write the address as https://HOST:PORT or http://HOST:PORT, without a user")?;
        if token.is_empty() || !token.chars().all(|c| c.is_ascii_graphic()) {
            return Err("the token is empty, or has a space or another invalid character");
        }
        if ca_pem
            .as_deref()
            .is_some_and(|pem| authorities(pem).is_err())
        {
            return Err("the CA file holds no certificate in PEM form");
        }
        Ok(Self {
            authority: endpoint.authority(),
            token: token.to_owned(),
            client: Client::new(env, endpoint, ca_pem),
        })
    }

    /// Makes sure of an open connection.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn connect(&self) -> Result<(), String> {
        self.client.prepare().await
    }

    /// Sends `json`, which may be empty, and returns the response's status and body.
    ///
    /// # Errors
    /// Why there is no response. The request may have been executed.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        json: String,
    ) -> Result<(u16, Bytes), String> {
        let mut request = (Request::builder().method(method).uri(path))
            .header("host", &self.authority)
            .header("authorization", format!("Bearer {}", self.token))
            .header("content-type", "application/json");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::from(json));
        let request = request.map_err(|error| error.to_string())?;
        let (status, body) = self.client.send(request, ANSWER_BYTES_MAX).await?;
        Ok((status.as_u16(), body))
    }
}
