//! Data that a start would ignore. With `appendonly yes`, the server loads only the files that the
//! AOF's manifest lists. If they have no data, it starts empty, and later overwrites other files.

use super::files::Files;
use super::snapshot;
use crate::server::Context;
use crate::server::api::{Flags, random};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

/// Fails if the server would ignore files with data. The error names both ways to go on.
pub fn check(ctx: Context<'_>, files: &Files) -> Result<(), String> {
    if has_other_source(ctx) {
        return Ok(());
    }
    if is_missing(&files.manifest()) && files.parts().any(|part| has_data(&part)) {
        return Err(refuse_lost_manifest(files));
    }
    if is_missing(&files.stem) && is_aof_unused(files) && has_data(&files.snapshot) {
        return Err(refuse_snapshot(files));
    }
    Ok(())
}

/// Returns whether the server takes its data from a master, or from `preload-file` of Redis 8.10.
fn has_other_source(ctx: Context<'_>) -> bool {
    Flags::of_server().is_replica()
        || is_replica_in_cluster(ctx)
        || ctx.config(c"preload-file").is_some_and(|file| !file.is_empty())
}

/// A restarted node calls itself a master until its first periodic task, so this reads its file.
fn is_replica_in_cluster(ctx: Context<'_>) -> bool {
    let file = ctx.config(c"cluster-config-file").unwrap_or("nodes.conf".into());
    Flags::of_server().is_cluster()
        && fs::read_to_string(file).is_ok_and(|nodes| nodes.contains(" myself,slave"))
}

/// Returns whether there is no AOF, or only an empty one from before the snapshot has arrived, as
/// when somebody copies a backup to a new server. A rewrite after the last key's deletion also
/// leaves an empty AOF, but that one is newer than the snapshot.
fn is_aof_unused(files: &Files) -> bool {
    // Unlike the time of the content, this time also changes if a file is moved into place.
    let changed = |path: &Path| path.metadata().ok().map(|it| (it.ctime(), it.ctime_nsec()));
    let manifest = files.manifest();
    let is_older = changed(&manifest).is_some_and(|time| Some(time) < changed(&files.snapshot));
    let is_empty = || files.all_in_folder().all(|file| file == manifest || !has_data(&file));
    is_missing(&manifest) || is_older && is_empty()
}

/// After another error than "not found", the server itself exits, and names the cause.
fn is_missing(path: &Path) -> bool {
    path.try_exists().is_ok_and(|exists| !exists)
}

/// A file that cannot be read may have data.
fn has_data(file: &Path) -> bool {
    file.metadata().is_ok_and(|it| it.is_file() && it.len() > 0)
        && !snapshot::is_empty(file).unwrap_or(false)
}

/// Moves only this server's files, because servers can share the folder.
fn refuse_lost_manifest(files: &Files) -> String {
    let names = files.parts().filter_map(|part| Some(quoted(part.file_name()?.as_ref())));
    let names = Vec::from_iter(names).join(" ");
    let (folder, old) = (shown(&files.folder), name_for_old_data());
    format!(
        "{} is missing, so the server would lose the data of its AOF. Bring that file back from a \
         backup. Or, to give up that data, run: cd {folder} && mkdir {old} && mv {names} {old}",
        shown(&files.manifest())
    )
}

/// The text ends with the command that a pasted full stop would break. The server cuts a line of
/// its log after 1 KB, so each command has the directory only once.
fn refuse_snapshot(files: &Files) -> String {
    let [manifest, snapshot, aof] =
        [&files.manifest(), &files.snapshot, &files.stem].map(|file| quoted(file));
    let (directory, old) = (shown(Path::new(".")), name_for_old_data());
    format!(
        "with `appendonly yes` and no data in the AOF, the server would start empty, and overwrite \
         its snapshot. If that snapshot is outdated, run: cd {directory} && mv {snapshot} \
         {snapshot}.{old}. To keep the data, run: cd {directory} && cp -p {snapshot} {aof} && \
         rm -f {manifest}"
    )
}

/// Returns a new name each time, so that no cure overwrites what an earlier one has kept.
fn name_for_old_data() -> String {
    format!("old-{:08x}", u32::from_le_bytes(random()))
}

fn shown(file: &Path) -> String {
    quoted(&path::absolute(file).unwrap_or_else(|_| PathBuf::from(file)))
}

/// Returns the path as one word for a shell.
fn quoted(file: &Path) -> String {
    format!("'{}'", file.to_string_lossy().replace('\'', r"'\''"))
}
