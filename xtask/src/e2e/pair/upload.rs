//! An upload that has begun before a planned failover, by a client that never retries.

use std::process::Command;
use std::time::Duration;

use crate::cluster::CONVERGE_TIMEOUT;
use crate::run::Background;

/// Long enough for a handover that waits for nothing.
const PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Upload(Background);

impl Upload {
    /// `curl` has the object's URL and the key.
    pub(super) fn begin(curl: &Command) -> anyhow::Result<Self> {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", r#"head -n 1 | curl "$@" 2>&1"#, "sh"])
            .args(curl.get_args());
        shell.args(["--verbose", "-T", "-", "-H", "expect: 100-continue"]);
        let mut curl = Background::start_talking("curl", &mut shell)?;
        curl.wait_line("100 Continue", CONVERGE_TIMEOUT)?;
        Ok(Self(curl))
    }

    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        std::thread::sleep(PAUSE);
        self.0.say("the body")?;
        self.0.wait_line("HTTP/1.1 200", CONVERGE_TIMEOUT)?;
        self.0.finish(CONVERGE_TIMEOUT)
    }
}
