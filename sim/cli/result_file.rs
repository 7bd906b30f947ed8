//! Files of results: known to be writable before hours of work begin, and replaced as a whole.
//!
//! Invariant: whoever reads one sees all of a document, the newest or the one before, however this process ends.
//! Does not: replace what is no plain file (a pipe, a terminal, `/dev/null`): that is written to.

use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// A file that results will be written to.
#[derive(Debug)]
pub(crate) struct ResultFile {
    path: PathBuf,
    /// Where a document is written before it takes the other's place; none for what is no plain file.
    new: Option<PathBuf>,
}

impl ResultFile {
    /// Sees to it that results can be written to `path`, if there is one; says why if not.
    pub(crate) fn open(path: Option<&Path>) -> std::result::Result<Option<Self>, ExitCode> {
        let Some(path) = path else { return Ok(None) };
        let opened = Self::prepare(path).map(Some);
        opened.map_err(|error| refused(path, &error))
    }

    /// Makes the directory if there is none, and leaves the file as it is.
    fn prepare(path: &Path) -> Result<Self> {
        // What a link names is replaced, and not the link.
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let present = std::fs::metadata(&path);
        if present.as_ref().is_ok_and(std::fs::Metadata::is_dir) {
            return Err(Error::from(ErrorKind::IsADirectory));
        }
        if present.is_ok_and(|present| !present.is_file()) {
            return Ok(Self { path, new: None });
        }
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        let mut new = path.clone().into_os_string();
        new.push(".new");
        let new = PathBuf::from(new);
        write(&new, "")?;
        std::fs::remove_file(&new)?;
        Ok(Self {
            path,
            new: Some(new),
        })
    }

    /// Replaces the document; says why if that fails.
    pub(crate) fn replace(&self, text: &str) -> std::result::Result<(), ExitCode> {
        let replaced = self.put(text);
        replaced.map_err(|error| refused(&self.path, &error))
    }

    /// Writes a document of which nobody knew before that there would be one.
    pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
        Self::prepare(path)?.put(text)
    }

    fn put(&self, text: &str) -> Result<()> {
        match &self.new {
            Some(new) => write(new, text).and_then(|()| std::fs::rename(new, &self.path)),
            None => write(&self.path, text),
        }
    }

    /// Whether it can be written to more than once.
    pub(crate) fn is_replaceable(&self) -> bool {
        self.new.is_some()
    }
}

fn refused(path: &Path, error: &Error) -> ExitCode {
    let path = path.display();
    eprintln!("hedgerow-sim: {path}: no results can be written there: {error}");
    ExitCode::from(2)
}

#[expect(
    clippy::disallowed_methods,
    reason = "results lie on the real disk, outside any world"
)]
fn write(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_known_to_be_writable_before_they_are_written() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path().to_owned();
        let path = folder.join("new/one/seeds.json");
        let open = |path: &Path| ResultFile::open(Some(path));
        let file = open(&path).expect("its directories are made");
        let file = file.expect("one was asked for");
        assert!(!path.exists(), "nothing was written yet");
        let read = || std::fs::read_to_string(&path).expect("it is there");
        for text in ["one", "another"] {
            file.replace(text).expect("the directory is there");
            assert_eq!(read(), text);
        }
        open(&path).expect("it may be replaced");
        assert_eq!(read(), "another", "it is left as it is until then");
        let beside = std::fs::read_dir(path.parent().expect("a directory"));
        assert_eq!(beside.expect("it is there").count(), 1);
        assert!(open(&folder).is_err(), "a directory");
        assert!(
            open(&path.join("below.json")).is_err(),
            "a file is no directory"
        );
        assert!(matches!(ResultFile::open(None), Ok(None)));
    }

    #[test]
    fn what_is_no_plain_file_stays_what_it_is() {
        let null = ResultFile::prepare(Path::new("/dev/null")).expect("it takes everything");
        assert!(!null.is_replaceable());
        null.replace("text").expect("it takes everything");
        assert_eq!(null.path, Path::new("/dev/null"));
    }
}
