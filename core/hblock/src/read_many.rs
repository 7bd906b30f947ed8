//! Answers a `ReadMany`: reads its blobs side by side, as far as its memory and its time go.
//!
//! Invariants: the answers are those of the first blobs, and there is at least one; what is read and what
//! may be on its way together stay within [`BYTES_MAX`].

use bytes::{Bytes, BytesMut};
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt as _, StreamExt as _};
use hedgerow_env::{Env, Instant, Timeslice};
use hedgerow_protocol::{
    BLOB_BYTES_MAX, BlobToRead, HBlockRefusal, HBlockReply, UNIT_BYTES_MAX, UnitRecord,
};

/// A proxy asks for 1 MiB at most. The rest is for checksums and the last read's reservation, and still fits the smallest frame.
const BYTES_MAX: u64 = (BLOB_BYTES_MAX + 3 * UNIT_BYTES_MAX) as u64;
/// About how long one blob takes that is in the page cache.
const READ_US: usize = 8;

/// The records of some units, and their stored bytes.
pub(crate) type Units = (Vec<UnitRecord>, Bytes);

/// The most that `units` of one blob can take. Only its header tells more.
pub(crate) fn bytes_of(units: &[u16]) -> u64 {
    (units.len() as u64 * u64::from(UNIT_BYTES_MAX)).min(BLOB_BYTES_MAX.into())
}

/// The memory that the answer to `blobs` needs.
pub(crate) fn room_for(blobs: &[BlobToRead]) -> u64 {
    let bytes = blobs.iter().map(|blob| bytes_of(&blob.units));
    bytes.sum::<u64>().min(BYTES_MAX)
}

/// Once half of the time to `deadline` has passed it returns what it has: a drive that seeks for each blob
/// would else never answer in time.
pub(crate) async fn read_many<F: Future<Output = Result<Units, HBlockRefusal>>>(
    env: &Env,
    blobs: Vec<BlobToRead>,
    deadline: Instant,
    read: impl Fn(BlobToRead) -> F,
) -> (HBlockReply, Bytes) {
    let enough_at = env.now() + deadline.since(env.now()) / 2;
    let (mut answers, mut parts) = (Vec::with_capacity(blobs.len()), Vec::new());
    let (mut waiting, mut running) = (blobs.into_iter().peekable(), FuturesOrdered::new());
    let (mut taken_bytes, mut slice) = (0, Timeslice::new(env));
    loop {
        while let Some(blob) = waiting.next_if(|it| taken_bytes + bytes_of(&it.units) <= BYTES_MAX)
        {
            let reserved_bytes = bytes_of(&blob.units);
            taken_bytes += reserved_bytes;
            running.push_back(read(blob).map(move |read| (reserved_bytes, read)));
        }
        let next = match answers.is_empty() {
            true => running.next().await,
            false => env
                .deadline(enough_at, running.next())
                .await
                .unwrap_or(None),
        };
        let Some((reserved_bytes, read)) = next else {
            break;
        };
        let (records, stored) = read.ok().unzip();
        taken_bytes -= reserved_bytes;
        taken_bytes += stored.as_ref().map_or(0, |stored| stored.len() as u64);
        answers.push(records);
        parts.extend(stored);
        slice.spend(READ_US).await;
    }
    let mut payload = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum());
    for part in &parts {
        payload.extend_from_slice(part);
    }
    (HBlockReply::UnitsOfMany(answers), payload.freeze())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hedgerow_env::BlobName;
    use hedgerow_net::testing::MemoryNetwork;

    use super::*;

    /// How many of 200 blobs of one unit are answered within a second, and their bytes.
    async fn answered(bytes: usize, seek: Duration) -> (usize, usize) {
        let (env, drive) = (MemoryNetwork::new(1).env(), tokio::sync::Mutex::new(()));
        let read = |_| async {
            let _one_at_a_time = drive.lock().await;
            env.sleep(seek).await;
            Ok((Vec::new(), Bytes::from(vec![0; bytes])))
        };
        let blobs = vec![BlobToRead::new(BlobName::default(), vec![0], None); 200];
        match read_many(&env, blobs, env.now() + Duration::from_secs(1), read).await {
            (HBlockReply::UnitsOfMany(all), payload) => (all.len(), payload.len()),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_ends_with_its_memory_or_half_of_its_time() {
        assert_eq!(answered(4096, Duration::ZERO).await, (200, 200 * 4096));
        assert_eq!(answered(64 << 10, Duration::ZERO).await, (19, 19 << 16));
        assert_eq!(answered(4096, Duration::from_millis(120)).await.0, 4);
        assert_eq!(answered(4096, Duration::from_millis(700)).await.0, 1);
    }
}
