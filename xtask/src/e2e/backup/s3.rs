//! SeaweedFS as an S3 service on loopback, over HTTP and HTTPS.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::cluster::{free_ports, wait_for};
use crate::run::{Background, expected};
pub(in crate::e2e) use crate::seaweedfs::{ACCESS_KEY, SECRET_KEY};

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
        let (mut command, port) = crate::seaweedfs::server(&folder, 64)?;
        let https_port = free_ports(1)?[0];
        command.args(["-s3.cert.file=s3.crt", "-s3.key.file=s3.key"]);
        command.arg(format!("-s3.port.https={https_port}"));
        Ok(Self {
            process: Background::start("weed server", &mut command)?,
            http: format!("http://127.0.0.1:{port}"),
            https: format!("https://127.0.0.1:{https_port}"),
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
            let done = wait_for(put, |_| Some(()));
            done.map_err(|error| error.context(self.process.tail()))?;
        }
        self.process.must_run()
    }
}
