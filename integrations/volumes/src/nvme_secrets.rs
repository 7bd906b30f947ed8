//! [`SecretFile`]: the secrets with which NVMe volumes are created and attached.
//!
//! Invariants: a secret has no comma, and so cannot add an option of the kernel; no error shows one.

use std::path::PathBuf;

use serde_json::{Value, json};
use tokio::io::AsyncReadExt as _;

use crate::error::{Kind, Result};

/// Two secrets of the greatest length take a quarter of it.
const FILE_BYTES_MAX: u64 = 1024;

/// The file is read for each use, so a changed one needs no restart.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct SecretFile {
    /// The secret that new NVMe volumes demand, and that this host proves, from `nvme
    /// gen-dhchap-key`. A second line is the secret that the controller proves
    #[arg(long, env = "HEDGEROW_NVME_SECRET_FILE", value_name = "FILE")]
    nvme_secret_file: Option<PathBuf>,
}

/// The host's secret and the controller's, as far as there are any.
#[derive(Default)]
pub(crate) struct Secrets(Vec<String>);

impl SecretFile {
    pub(crate) async fn read(&self) -> Result<Secrets> {
        let Some(path) = &self.nvme_secret_file else {
            return Ok(Secrets::default());
        };
        let wrong = |problem: &dyn std::fmt::Display| {
            Kind::Host.because(format!("--nvme-secret-file {}: {problem}", path.display()))
        };
        let (file, mut bytes) = (tokio::fs::File::open(path).await, Vec::new());
        let mut file = file.map_err(|error| wrong(&error))?.take(FILE_BYTES_MAX);
        (file.read_to_end(&mut bytes).await).map_err(|error| wrong(&error))?;
        Secrets::parse(&bytes).ok_or_else(|| wrong(&"it needs one or two lines DHHC-1:...:"))
    }
}

impl Secrets {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let text = hedgerow_env::text::ascii(bytes);
        let lines = Vec::from_iter(text.split_whitespace().map(str::to_owned));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=:-".contains(&byte);
        let is_secret = |it: &String| it.starts_with("DHHC-1:") && it.bytes().all(is_plain);
        ((1..=2).contains(&lines.len()) && lines.iter().all(is_secret)).then_some(Self(lines))
    }

    /// Adds them to the `access` of a request for a new disk.
    pub(crate) fn add_to(&self, access: &mut Value) {
        for (key, secret) in ["nvme_secret", "nvme_controller_secret"]
            .iter()
            .zip(&self.0)
        {
            access[key] = json!(secret);
        }
    }

    /// Each with the kernel's name for it, the host's first.
    pub(crate) fn named(&self) -> impl DoubleEndedIterator<Item = (&'static str, &String)> {
        (["dhchap_secret", "dhchap_ctrl_secret"].into_iter()).zip(&self.0)
    }

    /// The kernel's options for a new controller, each after a comma.
    pub(crate) fn options(&self) -> String {
        let named = self.named();
        String::from_iter(named.map(|(name, secret)| format!(",{name}={secret}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_one_or_two_secrets_and_adds_no_other_option() {
        let options = |text: &str| Secrets::parse(text.as_bytes()).map(|it| it.options());
        let both = ",dhchap_secret=DHHC-1:00:a:,dhchap_ctrl_secret=DHHC-1:01:b=:";
        assert_eq!(
            options("\u{feff}DHHC-1:00:a:\r\n DHHC-1:01:b=:\r\n").unwrap(),
            both
        );
        for text in [
            "",
            "secret",
            "DHHC-1:00:a:,tls",
            "DHHC-1:a DHHC-1:b DHHC-1:c",
        ] {
            assert_eq!(options(text), None, "{text}");
        }
    }
}
