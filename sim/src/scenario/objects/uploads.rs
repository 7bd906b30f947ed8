//! Multipart uploads to shared keys: parts are replaced and left out, and uploads are completed,
//! aborted and abandoned.

use std::collections::BTreeMap;

use hedgerow_env::Random;
use hedgerow_protocol::{CompleteUpload, Upload};

use super::bodies::{self, Body};
use super::calls::{Session, name};
use super::encryption;
use crate::oracles::keys::Found;

/// Parts are numbered up to this, so that some are uploaded twice.
const PART_NUMBERS: u32 = 3;
const UPLOADED_MAX: u64 = 4;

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
    let (upload, mut parts) = (begun.id, put_parts(session, (tag, &begun), random).await?);
    match random.below(8) {
        0 => return session.done("abandon-upload"),
        1 => {
            session.answer(("abort", tag), session.bucket.abort(&name, upload).await)?;
            return session.done("abort-upload");
        }
        2 if parts.len() > 1 => drop(parts.pop_first()),
        _ => {}
    }
    let bytes: Vec<&[u8]> = parts.values().map(|part| &*part.bytes).collect();
    let (bytes, etag) = (bytes.concat().into(), format!("{tag:032x}-{}", parts.len()));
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
    (session.workload).with(|state| state.bodies.add(tag, Body { bytes, etag }));
    session.publish((key, needs, tag), request).await?;
    session.done("complete-upload")
}

/// The last body of each number.
async fn put_parts(
    session: &Session,
    (upload_tag, upload): (u64, &Upload),
    random: &mut Random,
) -> Option<BTreeMap<u32, Body>> {
    let (workload, mut parts) = (&session.workload, BTreeMap::new());
    for _ in 0..=random.below(UPLOADED_MAX) {
        let number = 1 + u32::try_from(random.below(PART_NUMBERS.into())).expect("small");
        let size = match random.chance(1, 40) {
            true => workload.with(|state| state.bodies.staged_size(random)),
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
