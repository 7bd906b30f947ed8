//! Downloads an image with `curl`, which follows redirects and uses the system's proxy and roots.
//!
//! Invariants: a response is accepted only if a cut in it can be detected; a redirect never leads
//! from HTTPS to HTTP, or to another protocol.
//! Does not: retry or resume.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use anyhow::ensure;

use super::checksum::Checksum;
use super::{Decoder, fill, path_of, progress_line};

/// A server that is silent for this many seconds counts as gone.
const SILENCE_SECONDS: &str = "60";
/// Of the headers of all responses. curl accepts 300 KiB in one response.
const HEADERS_BYTES_MAX: usize = 1 << 20;

impl Decoder {
    pub(super) fn download(&self, url: &str) -> anyhow::Result<File> {
        let (image, headers) = (super::temporary()?, super::temporary()?);
        let mut checksums: Vec<Checksum> = Vec::new();
        self.show("connecting to the server".into());
        self.run(&mut curl(url, &headers), |body| {
            let (mut body, mut text) = (BufReader::new(body), Vec::new());
            // curl writes the headers before the body. Without a body, its exit code has the cause.
            if body.fill_buf()?.is_empty() {
                return Ok(());
            }
            fill(&mut &headers, &mut text, HEADERS_BYTES_MAX)?;
            let text = String::from_utf8_lossy(&text);
            let size_bytes = announced_bytes(&text)?;
            let last = last_response(&text);
            checksums.extend(Checksum::of_response(last));
            checksums.extend(Checksum::of_redirects(&text[..text.len() - last.len()]));
            self.limits.check_size(size_bytes.unwrap_or(0))?;
            let line = |done_bytes| progress_line("downloading", done_bytes, size_bytes);
            self.append(body, &image, line).map(drop)
        })?;
        checksums.dedup();
        for expected in checksums {
            ensure!(
                self.has_checksum(&image, 0..image.metadata()?.len(), &expected)?,
                "the download does not have the checksum that the server has sent: try again"
            );
        }
        Ok(image)
    }
}

fn curl(url: &str, headers: &File) -> Command {
    let protocols = match url.to_ascii_lowercase().starts_with("https:") {
        true => "=https",
        false => "=http,https",
    };
    let mut command = Command::new("curl");
    // `--disable` must come first. It skips ~/.curlrc, whose options could change the output.
    command.args(["--disable", "--silent", "--show-error", "--fail"]);
    command.args(["--globoff", "--location", "--proto", protocols]);
    command.args(["--connect-timeout", SILENCE_SECONDS]);
    command.args(["--speed-limit", "1", "--speed-time", SILENCE_SECONDS]);
    command.args(["--dump-header", &path_of(headers), "--url", url]);
    command.stdin(Stdio::null());
    command
}

/// The last of the responses in `headers`, from after the `HTTP/` of its status line.
fn last_response(headers: &str) -> &str {
    let start = format!("\n{}", headers.to_ascii_lowercase()).rfind("\nhttp/");
    &headers[start.map_or(0, |start| start + "http/".len())..]
}

/// The length of the last response in `headers`. `None` if its framing marks its end instead.
fn announced_bytes(headers: &str) -> anyhow::Result<Option<u64>> {
    let last = last_response(headers).to_ascii_lowercase();
    let status = last.split_whitespace().nth(1).unwrap_or_default();
    ensure!(status == "200", "the server answered with status {status}");
    let field = |name: &str| last.lines().find_map(|line| line.strip_prefix(name));
    let length = field("content-length:").and_then(|value| value.trim().parse().ok());
    let is_chunked = field("transfer-encoding:").is_some_and(|value| value.contains("chunked"));
    // RFC 9112 6.3: otherwise the body ends wherever the connection does.
    ensure!(
        length.is_some() || is_chunked || !last.starts_with("1."),
        "the server does not send the image's length, so a cut download would look complete: \
         download the file, compare its checksum, and import it"
    );
    Ok(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_response_must_be_whole_and_mark_its_end() {
        let redirect = "HTTP/1.1 302 Found\r\nContent-Length: 5\r\n\r\n";
        for (last, length) in [
            ("HTTP/1.0 200 OK\r\nContent-Length: 9", Some(Some(9))),
            ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked", Some(None)),
            ("HTTP/2 200", Some(None)),
            ("HTTP/1.1 200 OK", None),
            ("HTTP/1.1 206 Partial\r\nContent-Length: 9", None),
        ] {
            let headers = format!("{redirect}{last}\r\n\r\n");
            assert_eq!(announced_bytes(&headers).ok(), length, "{last}");
        }
    }
}
