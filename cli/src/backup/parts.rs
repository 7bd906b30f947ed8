//! The commands that read a part of a backup: `files`, `extract` and `serve`.

use std::ffi::OsString;
use std::io::Write as _;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use futures_util::future::BoxFuture;
use hedgerow_admin::{AdminError, ErrorCode};
use hedgerow_backup::{BackupError, Image, ImageRequest, ListedEntry};
use hedgerow_env::ByteCount;
use serde_json::json;

use super::{Location, Runner, failure};
use crate::local_nbd::{ReadOnlyDisk, Server};
use crate::out::{self, say};
use crate::process;
use crate::render::{self, printable};

/// One backup.
#[derive(Args, Debug)]
struct Chosen {
    #[command(flatten)]
    location: Location,
    /// The backup's id, or a disk's name for its newest backup
    #[arg(value_name = "ID|DISK")]
    backup: String,
}

/// `hedgerow backup files`
#[derive(Args, Debug)]
pub(crate) struct Files {
    #[command(flatten)]
    chosen: Chosen,
    /// Only this file, folder, object or prefix
    path: Option<OsString>,
}

/// `hedgerow backup extract`
#[derive(Args, Debug)]
pub(crate) struct Extract {
    #[command(flatten)]
    chosen: Chosen,
    /// A share's file or folder, or a bucket's key or prefix. '' is everything
    path: OsString,
    /// The folder to create. What is extracted keeps its whole path within it
    #[arg(value_name = "NEW_FOLDER")]
    into: PathBuf,
    /// Write zeros for damaged or lost data, instead of leaving its file out
    #[arg(long)]
    skip_damaged: bool,
}

/// `hedgerow backup serve`
#[derive(Args, Debug)]
pub(crate) struct Serve {
    #[command(flatten)]
    chosen: Chosen,
    /// The Unix socket to create. Only you and root can connect to it
    socket: PathBuf,
    /// Return zeros for damaged or lost data, instead of an I/O error
    #[arg(long)]
    skip_damaged: bool,
}

impl Runner {
    fn image_request(&self, chosen: &Chosen, skip_damaged: bool) -> ImageRequest {
        let unusable = |error| AdminError::new(ErrorCode::Invalid, format!("{error:#}"));
        ImageRequest {
            backup: chosen.backup.clone(),
            cluster: self.client().map_err(unusable),
            skip_damaged,
        }
    }

    pub(super) async fn files(&self, Files { chosen, path }: Files) -> anyhow::Result<()> {
        let repository = self.repository(&chosen.location).await?;
        // No data is read, and damaged names are an error all the same.
        let (request, path) = (self.image_request(&chosen, true), path.unwrap_or_default());
        let (is_json, mut entries, mut written) = (self.options.json, Vec::new(), Ok(()));
        // The listing must end by itself, to release its lock.
        let mut found = |entry: ListedEntry| match is_json {
            true => entries.push(entry),
            false => {
                if let Err(error) = writeln!(std::io::stdout(), "{}", line(&entry)) {
                    written = Err(error);
                    self.progress.interrupt();
                }
            }
        };
        let wanted = (&request, path.as_bytes());
        let listing = repository.list_entries(wanted, &self.progress, &mut found);
        let listed = self.wait_quietly(listing).await;
        out::end_unless(written);
        listed?;
        if is_json {
            say!("{}", render::json(&json!({ "entries": entries })));
        }
        Ok(())
    }

    pub(super) async fn extract(&self, extract: Extract) -> anyhow::Result<()> {
        let repository = self.repository(&extract.chosen.location).await?;
        let request = self.image_request(&extract.chosen, extract.skip_damaged);
        let (wanted, into) = ((&request, extract.path.as_bytes()), &extract.into);
        let done = (self.wait(repository.extract(wanted, into, &self.progress))).await?;
        let (files, size) = (render::count(done.files, "file"), ByteCount(done.bytes));
        let (id, into) = (&done.backup.id, into.display());
        let head = format!("Extracted {files} of {id} into {into}: {size}");
        let left = (done.left.iter()).map(|it| format!("LEFT OUT {:?}: {}", it.path, it.reason));
        let lines = Vec::from_iter(std::iter::once(head).chain(left).map(|it| printable(&it)));
        self.print(&done, &lines.join("\n"), &done.warnings);
        match done.left.len() as u64 {
            0 => Ok(()),
            count => anyhow::bail!("{} could not be extracted", render::count(count, "file")),
        }
    }

    pub(super) async fn serve(&self, serve: Serve) -> anyhow::Result<()> {
        let repository = self.repository(&serve.chosen.location).await?;
        let request = self.image_request(&serve.chosen, serve.skip_damaged);
        let (env, is_json) = (&self.env, self.options.json);
        let socket = &serve.socket;
        let serving = repository.with_image(&request, &self.progress, |image| {
            Box::pin(async move {
                process::catch_stop_signals();
                let backup = image.backup().clone();
                let server = Server::start(env, image, &backup.disk, socket).map_err(|error| {
                    let cause = match error.kind() {
                        std::io::ErrorKind::AddrInUse => {
                            "it exists. Remove it if it is idle".into()
                        }
                        _ => error.to_string(),
                    };
                    let text = format!("cannot create the socket {}: {cause}", socket.display());
                    AdminError::new(ErrorCode::Invalid, text)
                })?;
                let url = server.url();
                out::offer(&match is_json {
                    true => render::json(&json!({ "backup": backup, "url": url })),
                    false => {
                        let warnings = render::warnings(backup.problem.as_slice());
                        format!(
                            "Serving {} read-only, until Ctrl-C{warnings}\n{url}",
                            backup.id
                        )
                    }
                });
                process::stop_signal().await;
                server.stop().await;
                Ok(())
            })
        });
        serving.await.map_err(failure)
    }
}

fn reported(error: &BackupError) -> String {
    eprintln!("error: {}", printable(&error.to_string()));
    error.to_string()
}

impl ReadOnlyDisk for Image {
    fn size_bytes(&self) -> u64 {
        Self::size_bytes(self)
    }

    fn read(&self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let (data, skipped) = Self::read(self, range).await.map_err(|it| reported(&it))?;
            if let Some(problem) = skipped {
                eprintln!("warning: read as zeros: {}", printable(&problem));
            }
            Ok(data)
        })
    }

    fn allocation(&self, offset: u64) -> BoxFuture<'_, Result<(bool, u64), String>> {
        Box::pin(async move { (Self::allocation(self, offset).await).map_err(|it| reported(&it)) })
    }
}

fn line(entry: &ListedEntry) -> String {
    let size = entry.size_bytes.map(|bytes| ByteCount(bytes).to_string());
    let (size, time) = (
        size.as_deref().unwrap_or(entry.kind),
        entry.modified_at.as_deref().unwrap_or("-"),
    );
    format!("{time:24}  {size:>10}  {}", printable(&entry.path))
}
