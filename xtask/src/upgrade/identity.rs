//! A disk's SCSI identity, byte for byte: what hosts derive their WWIDs and device names from.
//!
//! `iscsi-inq` prints binary designators as C strings and so cuts them at the first zero byte. This
//! file therefore logs in and sends INQUIRY by itself (RFC 7143 11.3 and 11.12; SPC-4 7.8.6).

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

const TIMEOUT: Duration = Duration::from_secs(60);
const INITIATOR: &str = "iqn.2026-11.io.hedgerow.test:identity";
const HEADER_BYTES: usize = 48;
/// The allocation length of INQUIRY. A page of this size arrives in one Data-In PDU.
const PAGE_BYTES_MAX: u16 = 4096;
const SERIAL_NUMBER: u8 = 0x80;
const DEVICE_IDENTIFICATION: u8 = 0x83;
const DATA_IN: u8 = 0x25;

/// The serial number and each designator of the logical unit at `url`, in hexadecimal.
pub(crate) fn read(url: &str) -> anyhow::Result<Vec<String>> {
    let serial = vital_product_data(url, SERIAL_NUMBER).context(url.to_owned())?;
    let page = vital_product_data(url, DEVICE_IDENTIFICATION).context(url.to_owned())?;
    let designators = designators(&page)?;
    ensure!(!designators.is_empty(), "{url} has no designator");
    Ok([vec![hex::encode(serial)], designators].concat())
}

/// An error unless the disk at `url` has the identity `expected`.
pub(crate) fn check(url: &str, expected: &[String]) -> anyhow::Result<()> {
    let found = read(url)?;
    ensure!(
        found == expected,
        "the SCSI identity of {url} changed from {expected:?} to {found:?}"
    );
    Ok(())
}

/// The descriptors of page 0x83 that name the logical unit, not a port or the target.
fn designators(mut page: &[u8]) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    while let [_, kind, _, length, ..] = *page {
        let split = page.split_at_checked(4 + usize::from(length));
        let (descriptor, rest) = split.context("a designator runs past its page")?;
        if kind & 0x30 == 0 {
            found.push(hex::encode(descriptor));
        }
        page = rest;
    }
    Ok(found)
}

/// One page of LUN 0, without its header.
fn vital_product_data(url: &str, page: u8) -> anyhow::Result<Vec<u8>> {
    let mut stream = log_in(url)?;
    let mut command = [0; HEADER_BYTES];
    // SCSI Command; final, read, simple task.
    command[..2].copy_from_slice(&[0x01, 0xc1]);
    command[22..24].copy_from_slice(&PAGE_BYTES_MAX.to_be_bytes());
    let [high, low] = PAGE_BYTES_MAX.to_be_bytes();
    command[32..37].copy_from_slice(&[0x12, 0x01, page, high, low]);
    let (header, data) = exchange(&mut stream, command, &[])?;
    match data.as_slice() {
        [_, code, _, _, body @ ..] if header[0] & 0x3f == DATA_IN && *code == page => {
            Ok(body.to_vec())
        }
        _ => bail!("INQUIRY of page {page:#x} failed: {}", hex::encode(&data)),
    }
}

fn log_in(url: &str) -> anyhow::Result<TcpStream> {
    let rest = url
        .strip_prefix("iscsi://")
        .and_then(|url| url.strip_suffix("/0"));
    let parts = rest.and_then(|rest| rest.split_once('/'));
    let (portal, target) = parts.context("iscsi://HOST:PORT/TARGET/0 is expected")?;
    let mut stream = TcpStream::connect(portal)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut login = [0; HEADER_BYTES];
    // Immediate Login Request; transit from operational negotiation to the full feature phase.
    login[..2].copy_from_slice(&[0x43, 0x87]);
    // An ISID of the random type.
    login[8] = 0x80;
    let keys = format!("InitiatorName={INITIATOR}\0TargetName={target}\0SessionType=Normal\0");
    let (header, _) = exchange(&mut stream, login, keys.as_bytes())?;
    let status = hex::encode(&header[36..38]);
    ensure!(status == "0000", "login failed with status {status}");
    Ok(stream)
}

/// Sends one PDU and receives one. There are no digests.
fn exchange(
    stream: &mut TcpStream,
    mut header: [u8; HEADER_BYTES],
    data: &[u8],
) -> anyhow::Result<([u8; HEADER_BYTES], Vec<u8>)> {
    header[4..8].copy_from_slice(&u32::try_from(data.len())?.to_be_bytes());
    let mut pdu = [&header, data].concat();
    pdu.resize(pdu.len().next_multiple_of(4), 0);
    stream.write_all(&pdu)?;
    stream.read_exact(&mut header)?;
    let length = u32::from_be_bytes([0, header[5], header[6], header[7]]) as usize;
    let mut data = vec![0; length.next_multiple_of(4)];
    stream.read_exact(&mut data)?;
    data.truncate(length);
    Ok((header, data))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn designators_keep_their_zero_bytes_and_those_of_ports_are_left_out() {
        let page = [1, 0x03, 0, 2, 0, 7, 1, 0x94, 0, 1, 9, 1, 0x02, 0, 1, 0];
        assert_eq!(designators(&page).unwrap(), ["010300020007", "0102000100"]);
        assert!(designators(&page[..5]).is_err());
    }
}
