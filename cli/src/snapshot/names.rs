//! Snapshots as people name them: `DISK NAME`, or `DISK@NAME`. Neither name can contain `@`.

use std::str::FromStr;

use clap::Args;
use hedgerow_admin::{AdminError, ErrorCode};

/// `DISK` as it is now, or `DISK@SNAPSHOT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) disk: String,
    pub(crate) snapshot: Option<String>,
}

impl FromStr for Source {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (disk, snapshot) = match text.split_once('@') {
            Some((disk, snapshot)) => (disk, Some(snapshot)),
            None => (text, None),
        };
        // `db@$UNSET` must not mean the live disk.
        if disk.is_empty() || snapshot.is_some_and(|name| name.is_empty() || name.contains('@')) {
            return Err(format!("{text:?} is neither DISK nor DISK@SNAPSHOT"));
        }
        Ok(Self {
            disk: disk.to_owned(),
            snapshot: snapshot.map(str::to_owned),
        })
    }
}

/// The arguments that name one snapshot.
#[derive(Args, Debug)]
pub(crate) struct SnapshotName {
    /// The disk's name, or DISK@NAME
    disk: Source,
    /// The snapshot's name
    name: Option<String>,
}

impl SnapshotName {
    /// The names of the disk and the snapshot.
    pub(super) fn split(&self) -> Result<(&str, &str), AdminError> {
        match (&self.disk.snapshot, &self.name) {
            (Some(name), None) | (None, Some(name)) => Ok((&self.disk.disk, name)),
            _ => Err(invalid("name one snapshot, as DISK NAME or DISK@NAME")),
        }
    }
}

fn invalid(message: impl Into<String>) -> AdminError {
    AdminError::new(ErrorCode::Invalid, message)
}

/// The disks and the snapshot's name of `DISK... NAME` or `DISK@NAME...`.
pub(super) fn group(words: &[String]) -> Result<(Vec<String>, String), AdminError> {
    let wrong = || invalid("name the disks and one snapshot, as DISK... NAME or DISK@NAME");
    if !words.iter().any(|word| word.contains('@')) {
        return match words {
            [disks @ .., name] if !disks.is_empty() => Ok((disks.to_vec(), name.clone())),
            _ => Err(wrong()),
        };
    }
    let sources = words.iter().map(|word| word.parse().map_err(invalid));
    let sources = sources.collect::<Result<Vec<Source>, _>>()?;
    let name = sources[0].snapshot.clone().ok_or_else(wrong)?;
    if sources
        .iter()
        .any(|one| one.snapshot.as_ref() != Some(&name))
    {
        return Err(wrong());
    }
    Ok((sources.into_iter().map(|one| one.disk).collect(), name))
}

/// The base, if any, and the snapshot that `disk` and `rest` name together. Each of `rest` is
/// `NAME` or `DISK@NAME`.
pub(super) fn pair<'a>(
    disk: &'a Source,
    rest: impl Iterator<Item = &'a String>,
) -> Result<(Option<&'a str>, &'a str), AdminError> {
    let mut names: Vec<&str> = disk.snapshot.as_deref().into_iter().collect();
    for word in rest {
        names.push(match word.split_once('@') {
            None => word,
            Some((other, name)) if other == disk.disk => name,
            Some(_) => return Err(invalid("only snapshots of one disk can be compared")),
        });
    }
    match names[..] {
        [only] => Ok((None, only)),
        [from, to] => Ok((Some(from), to)),
        _ => Err(invalid("name one or two snapshots, as DISK [FROM] TO")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn an_empty_name_never_means_the_live_disk() {
        assert_eq!("db".parse::<Source>().unwrap().snapshot, None);
        assert_eq!("db@a".parse::<Source>().unwrap().snapshot.unwrap(), "a");
        for text in ["", "db@", "@a", "db@a@b"] {
            assert!(text.parse::<Source>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_group_has_one_name_in_either_spelling() {
        for line in ["a b s", "a@s b@s"] {
            assert_eq!(group(&words(line)), Ok((words("a b"), "s".into())));
        }
        for line in ["a", "a@s b@t", "a@s b", "a b@s", "a@"] {
            assert!(group(&words(line)).is_err(), "{line}");
        }
    }

    #[test]
    fn a_diff_takes_one_or_two_snapshots_of_one_disk() {
        for (line, expected) in [
            ("db a b", Some((Some("a"), "b"))),
            ("db@a db@b", Some((Some("a"), "b"))),
            ("db@a b", Some((Some("a"), "b"))),
            ("db b", Some((None, "b"))),
            ("db@b", Some((None, "b"))),
            ("db", None),
            ("db@a other@b", None),
            ("db@a b c", None),
        ] {
            let words = words(line);
            let disk = words[0].parse().unwrap();
            assert_eq!(pair(&disk, words[1..].iter()).ok(), expected, "{line}");
        }
    }
}
