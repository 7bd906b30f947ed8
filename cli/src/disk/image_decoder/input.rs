//! [`Input`]: what the argument of `disk import` names.
//!
//! Invariant: only a file that the user named has a directory, in which extents may be opened.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use anyhow::{bail, ensure};

/// Where an image comes from.
pub(super) enum Input<'a> {
    /// A file or a block device, and its directory.
    File(File, &'a Path),
    /// Standard input or a FIFO, which can be read only once.
    Pipe(File),
    Url(&'a str),
}

impl<'a> Input<'a> {
    /// Blocks until a FIFO has a writer.
    #[expect(
        clippy::disallowed_methods,
        reason = "the user's file is no part of a node's disk"
    )]
    pub(super) fn open(argument: &'a Path) -> anyhow::Result<Self> {
        if let Some((url, scheme)) = url_and_scheme(argument) {
            return match &*scheme.to_ascii_lowercase() {
                "http" | "https" => Ok(Self::Url(url)),
                _ => bail!("only http and https URLs are downloaded: pipe the image to `-`"),
            };
        }
        if argument == Path::new("-") {
            let input = io::stdin();
            ensure!(!input.is_terminal(), "it is a terminal: pipe an image in");
            return Ok(Self::Pipe(input.as_fd().try_clone_to_owned()?.into()));
        }
        let kind = std::fs::metadata(argument)?.file_type();
        ensure!(!kind.is_dir(), "it is a directory, not an image");
        if kind.is_fifo() {
            return Ok(Self::Pipe(File::open(argument)?));
        }
        let has_size = kind.is_file() || kind.is_block_device();
        ensure!(has_size, "it is not a file, a block device or a pipe");
        let directory = argument.parent().expect("only a directory has no parent");
        Ok(Self::File(File::open(argument)?, directory))
    }
}

fn url_and_scheme(argument: &Path) -> Option<(&str, &str)> {
    let url = argument.to_str()?;
    let (scheme, _) = url.split_once("://")?;
    (!scheme.contains('/')).then_some((url, scheme))
}

/// `argument` for a message. A URL loses its user, password and query, which may be secret.
pub(in crate::disk) fn input_name(argument: &Path) -> String {
    match url_and_scheme(argument) {
        Some((url, scheme)) => {
            let rest = &url[scheme.len() + "://".len()..];
            let rest = &rest[..rest.find(['?', '#']).unwrap_or(rest.len())];
            let authority = &rest[..rest.find('/').unwrap_or(rest.len())];
            let host_start = authority.rfind('@').map_or(0, |at| at + 1);
            format!("{scheme}://{}", &rest[host_start..])
        }
        None if argument == Path::new("-") => "standard input".into(),
        None => argument.display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_omits_the_secrets_of_a_url() {
        for (argument, name) in [
            ("https://me:secret@a.test/b@1?key=c", "https://a.test/b@1"),
            ("./http://a?b", "./http://a?b"),
            ("-", "standard input"),
        ] {
            assert_eq!(input_name(Path::new(argument)), name);
        }
    }
}
