//! [`Staging`]: a body on its way to the holder, in bounded memory.
//!
//! Invariant: nothing is visible until a [`Staged`] is published. Dropping either frees what it wrote.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use hedgerow_env::BoxFuture;
use hedgerow_protocol::{
    Attributes, BODY_BYTES_MAX, Content, OBJECT_PIECE_BYTES, ObjectAction, ObjectError,
    ObjectReply, TransferId,
};
use md5::{Digest as _, Md5};
use tokio::sync::oneshot;

use crate::Bucket;
use crate::bucket::unexpected;
use crate::sse::{self, Encryptor};

/// Pieces of one body that are being written at once, if the node has memory to spare.
const PIECES_AT_ONCE: usize = 4;

/// Closes its stage when it is dropped.
struct Stage {
    bucket: Bucket,
    id: Option<TransferId>,
}

impl Drop for Stage {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.bucket.close(id);
        }
    }
}

/// A body that is being received. One of a single piece stays here until it is published.
pub struct Staging {
    stage: Stage,
    announced: Option<u64>,
    size: u64,
    md5: Md5,
    buffer: BytesMut,
    pieces: u32,
    writing: VecDeque<oneshot::Receiver<Result<(), ObjectError>>>,
    /// The key that it is for, unless it is a part.
    pub(crate) key: Option<String>,
    pub(crate) encryptor: Option<Encryptor>,
    /// What is stored of its encryption: an object's note, or a part's nonce.
    pub(crate) note: Option<String>,
}

/// A whole body, to be verified and then published.
pub struct Staged {
    stage: Stage,
    size: u64,
    md5: [u8; 16],
    tag: [u8; 16],
    data: Bytes,
    pub(crate) note: Option<String>,
}

fn too_large() -> ObjectError {
    ObjectError::Invalid(format!("a body has at most {BODY_BYTES_MAX} bytes"))
}

impl Staging {
    pub(crate) fn new(bucket: Bucket, announced: Option<u64>) -> Result<Self, ObjectError> {
        if announced.is_some_and(|size| size > BODY_BYTES_MAX) {
            return Err(too_large());
        }
        let first_piece = announced.unwrap_or(0).min(OBJECT_PIECE_BYTES as u64);
        Ok(Self {
            stage: Stage { bucket, id: None },
            announced,
            size: 0,
            md5: Md5::new(),
            buffer: BytesMut::with_capacity(usize::try_from(first_piece).expect("a piece")),
            pieces: 0,
            writing: VecDeque::new(),
            key: None,
            encryptor: None,
            note: None,
        })
    }

    /// The bytes received so far.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Appends `data`. Waits while too much is being written.
    ///
    /// # Errors
    /// [`ObjectError`]; the body is then lost.
    pub async fn write(&mut self, mut data: &[u8]) -> Result<(), ObjectError> {
        self.size += data.len() as u64;
        if self.size > BODY_BYTES_MAX {
            return Err(too_large());
        }
        if self.announced.is_some_and(|size| self.size > size) {
            return Err(self.wrong_length());
        }
        self.md5.update(data);
        while !data.is_empty() {
            if self.buffer.len() == OBJECT_PIECE_BYTES {
                self.send_piece().await?;
                self.buffer.reserve(OBJECT_PIECE_BYTES);
            }
            let (now, later) =
                data.split_at(data.len().min(OBJECT_PIECE_BYTES - self.buffer.len()));
            let start = self.buffer.len();
            self.buffer.extend_from_slice(now);
            if let Some(encryptor) = &mut self.encryptor {
                encryptor.encrypt(&mut self.buffer[start..]);
            }
            data = later;
        }
        Ok(())
    }

    /// Ends the body.
    ///
    /// # Errors
    /// [`ObjectError`]; the body is then lost.
    pub async fn finish(mut self) -> Result<Staged, ObjectError> {
        if self.announced.is_some_and(|size| self.size != size) {
            return Err(self.wrong_length());
        }
        if self.stage.id.is_some() {
            self.send_piece().await?;
            self.wait_until(0).await?;
        }
        let md5 = self.md5.finalize().into();
        Ok(Staged {
            stage: self.stage,
            size: self.size,
            md5,
            tag: self.encryptor.map_or(md5, |encryptor| encryptor.tag(md5)),
            note: self.note,
            data: self.buffer.freeze(),
        })
    }

    fn wrong_length(&self) -> ObjectError {
        let size = self.announced.unwrap_or_default();
        ObjectError::Invalid(format!("the body does not have the {size} bytes announced"))
    }

    #[inline(never)]
    fn send_piece(&mut self) -> BoxFuture<'_, Result<(), ObjectError>> {
        Box::pin(async move {
            let bucket = self.stage.bucket.clone();
            let stage = match self.stage.id {
                Some(stage) => stage,
                None => {
                    let size = self.announced;
                    let action = match self.key.take() {
                        Some(key) => ObjectAction::BeginFor { key, size },
                        None => ObjectAction::Begin { size },
                    };
                    match bucket.call(action, Bytes::new()).await? {
                        (ObjectReply::Stage(stage), _) => *self.stage.id.insert(stage),
                        _ => return Err(unexpected()),
                    }
                }
            };
            self.wait_until(PIECES_AT_ONCE - 1).await?;
            let (piece, data) = (self.pieces, std::mem::take(&mut self.buffer).freeze());
            self.pieces += 1;
            let write = bucket.call(ObjectAction::Write { stage, piece }, data);
            // A task, so that it goes on while the caller waits for its client.
            let (env, (done, written)) = (bucket.store().env(), oneshot::channel());
            let spare = bucket.spare_piece(self.writing.len() + 1);
            let has_spare = spare.is_some();
            env.spawn("object-write", async move {
                let _unless_abandoned = done.send(write.await.map(drop));
                drop(spare);
            });
            self.writing.push_back(written);
            if !has_spare {
                // The caller has paid for one piece, so the next may not begin before this one has gone.
                self.wait_until(0).await?;
            }
            Ok(())
        })
    }

    async fn wait_until(&mut self, pieces: usize) -> Result<(), ObjectError> {
        while self.writing.len() > pieces {
            let oldest = self.writing.pop_front().expect("there are some");
            oldest.await.unwrap_or(Err(ObjectError::Interrupted))?;
        }
        Ok(())
    }
}

impl Staged {
    /// Its size in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Its MD5.
    #[must_use]
    pub fn md5(&self) -> [u8; 16] {
        self.md5
    }

    /// Its entity tag: its MD5 in hexadecimal, unless it is encrypted with a client's key.
    #[must_use]
    pub fn etag(&self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.tag))
    }

    /// Records its encryption in the attributes of its object, as [`Bucket::put`] does.
    pub fn describe(&self, attributes: &mut Attributes) {
        match &self.note {
            Some(note) => attributes.notes.insert(sse::NOTE.into(), note.clone()),
            None => attributes.notes.remove(sse::NOTE),
        };
    }

    /// From here on the holder ends the stage.
    #[must_use]
    pub fn into_content(mut self) -> (Content, Bytes) {
        let content = Content {
            stage: self.stage.id.take(),
            size: self.size,
            etag: self.etag(),
        };
        (content, self.data)
    }
}
