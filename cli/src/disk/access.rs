//! The flags of `disk create` and `disk set` that say who may use a disk.
//!
//! Invariant: a secret comes from a file or standard input. Other users can read a process's
//! arguments, and shells keep them.

use std::io::{BufRead, BufReader, IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use hedgerow_admin::{AdminError, ChapLogin, DiskAccessChange, ErrorCode, Export};
use hedgerow_protocol::NvmeSecret;

use super::trimmed;
use crate::{render, secret_file, text_file};

/// Well above the longest secret, so that the cluster refuses one that was cut off here.
const SECRET_LINE_BYTES_MAX: u64 = 1024;

/// Who may use a disk.
#[derive(Args, Debug)]
pub(super) struct AccessFlags {
    /// Only these iSCSI initiator names and NVMe host NQNs may see and use the disk, or `any`.
    /// Repeat the flag or separate them by commas. NBD then needs --allow-host too
    #[arg(
        long,
        value_name = "IQN|NQN",
        value_delimiter = ',',
        alias = "allow-initiators"
    )]
    allow_initiator: Option<Vec<String>>,
    /// Only these addresses or ranges, such as 10.0.0.0/24, may see and use the disk, or `any`.
    /// With --allow-initiator, a host must match both. `any` also opens a closed disk or share
    #[arg(long, value_name = "RANGE", value_delimiter = ',', alias = "allow-ips")]
    allow_ip: Option<Vec<String>>,
    /// Initiators must log in with CHAP as this user. Other protocols then need a login too
    #[arg(long, value_name = "USER", requires = "chap_secret_file")]
    chap_user: Option<String>,
    /// The file whose first line is the CHAP secret, 12 to 255 bytes; `-` for standard input
    #[arg(long, value_name = "FILE", requires = "chap_user")]
    chap_secret_file: Option<PathBuf>,
    /// The target proves itself to initiators as this user (mutual CHAP)
    #[arg(long, value_name = "USER", requires = "mutual_chap_secret_file")]
    mutual_chap_user: Option<String>,
    /// The file with the target's secret, which must differ from the other; `-` for the next line
    /// of standard input
    #[arg(long, value_name = "FILE", requires = "mutual_chap_user")]
    mutual_chap_secret_file: Option<PathBuf>,
    /// NBD clients need TLS with a host's certificate. Other protocols then need a login too
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", value_parser = clap::builder::BoolishValueParser::new())]
    require_tls: Option<bool>,
    /// Only the certificates of these hosts may use NBD, or with `any` those of the disk's tenant.
    /// Implies --require-tls
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        alias = "allow-hosts"
    )]
    allow_host: Option<Vec<String>>,
    /// NVMe hosts must prove the secret in this file, from `nvme gen-dhchap-key`; `-` for standard
    /// input. Other protocols then need a login too
    #[arg(long, value_name = "FILE")]
    nvme_secret_file: Option<PathBuf>,
    /// The controller proves the secret in this file to NVMe hosts that ask. It must differ from
    /// the other; `-` for the next line of standard input
    #[arg(long, value_name = "FILE")]
    nvme_controller_secret_file: Option<PathBuf>,
    /// For a share, who may mount it: an address, a range, or `*` or `any`, with options after
    /// commas (ro, no-root-squash, all-squash, anon-uid=N, anon-gid=N, insecure, tls, mtls,
    /// host=NAME). Repeat the flag; together they replace all exports. By default root is squashed,
    /// and clients need a source port below 1024
    #[arg(long, value_name = "EXPORT")]
    export: Option<Vec<Export>>,
}

impl AccessFlags {
    /// The ids of the flags that are a setting, for a group of a command.
    pub(super) const IDS: [&str; 9] = [
        "require_tls",
        "allow_host",
        "nvme_secret_file",
        "nvme_controller_secret_file",
        "allow_initiator",
        "allow_ip",
        "chap_user",
        "mutual_chap_user",
        "export",
    ];

    /// The files that [`Self::into_change`] reads.
    pub(super) fn secret_files(&self) -> impl Iterator<Item = &Path> {
        let files = [
            &self.chap_secret_file,
            &self.mutual_chap_secret_file,
            &self.nvme_secret_file,
            &self.nvme_controller_secret_file,
        ];
        files.into_iter().filter_map(Option::as_deref)
    }

    /// Reads the secrets.
    pub(super) fn into_change(self) -> anyhow::Result<DiskAccessChange> {
        let login = |user: Option<String>, file: Option<PathBuf>| {
            let Some((user, file)) = user.zip(file) else {
                return anyhow::Ok(None);
            };
            let secret = read_secret(&format!("CHAP secret of {user}"), &file)
                .with_context(|| format!("cannot read the CHAP secret from {}", file.display()))?;
            Ok(Some(Some(ChapLogin { user, secret })))
        };
        let nvme = |what: &str, file: Option<PathBuf>| {
            let Some(file) = file else {
                return anyhow::Ok(None);
            };
            Ok(Some(Some(read_nvme_secret(what, &file)?)))
        };
        Ok(DiskAccessChange {
            initiators: self.allow_initiator.as_deref().map(list).transpose()?,
            ip_ranges: self.allow_ip.as_deref().map(list).transpose()?,
            chap: login(self.chap_user, self.chap_secret_file)?,
            mutual_chap: login(self.mutual_chap_user, self.mutual_chap_secret_file)?,
            nvme_secret: nvme("NVMe secret", self.nvme_secret_file)?,
            nvme_controller_secret: nvme(
                "NVMe controller secret",
                self.nvme_controller_secret_file,
            )?,
            require_tls: self.require_tls,
            hosts: self.allow_host.as_deref().map(list).transpose()?,
            exports: self.export,
        })
    }
}

/// Its text is ASCII without blanks, so a byte order mark, UTF-16 and white space change nothing.
#[expect(
    clippy::disallowed_methods,
    reason = "the user's file is no part of a node's disk"
)]
fn read_nvme_secret(what: &str, path: &Path) -> anyhow::Result<NvmeSecret> {
    if path.to_string_lossy().starts_with("DHHC-") {
        let text = format!("give the name of a file that holds the {what}, not the secret");
        return Err(AdminError::new(ErrorCode::Invalid, text).into());
    }
    let read = || {
        if !path.is_file() {
            return read_secret(what, path).map(String::into_bytes);
        }
        if let Some(warning) = secret_file::warning(path) {
            eprintln!("{}", render::warnings(&[warning]).trim_start());
        }
        let (file, mut bytes) = (std::fs::File::open(path)?, Vec::new());
        file.take(SECRET_LINE_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes =
        read().with_context(|| format!("cannot read the {what} from {}", path.display()))?;
    let text = hedgerow_env::text::ascii(&bytes);
    let mut words = text.split_whitespace();
    let fault = match (words.next(), words.any(|word| word.starts_with("DHHC-"))) {
        (Some(secret), false) => return Ok(NvmeSecret(secret.to_owned())),
        (Some(_), true) => format!("has several secrets: give the {what} a file of its own"),
        (None, _) => format!("is empty, and so has no {what}"),
    };
    let text = format!("{} {fault}", path.display());
    Err(AdminError::new(ErrorCode::Invalid, text).into())
}

/// `any` stands alone. An empty item stays, and is refused: an unset shell variable must not
/// open a disk.
fn list(items: &[String]) -> Result<Vec<String>, AdminError> {
    let items = trimmed(items);
    match items.len() > 1 && items.iter().any(|item| item.eq_ignore_ascii_case("any")) {
        false => Ok(items),
        true => Err(AdminError::new(
            ErrorCode::Invalid,
            "`any` cannot be combined with other hosts",
        )),
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the user's file is no part of a node's disk"
)]
fn read_secret(prompt: &str, path: &Path) -> std::io::Result<String> {
    if path == Path::new("-") {
        if std::io::stdin().is_terminal() && std::io::stderr().is_terminal() {
            eprint!("{}: ", render::printable(prompt));
            return console::Term::stderr().read_secure_line();
        }
        return first_line(std::io::stdin().lock());
    }
    let file = std::fs::File::open(path)?;
    // A pipe may never end, and its permissions say nothing of who can read it.
    if !path.is_file() {
        return first_line(BufReader::new(file));
    }
    if let Some(warning) = secret_file::warning(path) {
        eprintln!("{}", render::warnings(&[warning]).trim_start());
    }
    first_line(text_file::read_exactly(file)?.as_bytes())
}

/// Leaves the next line in `input`, for the next secret.
fn first_line(input: impl BufRead) -> std::io::Result<String> {
    let (mut input, mut line) = (input.take(SECRET_LINE_BYTES_MAX), Vec::new());
    input.read_until(b'\n', &mut line)?;
    // In UTF-16 that byte may be half of any character.
    if matches!(line[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        input.read_to_end(&mut line)?;
    }
    let text = text_file::read_exactly(&line[..])?;
    let secret = text.lines().next().unwrap_or_default();
    // An editor does not show it, so the host would be given another secret.
    if secret.ends_with(char::is_whitespace) {
        return Err(std::io::Error::other("it ends in white space: remove that"));
    }
    Ok(secret.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_word_any_stands_alone_and_an_empty_item_stays() {
        assert_eq!(list(&["Any".into()]), Ok(vec!["Any".into()]));
        assert_eq!(list(&[String::new()]), Ok(vec![String::new()]));
        assert!(list(&["any".into(), "10.0.0.1".into()]).is_err());
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the secret is in a real file")]
    fn a_second_nvme_secret_in_a_file_is_refused() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("secret");
        std::fs::write(&path, "DHHC-1:00:a:\nDHHC-1:00:b:\n").unwrap();
        let read = read_nvme_secret("NVMe secret", &path).map(drop);
        assert!(read.unwrap_err().to_string().contains("several secrets"));
    }

    #[test]
    fn a_secret_that_ends_in_white_space_is_refused() {
        for line in [
            "a long secret  \n",
            "a long secret\t\r\n",
            "a long secret\u{a0}",
        ] {
            assert!(first_line(line.as_bytes()).is_err(), "{line:?}");
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the secret is in a real file")]
    fn a_byte_order_mark_is_no_part_of_a_secret() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("secret");
        let marked = "\u{feff}a long secr\u{e9}t\r\n  \r\n";
        for bytes in [
            marked.into(),
            Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes)),
            Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes)),
        ] {
            std::fs::write(&path, &bytes).unwrap();
            for secret in [
                read_secret("", &path).unwrap(),
                first_line(&bytes[..]).unwrap(),
                crate::config_file::read_password(&path).unwrap(),
            ] {
                assert_eq!(secret, "a long secr\u{e9}t", "{bytes:?}");
            }
        }
    }

    #[test]
    fn a_secret_is_one_line_without_its_line_break() {
        let mut input = &b" first secret\r\nsecond"[..];
        assert_eq!(first_line(&mut input).unwrap(), " first secret");
        assert_eq!(first_line(&mut input).unwrap(), "second");
        let endless = BufReader::new(std::io::repeat(b'x'));
        assert_eq!(first_line(endless).unwrap().len(), 1024);
    }
}
