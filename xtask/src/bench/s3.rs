//! wrk as the client of S3, with presigned URLs so that it needs no signing of its own.

use std::fmt::Write as _;
use std::io::Read as _;
use std::process::Command;

use anyhow::{bail, ensure};
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::{Digest as _, Sha256};

use super::meter::{Client, Outcome, STARTED, line_after};
use super::process::Folder;
use super::workload::{LARGE_BYTES, SMALL_BYTES, Workload};

pub(super) const BUCKET: &str = "objects";
const REGION: &str = "us-east-1";
/// The longest life that SigV4 allows.
const EXPIRES_S: u32 = 7 * 86_400;
/// Object sizes with their numbers of keys: several times the deepest queue, and quick to fill.
const OBJECTS: [(u64, u32); 2] = [(SMALL_BYTES, 512), (LARGE_BYTES, 64)];

/// A gateway, the key that opens it, and the bucket to use.
#[derive(Clone)]
pub(super) struct Gateway {
    pub(super) bucket: &'static str,
    /// `HOST:PORT`.
    pub(super) address: String,
    pub(super) access_key: String,
    pub(super) secret_key: String,
}

impl Gateway {
    pub(super) fn create_bucket(&self, folder: &Folder) -> anyhow::Result<()> {
        let bucket = self.presign(
            "PUT",
            &format!("/{}", self.bucket),
            &now(folder)?,
            EXPIRES_S,
        );
        let bucket = format!("http://{}{bucket}", self.address);
        folder.run(curl().args(["--request", "PUT", "--data", "", &bucket]))?;
        Ok(())
    }

    /// Stores an empty object under each of `keys`, which must need no escaping.
    pub(super) fn put_empty(
        &self,
        folder: &Folder,
        keys: impl Iterator<Item = String>,
    ) -> anyhow::Result<()> {
        let (now, mut uploads) = (now(folder)?, String::new());
        for key in keys {
            let put = self.presign("PUT", &format!("/{}/{key}", self.bucket), &now, EXPIRES_S);
            writeln!(uploads, "url = \"http://{}{put}\"", self.address)?;
        }
        folder.write("uploads", uploads)?;
        let mut command = curl();
        command.args(["--request", "PUT", "--data", "", "--config", "uploads"]);
        folder.run(command.args(["--parallel", "--parallel-max", "64"]))?;
        Ok(())
    }

    /// Stores the small object of [`Gateway::upload`] under each of `keys`, which must need no
    /// escaping.
    pub(super) fn put_small(&self, folder: &Folder, keys: &[String]) -> anyhow::Result<()> {
        let (now, mut uploads) = (now(folder)?, String::new());
        for key in keys {
            let put = self.presign("PUT", &format!("/{}/{key}", self.bucket), &now, EXPIRES_S);
            writeln!(uploads, "upload-file = object-{SMALL_BYTES}")?;
            writeln!(uploads, "url = \"http://{}{put}\"", self.address)?;
        }
        folder.write("uploads", uploads)?;
        folder.run(curl().args(["--parallel", "--parallel-max", "64", "--config", "uploads"]))?;
        Ok(())
    }

    /// Deletes up to 1,000 keys with one request.
    pub(super) fn delete(&self, folder: &Folder, keys: &[String]) -> anyhow::Result<()> {
        let mut list = String::from("<Delete><Quiet>true</Quiet>");
        for key in keys {
            write!(list, "<Object><Key>{key}</Key></Object>")?;
        }
        folder.write("deletion", list + "</Delete>")?;
        let path = format!("/{}?delete=", self.bucket);
        let path = self.presign("POST", &path, &now(folder)?, EXPIRES_S);
        let url = format!("http://{}{path}", self.address);
        let result = folder.run(curl().args(["--data-binary", "@deletion", &url]))?;
        ensure!(!result.contains("<Error>"), "a deletion failed: {result}");
        Ok(())
    }

    /// The seconds that a page of up to 1,000 keys after `key` takes.
    pub(super) fn list(&self, folder: &Folder, key: &str) -> anyhow::Result<f64> {
        let path = format!("/{}?list-type=2&start-after={key}", self.bucket);
        let path = self.presign("GET", &path, &now(folder)?, EXPIRES_S);
        let mut command = curl();
        command.args(["--output", "listing", "--write-out", "%{time_total}"]);
        let seconds = folder.run(command.arg(format!("http://{}{path}", self.address)))?;
        let listing = folder.read("listing")?;
        ensure!(listing.contains("<Key>"), "an empty listing: {listing}");
        Ok(seconds.trim().parse()?)
    }

    /// Creates the bucket and its objects, and the files that wrk needs.
    pub(super) fn fill(&self, folder: &Folder) -> anyhow::Result<()> {
        self.create_bucket(folder)?;
        self.upload(folder, &OBJECTS)
    }

    /// Stores so many objects of each size, and writes the files that wrk needs.
    pub(super) fn upload(&self, folder: &Folder, objects: &[(u64, u32)]) -> anyhow::Result<()> {
        let now = now(folder)?;
        let sign = |method, path: &str| self.presign(method, path, &now, EXPIRES_S);
        let mut uploads = String::new();
        for &(bytes, keys) in objects {
            let mut content = Vec::new();
            let random = std::fs::File::open("/dev/urandom")?;
            random.take(bytes).read_to_end(&mut content)?;
            folder.write(&format!("object-{bytes}"), content)?;
            let mut paths = String::new();
            for key in 0..keys {
                let path = format!("/{}/{bytes}-{key}", self.bucket);
                let (get, put) = (sign("GET", &path), sign("PUT", &path));
                writeln!(paths, "{get} {put}")?;
                writeln!(uploads, "upload-file = object-{bytes}")?;
                writeln!(uploads, "url = \"http://{}{put}\"", self.address)?;
            }
            folder.write(&format!("paths-{}-{bytes}", self.bucket), paths)?;
        }
        folder.write("uploads", uploads)?;
        folder.write("s3.lua", include_str!("s3.lua"))?;
        folder.run(curl().args(["--parallel", "--parallel-max", "16", "--config", "uploads"]))?;
        Ok(())
    }

    /// One connection for each request in flight.
    pub(super) fn client(&self, workload: Workload, seconds: u64) -> Client {
        let mut command = Command::new("wrk");
        command.args(["--threads", "1", "--timeout", "60s", "--script", "s3.lua"]);
        command.args(["--connections", &workload.depth.to_string()]);
        command.args(["--duration", &format!("{seconds}s")]);
        command.args([&format!("http://{}", self.address), "--"]);
        command.arg(format!("paths-{}-{}", self.bucket, workload.bytes));
        command.arg(format!("object-{}", workload.bytes));
        command.args([&workload.write_percent.to_string(), STARTED]);
        Client {
            command,
            parse,
            helper: None,
        }
    }

    /// `target` with the signature in its query. It must need no escaping, and its own parameters
    /// must be in lower case and sorted. `time` is like `20130524T000000Z`.
    fn presign(&self, method: &str, target: &str, time: &str, expires_s: u32) -> String {
        let (path, own) = target.split_at(target.find('?').unwrap_or(target.len()));
        let own = own.replace('?', "&");
        let day = time.split('T').next().unwrap_or_default();
        let scope = [day, REGION, "s3", "aws4_request"];
        let query = format!(
            "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={}%2F{}&X-Amz-Date={time}\
             &X-Amz-Expires={expires_s}&X-Amz-SignedHeaders=host{own}",
            self.access_key,
            scope.join("%2F")
        );
        let host = &self.address;
        let request = format!("{method}\n{path}\n{query}\nhost:{host}\n\nhost\nUNSIGNED-PAYLOAD");
        let digest = hex::encode(Sha256::digest(request));
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{}\n{digest}", scope.join("/"));
        let secret = format!("AWS4{}", self.secret_key).into_bytes();
        let signature = scope.into_iter().chain([&*text]).fold(secret, hmac);
        format!("{path}?{query}&X-Amz-Signature={}", hex::encode(signature))
    }
}

fn now(folder: &Folder) -> anyhow::Result<String> {
    let now = folder.run(Command::new("date").args(["-u", "+%Y%m%dT%H%M%SZ"]))?;
    Ok(now.trim().to_owned())
}

/// Ignores the user's settings and proxies. It retries, since a new key takes a moment to spread.
fn curl() -> Command {
    let mut command = Command::new("curl");
    command.args(["--disable", "--noproxy", "*", "--no-progress-meter"]);
    command.args(["--fail", "--fail-early", "--header", "Expect:"]);
    command.args(["--retry", "5", "--retry-delay", "1", "--retry-all-errors"]);
    command
}

fn hmac(key: Vec<u8>, text: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(&key).expect("a key may have any length");
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().to_vec()
}

/// Reads the line that `s3.lua` prints.
fn parse(output: &str) -> anyhow::Result<Outcome> {
    let line = line_after(output, "result ")?;
    let numbers: Vec<f64> = line.split(' ').map(str::parse).collect::<Result<_, _>>()?;
    let [requests, time_us, errors, p50_us, p99_us, bytes, percent] = numbers[..] else {
        bail!("wrk's result has an unknown form: {line}");
    };
    ensure!(errors == 0.0, "{errors} of {requests} S3 requests failed");
    Ok(Outcome {
        operations: requests,
        seconds: time_us / 1e6,
        read_bytes: requests * bytes * (100.0 - percent) / 100.0,
        written_bytes: requests * bytes * percent / 100.0,
        p50_us: Some(p50_us),
        p99_us: Some(p99_us),
        longest_us: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_is_that_of_the_example_in_the_s3_reference() {
        let gateway = Gateway {
            bucket: BUCKET,
            address: "examplebucket.s3.amazonaws.com".into(),
            access_key: "AKIAIOSFODNN7EXAMPLE".into(),
            secret_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".into(),
        };
        let path = gateway.presign("GET", "/test.txt", "20130524T000000Z", 86_400);
        let signature = "aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404";
        assert!(path.ends_with(signature), "{path}");
    }

    #[test]
    fn a_run_counts_only_if_every_request_succeeded() {
        let outcome = parse("Running 2s test\nresult 100 2000000 0 700 9000 4096 30\n").unwrap();
        assert_eq!((outcome.seconds, outcome.p99_us), (2.0, Some(9000.0)));
        assert_eq!(outcome.written_bytes, 30.0 * 4096.0);
        assert_eq!(outcome.read_bytes, 70.0 * 4096.0);
        let refused = parse("result 100 2000000 3 700 9000 4096 30").unwrap_err();
        assert_eq!(refused.to_string(), "3 of 100 S3 requests failed");
        assert!(parse("result 1 2").is_err() && parse("unable to connect").is_err());
    }
}
