//! One run of a round: copies a point from the peer into the standby disks.
//!
//! Invariants: a checkpoint covers only durable changes; any failure ends the run, because a write
//! of unknown outcome is settled only by the next run's fence; what the primary has lost, or has only
//! corrupt copies of, is marked as lost here, and never left stale or zeroed.

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use hedgerow_env::mutants::{Mutant, active};
use hedgerow_env::{BoxFuture, Instant, VirtualDiskId, WallTime, event};
use hedgerow_mirror::{Batch, BlockCopy, NO_ROOM, advice_on_room, round_to_resume, unpack};
use hedgerow_protocol::{
    DamagedBytes, MIRROR_RANGES_MAX, MemberKind, MemberPosition, MirrorCursor, MirrorMember,
    MirrorPoint, MirrorPull, MirrorPulled, MirrorRecord, MirrorRound, MirrorStep, PARTITIONS_MAX,
    PointId, PointMember, ROW_KEY_BYTES_MAX, RefusalKind, RowChanges, decode,
};
use hedgerow_proxy::{IoError, StandbyWriter};

use super::link::Link;
use super::membership::{self, Following};
use super::replies::{around, failed, malformed_reply, no_room, unreadable_in};
use super::room::{RoomReservation, balance_of};
use super::source::snapshot_of;
use super::{MirrorDriver, rows};
use crate::control::AdminError;

/// At most this much work is repeated after a crash.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(2);
/// A run that waits for a dead peer keeps its disk attached until it learns of a promotion.
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// The ranges of one batch that are written at the same time. They share blobs of the write log.
const WRITES_AT_ONCE: usize = 32;
/// A write without a quorum must not keep the memory that other rounds need.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// One page of rows is in flight at a time. It has the size of a round's first window.
pub(super) const ROW_PAGE_BYTES: u32 = 256 << 10;
/// A round asks again for the first so many pieces of a member's lost ranges, so that a large loss does not
/// slow every round down.
const LOST_PIECES_MAX: usize = 256;
const LOST_PIECE_BYTES: u32 = 256 << 10;
const LOST_PIECES_AT_ONCE: usize = 8;
/// Beyond the end of every disk, and a multiple of every block size.
const END_OF_ADDRESSES: u64 = u64::MAX << 20;

/// Begins or resumes the round of `point`, and finishes it.
pub(super) async fn copy(
    link: &Link,
    mirror: &MirrorRecord,
    (point, base): (PointId, Option<PointId>),
) -> Result<(), AdminError> {
    let driver = &link.driver;
    let (began, asked) = (driver.env.now(), driver.env.cluster_time().earliest);
    let description = link.describe(mirror.id, point).await?;
    let open = round_to_resume(mirror, point).filter(|open| open.point == point);
    let following = membership::follow(link, mirror, (point, description.members), open.is_some());
    let shapes = match following.boxed().await {
        Ok(Following::Ready(shapes)) => shapes,
        Ok(Following::Reverting) => {
            driver.env.sleep(WATCH_EVERY).await;
            return Ok(());
        }
        stepped => return stepped.map(drop),
    };
    if base == Some(point) && open.is_none() && mirror.uncopied_members().is_empty() {
        // The driver backs off, and reports no fault for this.
        let text = "the members that are left out still cannot be copied".into();
        return Err(AdminError::Refused(RefusalKind::CHANGED, text));
    }
    let names = Vec::from_iter(shapes.iter().map(|shape| shape.name.clone()));
    let round = open.cloned().unwrap_or_else(|| MirrorRound {
        point,
        base,
        as_of: WallTime(asked.0.saturating_sub(description.age_ms)),
        ..MirrorRound::default()
    });
    let number = mirror.run + 1;
    let begin = driver
        .control
        .begin_round(mirror, (number, round.clone()), shapes);
    match begin.boxed().await {
        // The revert of a resync is still running.
        Err(AdminError::Refused(RefusalKind::IN_USE, _)) => {
            driver.env.sleep(WATCH_EVERY).await;
            return Ok(());
        }
        begun => begun?,
    }
    let mut run = RoundRun {
        link,
        mirror,
        number,
        round,
        saved_at: began,
        at_work: None,
    };
    let superseded = pin!(superseded(driver, mirror, number));
    let copying = select(run.copy_or_explain().boxed(), superseded);
    let copied = copying.await.factor_first().0;
    match (copied, run.at_work) {
        (Ok(()), _) => (driver.control.finish_round(mirror, number, run.round.as_of)).await,
        (Err(error), Some(disk)) => {
            let passing = membership::pass_over(link, (mirror, &names), &run.round, (disk, error));
            passing.boxed().await
        }
        (failure, None) => failure,
    }
}

/// Fails as soon as `run` may no longer write.
async fn superseded(
    driver: &MirrorDriver,
    seen: &MirrorRecord,
    run: u64,
) -> Result<(), AdminError> {
    loop {
        driver.env.sleep(WATCH_EVERY).await;
        if let Ok(now) = driver.control.mirror(seen.id).await
            && now.is_none_or(|now| (now.revision, now.run) != (seen.revision, run))
        {
            return Err(AdminError::Refused(
                RefusalKind::CHANGED,
                "the round was ended".into(),
            ));
        }
    }
}

pub(super) fn rows_in(reply: &MirrorPulled) -> Result<RowChanges, AdminError> {
    let page = unpack(reply).and_then(|plain| decode::<RowChanges>(&plain).ok());
    // The next key may be the longest one with a byte appended.
    let fits = |page: &RowChanges| page.next.iter().all(|it| it.len() <= ROW_KEY_BYTES_MAX + 1);
    page.filter(fits).ok_or_else(malformed_reply)
}

fn unwritable(writer: &StandbyWriter, error: &IoError) -> AdminError {
    let name = &writer.disk().record().name;
    let text = format!("the standby copy {name} cannot be written");
    match error {
        IoError::NoRoom { .. } => no_room(format!("{NO_ROOM}: {text}")),
        _ => failed(format!("{text}: {error}")),
    }
}

/// The containers before it hold the rows of a share or bucket.
pub(super) fn first_data_byte(kind: MemberKind, container_bytes: u64) -> u64 {
    match kind {
        MemberKind::Disk => 0,
        _ => u64::from(PARTITIONS_MAX).saturating_mul(container_bytes),
    }
}

fn stuck(writer: &StandbyWriter) -> AdminError {
    let (name, seconds) = (&writer.disk().record().name, WRITE_TIMEOUT.as_secs());
    failed(format!(
        "a write to the standby copy {name} has waited for {seconds} s; `hedgerow status` says why"
    ))
}

fn block_bytes(writer: &StandbyWriter) -> u64 {
    writer.disk().record().policy.block_size.into()
}

/// The blocks that `damage` touches. With deduplication a part of a block can be damaged by itself,
/// but a standby is written in whole blocks.
fn whole_blocks(mut damage: Vec<DamagedBytes>, block_bytes: u64) -> Vec<DamagedBytes> {
    for range in &mut damage {
        let end = (range.offset + range.length).next_multiple_of(block_bytes);
        range.offset -= range.offset % block_bytes;
        // One kind, so that two ranges in one block are joined.
        (range.length, range.is_lost) = (end - range.offset, true);
    }
    DamagedBytes::coalesce(&mut damage);
    damage
}

/// What has completed during the copy of a member's blocks.
enum CopyEvent {
    Listed(MirrorPulled),
    Applied { start: u64, began: Instant },
}

struct RoundRun<'a> {
    link: &'a Link,
    mirror: &'a MirrorRecord,
    number: u64,
    round: MirrorRound,
    saved_at: Instant,
    /// The standby to which a failure is due.
    at_work: Option<VirtualDiskId>,
}

impl RoundRun<'_> {
    fn source(&self) -> PointMember {
        PointMember {
            mirror: self.mirror.id,
            point: self.round.point,
            member: self.round.cursor.member,
        }
    }

    /// The point whose differences are copied to `member`. A member that joined later has none.
    fn base_of(&self, member: &MirrorMember) -> Option<&MirrorPoint> {
        let base = self.mirror.point(self.round.base?);
        base.filter(|base| self.mirror.members_in(base).contains(member))
    }

    async fn checkpoint(&mut self) -> Result<(), AdminError> {
        let (driver, round) = (&self.link.driver, &mut self.round);
        let now = driver.env.now();
        let spent = now.since(std::mem::replace(&mut self.saved_at, now));
        round.totals.duration_ms += u64::try_from(spent.as_millis()).unwrap_or(0);
        let step = MirrorStep::Checkpoint(self.number, round.cursor.clone(), round.totals);
        driver.control.mirror_step(self.mirror, step).await
    }

    async fn advance(&mut self, position: MemberPosition) -> Result<(), AdminError> {
        self.round.cursor.position = position;
        if self.link.driver.env.now().since(self.saved_at) >= CHECKPOINT_EVERY {
            self.checkpoint().await?;
        }
        Ok(())
    }

    /// Copies the members. If they have no room, the error says what to do.
    async fn copy_or_explain(&mut self) -> Result<(), AdminError> {
        let cause = match self.copy_members().await {
            Err(AdminError::Refused(RefusalKind::NO_ROOM, cause)) => cause,
            copied => return copied,
        };
        let (link, mirror, point) = (self.link, self.mirror, self.round.point);
        if let Some(base) = self.round.base
            && link.balance(mirror.id, point).is_none()
        {
            let balance = balance_of(link, mirror, (point, base)).boxed().await?;
            link.note_balance(mirror.id, point, balance);
            if balance.is_shrinking() {
                let text = "the next run has a higher limit".into();
                return Err(AdminError::Refused(RefusalKind::CHANGED, text));
            }
        }
        Err(no_room(format!("{cause}. {}", advice_on_room(mirror))))
    }

    /// Turns to `member`.
    async fn writer(&mut self, member: &MirrorMember) -> Result<StandbyWriter, AdminError> {
        self.at_work = Some(member.disk);
        let (driver, name) = (&self.link.driver, &member.name);
        let proxy = driver.proxy.as_ref().expect("only proxies drive mirrors");
        let writer = proxy.standby_writer((member.disk, name.clone()), self.number);
        (writer.await).map_err(|it| failed(format!("standby copy {name}: {it}")))
    }

    async fn copy_members(&mut self) -> Result<(), AdminError> {
        let contents = self.mirror.contents;
        let is_starting = self.round.cursor == MirrorCursor::default();
        // A member may need the room that an earlier round has taken in the members after it.
        for member in self.mirror.members.iter().skip(1) {
            let may_be_used = contents.is_partial || self.round.base.is_some();
            if is_starting && may_be_used && self.base_of(member).is_none() {
                let writer = self.writer(member).await?;
                let first = first_data_byte(member.kind, writer.disk().record().container_bytes);
                self.clear_unlisted(member, &writer, first).boxed().await?;
            }
        }
        while let Some(entry) = self.mirror.entry_from(self.round.cursor.member) {
            if entry.identity.number != self.round.cursor.member {
                self.round.cursor = MirrorCursor {
                    member: entry.identity.number,
                    position: MemberPosition::Start,
                };
            }
            let (member, writer) = (&entry.member, self.writer(&entry.member).await?);
            if let Err(error) = self.copy_member(member, &writer).boxed().await {
                // A link that breaks every second still lets the round advance.
                self.checkpoint().await.ok();
                return Err(error);
            }
            self.round.cursor = MirrorCursor {
                member: self.round.cursor.member + 1,
                position: MemberPosition::Start,
            };
        }
        self.at_work = None;
        self.checkpoint().await
    }

    async fn copy_member(
        &mut self,
        member: &MirrorMember,
        writer: &StandbyWriter,
    ) -> Result<(), AdminError> {
        let record = writer.disk().record();
        let first = first_data_byte(member.kind, record.container_bytes);
        let base = self.base_of(member).map(|point| point.id);
        if base == Some(self.round.point) {
            // The round only adds the members that were left out of this point.
            return Ok(());
        }
        loop {
            let next = match self.round.cursor.position.clone() {
                MemberPosition::Start => {
                    self.clear_unlisted(member, writer, first).await?;
                    self.copy_lost(member, writer).boxed().await?;
                    MemberPosition::Blocks(first)
                }
                MemberPosition::Blocks(offset) => {
                    // A run that an earlier release began may have stopped within a block.
                    let offset = offset - offset % block_bytes(writer);
                    self.copy_blocks(writer, base, offset..record.size_bytes)
                        .await?;
                    MemberPosition::Rows(0, Vec::new())
                }
                MemberPosition::Rows(partition, from) if partition < member.kind.partitions() => {
                    self.copy_rows(member.kind, writer, base, (partition, from.into()))
                        .await?
                }
                MemberPosition::Rows(..) => return Ok(()),
            };
            self.advance(next).await?;
        }
    }

    /// Removes what the peer will not list: everything if there is no base, and otherwise what lies
    /// beyond the end of a disk that has shrunk.
    async fn clear_unlisted(
        &self,
        member: &MirrorMember,
        writer: &StandbyWriter,
        first: u64,
    ) -> Result<(), AdminError> {
        let driver = &self.link.driver;
        let stale = if let Some(base) = self.base_of(member) {
            let base = driver
                .control
                .snapshot_source(&snapshot_of(member, base))
                .await?;
            writer.disk().size_bytes()..base.snapshot.map_or(0, |it| it.size_bytes)
        } else {
            if member.kind != MemberKind::Disk {
                Box::pin(driver.clear_rows(member.kind, writer.disk())).await?;
            }
            first..END_OF_ADDRESSES
        };
        if stale.is_empty() {
            return Ok(());
        }
        (writer.zero(stale).await).map_err(|error| unwritable(writer, &error))
    }

    /// Asks again for what is marked as lost here. A repair at the primary does not show as a change.
    async fn copy_lost(
        &self,
        member: &MirrorMember,
        writer: &StandbyWriter,
    ) -> Result<(), AdminError> {
        let (link, source) = (self.link, self.source());
        let Some(base) = self.base_of(member) else {
            return Ok(());
        };
        let base = link
            .driver
            .control
            .snapshot_source(&snapshot_of(member, base))
            .await?;
        let mut pieces = Vec::new();
        for range in whole_blocks(
            link.driver.control.lost_in(&base).await?,
            block_bytes(writer),
        ) {
            let end = (range.offset + range.length).min(writer.disk().size_bytes());
            let starts = (range.offset..end).step_by(LOST_PIECE_BYTES as usize);
            let all = starts.map(|start| start..end.min(start + u64::from(LOST_PIECE_BYTES)));
            pieces.extend(all.take(LOST_PIECES_MAX - pieces.len()));
        }
        let copy =
            |piece| async move { apply_data(link, writer, source, &[piece]).await.map(drop) };
        let copies = stream::iter(pieces).map(copy);
        (copies
            .buffer_unordered(LOST_PIECES_AT_ONCE)
            .try_collect()
            .boxed())
        .await
    }

    async fn copy_blocks(
        &mut self,
        writer: &StandbyWriter,
        base: Option<PointId>,
        bytes: Range<u64>,
    ) -> Result<(), AdminError> {
        let (link, source) = (self.link, self.source());
        let mut copy = BlockCopy::new(bytes);
        let mut running = FuturesUnordered::<BoxFuture<'_, Result<_, AdminError>>>::new();
        loop {
            if let Some(offset) = copy.next_page() {
                running.push(Box::pin(async move {
                    let (page, bytes) = link
                        .pull(MirrorPull::Changes(source, base, offset), 0)
                        .await?;
                    Ok((CopyEvent::Listed(page), bytes))
                }));
            }
            while let Some(batch) = copy.next_batch() {
                let (start, began) = (batch.start, link.driver.env.now());
                running.push(Box::pin(async move {
                    let bytes = apply(link, writer, source, batch).await?;
                    Ok((CopyEvent::Applied { start, began }, bytes))
                }));
            }
            let Some((event, received_bytes)) = running.try_next().await? else {
                return Ok(());
            };
            self.round.totals.received_bytes += received_bytes;
            match event {
                CopyEvent::Listed(MirrorPulled::Changes(ranges, next)) => {
                    copy.listed(ranges, next).map_err(failed)?;
                }
                CopyEvent::Listed(_) => return Err(malformed_reply()),
                CopyEvent::Applied { start, began } => {
                    let latency = link.driver.env.now().since(began);
                    self.round.totals.copied_bytes += copy.done(start, latency);
                }
            }
            self.advance(MemberPosition::Blocks(copy.position()))
                .await?;
        }
    }

    /// Copies one page, and returns where the next begins.
    async fn copy_rows(
        &mut self,
        kind: MemberKind,
        writer: &StandbyWriter,
        base: Option<PointId>,
        (partition, from): (u16, Bytes),
    ) -> Result<MemberPosition, AdminError> {
        let driver = &self.link.driver;
        let _memory = driver.memory.receiving.acquire().await;
        let request = MirrorPull::Rows {
            source: self.source(),
            base,
            partition,
            from,
            page_bytes: ROW_PAGE_BYTES,
        };
        let (reply, received_bytes) = self.link.pull(request, 0).await?;
        let RowChanges { rows, next } = rows_in(&reply)?;
        let sizes = rows
            .iter()
            .map(|(key, it)| key.len() + it.as_ref().map_or(0, Bytes::len));
        let copied_bytes = sizes.sum::<usize>() as u64;
        let balance = self.link.balance(self.mirror.id, self.round.point);
        let admitting =
            driver.admit_rows(rows::growth_bytes(kind, &rows), balance.unwrap_or_default());
        let _admission = admitting.boxed().await?;
        let applying = Box::pin(driver.apply_rows(kind, writer.disk(), partition, rows));
        (driver.env.timeout(WRITE_TIMEOUT, applying).await).map_err(|_| stuck(writer))??;
        self.round.totals.copied_bytes += copied_bytes;
        self.round.totals.received_bytes += received_bytes;
        Ok(match next {
            Some(key) => MemberPosition::Rows(partition, key.into()),
            None => MemberPosition::Rows(partition + 1, Vec::new()),
        })
    }
}

/// Fetches a batch and makes it durable. Returns the bytes that were received.
async fn apply(
    link: &Link,
    writer: &StandbyWriter,
    source: PointMember,
    batch: Batch,
) -> Result<u64, AdminError> {
    if !active(Mutant::RoundSkipsZeroedRanges) {
        let zeros = stream::iter(batch.zeros).map(|range| writer.zero(range));
        let zeroed = zeros.buffer_unordered(WRITES_AT_ONCE).try_collect::<()>();
        (zeroed.boxed().await).map_err(|error| unwritable(writer, &error))?;
    }
    apply_data(link, writer, source, &batch.data).await
}

/// Copies `data`, and marks what the primary cannot read as lost. Returns the bytes that were received.
async fn apply_data(
    link: &Link,
    writer: &StandbyWriter,
    source: PointMember,
    data: &[Range<u64>],
) -> Result<u64, AdminError> {
    if data.is_empty() {
        return Ok(0);
    }
    let _memory = link.driver.memory.receiving.acquire().await;
    let _admission = admit(link, writer, source, data).boxed().await?;
    let refusal = match copy_data(link, writer, source, data).await {
        Err(Uncopied::Refused(refusal)) => refusal,
        copied => return Ok(copied?),
    };
    let question = MirrorPull::Unreadable(source, data.to_vec());
    let (reply, mut received_bytes) = link.pull(question, 0).await.map_err(|_| refusal)?;
    let unreadable = whole_blocks(unreadable_in(reply, data)?, block_bytes(writer));
    for range in &unreadable {
        let (name, range) = (
            &writer.disk().record().name,
            range.offset..range.offset + range.length,
        );
        let text =
            format!("the primary cannot read bytes {range:?} of {name}, so they are lost here too");
        event!(link.driver.env, Warn, "node", "{text}");
        let marking = match active(Mutant::MirrorZeroesUnreadable) {
            true => writer.zero(range).boxed(),
            false => writer.mark_lost(range),
        };
        let marked = link.driver.env.timeout(WRITE_TIMEOUT, marking).await;
        (marked.map_err(|_| stuck(writer))?).map_err(|error| unwritable(writer, &error))?;
    }
    for intact in around(&unreadable, data).chunks(MIRROR_RANGES_MAX) {
        received_bytes += copy_data(link, writer, source, intact).await?;
    }
    Ok(received_bytes)
}

/// Fails unless the pools of `data` have room to spare for it.
async fn admit<'a>(
    link: &'a Link,
    writer: &StandbyWriter,
    source: PointMember,
    data: &[Range<u64>],
) -> Result<RoomReservation<'a>, AdminError> {
    let driver = &link.driver;
    let stores = driver.env.timeout(WRITE_TIMEOUT, writer.stores_for(data));
    let stores =
        (stores.await.map_err(|_| stuck(writer))?).map_err(|it| unwritable(writer, &it))?;
    let residence = writer.disk().record().policy.residence;
    let balance = link
        .balance(source.mirror, source.point)
        .unwrap_or_default();
    let bytes = data.iter().map(|range| range.end - range.start).sum();
    (driver.admit_to_standby((stores, residence), bytes, balance)).await
}

/// Why ranges were not copied.
enum Uncopied {
    /// The primary will not read them, perhaps because some are unreadable. Nothing was written.
    Refused(AdminError),
    Failed(AdminError),
}

impl From<Uncopied> for AdminError {
    fn from(uncopied: Uncopied) -> Self {
        let (Uncopied::Refused(error) | Uncopied::Failed(error)) = uncopied;
        error
    }
}

/// Reads `ranges` at the primary, and writes them. Returns the bytes that were received.
async fn copy_data(
    link: &Link,
    writer: &StandbyWriter,
    source: PointMember,
    ranges: &[Range<u64>],
) -> Result<u64, Uncopied> {
    let data_bytes = ranges.iter().map(|range| range.end - range.start).sum();
    let pulled = link.pull(MirrorPull::Read(source, ranges.to_vec()), data_bytes);
    let (reply, received_bytes) = pulled.await.map_err(|error| match error {
        AdminError::Refused(RefusalKind::OTHER, _) => Uncopied::Refused(error),
        _ => Uncopied::Failed(error),
    })?;
    let plain = unpack(&reply).filter(|plain| plain.len() as u64 == data_bytes);
    let mut plain = plain.ok_or_else(|| Uncopied::Failed(malformed_reply()))?;
    drop(reply);
    let writes = stream::iter(ranges.to_vec()).map(|range| {
        let length = usize::try_from(range.end - range.start).expect("within a batch");
        writer.write(range.start, plain.split_to(length))
    });
    let written = writes.buffer_unordered(WRITES_AT_ONCE).try_collect::<()>();
    match link
        .driver
        .env
        .timeout(WRITE_TIMEOUT, written.boxed())
        .await
    {
        Ok(Ok(())) => Ok(received_bytes),
        Ok(Err(error)) => Err(Uncopied::Failed(unwritable(writer, &error))),
        Err(_) => Err(Uncopied::Failed(stuck(writer))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_parts_of_blocks_cost_those_blocks_once() {
        let range = |(offset, length, is_lost)| DamagedBytes {
            offset,
            length,
            is_lost,
        };
        let parts = [(2, 2, false), (8, 10, true), (48, 16, false)].map(range);
        let blocks = [(0, 32, true), (48, 16, true)].map(range);
        assert_eq!(whole_blocks(parts.to_vec(), 16), blocks);
    }
}
