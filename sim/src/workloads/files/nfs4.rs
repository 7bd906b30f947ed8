//! [`Client4`]: sends a [`Call`] in NFSv4.2, under the anonymous stateid, and reports its outcome with
//! the statuses of NFSv3.

use bytes::Bytes;
use hedgerow_env::Env;
use hedgerow_namespace::files::{FileHandle, NewFile, Stability, XATTR_BYTES_MAX};
use hedgerow_nfs::client::{ClientError, Status};
use hedgerow_nfs::xdr::{Decoder, Encoder};

use super::calls::{Call, Entry, MODE, Reply};
use super::channel::{
    BADSESSION, Channel, Failed, GRACE, Operation, PUTFH, STALE_CLIENTID, operation,
};

const COMMIT: u32 = 5;
const CREATE: u32 = 6;
const LINK: u32 = 11;
const REMOVE: u32 = 28;
const RENAME: u32 = 29;
const SAVEFH: u32 = 32;
const SETATTR: u32 = 34;
const WRITE: u32 = 38;
const ALLOCATE: u32 = 59;
const DEALLOCATE: u32 = 62;
const SEEK: u32 = 69;
const GETXATTR: u32 = 72;
const SETXATTR: u32 = 73;
const REMOVEXATTR: u32 = 75;

const NXIO: u32 = 6;
const NOXATTR: u32 = 10_095;

const ANONYMOUS: [u8; 16] = [0; 16];
/// Of `stable_how4`.
const UNSTABLE: u32 = 0;
const FILE_SYNC: u32 = 2;

/// A client that outlives its steps, so that its session follows the share from node to node.
pub(super) struct Client4 {
    pub(super) channel: Channel,
    /// What has happened to the present call: failed attempts, and moves between two attempts.
    setbacks: u32,
    /// Where the present call was last answered BADSESSION.
    lost_session_at: Option<String>,
}

impl Client4 {
    pub(super) fn new(env: &Env) -> Self {
        Self {
            channel: Channel::new(env, "", 2),
            setbacks: 0,
            lost_session_at: None,
        }
    }

    pub(super) fn begin_call(&mut self) {
        (self.setbacks, self.lost_session_at) = (0, None);
    }

    /// Sends `call` once. If it needs a session, it creates one as the client `name`.
    pub(super) async fn perform(&mut self, call: &Call, name: &str) -> Result<Reply, ClientError> {
        let status = match self.attempt(call, name).await {
            Ok(result) => return Ok(decode(call, result)?),
            Err(Failed::Status(status)) => status,
            Err(Failed::Call(error)) => {
                self.setbacks += 1;
                return Err(error.into());
            }
        };
        let status = match (status, call) {
            (NXIO, Call::SeekData(..)) | (NOXATTR, Call::Xattr(..)) => return Ok(Reply::default()),
            (NOXATTR, _) => Status::NoEntry,
            (BADSESSION, _) => {
                self.lost_session_at = Some(self.channel.transport.address.clone());
                Status::Jukebox
            }
            (GRACE | STALE_CLIENTID, _) => Status::Jukebox,
            _ => Status::from_number(status).unwrap_or(Status::ServerFault),
        };
        if matches!(status, Status::Exists | Status::NoEntry) && self.may_be_unrecognised() {
            return Ok(Reply::default());
        }
        self.setbacks += 1;
        Err(ClientError::Status(status))
    }

    /// A gateway recognises a repeated change by the request that it has answered BADSESSION. After
    /// one more setback, the first execution may have had another sequence number.
    fn may_be_unrecognised(&self) -> bool {
        self.lost_session_at.is_some() && self.setbacks > 1
    }

    async fn attempt(&mut self, call: &Call, name: &str) -> Result<Decoder, Failed> {
        let address = &self.channel.transport.address;
        let has_moved = (self.lost_session_at.as_ref()).is_some_and(|at| at != address);
        self.setbacks += u32::from(has_moved);
        if !self.channel.has_session() {
            self.channel.connect(name).await?;
        }
        self.channel.request(&encode(call)).await
    }
}

/// Whether the call can be sent in version 4 as well as in version 3. A regular file would need OPEN.
pub(super) fn has_both_versions(call: &Call) -> bool {
    match call {
        Call::Create(_, new) => !matches!(new, NewFile::Regular(_)),
        Call::SetMode(..) | Call::SetSize(..) | Call::Link(..) | Call::Rename(..) => true,
        Call::Remove(_) | Call::RemoveDirectory(_) => true,
        _ => false,
    }
}

fn put(file: FileHandle) -> Operation {
    operation(PUTFH, |output| output.opaque(&file.to_bytes()))
}

/// `fattr4` with the mode alone, which is attribute 33.
fn mode(output: &mut Encoder, mode: u32) -> &mut Encoder {
    (output.count(2).u32(0).u32(1 << 1)).opaque(&mode.to_be_bytes())
}

/// The same with the size, which is attribute 4.
pub(super) fn size(output: &mut Encoder, size: u64) -> &mut Encoder {
    output.count(1).u32(1 << 4).opaque(&size.to_be_bytes())
}

fn create((directory, name): &Entry, new: &NewFile) -> Vec<Operation> {
    let create = operation(CREATE, |output| {
        match new {
            NewFile::Symlink(target) => output.u32(5).opaque(target),
            NewFile::Fifo => output.u32(7),
            _ => output.u32(2),
        };
        mode(output.opaque(name.as_bytes()), MODE)
    });
    vec![put(*directory), create]
}

fn encode(call: &Call) -> Vec<Operation> {
    let on = |file: &FileHandle, last| vec![put(*file), last];
    let save = || operation(SAVEFH, |output| output);
    let named = |opcode, name: &[u8]| operation(opcode, |output| output.opaque(name));
    let ranged = |opcode, range: &std::ops::Range<u64>| {
        operation(opcode, |output| {
            (output.fixed(&ANONYMOUS).u64(range.start)).u64(range.end - range.start)
        })
    };
    match call {
        Call::Commit(file) => on(file, operation(COMMIT, |output| output.u64(0).u32(0))),
        Call::Write(file, write, stability) => {
            let how = [UNSTABLE, FILE_SYNC][usize::from(*stability == Stability::Stable)];
            let write = operation(WRITE, |output| {
                (output.fixed(&ANONYMOUS).u64(write.offset).u32(how)).opaque(&write.data)
            });
            on(file, write)
        }
        Call::SetMode(file, new) => on(
            file,
            operation(SETATTR, |output| mode(output.fixed(&ANONYMOUS), *new)),
        ),
        Call::SetSize(file, new) => on(
            file,
            operation(SETATTR, |output| size(output.fixed(&ANONYMOUS), *new)),
        ),
        Call::Create(entry, new) => create(entry, new),
        Call::Link(file, (directory, name)) => {
            let link = named(LINK, name.as_bytes());
            vec![put(*file), save(), put(*directory), link]
        }
        Call::Remove((directory, name)) | Call::RemoveDirectory((directory, name)) => {
            on(directory, named(REMOVE, name.as_bytes()))
        }
        Call::Rename(from, to) => {
            let rename = operation(RENAME, |output| {
                output.opaque(from.1.as_bytes()).opaque(to.1.as_bytes())
            });
            vec![put(from.0), save(), put(to.0), rename]
        }
        Call::Allocate(file, range) => on(file, ranged(ALLOCATE, range)),
        Call::Deallocate(file, range) => on(file, ranged(DEALLOCATE, range)),
        Call::SeekData(file, offset) => on(
            file,
            operation(SEEK, |output| output.fixed(&ANONYMOUS).u64(*offset).u32(0)),
        ),
        Call::Xattr(file, name) => on(file, named(GETXATTR, name.as_bytes())),
        Call::SetXattr(file, name, value) if value.is_empty() => {
            on(file, named(REMOVEXATTR, name.as_bytes()))
        }
        Call::SetXattr(file, name, value) => on(
            file,
            operation(SETXATTR, |output| {
                output.u32(0).opaque(name.as_bytes()).opaque(value)
            }),
        ),
        _ => unreachable!("{call} is sent only in version 3"),
    }
}

fn decode(call: &Call, mut result: Decoder) -> Result<Reply, hedgerow_nfs::xdr::XdrError> {
    let mut reply = Reply::default();
    match call {
        Call::Write(..) => {
            let _count_and_stability = result.u64()?;
            reply.verifier = Some(result.fixed()?);
        }
        Call::Commit(_) => reply.verifier = Some(result.fixed()?),
        Call::SeekData(..) => reply.offset = Some(result.bool().and_then(|_end| result.u64())?),
        Call::Xattr(..) => reply.data = Bytes::copy_from_slice(&result.opaque(XATTR_BYTES_MAX)?),
        _ => {}
    }
    Ok(reply)
}
