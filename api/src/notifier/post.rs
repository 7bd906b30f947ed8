//! One HTTP POST to a webhook.
//!
//! Invariant: an error never quotes the URL's path or the response's body.
//! Does not: follow redirects, or use a proxy.

use std::time::Duration;

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_http::client::{HttpClient, Transport};
use hedgerow_protocol::WebhookUrl;
use http_body_util::Full;
use hyper::{Request, Uri, header};

/// From connecting to the response's status.
const POST_TIMEOUT: Duration = Duration::from_secs(10);

/// Posts the JSON `body`. Only a 2xx status is success.
pub(super) async fn post(env: &Env, url: &WebhookUrl, body: Vec<u8>) -> Result<(), String> {
    let posted = env.timeout(POST_TIMEOUT, connect_and_send(env, url, body));
    let late = |_| format!("no answer within {} s", POST_TIMEOUT.as_secs());
    posted.await.map_err(late)?
}

async fn connect_and_send(env: &Env, url: &WebhookUrl, body: Vec<u8>) -> Result<(), String> {
    let uri: Uri = url.0.parse().map_err(|_| "the URL is not valid")?;
    let authority = uri.authority().ok_or("the URL has no host")?;
    let transport = match uri.scheme_str() {
        Some("https") => Transport::Tls,
        _ => Transport::Plain,
    };
    let query = uri.query().map(|query| format!("?{query}"));
    let request = Request::post(format!("{}{}", uri.path(), query.unwrap_or_default()))
        .header(header::HOST, authority.as_str())
        .header(header::CONTENT_TYPE, "application/json")
        .header(
            header::USER_AGENT,
            concat!("hedgerow/", env!("CARGO_PKG_VERSION")),
        )
        .body(Full::new(Bytes::from(body)))
        .map_err(|error| error.to_string())?;
    let client = HttpClient::new(env.clone(), authority.host(), uri.port_u16(), transport);
    let connection = client.connect().await.map_err(|error| error.to_string())?;
    let status = connection.send_for_status(request).await;
    match status.map_err(|error| error.to_string())? {
        status if status.is_success() => Ok(()),
        status => Err(format!("it answered {status}")),
    }
}
