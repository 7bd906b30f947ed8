//! `hedgerow snapshot diff`.
//!
//! Invariant: ranges are printed as they arrive, since there may be millions. After a failure the
//! JSON document stays unfinished, so no parser takes a part for the whole.

use std::fmt::Write as _;

use clap::Args;
use futures_util::StreamExt as _;
use hedgerow_env::ByteCount;
use serde_json::json;

use super::names::{self, Source};
use crate::client::Session;
use crate::out::{self, say};
use crate::render;

/// Ranges of one write to standard output.
const BATCH_RANGES: usize = 1024;

/// `hedgerow snapshot diff`
#[derive(Args, Debug)]
#[command(override_usage = "hedgerow snapshot diff [OPTIONS] <DISK> [FROM] <TO>")]
pub(crate) struct DiffSnapshots {
    /// The disk's name, or DISK@FROM
    disk: Source,
    /// The snapshot to compare with. With only one snapshot, all of its data is listed
    from: Option<String>,
    /// The snapshot whose contents are described: a range is `data`, or a hole that reads as `zero`
    to: Option<String>,
}

pub(super) async fn run(session: &Session, options: &DiffSnapshots) -> anyhow::Result<()> {
    let (from, to) = names::pair(&options.disk, options.from.iter().chain(&options.to))?;
    let (disk, is_json) = (&options.disk.disk, session.options.json);
    let base = match from {
        Some(name) => Some(super::find(session, disk, name).await?),
        None => None,
    };
    let snapshot = super::find(session, disk, to).await?;
    let head = json!({ "disk": disk, "from": from, "to": to, "size_bytes": snapshot.size_bytes });
    let mut text = match is_json {
        true => format!("{},\"ranges\":[", render::json(&head).trim_end_matches('}')),
        false => format!("{:>16} {:>14} TYPE\n", "OFFSET", "LENGTH"),
    };
    let (mut count, mut data_bytes, mut zero_bytes) = (0_u64, 0, 0);
    let changes = session.client.changes(&snapshot, base.as_ref(), 0);
    let mut batches = changes.ready_chunks(BATCH_RANGES);
    while let Some(batch) = session.wait("comparing", batches.next()).await {
        for range in batch {
            let range = range?;
            let (kind, total) = match range.zero {
                true => ("zero", &mut zero_bytes),
                false => ("data", &mut data_bytes),
            };
            *total += range.length;
            match is_json {
                true => write!(text, "{}{}", if count > 0 { "," } else { "" }, json!(range))?,
                false => writeln!(text, "{:>16} {:>14} {kind}", range.offset, range.length)?,
            }
            count += 1;
        }
        out::write_bytes(std::mem::take(&mut text).as_bytes());
    }
    if is_json {
        say!("{text}],\"data_bytes\":{data_bytes},\"zero_bytes\":{zero_bytes}}}");
    } else {
        out::write_bytes(text.as_bytes());
        // On standard error, so that standard output is only the table.
        let (data, zero) = (ByteCount(data_bytes), ByteCount(zero_bytes));
        eprintln!(
            "{}: {data} of data, {zero} of zeros",
            render::count(count, "range")
        );
    }
    Ok(())
}
