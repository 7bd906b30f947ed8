//! Where a node keeps the files of its metadata: in its first pool, or on flash beside that pool's journal.
//!
//! Invariants: the first pool's superblock names the directory, and only once all files are durable
//! there; a move that fails leaves them where they were.

use hedgerow_disk::superblock::SuperblockError;
use hedgerow_disk::{Store, SuperblockContent, descriptors};
use hedgerow_env::{ByteCount, DiskError, Env, OpenMode, event};
use hedgerow_protocol::Residence;

use super::list::Listed;

/// The value of the superblock that names the directory, unless that is the usual one.
const KEY: &[u8] = b"pages.directory";
/// The value that is there once the cluster is migrated, which keeps out builds which would not look on flash.
pub(super) const MAY_LEAVE_KEY: &[u8] = b"pages.may-leave";
/// A file by which two paths show to be one directory.
const PROBE_NAME: &str = "probe";
/// The usual directory, in the first pool.
const NAME: &str = "pages";
const COPY_BYTES: usize = 1 << 20;
/// Metadata moves to flash only if that has so many times its size free ...
const GROWTH: u64 = 4;
/// ... and one in so many bytes of the node's pools.
const CAPACITY_SHARE: u64 = 100;

fn in_pool(system: &Store) -> String {
    format!("{}/{NAME}", system.directory())
}

/// The directory that has the files.
pub(super) fn directory(system: &Store) -> String {
    directory_of(system.directory(), &system.superblock().content())
}

/// As [`directory`], for the first pool in `pool` whose superblock has `content`.
pub(super) fn directory_of(pool: &str, content: &SuperblockContent) -> String {
    match content.values.get(KEY) {
        Some(named) => String::from_utf8_lossy(named).into(),
        None => format!("{pool}/{NAME}"),
    }
}

/// Whether the files take room in the first pool.
pub(super) fn is_in_pool(system: &Store) -> bool {
    directory(system) == in_pool(system)
}

/// Moves the files to where the first pool's journal is. Nothing may have them open.
pub(super) async fn follow_journal(
    env: &Env,
    system: &Store,
    pools: &[Listed],
) -> Result<(), SuperblockError> {
    let (from, content) = (directory(system), system.superblock().content());
    let has = |key| content.values.contains_key(key);
    let may_leave = content.cluster.is_none() || has(MAY_LEAVE_KEY) || has(KEY);
    let flash = system.journal_directory().filter(|_| may_leave);
    let to = match flash {
        Some(flash) => format!("{flash}/{NAME}-{:016x}", system.id().0),
        None => in_pool(system),
    };
    if to != from {
        let capacities = pools.iter().map(|pool| pool.config.capacity_bytes);
        let share = capacities.fold(0, u64::saturating_add) / CAPACITY_SHARE;
        let value = flash.map(|_| to.clone().into_bytes());
        let record = system.superblock().update(move |content| match value {
            Some(value) => content.values.insert(KEY.to_vec(), value),
            None => content.values.remove(KEY),
        });
        let stays = |why| event!(env, Warn, "node", "the metadata stays in {from}: {why}");
        match is_there_already(env, &from, &to).await {
            Ok(true) => drop(record.await?),
            Ok(false) => match copy_all(env, &from, &to, flash.zip(Some(share))).await {
                Ok(()) => {
                    record.await?;
                    event!(env, Info, "node", "the metadata is in {to}");
                    drop(remove_all(env, &from).await);
                }
                Err(why) => {
                    stays(why);
                    drop(remove_all(env, &to).await);
                }
            },
            Err(error) => stays(error.to_string()),
        }
    } else if !is_in_pool(system) {
        // A crash may have left them.
        drop(remove_all(env, &in_pool(system)).await);
    }
    advise(env, system, pools);
    Ok(())
}

/// Whether the files are in `to` and nowhere else: their device is mounted there now, or at both places.
async fn is_there_already(env: &Env, from: &str, to: &str) -> Result<bool, DiskError> {
    if descriptors::list(env, to).await?.is_empty() {
        return Ok(false);
    }
    if descriptors::list(env, from).await?.is_empty() {
        return Ok(true);
    }
    let probe = format!("{to}/{PROBE_NAME}");
    descriptors::open(env, &probe, OpenMode::Create).await?;
    let seen = descriptors::list(env, from).await;
    env.disk().remove(&probe).await?;
    Ok(seen?.iter().any(|name| name == PROBE_NAME))
}

fn advise(env: &Env, system: &Store, pools: &[Listed]) {
    let is_flash = |pool: &&Listed| pool.config.residence == Residence::Flash;
    if let Some(flash) = pools.iter().find(is_flash).filter(|pool| pool.number > 0)
        && is_in_pool(system)
    {
        event!(
            env,
            Info,
            "node",
            "the metadata is on an HDD, though {} is flash: give {} a journal_directory there",
            flash.directory(),
            system.directory()
        );
    }
}

/// `flash` has the directory on flash that `to` is in, and the least room that it must have.
async fn copy_all(
    env: &Env,
    from: &str,
    to: &str,
    flash: Option<(&str, u64)>,
) -> Result<(), String> {
    let text = |error: DiskError| error.to_string();
    remove_all(env, to).await.map_err(text)?;
    let (names, mut bytes) = (descriptors::list(env, from).await.map_err(text)?, 0);
    for name in &names {
        let file = descriptors::open(env, &format!("{from}/{name}"), OpenMode::Existing).await;
        bytes += file.map_err(text)?.length().await.map_err(text)?;
    }
    if let Some((flash, least)) = flash {
        let free = env.disk().free_bytes(flash).await.map_err(text)?;
        let needed = least.max(bytes * GROWTH);
        if free < needed {
            let (free, needed) = (ByteCount(free), ByteCount(needed));
            return Err(format!("{flash} has {free} free, and it needs {needed}"));
        }
    }
    if names.is_empty() {
        return Ok(());
    }
    let size = ByteCount(bytes);
    event!(env, Info, "node", "moving {size} of metadata to {to}");
    for name in &names {
        let (from, to) = (format!("{from}/{name}"), format!("{to}/{name}"));
        copy(env, &from, &to).await.map_err(text)?;
    }
    descriptors::sync_directory(env, to).await.map_err(text)
}

async fn copy(env: &Env, from: &str, to: &str) -> Result<(), DiskError> {
    let source = descriptors::open(env, from, OpenMode::Existing).await?;
    let target = descriptors::open(env, to, OpenMode::CreateNew).await?;
    let length = source.length().await?;
    target.resize(length).await?;
    for offset in (0..length).step_by(COPY_BYTES) {
        let bytes = source.read_at(offset, COPY_BYTES).await?;
        // A wrong read must not become the only copy.
        if source.read_at(offset, COPY_BYTES).await? != bytes {
            return Err(DiskError::Device {
                path: from.to_owned(),
                operation: "read",
                reason: "two reads of the same bytes differ".into(),
            });
        }
        target.write_at(offset, vec![bytes]).await?;
    }
    target.sync().await
}

async fn remove_all(env: &Env, directory: &str) -> Result<(), DiskError> {
    let names = descriptors::list(env, directory).await?;
    for name in &names {
        env.disk().remove(&format!("{directory}/{name}")).await?;
    }
    match names.is_empty() {
        true => Ok(()),
        false => descriptors::sync_directory(env, directory).await,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use hedgerow_disk::testing::World;

    use super::*;
    use crate::config::flash::PoolFlash;
    use crate::stores::Stores;
    use crate::tests::config;

    /// Starts with the first journal in `journal`. Returns the directory, and what its file `state` holds.
    async fn start(env: Env, journal: Option<&'static str>) -> (String, Bytes) {
        let flash = PoolFlash {
            journal_directory: journal.map(str::to_owned),
            read_cache: None,
        };
        let (stores, _) = Stores::open_with(&env, &config(), &[flash], Default::default(), false)
            .await
            .unwrap();
        let directory = stores.metadata_directory();
        let path = format!("{directory}/state");
        let file = env.disk().open(&path, OpenMode::Create).await.unwrap();
        let held = file.read_at(0, 100).await.unwrap();
        if held.is_empty() {
            file.write_at(0, vec!["rows".into()]).await.unwrap();
            file.sync().await.unwrap();
            env.disk().sync_directory(&directory).await.unwrap();
        }
        (directory, held)
    }

    #[test]
    fn metadata_whose_device_is_mounted_elsewhere_is_found_there() {
        let world = World::new(1);
        world.run(start(world.env(), Some("ssd")));
        world.power_cut();
        let (env, paths) = (world.env(), world.disk().paths("ssd/"));
        let (directory, held) = world.run(async move {
            for path in paths {
                let moved = path.replacen("ssd", "nvme", 1);
                env.disk().rename(&path, &moved).await.unwrap();
            }
            start(env, Some("nvme")).await
        });
        assert!(directory.starts_with("nvme/"), "{directory}");
        assert_eq!(held, "rows");
    }

    #[test]
    fn metadata_follows_the_first_journal_through_a_crash_at_any_call() {
        for calls in (1..400).step_by(3) {
            let world = World::new(calls);
            world.run(start(world.env(), None));
            for (journal, place) in [(Some("flash"), "flash/pages-"), (None, "pool-0/pages")] {
                world.power_cut();
                world.disk().crash_in(calls);
                world.run_or_crash(start(world.env(), journal));
                world.power_cut();
                let (directory, held) = world.run(start(world.env(), journal));
                assert!(directory.starts_with(place), "{directory}");
                assert_eq!(held, "rows", "after a crash at call {calls}");
            }
        }
    }
}
