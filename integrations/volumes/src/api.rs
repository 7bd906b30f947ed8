//! [`Api`]: the client of the cluster's REST API.
//!
//! Invariant: callers send only requests that are safe to repeat, because one without an answer is
//! sent again, to the next node.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use hedgerow_http::client::{Connection, pem_roots, server_name, system_roots, tls_connector};
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, IF_MATCH, WARNING};
use hyper::{Method, Request, StatusCode, Uri};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use crate::error::{Error, Kind, Result};
use crate::nvme_secrets::SecretFile;
use crate::rules::HostRanges;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than a node takes to answer that it has no quorum.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);
/// Each node is asked so often. With the pause, that outlasts an election.
const ROUNDS: usize = 2;
const PAUSE: Duration = Duration::from_secs(1);
/// A page of 500 disks with all their rules.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// Of the files with the token and the authorities.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// What every token begins with.
const TOKEN_PREFIX: &str = "hrt_";

/// How to reach the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Access {
    /// The REST API, such as https://10.0.0.1:7480; several nodes are separated by commas
    #[arg(long, env = "HEDGEROW_API", value_name = "URL", value_delimiter = ',')]
    api: Vec<String>,
    /// The file with the token, which is read for each request [default: $HEDGEROW_TOKEN]
    #[arg(long, env = "HEDGEROW_TOKEN_FILE", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// The PEM file of the authority that signed the API's certificate [default: the system's]
    #[arg(long, env = "HEDGEROW_CA_FILE", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The virtual addresses of pairs, which hosts prefer; only a tenant's token cannot list them
    #[arg(
        long,
        env = "HEDGEROW_VIRTUAL_ADDRESS",
        value_name = "IP",
        value_delimiter = ','
    )]
    virtual_address: Vec<IpAddr>,
    #[command(flatten)]
    host_ranges: HostRanges,
    #[command(flatten)]
    pub(crate) nvme_secrets: SecretFile,
}

pub(crate) struct Api {
    nodes: Vec<Node>,
    /// The index of the node that answered last.
    current: AtomicUsize,
    token_file: Option<PathBuf>,
    tls: TlsConnector,
    /// Those that were given on the command line.
    pub(crate) virtual_addresses: Vec<IpAddr>,
    pub(crate) host_ranges: HostRanges,
    pub(crate) nvme_secrets: SecretFile,
}

struct Node {
    authority: String,
    host: String,
    port: u16,
    is_https: bool,
}

impl Api {
    /// Does not connect, so a driver starts while the cluster is down.
    pub(crate) async fn new(access: Access) -> anyhow::Result<Self> {
        ensure!(!access.api.is_empty(), "name the REST API with --api URL");
        let nodes = access.api.iter().map(|url| Node::parse(url.trim()));
        let api = Self {
            nodes: nodes.collect::<anyhow::Result<_>>()?,
            current: AtomicUsize::new(0),
            token_file: access.token_file,
            tls: connector(access.ca_file).await?,
            virtual_addresses: access.virtual_address,
            host_ranges: access.host_ranges,
            nvme_secrets: access.nvme_secrets,
        };
        api.token().await?;
        Ok(api)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        self.call(Method::GET, path, &Value::Null).await
    }

    /// `path` is below `/api/v1`. A `body` of `null` is not sent, and an empty answer reads as one.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<T> {
        self.call_if(method, path, body, None).await
    }

    /// As [`Api::call`]. It fails with [`Kind::Busy`] if the object no longer has `etag`, which may
    /// be the work of an earlier attempt whose answer was lost.
    pub(crate) async fn call_if<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        etag: Option<&str>,
    ) -> Result<T> {
        let (token, first) = (self.token().await?, self.current.load(Relaxed));
        let count = self.nodes.len();
        let mut causes = vec![String::new(); count];
        for attempt in 0..ROUNDS * count {
            if attempt > 0 && attempt % count == 0 {
                sleep(PAUSE).await;
            }
            let index = (first + attempt) % count;
            let node = &self.nodes[index];
            let mut request = node.request(method.clone(), path, &token, body)?;
            if let Some(etag) = etag.and_then(|etag| etag.parse().ok()) {
                request.headers_mut().insert(IF_MATCH, etag);
            }
            let answer = match timeout(REQUEST_TIMEOUT, self.send(node, request)).await {
                Ok(Ok((status, bytes))) => read(status, &bytes),
                Ok(Err(error)) => Err(Kind::Unavailable.because(format!("{error:#}"))),
                Err(_) => Err(Kind::Unavailable.because("no answer in time")),
            };
            match answer {
                Err(error) if error.kind == Kind::Unavailable => {
                    causes[index] = format!("{}: {error}", node.authority);
                }
                answer => {
                    self.current.store(index, Relaxed);
                    return answer;
                }
            }
        }
        let causes = causes.join("; ");
        Err(Kind::Unavailable.because(format!("the Hedgerow cluster is unreachable: {causes}")))
    }

    async fn token(&self) -> Result<String> {
        let refused = |cause: String| Kind::Unauthenticated.because(format!("the token: {cause}"));
        let text = match &self.token_file {
            Some(path) => (read_text(path).await).map_err(|error| refused(format!("{error:#}")))?,
            None => std::env::var("HEDGEROW_TOKEN")
                .map_err(|_| refused("give --token-file, or set HEDGEROW_TOKEN".into()))?,
        };
        let token = text.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(refused("it must be one word of ASCII characters".into()));
        }
        Ok(token.to_owned())
    }

    async fn send(
        &self,
        node: &Node,
        request: Request<Full<Bytes>>,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let connecting = TcpStream::connect((node.host.as_str(), node.port));
        let stream = timeout(CONNECT_TIMEOUT, connecting).await;
        let stream = stream.context("no connection in time")??;
        stream.set_nodelay(true)?;
        let (mut connection, driver) = if node.is_https {
            let securing = self.tls.connect(server_name(&node.host)?, stream);
            Connection::over(securing.await.context("TLS")?).await?
        } else {
            Connection::over(stream).await?
        };
        tokio::spawn(driver);
        let line = format!("{} {}", request.method(), request.uri());
        let (head, body) = connection
            .send(request, ANSWER_BYTES_MAX)
            .await?
            .into_parts();
        // Such as that a deleted volume cannot be undeleted.
        for warning in head.headers.get_all(WARNING) {
            eprintln!("{line}: {}", warning.to_str().unwrap_or_default());
        }
        ensure!(body.len() <= ANSWER_BYTES_MAX, "the answer is too long");
        Ok((head.status, body))
    }
}

impl Node {
    fn parse(url: &str) -> anyhow::Result<Self> {
        let parse = || {
            let uri: Uri = url.parse().ok()?;
            let (scheme, authority, host) = (uri.scheme_str()?, uri.authority()?, uri.host()?);
            let is_https = scheme == "https";
            let port = match authority.as_str().strip_prefix(host)? {
                "" if is_https => 443,
                "" => 80,
                _ => uri.port_u16()?,
            };
            let is_root = matches!(uri.path().trim_end_matches('/'), "" | "/api/v1");
            (is_root && (is_https || scheme == "http")).then(|| Self {
                authority: authority.to_string(),
                host: host.trim_matches(['[', ']']).to_owned(),
                port,
                is_https,
            })
        };
        parse().with_context(|| format!("--api {url:?}: use a URL such as https://10.0.0.1:7480"))
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        token: &str,
        body: &Value,
    ) -> Result<Request<Full<Bytes>>> {
        let body = (!body.is_null()).then(|| body.to_string());
        Request::builder()
            .method(method)
            .uri(format!("/api/v1{path}"))
            .header(HOST, &self.authority)
            .header(AUTHORIZATION, format!("Bearer {token}"))
            .header(CONTENT_TYPE, "application/json")
            .body(Full::from(body.unwrap_or_default()))
            .map_err(|error| Kind::Invalid.because(format!("{path}: {error}")))
    }
}

fn read<T: DeserializeOwned>(status: StatusCode, bytes: &[u8]) -> Result<T> {
    if !status.is_success() {
        return Err(problem(status, bytes));
    }
    serde_json::from_slice(if bytes.is_empty() { b"null" } else { bytes })
        .map_err(|error| Kind::Unavailable.because(format!("an unreadable answer: {error}")))
}

/// Only the cluster's own `code` counts: a 404 of a reverse proxy does not say that a disk is gone.
fn problem(status: StatusCode, bytes: &[u8]) -> Error {
    let body: Value = serde_json::from_slice(bytes).unwrap_or_default();
    let (Some(code), Some(detail)) = (body["code"].as_str(), body["detail"].as_str()) else {
        return Kind::Unavailable.because(format!("HTTP {status}, which is not from the REST API"));
    };
    let kind = match code {
        "unauthenticated" | "too_many_failed_logins" => {
            let message = format!("the Hedgerow cluster refuses the token: {detail}");
            return Kind::Unauthenticated.because(message);
        }
        "forbidden" => Kind::Forbidden,
        "malformed" | "invalid" | "body_too_large" => Kind::Invalid,
        "not_found" => Kind::NotFound,
        "exists" => Kind::Exists,
        "in_use" | "force_required" => Kind::InUse,
        "quota_exceeded" => Kind::Exhausted,
        "changed" => Kind::Busy,
        _ if status == StatusCode::CONFLICT => Kind::Refused,
        _ => Kind::Unavailable,
    };
    kind.because(for_users(code, detail))
}

/// `detail` without the advice that the users of a driver cannot follow. A driver never forces, and
/// does not pass on the API's parameters, which its hints name: `(REST: ?purge=true)`.
fn for_users(code: &str, detail: &str) -> String {
    if matches!(code, "force_required" | "held") {
        let ends = [": ", "; "].into_iter().filter_map(|end| detail.find(end));
        return detail[..ends.min().unwrap_or(detail.len())].to_owned();
    }
    let (mut kept, mut rest) = (String::new(), detail);
    while let Some((before, hint)) = rest.split_once(" (REST: ")
        && let Some((_, after)) = hint.split_once(')')
    {
        kept.push_str(before);
        rest = after;
    }
    kept + rest
}

async fn read_text(path: &std::path::Path) -> anyhow::Result<String> {
    let reading = async {
        let (file, mut text) = (tokio::fs::File::open(path).await?, String::new());
        let bytes = file.take(FILE_BYTES_MAX).read_to_string(&mut text).await?;
        ensure!((bytes as u64) < FILE_BYTES_MAX, "1 MiB or more is too long");
        anyhow::Ok(text.trim_start_matches('\u{feff}').to_owned())
    };
    // The error is logged, so it must not repeat a token that was given in place of its file.
    reading.await.with_context(|| match path.to_string_lossy() {
        name if name.starts_with(TOKEN_PREFIX) => "give the name of a file, not a token".to_owned(),
        name => name.into_owned(),
    })
}

async fn connector(ca_file: Option<PathBuf>) -> anyhow::Result<TlsConnector> {
    let Some(path) = ca_file else {
        return Ok(tls_connector(system_roots()));
    };
    let roots = pem_roots(&read_text(&path).await?);
    ensure!(!roots.is_empty(), "{}: no PEM certificate", path.display());
    Ok(tls_connector(roots))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_cluster_can_say_that_a_disk_is_gone() {
        let kind = |body: &str| problem(StatusCode::NOT_FOUND, body.as_bytes()).kind;
        assert_eq!(kind(r#"{"code":"not_found","detail":""}"#), Kind::NotFound);
        assert_eq!(kind("<h1>Not Found</h1>"), Kind::Unavailable);
    }

    #[test]
    fn an_error_has_no_advice_that_needs_the_rest_api() {
        let message = |code: &str, detail: &str| {
            let body = serde_json::json!({ "code": code, "detail": detail }).to_string();
            problem(StatusCode::CONFLICT, body.as_bytes()).message
        };
        for (code, cause, advice) in [
            ("held", "db@a is held by b", ": release it, or force; or"),
            ("force_required", "db is in use by iqn.a:b", ": force it"),
            ("force_required", "db@a is held by b", "; add ?force=true"),
            ("refused", "purge (a, b)", " (REST: ?purge=true) (REST: c)"),
        ] {
            assert_eq!(message(code, &format!("{cause}{advice}")), cause);
        }
    }

    #[tokio::test]
    async fn a_token_in_place_of_its_file_is_not_logged() {
        let error = read_text("hrt_0123".as_ref()).await.unwrap_err();
        let text = format!("{error:#}");
        assert!(
            text.contains("not a token") && !text.contains("0123"),
            "{text}"
        );
    }

    #[test]
    fn urls_name_a_node() {
        let node = Node::parse("https://[fd00::1]:7480/api/v1/").unwrap();
        assert_eq!((&*node.host, node.port), ("fd00::1", 7480));
        for url in [
            "a:7480",
            "ftp://a",
            "http://a/ui",
            "http://a:99999",
            "http://u:p@a",
        ] {
            assert!(Node::parse(url).is_err(), "{url}");
        }
    }
}
