//! `hedgerow support-bundle`: one archive of what somebody needs to help.
//!
//! Invariant: it has no secret, no contents, and no name of a file or an object.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::LocalBoxFuture;
use hedgerow_admin::AdminError;
use serde::Serialize;
use serde_json::json;

use super::redact;
use super::survey::Survey;
use crate::client::Session;
use crate::local_node;
use crate::out::say;
use crate::render::{self, printable};

/// The archive's one directory.
const TOP: &str = "hedgerow-support";
const JOURNAL_ARGUMENTS: &str = "--unit hedgerow --lines 5000 --output cat --no-pager --quiet";
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Default)]
struct Bundle {
    files: Vec<(String, String)>,
    /// What could not be had, and why.
    missing: Vec<String>,
}

impl Bundle {
    fn add_json(&mut self, name: &str, value: Result<impl Serialize, AdminError>) {
        match value {
            Ok(value) => self
                .files
                .push((name.into(), format!("{:#}\n", json!(value)))),
            Err(error) => self.missing.push(format!("{name}: {error}")),
        }
    }

    async fn add_cluster(&mut self, session: &Session, survey: &Survey) {
        let Some(status) = &survey.status else {
            return self
                .missing
                .push("the cluster's status, settings and disks: doctor.json says why".into());
        };
        self.add_json("status.json", Ok(status));
        let mut disks = survey.disks.clone();
        disks.iter_mut().for_each(|it| it.disk.description.clear());
        self.add_json("disks.json", Ok(disks));
        let client = &session.client;
        self.add_json("settings.json", client.settings().await);
        self.add_json("levels.json", client.feature_levels().await);
        self.add_json("shards.json", client.list_shards().await);
        self.add_json("pairs.json", client.pairs(&status.nodes).await);
        self.add_json(
            "history.json",
            client.history(hedgerow_admin::Period::Day, None).await,
        );
    }

    fn add_nodes(&mut self, survey: Survey) {
        // The names come from the nodes.
        let safe = |name: &str| {
            name.replace(
                |it: char| !it.is_ascii_alphanumeric() && !"-_.".contains(it),
                "_",
            )
            .replace("..", "_")
        };
        for node in survey.nodes.into_iter().map(|node| node.inspection) {
            let placed = |(name, text): (String, _)| {
                (format!("nodes/{}/{}", safe(&node.name), safe(&name)), text)
            };
            self.files.extend(node.files.into_iter().map(placed));
        }
        let silent = survey.silent.iter();
        self.missing
            .extend(silent.map(|(address, error)| format!("the node at {address}: {error}")));
    }

    /// Also of a node that has crashed.
    async fn add_this_server(&mut self, session: &Session) {
        let (env, config) = (&session.env, local_node::config_path());
        if !session.is_local {
            return;
        }
        self.files
            .push(("this-server/config.json".into(), redact::config(&config)));
        let reading = env.blocking("journal", || {
            Command::new("journalctl")
                .args(JOURNAL_ARGUMENTS.split(' '))
                .stdin(Stdio::null())
                .output()
        });
        match env.timeout(JOURNAL_TIMEOUT, reading).await {
            Ok(Ok(output)) if !output.stdout.is_empty() => {
                let text = redact::journal(&String::from_utf8_lossy(&output.stdout));
                self.files.push(("this-server/journal.txt".into(), text));
            }
            _ => self
                .missing
                .push("this server's journal: journalctl shows none to this user".into()),
        }
    }

    fn pack(&self, seconds: u64) -> std::io::Result<Vec<u8>> {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
        for (name, text) in &self.files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            header.set_mtime(seconds);
            archive.append_data(&mut header, Path::new(TOP).join(name), text.as_bytes())?;
        }
        archive.into_inner()?.finish()
    }
}

/// Runs `hedgerow support-bundle`.
#[inline(never)]
pub(crate) fn run(session: &Session, path: PathBuf) -> LocalBoxFuture<'_, anyhow::Result<()>> {
    Box::pin(async move {
        let (shown, now) = (path.display().to_string(), session.env.wall());
        let is_taken = path.metadata().is_ok_and(|found| found.len() > 0);
        ensure!(!is_taken, "{shown} exists already, and is not overwritten");
        let mut options = std::fs::OpenOptions::new();
        let file = crate::secret_file::open(options.create(true).append(true), &path);
        let mut file = file.with_context(|| format!("{shown} cannot be written"))?;

        let (mut survey, mut bundle) = (Survey::take(session, true).await, Bundle::default());
        for finding in &mut survey.findings {
            finding.message = redact::log(finding.message.lines()).trim_end().into();
        }
        bundle.add_json("doctor.json", Ok(super::to_json(&survey)));
        session
            .wait(
                "reading the settings",
                Box::pin(bundle.add_cluster(session, &survey)),
            )
            .await;
        bundle.add_nodes(survey);
        bundle.add_this_server(session).await;
        let version = env!("CARGO_PKG_VERSION");
        let about =
            json!({ "time": now.to_string(), "version": version, "missing": bundle.missing });
        bundle.add_json("bundle.json", Ok(about));
        let written = bundle
            .pack(now.0 / 1000)
            .and_then(|bytes| file.write_all(&bytes));
        written.with_context(|| format!("{shown} cannot be written"))?;

        let names = Vec::from_iter(bundle.files.iter().map(|(name, _)| name));
        if session.options.json {
            say!(
                "{}",
                render::json(&json!({ "file": shown, "files": names, "missing": bundle.missing }))
            );
            return Ok(());
        }
        let lacking = Vec::from_iter(bundle.missing.iter().map(|it| format!("it lacks {it}")));
        say!(
            "Wrote {}, with {}. It has the names and addresses of nodes, disks, tenants and hosts.{}",
            printable(&shown),
            render::count(names.len() as u64, "file"),
            render::warnings(&lacking)
        );
        Ok(())
    })
}
