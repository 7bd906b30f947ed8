//! SeaweedFS as an S3 service on loopback, over HTTP and HTTPS.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::ci::seaweedfs;
use crate::e2e::cluster::{free_ports, wait_until};
use crate::run::{Background, expected};

pub(in crate::e2e) const ACCESS_KEY: &str = "hedgerow";
pub(in crate::e2e) const SECRET_KEY: &str = "a/secret+of=the-test";
/// Its master elects itself, and its volume server and filer register, before it serves.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

pub(in crate::e2e) struct S3 {
    process: Background,
    pub(in crate::e2e) http: String,
    pub(in crate::e2e) https: String,
    pub(in crate::e2e) certificate: PathBuf,
}

impl S3 {
    /// Starts it without waiting for it.
    pub(in crate::e2e) fn start(folder: &Path) -> anyhow::Result<Self> {
        let folder = folder.join("s3");
        std::fs::create_dir(&folder)?;
        let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout s3.key \
            -out s3.crt -days 2 -subj /CN=s3 -addext subjectAltName=IP:127.0.0.1 \
            -addext basicConstraints=critical,CA:FALSE";
        let mut openssl = Command::new("openssl");
        expected(openssl.args(arguments.split(' ')).current_dir(&folder))?;
        let identity = json!({
            "name": "test",
            "credentials": [{ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY }],
            "actions": ["Admin", "Read", "List", "Write"],
        });
        let identities = json!({ "identities": [identity] });
        std::fs::write(folder.join("s3.json"), identities.to_string())?;

        let mut command = Command::new(seaweedfs()?);
        let flags = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -s3.ip.bind=127.0.0.1 \
            -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=64 -volume.max=32 \
            -volume.minFreeSpace=0 -filer.localSocket=filer.sock -s3 -s3.localSocket=s3.sock \
            -s3.config=s3.json -s3.cert.file=s3.crt -s3.key.file=s3.key -s3.port.iceberg=0";
        command.args(flags.split(' ')).current_dir(&folder);
        // It would take keys and settings from the environment and the home directory.
        command.env_clear().env("HOME", &folder);
        let names = "s3.port s3.port.https s3.port.grpc master.port master.port.grpc volume.port \
            volume.port.grpc filer.port filer.port.grpc";
        let ports = free_ports(names.split(' ').count())?;
        for (name, port) in names.split(' ').zip(&ports) {
            command.arg(format!("-{name}={port}"));
        }
        Ok(Self {
            process: Background::start("weed server", &mut command)?,
            http: format!("http://127.0.0.1:{}", ports[0]),
            https: format!("https://127.0.0.1:{}", ports[1]),
            certificate: folder.join("s3.crt"),
        })
    }

    /// Sends a request that curl signs.
    pub(in crate::e2e) fn request(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> anyhow::Result<String> {
        let mut curl = Command::new("curl");
        curl.args(["-fsS", "-m", "10", "--noproxy", "*", "-X", method])
            .args(["--aws-sigv4", "aws:amz:us-east-1:s3"])
            .args(["--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")])
            .args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"])
            .args(["-H", "content-type: application/octet-stream"])
            .args(["--data-binary", body]);
        expected(curl.arg(format!("{}/{path}", self.http)))
    }

    /// Creates the bucket, and waits until it takes objects.
    pub(in crate::e2e) fn create_bucket(&mut self, bucket: &str) -> anyhow::Result<()> {
        for (path, body) in [(bucket.to_owned(), ""), (format!("{bucket}/probe"), "1")] {
            let put = || self.request("PUT", &path, body).map(|_| Value::Null);
            let done = wait_until(READY_TIMEOUT, put, |_| Some(()));
            done.map_err(|error| error.context(self.process.tail()))?;
        }
        self.process.must_run()
    }
}
