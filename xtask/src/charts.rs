//! `cargo xtask charts`: `helm lint`, and a server-side dry run of each chart in `integrations/helm`
//! against a real kube-apiserver, once for each file of values in the chart's `ci` folder.
//!
//! It installs and upgrades the cluster's chart there, in [`upgrades`].
//! As root it also runs the commands of the cluster's pods, in [`pods`].
//!
//! Does not: run a kubelet. `cargo xtask conformance kubelet` does.

mod pods;
mod upgrades;

use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;
use serde_json::Value;

use crate::e2e::{empty_folder, step};
use crate::kubernetes::{self, Server};
use crate::run::{collected, expected, is_root};
use crate::{ci, namespace, repository};

pub(crate) const CHARTS: [&str; 2] = ["hedgerow", "hedgerow-csi"];
/// It has the right form, so only a server refuses it.
const INVALID: &str = "{apiVersion: v1, kind: Service, metadata: {name: x}, \
    spec: {ports: [{port: 70000}]}}";

#[derive(clap::Args, Debug)]
pub(crate) struct Options {
    /// Use the binaries as they were last built
    #[arg(long)]
    no_build: bool,
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    let helm = kubernetes::helm()?;
    let folder = empty_folder("charts")?;
    let server = step("start kube-apiserver", || {
        Server::start(&folder, "127.0.0.1")
    })?;
    let refusal = dry_run(&server, INVALID, "")
        .err()
        .map(|error| error.to_string());
    let is_refused = refusal.as_ref().is_some_and(|text| text.contains("65535"));
    ensure!(is_refused, "the server accepts a wrong port: {refusal:?}");
    for name in CHARTS {
        let chart = chart(name);
        for values in std::fs::read_dir(chart.join("ci"))? {
            let values = values?;
            let helm = |arguments: &[&str]| {
                let mut command = Command::new(&helm);
                command.args(arguments).arg(&chart).arg("--values");
                expected(command.arg(values.path()).args(["--namespace", "default"]))
            };
            step(&format!("{name}, {}", values.file_name().display()), || {
                helm(&["lint", "--strict"])?;
                eprint!("{}", dry_run(&server, &helm(&["template", name])?, "")?);
                Ok(())
            })?;
        }
    }
    step("probes and fsGroup", || check_settings(&server))?;
    step("NVMe discovery is reachable", check_discovery_port)?;
    step("values that cannot work are refused", check_refusals)?;
    let objects = |values: &str| {
        let file = chart("hedgerow").join("ci").join(values);
        let manifests = expected(template("hedgerow")?.arg("--values").arg(file))?;
        let list = dry_run(&server, &manifests, "--output json")?;
        anyhow::Ok(serde_json::from_str::<Value>(&list)?)
    };
    let (secured, paired) = (objects("tls.yaml")?, objects("pair.yaml")?);
    let default = objects("minimal.yaml")?;
    upgrades::run(&server, &folder)?;
    drop(server);
    if is_root()? {
        if !options.no_build {
            ci::build()?;
        }
        namespace::isolated_with_mounts(|| pods::run(&folder, &default, &secured, &paired))?;
    } else {
        eprintln!("the pods' commands were not run: that needs root");
    }
    Ok(std::fs::remove_dir_all(folder)?)
}

pub(crate) fn chart(name: &str) -> PathBuf {
    repository::root().join("integrations/helm").join(name)
}

fn template(name: &str) -> anyhow::Result<Command> {
    let mut helm = Command::new(kubernetes::helm()?);
    helm.args(["template", name]).arg(chart(name));
    helm.args(["--namespace", "default"]);
    Ok(helm)
}

/// Each Service and policy that has NVMe's port also has the port at which nvme-cli discovers.
fn check_discovery_port() -> anyhow::Result<()> {
    let manifests = expected(template("hedgerow")?.args(["--set", "nvme=true"]))?;
    let [io, discovery] = ["port: 4420", "port: 8009"].map(|it| manifests.matches(it).count());
    ensure!(io > 0 && io == discovery, "{manifests}");
    Ok(())
}

fn check_refusals() -> anyhow::Result<()> {
    for (values, cause) in [
        ("seeds=1", "at least 2 seeds"),
        ("tls.mode=permissive", "tls.mode must be"),
        ("tls.mode=off,tls.authoritySecret=a", "remove one"),
        ("tls.hosts={a,b,c,d,e,f,g,h,i,j,k}", "at most 10"),
        ("tls.authoritySecret=a,pair.address=b", "pair.interface"),
        ("tls.mode=off,pair.address=a,pair.interface=b", "needs TLS"),
        ("pool.size=110", "pool.size needs a unit"),
        ("pool.capacity=100", "pool.capacity needs a unit"),
        ("memory=1.5", "memory needs a unit"),
        ("networkPolicy=", "true or false"),
        ("networkPolicy=null", "true or false"),
        ("keySecret=1 SECRET", "keySecret must be the name"),
    ] {
        check_refusal("hedgerow", values, cause)?;
    }
    for (values, cause) in [
        ("api.secret=hrt_SECRET", "api.secret must be the name"),
        ("api.token=hrt_SECRET", "api.token is not a value"),
        ("storageClasses.a.parameters.allow-ip=", "allow-ip is empty"),
        ("dataCentres.a.zone=1,dataCentres.b=", "dataCentres.b needs"),
    ] {
        check_refusal("hedgerow-csi", &format!("api.urls={{a}},{values}"), cause)?;
    }
    Ok(())
}

/// The message must not repeat a secret among the `values`.
fn check_refusal(name: &str, values: &str, cause: &str) -> anyhow::Result<()> {
    let finished = collected(template(name)?.args(["--set", values]))?;
    let is_refused = !finished.status.success() && finished.text.contains(cause);
    let has_secret = finished.text.contains("SECRET");
    ensure!(is_refused && !has_secret, "{values}: {}", finished.text);
    Ok(())
}

fn dry_run(server: &Server, manifests: &str, options: &str) -> anyhow::Result<String> {
    let line = format!("apply --dry-run=server --validate=strict --warnings-as-errors {options}");
    server.with_manifests(&line, manifests)
}

/// What a valid manifest can still get wrong.
fn check_settings(server: &Server) -> anyhow::Result<()> {
    let expect = |name: &str, options: &str, (kind, pointer): (&str, &str), wanted: &str| {
        let manifests = expected(template(name)?.args(options.split(' ')))?;
        let list = dry_run(server, &manifests, "--output json")?;
        let list: Value = serde_json::from_str(&list)?;
        let mut objects = list["items"].as_array().into_iter().flatten();
        let found = objects.find(|one| one["kind"] == kind);
        let found = found.and_then(|one| one.pointer(pointer)?.as_str());
        ensure!(found == Some(wanted), "{options}: {pointer} is {found:?}");
        Ok(())
    };
    for (version, policy) in [("1.31.9", "File"), ("1.32.0", "ReadWriteOnceWithFSType")] {
        let options = format!("--kube-version {version} --set api.urls={{a}}");
        let field = ("CSIDriver", "/spec/fsGroupPolicy");
        expect("hedgerow-csi", &options, field, policy)?;
    }
    let options = "--set api.urls={a},storageClasses.hedgerow.parameters.allow-ip={::1,::2}";
    let field = ("StorageClass", "/parameters/allow-ip");
    expect("hedgerow-csi", options, field, "::1,::2")?;
    let options = "--set api.urls={a},allowIp={::1,::2}";
    let field = ("Deployment", "/spec/template/spec/containers/0/args/5");
    expect("hedgerow-csi", options, field, "--allow-ip=::1,::2")?;
    let probe = "/spec/template/spec/containers/0/readinessProbe/httpGet";
    for (values, field, wanted) in [
        ("tls.mode=", "path", "/readyz?standby=ok"),
        ("tls.mode=", "scheme", "HTTPS"),
        ("tls.mode=off", "scheme", "HTTP"),
        ("tls.mode=off,api.certificateSecret=a", "scheme", "HTTPS"),
    ] {
        let options = format!("--set {values}");
        let pointer = format!("{probe}/{field}");
        expect("hedgerow", &options, ("StatefulSet", &pointer), wanted)?;
    }
    Ok(())
}
