//! Installs and upgrades releases of the chart `hedgerow` with the real helm, and checks that each
//! keeps its TLS mode and its keys.
//!
//! It takes the chart of 1.0.0 from the git history.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::chart;
use crate::cluster::list;
use crate::e2e::step;
use crate::kubernetes::Server;
use crate::repository;
use crate::run::expected;

const RELEASE_1_0: &str = "99a7f394";
/// Helm treats the values of the last revision differently in each.
const UPGRADES: [&str; 4] = [
    "",
    "--reuse-values",
    "--reset-then-reuse-values",
    "--set image.tag=next",
];

pub(super) fn run(server: &Server, folder: &Path) -> anyhow::Result<()> {
    let unpack = r#"git archive --prefix=old/ "$0:integrations/helm/hedgerow" | tar -x -C "$1""#;
    let mut shell = Command::new("bash");
    shell.args(["-eo", "pipefail", "-c", unpack, RELEASE_1_0]);
    expected(shell.arg(folder).current_dir(repository::root()))?;
    let (old, new) = (folder.join("old"), chart("hedgerow"));
    step("a release of 1.0.0 keeps its mode", || {
        let secured = "--set tls.authoritySecret=own-authority,keySecret=own-keys";
        for (values, mode, secrets) in [
            ("", "off", ""),
            (secured, "required", "own-authority own-keys"),
        ] {
            for options in UPGRADES {
                server.helm(&format!("install old {values}"), Some(&old))?;
                for _ in 0..2 {
                    server.helm(&format!("upgrade old {options}"), Some(&new))?;
                    check(server, "old", mode, secrets).context(options)?;
                }
                server.helm("uninstall old", None)?;
            }
        }
        Ok(())
    })?;
    step("a new release has TLS, and keeps its keys", || {
        keeps_keys(server, &new)
    })
}

fn keeps_keys(server: &Server, chart: &Path) -> anyhow::Result<()> {
    const SECRETS: &str = "new-generated-authority new-generated-keys";
    let helm = |line: &str| server.helm(line, Some(chart));
    let keys = || {
        check(server, "new", "required", SECRETS)?;
        let secrets = server.get(&format!("secrets {SECRETS}"))?;
        let data = list(&secrets, "items").iter().map(|it| it["data"].clone());
        anyhow::Ok(Value::from_iter(data))
    };
    let refused = |cause: &str| {
        let error = helm("upgrade new").err().context("it is not refused")?;
        ensure!(format!("{error:#}").contains(cause), "{error:#}");
        Ok(())
    };
    helm("upgrade --install new")?;
    let first = keys()?;
    for options in UPGRADES {
        helm(&format!("upgrade new {options}"))?;
        ensure!(keys()? == first, "upgrade {options} changes the keys");
    }
    server.helm("uninstall new", None)?;
    helm("install new")?;
    ensure!(keys()? == first, "a second installation changes the keys");
    let blind = server.with_manifests("apply", &helm("template new")?);
    ensure!(blind.is_err() && keys()? == first, "new keys are applied");
    server.kubectl("delete secret new-generated-keys")?;
    refused("restore it from your copy")?;
    server.kubectl("delete statefulset new")?;
    refused("its TLS mode is unknown")
}

/// Each node of the release has `mode`, and its pods mount just these `secrets`.
fn check(server: &Server, release: &str, mode: &str, secrets: &str) -> anyhow::Result<()> {
    let files = server.get(&format!("configmap {release}"))?;
    for text in files["data"].as_object().context("no files")?.values() {
        let file: Value = toml::from_str(text.as_str().context("not text")?)?;
        let has_keys = file["kms"].is_object() != secrets.is_empty();
        ensure!(file["tls"]["mode"] == mode && has_keys, "{file}");
    }
    let set = server.get(&format!("statefulset {release}"))?;
    let volumes = list(&set["spec"]["template"]["spec"], "volumes").iter();
    let mounted = volumes.filter_map(|volume| volume["secret"]["secretName"].as_str());
    let mounted = Vec::from_iter(mounted).join(" ");
    ensure!(mounted == secrets, "the pods mount {mounted:?}");
    Ok(())
}
