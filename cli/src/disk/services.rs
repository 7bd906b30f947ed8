//! The flags for deduplication, encryption and client-side caching, and the text for savings.

use clap::builder::BoolishValueParser;
use clap::{Args, ValueEnum};
use hedgerow_admin::{AdminError, ErrorCode, Savings};
use hedgerow_env::{ByteCount, Scheme};
use hedgerow_protocol::{Codec, Encryption, Policy};

use crate::render::word;

/// A figure that is older says so.
const AGE_SHOWN_SECONDS: u64 = 60;

/// The switches that are fixed when a disk or bucket is created.
#[derive(Args, Debug)]
pub(crate) struct FixedFlags {
    /// Store equal 4 KiB blocks once, across the tenant's deduplicating disks that have the same
    /// protection; `--deduplication=false` overrides a class
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub(crate) deduplication: Option<bool>,
    /// Encrypt the data at the proxy, with XChaCha20-Poly1305. The nodes need a key service
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = BoolishValueParser::new())]
    encryption: Option<bool>,
    /// Encrypt the data with this cipher
    #[arg(long, value_enum)]
    cipher: Option<Cipher>,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum Cipher {
    #[value(name = "xchacha20-poly1305")]
    XChaCha20Poly1305,
    #[value(name = "aes-256-gcm")]
    Aes256Gcm,
}

impl FixedFlags {
    /// The ids of the flags, for a group of a command.
    pub(crate) const IDS: [&str; 3] = ["deduplication", "encryption", "cipher"];

    /// The cipher that the flags ask for; `None` if they leave it open.
    pub(crate) fn encryption(&self) -> Result<Option<Encryption>, AdminError> {
        Ok(match (self.encryption, self.cipher) {
            (Some(false), Some(_)) => {
                let text = "--cipher turns encryption on, and --encryption=false turns it off";
                return Err(AdminError::new(ErrorCode::Invalid, text));
            }
            (_, Some(Cipher::Aes256Gcm)) => Some(Encryption::Aes256Gcm),
            (_, Some(Cipher::XChaCha20Poly1305)) | (Some(true), None) => {
                Some(Encryption::XChaCha20Poly1305)
            }
            (Some(false), None) => Some(Encryption::None),
            (None, None) => None,
        })
    }
}

/// The same flags where they are accepted only to explain that they cannot change.
#[derive(Args, Debug)]
pub(crate) struct RefusedFlags {
    #[arg(long, hide = true, value_parser = refuse_fixed)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    deduplication: Option<String>,
    #[arg(long, hide = true, value_parser = refuse_fixed)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    encryption: Option<String>,
    #[arg(long, hide = true, value_parser = refuse_fixed)]
    cipher: Option<String>,
}

fn refuse_fixed(_: &str) -> Result<String, &'static str> {
    Err(
        "deduplication and encryption are fixed when a disk is created, and its clones inherit \
         them: create a new disk and copy the data",
    )
}

/// The services that a policy has, for a table.
pub(crate) fn summary(policy: &Policy, erasure: Option<Scheme>) -> String {
    let services = [
        (policy.deduplication, "deduplication".into()),
        (
            policy.encryption != Encryption::None,
            word(policy.encryption),
        ),
        (policy.client_cache, "client-cache".into()),
    ];
    let on = services.into_iter().filter(|(is_on, _)| *is_on);
    let mut on: Vec<String> = on.map(|(_, name)| name).collect();
    on.extend(erasure.map(|scheme| format!("erasure-{scheme}")));
    match on.is_empty() {
        true => "none".into(),
        false => on.join(","),
    }
}

/// What each technique saves, in one line.
pub(crate) fn savings_text(savings: &Savings) -> String {
    let mut text = format!(
        "{} by thin provisioning, {} by deduplication, {} by compression",
        ByteCount(savings.thin_provisioning_bytes),
        ByteCount(savings.deduplication_bytes),
        ByteCount(savings.compression_bytes)
    );
    if savings.age_seconds >= AGE_SHOWN_SECONDS {
        text.push_str(&format!(" ({} min ago)", savings.age_seconds / 60));
    }
    text
}

/// Whether a disk is compressed, and its codec unless that is the default.
pub(crate) fn compression_text(policy: &Policy, codec: Codec) -> String {
    match (policy.compression, codec) {
        (false, _) => "no".into(),
        (true, Codec::Snappy) => "yes".into(),
        (true, codec) => format!("yes ({})", codec.name()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        name: String,
        #[command(flatten)]
        flags: FixedFlags,
    }

    fn cipher(flags: &[&str]) -> Result<Option<Encryption>, ErrorCode> {
        let parsed = Command::try_parse_from([&["create"], flags, &["db"]].concat()).unwrap();
        assert_eq!(parsed.name, "db", "a switch does not take the next word");
        parsed.flags.encryption().map_err(|error| error.code)
    }

    #[test]
    fn encryption_means_xchacha_and_a_cipher_implies_encryption() {
        use Encryption::{Aes256Gcm, XChaCha20Poly1305};
        assert_eq!(cipher(&["--deduplication"]), Ok(None));
        assert_eq!(cipher(&["--encryption"]), Ok(Some(XChaCha20Poly1305)));
        assert_eq!(cipher(&["--cipher", "aes-256-gcm"]), Ok(Some(Aes256Gcm)));
        let both = cipher(&["--encryption", "--cipher", "aes-256-gcm"]);
        assert_eq!(both, Ok(Some(Aes256Gcm)));
        assert_eq!(cipher(&["--encryption=no"]), Ok(Some(Encryption::None)));
        let contradiction = cipher(&["--encryption=no", "--cipher=aes-256-gcm"]);
        assert_eq!(contradiction, Err(ErrorCode::Invalid));
    }
}
