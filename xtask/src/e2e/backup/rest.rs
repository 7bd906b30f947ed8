//! Named targets and their jobs, through the REST API.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::s3::{ACCESS_KEY, S3, SECRET_KEY};
use super::{Operator, text};
use crate::cluster::wait_for;
use crate::run::{collected, expected};

struct Client<'a> {
    api: &'a str,
    token: String,
}

impl Client<'_> {
    /// The body of an answer that has this status, and no secret.
    fn send(&self, line: &str, body: &Value, status: &str) -> anyhow::Result<Value> {
        let (method, path) = line.split_once(' ').context("METHOD PATH")?;
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-m", "60", "--noproxy", "*", "-w", "\n%{http_code}"])
            .args(["-X", method, "--oauth2-bearer", &self.token])
            .arg(format!("{}/api/v1{path}", self.api));
        if !body.is_null() {
            curl.args(["-H", "content-type: application/json"]);
            curl.args(["-d", &body.to_string()]);
        }
        let answer = expected(&mut curl)?;
        let (body, found) = answer.trim_end().rsplit_once('\n').unwrap_or_default();
        ensure!(
            found == status && !body.contains(SECRET_KEY),
            "{line}: {answer}"
        );
        Ok(serde_json::from_str(body).unwrap_or_default())
    }

    fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.send(&format!("GET {path}"), &Value::Null, "200")
    }

    /// Starts a job, and waits until its task has ended in `state`.
    fn job(&self, line: &str, body: &Value, state: &str) -> anyhow::Result<()> {
        let path = format!("/tasks/{}", text(&self.send(line, body, "202")?["id"])?);
        let ended = |task: &Value| (task["state"] != "running").then(|| task.clone());
        let task = wait_for(|| self.get(&path), ended)?;
        ensure!(task["state"] == state, "{line}: {task}");
        Ok(())
    }
}

pub(super) fn tell(operator: &Operator, s3: &S3, api: &str, token: &str) -> anyhow::Result<()> {
    let token = token.to_owned();
    let admin = Client { api, token };
    let client = |role: &str| {
        let new = json!({ "name": role, "role": role });
        let token = text(&admin.send("POST /tokens", &new, "201")?["secret"])?;
        anyhow::Ok(Client { api, token })
    };
    let (worker, viewer, none) = (client("operator")?, client("viewer")?, Value::Null);
    let access = json!({
        "endpoint": s3.https,
        "access_key_id": ACCESS_KEY,
        "secret_access_key": SECRET_KEY,
        "ca_pem": std::fs::read_to_string(&s3.certificate)?,
    });
    let target = json!({ "name": "offsite", "url": "s3://backups/rest", "s3": access });
    worker.send("POST /backup-targets", &target, "403")?;
    admin.send("POST /backup-targets", &target, "201")?;
    let at = "/backup-targets/offsite";
    let (backups, db) = (format!("{at}/backups"), json!({ "disk": "db" }));
    ensure!(viewer.get(&backups)?["total"] == 0);
    viewer.send(&format!("POST {backups}"), &db, "403")?;
    worker.job(&format!("POST {backups}"), &db, "succeeded")?;
    let absent = json!({ "disk": "absent" });
    worker.job(&format!("POST {backups}"), &absent, "failed")?;
    let backup = format!(
        "{backups}/{}",
        text(&viewer.get(&backups)?["items"][0]["id"])?
    );
    worker.job(&format!("POST {at}/verify"), &none, "succeeded")?;
    let new = json!({ "name": "from-rest" });
    worker.job(&format!("POST {backup}/restore"), &new, "succeeded")?;
    operator.compare(&operator.url("from-rest", "data")?)?;
    let rule = json!({ "keep_last": 1 });
    worker.job(&format!("POST {at}/expire"), &rule, "succeeded")?;
    worker.job(&format!("DELETE {backup}"), &none, "succeeded")?;
    ensure!(viewer.get(&backups)?["total"] == 0);

    let directory = operator.folder.join("repository");
    let mut add = operator.command("backup target add local --dir data");
    expected(add.arg(directory))?;
    ensure!(viewer.get("/backup-targets/local/backups")?["total"] == 2);
    operator.ask("backup target remove local --dir data")?;
    ensure!(viewer.get("/backup-targets")?["total"] == 1);
    let audit = admin.get("/audit?limit=200")?.to_string();
    for action in ["backup-target.add", "backup.create", "backup.restore"] {
        ensure!(audit.contains(action), "{action} is not audited: {audit}");
    }
    schedules(operator, &worker)
}

/// A schedule says what it expires, and leaves the backups of others to the command of `doctor`.
fn schedules(operator: &Operator, worker: &Client<'_>) -> anyhow::Result<()> {
    let mut add = operator.command("backup target add nightly --dir data");
    expected(add.arg(operator.folder.join("nightly")))?;
    operator.ask("disk create tiny 1MiB --replication-factor 1 --dir data")?;
    let manual = operator.ask("backup create tiny nightly --dir data")?["backup"]["id"].clone();
    let set = "backup schedule set tiny --target nightly --every 366d --keep-last 1 --dir data";
    let backed_up = || {
        let made = |list: &Value| list["items"][0]["last_good"].as_str().map(str::to_owned);
        wait_for(|| worker.get("/backup-schedules?disk=tiny"), made)
    };
    ensure!(operator.ask(set)?["preview"]["expiring_count"] == 0);
    let former = backed_up()?;
    let schedule = json!({ "target": "nightly", "every_seconds": 3600, "keep_last": 1 });
    let preview = worker.send("POST /backup-schedules/disk:tiny/preview", &schedule, "200")?;
    let is_right = preview["expiring"] == json!([former]) && preview["replaces"].is_object();
    ensure!(is_right, "{preview}");

    operator.ask("backup schedule remove tiny --dir data")?;
    operator.ask(set)?;
    let newest = backed_up()?;
    let said = collected(&mut operator.command("doctor --dir data"))?.text;
    let cure = (said.split('`')).find_map(|part| part.strip_prefix("hedgerow backup expire "));
    let cure = cure.with_context(|| said.clone())?;
    let removal = operator.ask(&format!("backup expire {cure} --dir data"))?;
    ensure!(removal["deleted"] == json!([former]), "{removal}");
    let left = worker.get("/backup-targets/nightly/backups")?.to_string();
    ensure!(
        left.contains(&text(&manual)?) && left.contains(&newest),
        "{left}"
    );
    second_schedule(operator, worker)?;
    operator
        .ask("backup schedule remove tiny --dir data")
        .map(drop)
}

/// `--add` backs the disk up to another target too, with tiers of its own.
fn second_schedule(operator: &Operator, worker: &Client<'_>) -> anyhow::Result<()> {
    let set = "backup schedule set tiny --target offsite --every 366d --keep-monthly 12";
    operator.ask(&format!("{set} --add --dir data"))?;
    let list = || worker.get("/backup-schedules?disk=tiny");
    let second = wait_for(list, |list: &Value| {
        let second = &list["items"][1];
        second["last_good"].is_string().then(|| second.clone())
    })?;
    let is_right = second["second"] == true && second["schedule"]["keep_tiers"]["monthly"] == 12;
    ensure!(is_right, "{second}");
    let line = "backup expire offsite --keep-yearly 1 --dry-run --dir data --json";
    let plan = expected(operator.command(line).env("AWS_CA_BUNDLE", "s3/s3.crt"))?;
    let plan: Value = serde_json::from_str(&plan)?;
    let kept = json!([{ "id": second["last_good"], "reasons": ["last", "yearly"] }]);
    ensure!(plan["kept"] == kept, "{plan}");
    operator.ask("backup schedule remove tiny --target offsite --dir data")?;
    let left = list()?;
    let is_right = left["total"] == 1 && left["items"][0]["schedule"]["target"] == "nightly";
    ensure!(is_right, "{left}");
    Ok(())
}
