//! Three processes; alerts reach `status`, the API and a webhook, while a node logs JSON and serves
//! HTTPS with a certificate of the operator's own.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::step;
use crate::cluster::Gateway::Api;
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, Node, program};
use crate::run::expected;

const EXPIRING: &str = "certificate_expiring:node-1/api";
const DOWN: &str = "node_down:node-3";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut cluster = step("start three nodes", || start(folder))?;
    let api = cluster.nodes[0].endpoint(Api);
    let (webhook, posts) = receiver()?;
    step("a refused post is repeated", || {
        let shown = cluster.ask(&format!("alert webhook {webhook}/key-1234"))?;
        ensure!(shown["url"] == format!("{webhook}/..."), "{shown}");
        await_posts(&posts, &[("started", EXPIRING)])
    })?;
    step("a dead node shows everywhere", || {
        cluster.nodes[2].kill()?;
        await_posts(&posts, &[("started", DOWN)])?;
        ensure!(cluster.ask("status")?["alerts"][0]["id"] == DOWN);
        let token = cluster.token("probe", "viewer")?;
        let alerts = get(folder, &api, "/api/v1/alerts", Some(&token))?;
        ensure!(alerts.contains(DOWN), "{alerts}");
        Ok(())
    })?;
    step("a silence is posted, and so is its end", || {
        cluster.ask("alert silence node_down --for 1h")?;
        await_posts(&posts, &[("silenced", DOWN)])?;
        let alert = &cluster.ask("alert list")?["alerts"][0];
        ensure!(
            alert["started_at"].is_string() && alert["silenced_until"].is_string(),
            "{alert}"
        );
        let runbook = alert["runbook"].as_str().and_then(|it| it.split_once('#'));
        let (page, section) = runbook.context("no runbook")?;
        let page = get(folder, &api, &format!("/manual/{page}"), None)?;
        ensure!(page.contains(&format!(" id=\"{section}\"")), "{page}");
        cluster.ask("alert unsilence node_down")?;
        await_posts(&posts, &[("started", DOWN)])
    })?;
    step("its return and a new certificate resolve both", || {
        cluster.nodes[2].start()?;
        make_certificate(folder, 365)?;
        await_posts(&posts, &[("resolved", DOWN), ("resolved", EXPIRING)])?;
        ensure!(get(folder, &api, "/readyz", None)? == "ok\n");
        Ok(())
    })?;
    step("the history has the outage", || {
        let has_ended =
            |history: &Value| history["alerts"][0]["duration_seconds"].as_u64() >= Some(10);
        cluster.wait_until(&format!("alert history {DOWN}"), has_ended)
    })?;
    step("the log is JSON, without the webhook's key", || {
        check_log(&cluster.nodes[0].log()?)
    })?;
    step("bash completes a command", completion)?;
    Ok("2 alerts fired and resolved".to_owned())
}

fn make_certificate(folder: &Path, days: u32) -> anyhow::Result<()> {
    let arguments = format!(
        "req -x509 -newkey rsa:2048 -nodes -keyout own.key -out own.crt -days {days} -subj /CN=own \
         -addext subjectAltName=IP:127.0.0.1"
    );
    let mut command = Command::new("openssl");
    expected(command.args(arguments.split(' ')).current_dir(folder)).map(drop)
}

fn start(folder: &Path) -> anyhow::Result<Cluster> {
    make_certificate(folder, 3)?;
    let plan = Cluster::plan(folder).configure(0, |config| {
        config.serve(&[Api]);
        config.set(json!({ "api": { "certificate": "own.crt", "key": "own.key" } }));
    });
    let mut cluster = plan.prepare()?;
    let api = cluster.nodes[0].endpoint(Api);
    cluster.nodes[0].arguments = &["--log-format", "json", "--json"];
    cluster.nodes[0].start()?;
    ensure!(get(folder, &api, "/healthz", None)? == "ok\n");
    let alone = get(folder, &api, "/readyz", None);
    ensure!(alone.is_err(), "a node without a cluster is ready");
    cluster.nodes[1..].iter_mut().try_for_each(Node::start)?;
    cluster.nodes[0].wait_line(&format!("https://{api}"))?;
    cluster.wait_until_whole()?;
    cluster.open_new_disks()?;
    Ok(cluster)
}

/// The body of a successful response, from a server that has the newest certificate.
fn get(folder: &Path, api: &str, path: &str, token: Option<&str>) -> anyhow::Result<String> {
    let mut command = Command::new("curl");
    command.args([
        "-sS",
        "--fail",
        "--noproxy",
        "*",
        "--max-time",
        "20",
        "--cacert",
    ]);
    command.arg(folder.join("own.crt"));
    command.args(token.iter().flat_map(|token| ["--oauth2-bearer", token]));
    expected(command.arg(format!("https://{api}{path}")))
}

/// A webhook that fails its first post and passes on the others.
fn receiver() -> anyhow::Result<(String, Receiver<Value>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}", listener.local_addr()?);
    let (sender, posts) = channel();
    std::thread::spawn(move || {
        for (number, mut stream) in listener.incoming().flatten().enumerate() {
            let Ok(post) = read_post(&stream) else {
                continue;
            };
            let status = if number == 0 { "500 Oops" } else { "200 OK" };
            drop(write!(
                stream,
                "HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n"
            ));
            if number > 0 && sender.send(post).is_err() {
                return;
            }
        }
    });
    Ok((url, posts))
}

fn read_post(stream: &TcpStream) -> anyhow::Result<Value> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    ensure!(
        head.first()
            .is_some_and(|line| line == "POST /key-1234 HTTP/1.1")
    );
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: "));
    let body = reader.take(length.context("no length")?.parse()?);
    Ok(serde_json::from_reader(body)?)
}

/// Waits until each of `wanted`, a list's name and an id in it, has been posted.
fn await_posts(posts: &Receiver<Value>, wanted: &[(&str, &str)]) -> anyhow::Result<()> {
    let (end, mut wanted) = (Instant::now() + CONVERGE_TIMEOUT, wanted.to_vec());
    while !wanted.is_empty() {
        let post = posts.recv_timeout(end.saturating_duration_since(Instant::now()));
        let post = post.with_context(|| format!("not posted: {wanted:?}"))?;
        wanted.retain(|(list, id)| {
            !post[list]
                .as_array()
                .is_some_and(|ids| ids.contains(&(*id).into()))
        });
    }
    Ok(())
}

fn check_log(log: &str) -> anyhow::Result<()> {
    ensure!(
        !log.contains("key-1234") && log.contains("\"level\":\"info\""),
        "{log}"
    );
    for line in log.lines() {
        serde_json::from_str::<Value>(line).with_context(|| line.to_owned())?;
    }
    Ok(())
}

fn completion() -> anyhow::Result<()> {
    let script = r#"source <("$0" completions bash); COMP_WORDS=(hedgerow alert w); COMP_CWORD=2
        _hedgerow hedgerow w alert; echo "${COMPREPLY[@]}""#;
    let offered = expected(Command::new("bash").args(["-c", script]).arg(program()))?;
    ensure!(offered.trim() == "webhook", "{offered}");
    Ok(())
}
