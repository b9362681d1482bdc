//! Data that a start would ignore. With `appendonly yes`, the server loads only the files that the
//! AOF's manifest lists. Without a manifest, it starts empty, and later overwrites the other files.

use super::files::Files;
use super::snapshot;
use crate::server::Context;
use crate::server::api::Flags;
use std::fs;
use std::path::{self, Path};

/// Fails if the server would ignore files with data. The error names both ways to go on.
pub fn check(ctx: Context<'_>, files: &Files) -> Result<(), String> {
    // After another error than "not found", the server itself exits, and names the cause.
    let is_missing = |path: &Path| path.try_exists().is_ok_and(|exists| !exists);
    if !is_missing(&files.manifest()) || has_other_source(ctx) {
        return Ok(());
    }
    if files.parts().any(|part| has_data(&part)) {
        let (manifest, folder) = (shown(&files.manifest()), shown(&files.folder));
        return Err(format!(
            "{manifest} is missing, so the server would lose the data in that folder. Bring the \
             manifest back from a backup. Or, to give up that data, run: mv {folder} {folder}.old"
        ));
    }
    if is_missing(&files.stem) && has_data(&files.snapshot) {
        let (snapshot, aof) = (shown(&files.snapshot), shown(&files.stem));
        return Err(format!(
            "with `appendonly yes` and no AOF, the server would start empty, and overwrite its \
             snapshot. To keep the data, run: cp -p {snapshot} {aof} && sync. To start empty, \
             run: mv {snapshot} {snapshot}.old"
        ));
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

/// A file that cannot be read may have data.
fn has_data(file: &Path) -> bool {
    file.metadata().is_ok_and(|it| it.len() > 0) && !snapshot::is_empty(file).unwrap_or(false)
}

/// Returns the absolute path as a word for a shell.
fn shown(file: &Path) -> String {
    let file = path::absolute(file).unwrap_or_else(|_| file.into());
    format!("'{}'", file.to_string_lossy().replace('\'', r"'\''"))
}
