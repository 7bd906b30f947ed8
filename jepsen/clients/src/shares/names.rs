//! [`Names`]: finds, creates and removes a test's files, by either version of NFS.
//!
//! Invariant: every method is idempotent, so its caller can repeat it after any failure.
//! Does not: read attributes. Servers may omit them, and their times may be coarse.

use bytes::Bytes;
use hedgerow_nfs::client::Procedure;
use hedgerow_nfs::xdr::Encoder;

use super::failed::{EXISTS, Failed, NO_ENTRY};
use super::nfs3::{self, Nfs3, StaleLocks};
use super::nfs4::{self, Nfs4, operation, put_handle};
use super::server::{MOUNT, Server};
use super::{Files, HANDLE_BYTES_MAX};

const MNT: u32 = 1;
const UMNT: u32 = 3;

const CREATE: u32 = 6;
const GETFH: u32 = 10;
const LOOKUP: u32 = 15;
const PUTROOTFH: u32 = 24;
const REMOVE: u32 = 28;
const NF4DIR: u32 = 2;
/// The number of the attribute `mode` (RFC 8881 5.7).
const MODE: u32 = 33;
const UNCHECKED: u32 = 0;

/// Only the owner needs access. If the export squashes the user, it does so in every call.
const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

pub(super) enum Names {
    V3(Box<Nfs3>),
    V4(Box<Nfs4>),
}

pub(super) fn file_name(number: u32) -> String {
    format!("file-{number}")
}

impl Names {
    pub(super) fn v3(server: &Server) -> Self {
        let client = Nfs3::new(
            server,
            Files::default(),
            String::new(),
            StaleLocks::default(),
        );
        Self::V3(Box::new(client))
    }

    /// `host` is the client's name at the server.
    pub(super) fn v4(server: &Server, host: String) -> Self {
        Self::V4(Box::new(Nfs4::new(server, Files::default(), host)))
    }

    /// The directory at `path`: an export for MOUNT, or a path from the root of NFSv4.
    pub(super) async fn open(&mut self, path: &[&str]) -> Result<Bytes, Failed> {
        let client = match self {
            Self::V3(client) => return mount_path(&client.server, path).await,
            Self::V4(client) => client,
        };
        let mut root = client
            .run(&[operation(PUTROOTFH), operation(GETFH)])
            .await?;
        let mut directory = root.opaque(HANDLE_BYTES_MAX)?;
        for name in path {
            directory = self.look_up(&directory, name).await?;
        }
        Ok(directory)
    }

    pub(super) async fn look_up(&mut self, directory: &[u8], name: &str) -> Result<Bytes, Failed> {
        let mut result = match self {
            Self::V3(client) => (client.call(Procedure::Lookup, named(directory, name))).await?,
            Self::V4(client) => {
                let mut look_up = operation(LOOKUP);
                look_up.opaque(name.as_bytes());
                (client.run(&[put_handle(directory), look_up, operation(GETFH)])).await?
            }
        };
        Ok(result.opaque(HANDLE_BYTES_MAX)?)
    }

    /// The handles of the first `count` files.
    pub(super) async fn files(&mut self, directory: &[u8], count: u32) -> Result<Files, Failed> {
        let mut files = Vec::new();
        for number in 0..count {
            files.push(self.look_up(directory, &file_name(number)).await?);
        }
        Ok(files.into())
    }

    pub(super) async fn make_directory(&mut self, parent: &[u8], name: &str) -> Result<(), Failed> {
        let made = match self {
            Self::V3(client) => {
                let mut arguments = named(parent, name);
                set_mode3(&mut arguments, DIRECTORY_MODE);
                client.call(Procedure::MakeDirectory, arguments).await
            }
            Self::V4(client) => {
                let mut create = operation(CREATE);
                set_mode4(create.u32(NF4DIR).opaque(name.as_bytes()), DIRECTORY_MODE);
                client.run(&[put_handle(parent), create]).await
            }
        };
        except(EXISTS, made)
    }

    /// Creates the first `count` files, and returns their handles.
    pub(super) async fn create_files(
        &mut self,
        directory: &[u8],
        count: u32,
    ) -> Result<Files, Failed> {
        for number in 0..count {
            except(EXISTS, self.create(directory, &file_name(number)).await)?;
        }
        self.files(directory, count).await
    }

    async fn create(&mut self, directory: &[u8], name: &str) -> Result<(), Failed> {
        let client = match self {
            Self::V3(client) => {
                let mut arguments = named(directory, name);
                set_mode3(arguments.u32(UNCHECKED), FILE_MODE);
                return client.call(Procedure::Create, arguments).await.map(drop);
            }
            Self::V4(client) => client,
        };
        let (mut open, creates, claim_name) = (nfs4::open(), true, 0);
        set_mode4(open.bool(creates).u32(UNCHECKED), FILE_MODE);
        open.u32(claim_name).opaque(name.as_bytes());
        let stateid = nfs4::stateid(client.run(&[put_handle(directory), open]).await?)?;
        let mut look_up = operation(LOOKUP);
        look_up.opaque(name.as_bytes());
        let close = [put_handle(directory), look_up, nfs4::close(stateid)];
        client.run(&close).await.map(drop)
    }

    pub(super) async fn remove(
        &mut self,
        directory: &[u8],
        name: &str,
        is_directory: bool,
    ) -> Result<(), Failed> {
        let removed = match self {
            Self::V3(client) => {
                let procedure = match is_directory {
                    true => Procedure::RemoveDirectory,
                    false => Procedure::Remove,
                };
                client.call(procedure, named(directory, name)).await
            }
            Self::V4(client) => {
                let mut remove = operation(REMOVE);
                remove.opaque(name.as_bytes());
                client.run(&[put_handle(directory), remove]).await
            }
        };
        except(NO_ENTRY, removed)
    }

    /// Ends the session of NFSv4.
    pub(super) async fn close(self) {
        if let Self::V4(client) = self {
            client.destroy().await;
        }
    }
}

/// Counts the status `harmless` as a success.
fn except<T>(harmless: u32, result: Result<T, Failed>) -> Result<(), Failed> {
    match result {
        Err(Failed::Status(status)) if status == harmless => Ok(()),
        other => other.map(drop),
    }
}

/// The directory that the server's URL names, by MOUNT.
pub(super) async fn mount(server: &Server) -> Result<Bytes, Failed> {
    mount_path(server, &server.url.components()).await
}

async fn mount_path(server: &Server, path: &[&str]) -> Result<Bytes, Failed> {
    let mut arguments = Encoder::new();
    arguments.opaque(format!("/{}", path.join("/")).as_bytes());
    let mut transport = server.locate(MOUNT).await?;
    let results = transport.call((MOUNT.0, MOUNT.1, MNT), arguments).await?;
    Ok(nfs3::succeeded(results)?.opaque(HANDLE_BYTES_MAX)?)
}

/// Takes the tester off the server's list of mounts, which is only advisory (RFC 1813 5.2.3).
pub(super) async fn unmount(server: &Server) {
    let mut arguments = Encoder::new();
    arguments.opaque(server.url.path.as_bytes());
    if let Ok(mut transport) = server.locate(MOUNT).await {
        drop(transport.call((MOUNT.0, MOUNT.1, UMNT), arguments).await);
    }
}

/// `diropargs3`.
fn named(directory: &[u8], name: &str) -> Encoder {
    let mut arguments = Encoder::new();
    arguments.opaque(directory).opaque(name.as_bytes());
    arguments
}

/// An `sattr3` that leaves the owner, the group, the size and both times to the server.
fn set_mode3(output: &mut Encoder, mode: u32) {
    output.bool(true).u32(mode).fixed(&[0; 5 * 4]);
}

/// An `fattr4` with only the mode.
fn set_mode4(output: &mut Encoder, mode: u32) {
    output.count(2).u32(0).u32(1 << (MODE - 32));
    output.opaque(&mode.to_be_bytes());
}
