//! Compares a point in both clusters, one part for each request.
//!
//! Each part is of the newest point that both have, so a comparison of hours holds no round back.
//! Blocks are read in both clusters, and only their digests travel. A range that either cannot read
//! counts as a difference.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use hedgerow_env::Instant;
use hedgerow_mirror::{BlockCopy, differing_rows, union_of};
use hedgerow_protocol::{
    DifferenceKind, GROUP_DISKS_MAX, MIRROR_RANGES_MAX, MemberPosition, MirrorComparison,
    MirrorCursor, MirrorMember, MirrorPull, MirrorPulled, MirrorRecord, MirrorRole, PeerRecord,
    PointDescription, PointId, PointMember, RefusalKind,
};

use super::driver::printable;
use super::replies::{around, failed, malformed_reply, unreadable_in};
use super::round::{ROW_PAGE_BYTES, rows_in};
use super::{MirrorDriver, rows};
use crate::control::AdminError;

/// No further step of a part begins after this long.
const PART_TIME: Duration = Duration::from_secs(2);
/// For one step. With the part's time it is within the client's time-out of 20 s.
const STEP_TIMEOUT: Duration = Duration::from_secs(12);
/// A part ends once it has found so many differences, which bounds its reply.
const DIFFERENCES_MAX: usize = 100;

impl MirrorDriver {
    pub(crate) async fn verify_mirror(
        &self,
        mirror: &MirrorRecord,
        from: MirrorCursor,
    ) -> Result<MirrorComparison, AdminError> {
        let summary = self.control.summary_at_peer(mirror).await?;
        let moved_on = || AdminError::TryAgain("a round has replaced the compared point".into());
        let Some(point) = summary.and_then(|summary| mirror.common_point(&summary)) else {
            let now = self.control.mirror(mirror.id).await?;
            let (name, peer) = (&mirror.name, &mirror.peer);
            return Err(match now.is_some_and(|now| now.points != mirror.points) {
                true => moved_on(),
                false => failed(format!("mirror {name} has no point that {peer} has too")),
            });
        };
        let mut part = Verification {
            driver: self,
            peer: self.control.paired_peer(&mirror.peer).await?,
            mirror,
            point: point.id,
            end_at: self.env.now() + PART_TIME,
            cursor: from.clone(),
            found: MirrorComparison::default(),
        };
        match part.compare().await {
            // The next part meets the failure again, if it lasts.
            Err(_) if part.cursor > from => {}
            Err(AdminError::Refused(RefusalKind::NOT_FOUND, _)) => return Err(moved_on()),
            done => done?,
        }
        let has_more = mirror.entry_from(part.cursor.member).is_some();
        part.found.next = has_more.then_some(part.cursor);
        Ok(part.found)
    }
}

struct Verification<'a> {
    driver: &'a MirrorDriver,
    peer: PeerRecord,
    mirror: &'a MirrorRecord,
    point: PointId,
    end_at: Instant,
    cursor: MirrorCursor,
    found: MirrorComparison,
}

impl Verification<'_> {
    fn source(&self) -> PointMember {
        PointMember {
            mirror: self.mirror.id,
            point: self.point,
            member: self.cursor.member,
        }
    }

    fn is_over(&self) -> bool {
        self.driver.env.now() >= self.end_at || self.found.differences.len() >= DIFFERENCES_MAX
    }

    /// This cluster's answer, and the peer's.
    async fn ask_both(&self, request: MirrorPull) -> Result<[MirrorPulled; 2], AdminError> {
        let own = Box::pin(self.driver.answer_pull(&self.peer.name, request.clone()));
        let other = Box::pin(self.driver.control.pull(&self.peer, request, STEP_TIMEOUT));
        Ok(try_join(own, other).await?.into())
    }

    /// Names the members that the primary cannot snapshot, and those of its point that the
    /// secondary's `copy` of it lacks.
    fn note_left_out(&mut self, original: &PointDescription, copy: &PointDescription) {
        let copied = Vec::from_iter(
            copy.members
                .iter()
                .enumerate()
                .map(|(at, it)| it.identity(at)),
        );
        let mut names = self.mirror.left_out_by_primary();
        for (at, shape) in original.members.iter().enumerate().take(GROUP_DISKS_MAX) {
            if !copied.contains(&shape.identity(at)) {
                names.push(printable(&shape.name));
            }
        }
        let sentence = |name: &String| DifferenceKind::LeftOut.sentence(name, "of the copy");
        self.found.differences.extend(names.iter().map(sentence));
    }

    async fn compare(&mut self) -> Result<(), AdminError> {
        let mirror = self.mirror;
        let described = self
            .ask_both(MirrorPull::Describe(mirror.id, self.point))
            .await?;
        let [MirrorPulled::Point(own), MirrorPulled::Point(other)] = described else {
            return Err(malformed_reply());
        };
        if self.cursor == MirrorCursor::default() {
            match mirror.role {
                MirrorRole::Secondary(_) => self.note_left_out(&other, &own),
                _ => self.note_left_out(&own, &other),
            }
        }
        while let Some(entry) = mirror.entry_from(self.cursor.member) {
            let (member, number) = (&entry.member, entry.identity.number);
            if number != self.cursor.member {
                (self.cursor.member, self.cursor.position) = (number, MemberPosition::Start);
            }
            let size_in = |point: &PointDescription| {
                let mut shapes = point.members.iter().enumerate();
                let found = shapes.find(|(at, it)| it.identity(*at) == entry.identity);
                found.map(|(_, shape)| shape.size_bytes)
            };
            // It was added after the point, or the primary has removed it.
            let Some((here, there)) = size_in(&own).zip(size_in(&other)) else {
                (self.cursor.member, self.cursor.position) = (number + 1, MemberPosition::Start);
                continue;
            };
            match self.cursor.position.clone() {
                MemberPosition::Start => {
                    let name = &member.name;
                    let text = || format!("{name} has {here} bytes here, and {there} at the peer");
                    self.found.differences.extend((here != there).then(text));
                    self.cursor.position = MemberPosition::Blocks(0);
                }
                MemberPosition::Blocks(offset) if offset < here.min(there) => {
                    self.compare_blocks(member, offset, here.min(there)).await?;
                }
                MemberPosition::Blocks(_) => {
                    self.cursor.position = MemberPosition::Rows(0, Vec::new())
                }
                MemberPosition::Rows(partition, from) if partition < member.kind.partitions() => {
                    self.compare_rows(member, partition, from).await?;
                }
                MemberPosition::Rows(..) => {
                    self.cursor.member += 1;
                    self.cursor.position = MemberPosition::Start;
                }
            }
            if self.is_over() {
                break;
            }
        }
        Ok(())
    }

    async fn compare_blocks(
        &mut self,
        member: &MirrorMember,
        offset: u64,
        size_bytes: u64,
    ) -> Result<(), AdminError> {
        use MirrorPulled::Changes;
        let listed = self
            .ask_both(MirrorPull::Changes(self.source(), None, offset))
            .await?;
        let [Changes(own, own_next), Changes(other, other_next)] = listed else {
            return Err(malformed_reply());
        };
        let end = own_next
            .into_iter()
            .chain(other_next)
            .fold(size_bytes, u64::min);
        let mut batches = BlockCopy::new(offset..end);
        batches
            .listed(union_of([own, other], end), None)
            .map_err(failed)?;
        // The listing of a large disk may have taken all of the time.
        let end_at = self.driver.env.now() + PART_TIME;
        while batches.position() < end
            && self.driver.env.now() < end_at
            && self.found.differences.len() < DIFFERENCES_MAX
        {
            let began = self.driver.env.now();
            let some = Vec::from_iter(std::iter::from_fn(|| batches.next_batch()));
            let asked = some
                .iter()
                .map(|it| self.compare_batch(&member.name, &it.data));
            let answers = try_join_all(asked).await?;
            for (batch, differences) in some.iter().zip(answers) {
                self.found.differences.extend(differences);
                self.found.bytes += batches.done(batch.start, self.driver.env.now().since(began));
            }
            self.cursor.position = MemberPosition::Blocks(batches.position());
        }
        self.cursor.position = MemberPosition::Blocks(batches.position());
        Ok(())
    }

    /// The differences within the ranges of one batch of the member `name`.
    async fn compare_batch(
        &self,
        name: &str,
        ranges: &[Range<u64>],
    ) -> Result<Vec<String>, AdminError> {
        let refusal = match self.compare_digests(name, ranges).await {
            Err(refusal @ AdminError::Refused(RefusalKind::OTHER, _)) => refusal,
            compared => return compared,
        };
        let question = MirrorPull::Unreadable(self.source(), ranges.to_vec());
        let [own, other] = self.ask_both(question).await.map_err(|_| refusal)?;
        let (mut differences, mut intact) = (Vec::new(), ranges.to_vec());
        for (reply, place) in [(own, "here"), (other, "at the peer")] {
            let unreadable = unreadable_in(reply, ranges)?;
            intact = around(&unreadable, &intact);
            for range in unreadable {
                let (start, end) = (range.offset, range.offset + range.length);
                let details = format!("{place} between the bytes {start} and {end}");
                differences.push(DifferenceKind::Unreadable.sentence(name, &details));
            }
        }
        for some in intact.chunks(MIRROR_RANGES_MAX) {
            differences.extend(self.compare_digests(name, some).await?);
        }
        Ok(differences)
    }

    async fn compare_digests(
        &self,
        name: &str,
        ranges: &[Range<u64>],
    ) -> Result<Vec<String>, AdminError> {
        let answers = self.ask_both(MirrorPull::Digests(self.source(), ranges.to_vec()));
        let [MirrorPulled::Digests(own), MirrorPulled::Digests(other)] = answers.await? else {
            return Err(malformed_reply());
        };
        let differing =
            (ranges.iter().enumerate()).filter(|(at, _)| own.get(*at) != other.get(*at));
        let text = |Range { start, end }: &Range<u64>| {
            format!("{name} differs between the bytes {start} and {end}")
        };
        Ok(differing.map(|(_, range)| text(range)).collect())
    }

    async fn compare_rows(
        &mut self,
        member: &MirrorMember,
        partition: u16,
        from: Vec<u8>,
    ) -> Result<(), AdminError> {
        let request = MirrorPull::Rows {
            source: self.source(),
            base: None,
            partition,
            from: from.into(),
            page_bytes: ROW_PAGE_BYTES,
        };
        let [own, other] = self.ask_both(request).await?;
        if let (Some(limit), MirrorPulled::Packed(packed, _)) =
            (self.peer.bandwidth_limit(), &other)
        {
            let due = Duration::from_millis(packed.len() as u64 * 1000 / limit.max(1));
            self.driver.env.sleep(due.min(STEP_TIMEOUT)).await;
        }
        let pages = [rows_in(&own)?, rows_in(&other)?];
        let (count, keys, next) = differing_rows(pages, |key, value| {
            rows::comparable(member.kind, key, value)
        });
        self.found.rows += count;
        if let Some(first) = keys.first() {
            let (name, count, first) = (&member.name, keys.len(), first.escape_ascii().to_string());
            self.found.differences.push(format!(
                "{name} differs in {count} of the metadata rows of partition {partition}, first in \
                 \"{first:.80}\""
            ));
        }
        self.cursor.position = match next {
            Some(key) => MemberPosition::Rows(partition, key.into()),
            None => MemberPosition::Rows(partition + 1, Vec::new()),
        };
        Ok(())
    }
}
