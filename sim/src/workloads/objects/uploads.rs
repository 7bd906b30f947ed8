//! Multipart uploads to shared keys: parts are replaced and left out, and uploads are completed,
//! aborted and abandoned. With wide draws some have many parts, which are listed and read singly.

use std::collections::BTreeMap;

use hedgerow_env::Random;
use hedgerow_protocol::{CompleteUpload, ObjectRange, PARTS_MAX, PartsOf, Upload};

use super::bodies::{self, Body};
use super::calls::{Session, name};
use super::encryption;
use super::workload::Kind;
use crate::oracles::keys::Found;

/// Parts are numbered up to this, so that some are uploaded twice.
const PART_NUMBERS: u32 = 3;
const UPLOADED_MAX: u64 = 4;
/// With wide draws, one of so many uploads has up to `MANY_MAX` parts, with numbers up to the
/// highest.
const ONE_HAS_MANY_OF: u64 = 8;
const MANY_MAX: u32 = 20;

/// A quarter of the completions depend on the key's holding `seen`.
pub(super) async fn upload(
    session: &Session,
    key: u64,
    seen: Found,
    random: &mut Random,
) -> Option<()> {
    let (tag, name) = (session.workload.number(), name(key));
    let creating = async {
        let mut attributes = bodies::attributes(tag);
        if session.workload.cluster.plan().encrypted_objects {
            (session
                .bucket
                .encrypt_upload(&mut attributes, encryption::request(tag)))
            .await?;
        }
        session.bucket.create_upload(&name, attributes).await
    };
    let begun = session.answer(("begin upload", key, tag), creating.await)?;
    let has_many = session.has_wide_draws() && random.chance(1, ONE_HAS_MANY_OF);
    let putting = put_parts(session, (tag, &begun), has_many, random);
    let (upload, mut parts) = (begun.id, putting.await?);
    if has_many {
        list_parts(session, &begun, &parts, random).await?;
    }
    match random.below(8) {
        0 => return session.done("abandon-upload"),
        1 => {
            session.answer(("abort", tag), session.bucket.abort(&name, upload).await)?;
            return session.done("abort-upload");
        }
        2 if parts.len() > 1 => drop(parts.pop_first()),
        3 | 4 if has_many => {
            let kept = *parts.keys().next()?;
            parts.retain(|number, _| *number == kept || random.chance(1, 2));
        }
        _ => {}
    }
    let bytes = Vec::from_iter(parts.values().map(|part| part.bytes.clone()));
    let etag = format!("{tag:032x}-{}", parts.len());
    let needs = [Found::Anything, seen][usize::from(random.chance(1, 4))];
    let (needs, precondition) = session.precondition(needs);
    let request = session.complete_upload(
        tag,
        CompleteUpload {
            key: name,
            upload,
            parts: (parts.into_iter().map(|(number, part)| (number, part.etag))).collect(),
            part_bytes_min: 0,
            etag: etag.clone(),
            notes: Vec::new(),
            precondition,
        },
    );
    (session.workload).with(|state| state.bodies.add_joined(tag, &bytes, etag));
    session.publish((key, needs, tag), request).await?;
    session.done("complete-upload")?;
    if session.has_wide_draws() {
        // It may be one beyond the last.
        let nth = u32::try_from(1 + random.index(bytes.len() + 1)).expect("few parts");
        session.get(key, ObjectRange::Part(nth)).await?;
    }
    Some(())
}

/// Lists the parts of an upload in pages. They are `expected`, unless a revert has undone some.
async fn list_parts(
    session: &Session,
    upload: &Upload,
    expected: &BTreeMap<u32, Body>,
    random: &mut Random,
) -> Option<()> {
    let (limit, of) = ([2, 5, 1000][random.index(3)], PartsOf::Upload(upload.id));
    let mut found: Vec<(u32, u64, String)> = Vec::new();
    for _ in 0..=expected.len() {
        let after = found.last().map_or(0, |(number, ..)| *number);
        let listing = session.bucket.parts(&upload.key, of, after, limit);
        let (page, is_truncated) = session.answer(("list parts", after), listing.await)?;
        found.extend(page.into_iter().map(|it| (it.number, it.size, it.etag)));
        if !is_truncated {
            break;
        }
    }
    let entry =
        |(number, body): (&u32, &Body)| (*number, body.bytes.len() as u64, body.etag.clone());
    let expected = Vec::from_iter(expected.iter().map(entry));
    // Only a versioned bucket has one revert at a time, and so knows whether one may be running.
    if found != expected && session.known.kind == Kind::Versioned && !session.may_be_reverted() {
        return session.fail(&format!(
            "an upload lists the parts {found:?}, and not {expected:?}"
        ));
    }
    session.done("many-parts")
}

/// The last body of each number.
async fn put_parts(
    session: &Session,
    (upload_tag, upload): (u64, &Upload),
    has_many: bool,
    random: &mut Random,
) -> Option<BTreeMap<u32, Body>> {
    let (workload, mut parts) = (&session.workload, BTreeMap::new());
    let (count, numbers, spacing) = match has_many {
        true => {
            let count = UPLOADED_MAX + random.below(u64::from(MANY_MAX) - UPLOADED_MAX);
            (count, 2 * MANY_MAX, PARTS_MAX / (2 * MANY_MAX))
        }
        false => (random.below(UPLOADED_MAX), PART_NUMBERS, 1),
    };
    for _ in 0..=count {
        let number = spacing * (1 + u32::try_from(random.below(numbers.into())).expect("small"));
        let size = match random.chance(1, 40) {
            true => session.staged_size(random),
            false => None,
        };
        let size = size.unwrap_or_else(|| bodies::small_size(random));
        let (tag, staged) = session.stage_for(Some((upload_tag, upload)), size).await?;
        let put =
            (session.bucket).put_part((&upload.key, upload.id), number, staged, String::new());
        session.answer(("part", number, tag), put.await)?;
        let body = workload.with(|state| state.bodies.get(tag));
        if parts.insert(number, body).is_some() {
            workload.count("replace-part");
        }
    }
    Some(parts)
}
