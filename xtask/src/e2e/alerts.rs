//! Three processes; alerts reach `status`, the API and a webhook, while a node logs JSON and serves
//! HTTPS with a certificate of the operator's own.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::cluster::{Node, READY_TIMEOUT, ask_node, free_ports, program, wait_until, whole};
use super::step;
use crate::run::{Background, expected};

/// A node is marked down within seconds, and an alert is posted after two looks and an election.
const POST_TIMEOUT: Duration = Duration::from_secs(60);
const EXPIRING: &str = "certificate_expiring:node-1/api";
const DOWN: &str = "node_down:node-3";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let ports = free_ports(4)?.into_iter();
    let mut addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    let api = addresses.pop().context("a port for the API")?;
    let (first, mut others) = step("start three nodes", || start(folder, &addresses, &api))?;
    let ask = |arguments: &[&str]| ask_node(&addresses[0], arguments);
    let (webhook, posts) = receiver()?;
    step("a refused post is repeated", || {
        let shown = ask(&["alert", "webhook", &format!("{webhook}/key-1234")])?;
        ensure!(shown["url"] == format!("{webhook}/..."), "{shown}");
        wait_for(&posts, &[("started", EXPIRING)])
    })?;
    step("a dead node shows everywhere", || {
        others[1].kill()?;
        wait_for(&posts, &[("started", DOWN)])?;
        ensure!(ask(&["status"])?["alerts"][0]["id"] == DOWN);
        let token = ask(&["token", "create", "probe", "--role", "viewer"])?;
        let alerts = get(folder, &api, "/api/v1/alerts", token["secret"].as_str())?;
        ensure!(alerts.contains(DOWN), "{alerts}");
        Ok(())
    })?;
    step("its return and a new certificate resolve both", || {
        others[1].start()?;
        make_certificate(folder, 365)?;
        wait_for(&posts, &[("resolved", DOWN), ("resolved", EXPIRING)])?;
        ensure!(get(folder, &api, "/readyz", None)? == "ok\n");
        Ok(())
    })?;
    step("the log is JSON, without the webhook's key", || {
        check_log(&first.tail())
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

fn start(
    folder: &Path,
    addresses: &[String],
    api: &str,
) -> anyhow::Result<(Background, Vec<Node>)> {
    make_certificate(folder, 3)?;
    Node::configure(folder, 1, addresses, None)?;
    let config = folder.join("node-1.toml");
    let section =
        format!("[api]\nlisten = {api:?}\ncertificate = \"own.crt\"\nkey = \"own.key\"\n");
    std::fs::write(&config, std::fs::read_to_string(&config)? + &section)?;
    let mut command = Command::new(program());
    command.args([
        "--log",
        "info",
        "--log-format",
        "json",
        "node",
        "--json",
        "--config",
    ]);
    let mut first = Background::start("node-1", command.arg(&config))?;
    first.wait_line("\"ready\"", READY_TIMEOUT)?;
    ensure!(get(folder, api, "/healthz", None)? == "ok\n");
    let alone = get(folder, api, "/readyz", None);
    ensure!(alone.is_err(), "a node without a cluster is ready");
    let mut others = Vec::new();
    for number in 2..=3 {
        let mut node = Node::configure(folder, number, addresses, None)?;
        node.start()?;
        others.push(node);
    }
    first.wait_line(&format!("https://{api}"), POST_TIMEOUT)?;
    let status = || ask_node(&addresses[0], &["status"]);
    wait_until(POST_TIMEOUT, status, |status| whole(status, 3))?;
    Ok((first, others))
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
fn wait_for(posts: &Receiver<Value>, wanted: &[(&str, &str)]) -> anyhow::Result<()> {
    let (end, mut wanted) = (Instant::now() + POST_TIMEOUT, wanted.to_vec());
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

fn check_log(tail: &str) -> anyhow::Result<()> {
    ensure!(
        !tail.contains("key-1234") && tail.contains("\"level\":\"info\""),
        "{tail}"
    );
    for line in tail.split("\n    | ").skip(1) {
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
