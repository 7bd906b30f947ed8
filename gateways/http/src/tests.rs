//! The server's limits, as a client on the wire meets them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use hedgerow_env::{BoxFuture, Env, Stream, StreamKind};
use hedgerow_net::testing::MemoryNetwork;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper::{Request, Response};

use crate::limits::*;
use crate::{Body, BodyError, Client, Handler, Operation, Server, ServerConfig};

const ADDRESS: &str = "node:7900";
static PIECE: [u8; 64 << 10] = [b'x'; 64 << 10];
const SECOND: Duration = Duration::from_secs(1);
/// Longer than every limit.
const STORE_DELAY: Duration = Duration::from_secs(200);

/// Does what the request's path says.
struct Script(Env);

fn reply(status: u16, text: String) -> Response<Body> {
    let body = text.map_err(|never| match never {}).boxed_unsync();
    let response = Response::builder().status(status);
    response.extension(Operation("Test")).body(body).unwrap()
}

impl Script {
    /// Reads the body, waiting `delay` for the store after each frame.
    async fn upload(&self, mut body: Body, delay: Duration) -> Response<Body> {
        let mut bytes = 0;
        while let Some(frame) = body.frame().await {
            match frame {
                Ok(frame) => bytes += frame.data_ref().map_or(0, Bytes::len),
                Err(error) => {
                    assert_eq!(body.frame().await.unwrap().unwrap_err(), error);
                    return reply(400, error.to_string());
                }
            }
            self.0.sleep(delay).await;
        }
        reply(200, format!("stored {bytes}"))
    }

    /// A chunked body of `pieces`, each after `delay`, and then `error`.
    fn download(&self, pieces: usize, delay: Duration, error: Option<BodyError>) -> Response<Body> {
        let piece = || Ok(Frame::data(Bytes::from_static(&PIECE)));
        let frames = std::iter::repeat_with(piece)
            .take(pieces)
            .chain(error.map(Err));
        let frames = stream::unfold(
            (frames, self.0.clone()),
            move |(mut frames, env)| async move {
                env.sleep(delay).await;
                Some((frames.next()?, (frames, env)))
            },
        );
        Response::new(StreamBody::new(frames).boxed_unsync())
    }
}

impl Handler for Script {
    fn handle(
        self: Arc<Self>,
        _client: Client,
        request: Request<Body>,
    ) -> BoxFuture<'static, Option<Response<Body>>> {
        Box::pin(async move {
            let (head, body) = request.into_parts();
            Some(match head.uri.path() {
                "/upload" => self.upload(body, Duration::ZERO).await,
                "/slow-upload" => self.upload(body, STORE_DELAY).await,
                "/download" => self.download(64, Duration::ZERO, None),
                "/slow-download" => self.download(2, STORE_DELAY, None),
                "/broken" => self.download(2, SECOND, Some(BodyError::Broken("lost".into()))),
                "/unknown" => return None,
                _ => reply(403, "refused".into()),
            })
        })
    }
}

struct Stage {
    env: Env,
    server: Option<Server>,
}

impl Stage {
    async fn new() -> Self {
        let env = MemoryNetwork::new(1).env();
        let config = ServerConfig {
            protocol: "s3",
            listen: ADDRESS.into(),
            tls: None,
            access_log: None,
        };
        let server = Server::start(env.clone(), config, Arc::new(Script(env.clone())));
        let server = Some(server.await.unwrap());
        Self { env, server }
    }

    /// How many large uploads one source can have.
    fn uploads_max(&self) -> u64 {
        self.env.client_memory().streams_bytes_max() / 4 * 3 / UPLOAD_BYTES
    }

    async fn connect(&self) -> Peer {
        let stream = self.env.network().connect(ADDRESS, StreamKind::Client);
        Peer(stream.await.unwrap())
    }

    /// A new connection that has sent the head of a request.
    async fn request(&self, line: &str, headers: &str) -> Peer {
        let mut peer = self.connect().await;
        assert!(
            peer.send(format!("{line} HTTP/1.1\r\nHost: a\r\n{headers}\r\n"))
                .await
        );
        peer
    }

    /// The result of `work`, and how long it took in whole seconds.
    async fn timed<T>(&self, work: impl Future<Output = T>) -> (T, Duration) {
        let (began, result) = (self.env.now(), work.await);
        (
            result,
            Duration::from_secs(self.env.now().since(began).as_secs()),
        )
    }

    /// The sum of the series of `hedgerow_http_{name}_total` that have a label with `value`.
    fn count(&self, name: &str, value: &str) -> u64 {
        let counters = self.env.metrics().snapshot().counters.into_iter();
        let named = counters.filter(|family| family.name == format!("hedgerow_http_{name}_total"));
        let series = named.flat_map(|family| family.series);
        let chosen = series.filter(|(labels, _)| labels.iter().any(|label| label.1 == value));
        chosen.map(|(_, count)| count).sum()
    }
}

struct Peer(Stream);

impl Peer {
    /// Whether the server took `data`.
    async fn send(&mut self, data: impl Into<Bytes>) -> bool {
        self.0.writer.write(vec![data.into()]).await.is_ok()
    }

    /// What arrives next; empty once the connection is closed.
    async fn next(&mut self, maximum: usize) -> String {
        let bytes = self.0.reader.read(maximum).await.unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// All that arrives until the connection is closed.
    async fn rest(&mut self) -> String {
        let mut all = String::new();
        loop {
            match self.next(1 << 20).await {
                more if more.is_empty() => return all,
                more => all += &more,
            }
        }
    }

    async fn expect(&mut self, status: u16, text: &str) {
        let response = self.next(4096).await;
        let is_right =
            response.starts_with(&format!("HTTP/1.1 {status} ")) && response.contains(text);
        assert!(is_right, "{status} and {text:?} in {response:?}");
    }
}

fn length(bytes: usize) -> String {
    format!("Content-Length: {bytes}\r\n")
}

fn is_whole(chunked: &str) -> bool {
    chunked.ends_with("\r\n0\r\n\r\n")
}

#[tokio::test(start_paused = true)]
async fn a_head_is_limited_in_size_and_in_its_number_of_headers() {
    let stage = Stage::new().await;
    let large = |bytes| format!("X: {}\r\n", "x".repeat(bytes));
    for (headers, status) in [
        (large(HEAD_BYTES_MAX - 100), 200),
        (large(HEAD_BYTES_MAX), 431),
        (large(1).repeat(HEADERS_MAX - 1), 200),
        (large(1).repeat(HEADERS_MAX), 431),
    ] {
        stage
            .request("POST /upload", &headers)
            .await
            .expect(status, "")
            .await;
    }
    stage.env.sleep(SECOND).await;
    assert_eq!(stage.count("limited", "head_size"), 2);
}

#[tokio::test(start_paused = true)]
async fn silent_and_idle_connections_and_slow_heads_are_closed() {
    let stage = Stage::new().await;
    let mut silent = stage.connect().await;
    assert_eq!(stage.timed(silent.rest()).await.1, HEAD_TIMEOUT);

    let mut idle = stage.request("POST /upload", "").await;
    idle.expect(200, "").await;
    assert_eq!(stage.timed(idle.rest()).await.1, IDLE_TIMEOUT);

    let mut slow = stage.request("POST /upload", "").await;
    slow.expect(200, "").await;
    stage.env.sleep(IDLE_TIMEOUT - SECOND).await;
    let trickle = async {
        while slow.send("G").await {
            stage.env.sleep(SECOND).await;
        }
    };
    let lasted = stage.timed(trickle).await.1;
    assert!(
        (HEAD_TIMEOUT..=HEAD_TIMEOUT + SECOND).contains(&lasted),
        "{lasted:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn connections_past_the_limit_get_503_until_one_closes() {
    let stage = Stage::new().await;
    let (mut silent, mut open) = (Vec::new(), Vec::new());
    for _ in 0..SOURCE_CONNECTIONS_MAX {
        silent.push(stage.connect().await);
    }
    // Each takes the place of a silent one.
    for _ in 0..SOURCE_CONNECTIONS_MAX {
        let mut peer = stage.request("POST /upload", "").await;
        peer.expect(200, "").await;
        open.push(peer);
    }
    stage
        .request("POST /upload", "")
        .await
        .expect(503, "retry-after: 1")
        .await;
    open.pop();
    stage.env.sleep(SECOND).await;
    stage
        .request("POST /upload", "")
        .await
        .expect(200, "")
        .await;
}

#[tokio::test(start_paused = true)]
async fn an_upload_may_be_slow_but_not_below_the_minimum_rate() {
    let stage = Stage::new().await;
    let rate = usize::try_from(BYTES_PER_SECOND_MIN).unwrap();
    for (each, status, text) in [(rate, 200, "stored"), (rate / 2, 400, "the client stalled")] {
        let mut peer = stage.request("PUT /upload", &length(80 * each)).await;
        for _ in 0..80 {
            stage.env.sleep(SECOND).await;
            assert!(peer.send(&PIECE[..each]).await);
        }
        peer.expect(status, text).await;
    }
    let mut stalled = stage.request("PUT /upload", &length(10 << 20)).await;
    assert!(stalled.send(PIECE.repeat(16)).await);
    let answered = stage.timed(stalled.expect(400, "the client stalled")).await;
    assert_eq!(answered.1, SENDING_LAG_MAX, "a fast start earns no more");
    assert_eq!(stage.count("limited", "sending_rate"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_download_may_be_slow_but_not_below_the_minimum_rate() {
    let stage = Stage::new().await;
    let rate = usize::try_from(BYTES_PER_SECOND_MIN).unwrap();
    for (each, survives) in [(rate * 5 / 4, true), (rate / 2, false), (0, false)] {
        let mut peer = stage.request("GET /download", "").await;
        for _ in 0..500 {
            stage.env.sleep(SECOND).await;
            let mut left = each;
            while left > 0 {
                left -= peer.next(left).await.len().max(1);
            }
        }
        assert_eq!(
            is_whole(&peer.rest().await),
            survives,
            "{each} bytes a second"
        );
    }
    assert_eq!(stage.count("limited", "reading_rate"), 2);
}

#[tokio::test(start_paused = true)]
async fn time_spent_waiting_for_the_store_does_not_count() {
    let stage = Stage::new().await;
    let mut peer = stage
        .request("PUT /slow-upload", &length(16 * PIECE.len()))
        .await;
    for _ in 0..16 {
        assert!(peer.send(&PIECE[..]).await);
    }
    peer.expect(200, "stored 1048576").await;
    assert!(is_whole(
        &stage.request("GET /slow-download", "").await.rest().await
    ));
}

#[tokio::test(start_paused = true)]
async fn large_bodies_wait_for_memory_and_small_ones_pass() {
    let stage = Stage::new().await;
    let mut holding = Vec::new();
    for _ in 0..stage.uploads_max() {
        let mut peer = stage.request("PUT /slow-upload", &length(1 << 30)).await;
        assert!(peer.send("x").await);
        holding.push(peer);
    }
    stage.env.sleep(SECOND).await;
    let mut small = stage.request("PUT /upload", &length(1)).await;
    assert!(small.send("x").await);
    assert_eq!(stage.timed(small.expect(200, "")).await.1, Duration::ZERO);
    for (line, headers) in [
        ("GET /download", String::new()),
        ("PUT /upload", length(1 << 30)),
    ] {
        let mut large = stage.request(line, &headers).await;
        assert_eq!(
            stage.timed(large.expect(503, "transfers")).await.1,
            MEMORY_TIMEOUT
        );
    }
    stage
        .env
        .sleep(STORE_DELAY - 2 * MEMORY_TIMEOUT - 10 * SECOND)
        .await;
    holding.truncate(holding.len() - 2);
    stage
        .request("GET /download", "")
        .await
        .expect(200, "")
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stalls_gives_up_memory_that_others_wait_for() {
    for (line, headers) in [
        ("GET /download", String::new()),
        ("PUT /upload", length(1 << 30)),
    ] {
        let stage = Stage::new().await;
        let _stalled = stage.request(line, &headers).await;
        stage.env.sleep(SECOND).await;
        let memory = stage.env.client_memory();
        let _rest: Vec<_> = std::iter::from_fn(|| memory.account().try_take(1 << 20)).collect();
        let waited = stage.timed(memory.account().take(1 << 20)).await.1;
        assert!((10..=11).contains(&waited.as_secs()), "{line}: {waited:?}");
        assert_eq!(stage.count("limited", "memory"), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn continue_is_sent_only_when_the_body_is_wanted() {
    let stage = Stage::new().await;
    let headers = length(2) + "Expect: 100-continue\r\n";
    let mut wanted = stage.request("PUT /upload", &headers).await;
    wanted.expect(100, "").await;
    assert!(wanted.send("ab").await);
    wanted.expect(200, "stored 2").await;
    assert!(wanted.send("POST /upload HTTP/1.1\r\n\r\n").await);
    wanted.expect(200, "stored 0").await;

    let mut refused = stage.request("PUT /refuse", &headers).await;
    refused.expect(403, "connection: close").await;
    assert_eq!(refused.rest().await, "");
}

#[tokio::test(start_paused = true)]
async fn a_refused_client_can_send_its_body_for_a_while_before_it_reads() {
    let stage = Stage::new().await;
    let mut peer = stage.request("PUT /refuse", &length(1 << 30)).await;
    let sending = async {
        while peer.send(PIECE.repeat(4)).await {
            stage.env.sleep(SECOND).await;
        }
    };
    assert!(stage.timed(sending).await.1 >= LINGER_TIMEOUT);
    peer.expect(403, "connection: close").await;
}

#[tokio::test(start_paused = true)]
async fn a_truncated_body_is_an_error_in_both_directions() {
    let stage = Stage::new().await;
    let chunked = "Transfer-Encoding: chunked\r\n";
    for (headers, body) in [
        (&*length(3), "ab"),
        (chunked, "2\r\nab\r\n"),
        (chunked, "z\r\n"),
    ] {
        let mut peer = stage.request("PUT /upload", headers).await;
        assert!(peer.send(body).await);
        peer.0.writer.shutdown().await.unwrap();
        peer.expect(400, "the body is incomplete").await;
    }
    let broken = stage.request("GET /broken", "").await.rest().await;
    assert!(broken.starts_with("HTTP/1.1 200") && !is_whole(&broken));
}

#[tokio::test(start_paused = true)]
async fn requests_are_counted_and_an_unknown_outcome_gets_no_response() {
    let stage = Stage::new().await;
    assert_eq!(stage.request("DELETE /unknown", "").await.rest().await, "");
    let mut peer = stage.request("PUT /upload", &length(3)).await;
    assert!(peer.send("abc").await);
    peer.expect(200, "stored 3").await;
    assert_eq!(
        [
            stage.count("requests", "none"),
            stage.count("requests", "200")
        ],
        [1, 1]
    );
    assert_eq!(stage.count("received_bytes", "Test"), 3);
    assert_eq!(stage.count("sent_bytes", "s3"), 8);
}

#[tokio::test(start_paused = true)]
async fn a_stop_closes_idle_connections_and_lets_requests_end_for_a_while() {
    let mut stage = Stage::new().await;
    let mut idle = stage.request("POST /upload", "").await;
    idle.expect(200, "").await;
    let mut prompt = stage.request("PUT /upload", &length(1)).await;
    let mut late = stage.request("PUT /upload", &length(1)).await;
    stage.env.sleep(SECOND).await;
    let stopped = stage.server.take().unwrap().stop();
    let clients = async {
        assert_eq!(stage.timed(idle.rest()).await.1, Duration::ZERO);
        stage.env.sleep(SECOND).await;
        assert!(
            stage
                .env
                .network()
                .connect(ADDRESS, StreamKind::Client)
                .await
                .is_err()
        );
        assert!(prompt.send("x").await);
        prompt.expect(200, "connection: close").await;
        assert_eq!(late.rest().await, "");
    };
    let both = futures_util::future::join(stopped, clients);
    assert_eq!(stage.timed(both).await.1, STOP_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn a_stop_without_requests_takes_no_time() {
    let mut stage = Stage::new().await;
    let _silent = stage.connect().await;
    stage.env.sleep(SECOND).await;
    let stopped = stage.server.take().unwrap().stop();
    assert_eq!(stage.timed(stopped).await.1, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_drain_lets_requests_end_and_only_then_refuses_those_that_came_since() {
    let (stage, drain) = (Stage::new().await, hedgerow_env::Drain::default());
    stage.server.as_ref().unwrap().join(drain.clone());
    let mut early = stage.request("PUT /upload", &length(1)).await;
    stage.env.sleep(SECOND).await;
    drain.set(true);
    let mut late = stage.request("POST /upload", "").await;
    assert!(stage.env.timeout(SECOND, late.next(1)).await.is_err());
    assert!(!drain.is_empty(stage.env.now()));
    assert!(early.send("x").await);
    early.expect(200, "stored 1").await;
    late.expect(503, "connection: close").await;
    stage.env.sleep(SECOND).await;
    assert!(drain.is_empty(stage.env.now()));

    // A handover that is called off refuses nobody.
    drain.set(false);
    let _slow = stage.request("PUT /upload", &length(1)).await;
    stage.env.sleep(SECOND).await;
    drain.set(true);
    let mut held = stage.request("POST /upload", "").await;
    stage.env.sleep(SECOND).await;
    drain.set(false);
    held.expect(200, "stored 0").await;
}
