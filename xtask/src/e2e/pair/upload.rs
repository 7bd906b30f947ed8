//! An upload that is half sent when a planned failover begins, by a client that never retries.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;

use super::site::TIMEOUT;
use crate::run::Background;

const HALF: &str = "half of the body";
/// Long enough for a handover that waits for nothing.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Upload(Background);

impl Upload {
    /// `curl` has the object's URL and the key.
    pub(super) fn begin(mut curl: Command) -> anyhow::Result<Self> {
        let length = format!("content-length: {}", 2 * (HALF.len() + 1));
        curl.args(["--verbose", "--no-buffer", "--stderr", "-", "-T", "."]);
        curl.args(["-H", &length, "-H", "transfer-encoding:"]);
        curl.args(["-H", "expect: 100-continue", "--dump-header", "-"]);
        let mut curl = Background::start_talking("curl", &mut curl)?;
        curl.say(HALF)?;
        curl.wait_line("100 Continue", TIMEOUT)?;
        Ok(Self(curl))
    }

    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        std::thread::sleep(PAUSE);
        self.0.say(HALF)?;
        let status = self.0.wait_line("< HTTP/1.1 2", TIMEOUT)?;
        ensure!(status.contains("200"), "the upload got {status}");
        Ok(())
    }
}
