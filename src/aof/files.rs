//! The names of the server's snapshot and AOF.

use crate::server::Context;
use std::ffi::{CStr, OsString};
use std::fs;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

/// Each path is relative to `dir`, which is the server's working directory.
pub struct Files {
    pub snapshot: PathBuf,
    pub folder: PathBuf,
    /// The name with which each file in the folder begins. Before Redis 7, it was the name of the
    /// whole AOF, and servers still load such a file.
    pub stem: PathBuf,
}

impl Files {
    pub fn of_server(ctx: Context<'_>) -> Self {
        let setting =
            |name: &CStr| ctx.config_bytes(name).map(|it| PathBuf::from(OsString::from_vec(it)));
        let configured = setting(c"appenddirname").zip(setting(c"appendfilename"));
        let usual = || ("appendonlydir".into(), "appendonly.aof".into());
        let (folder, stem) = configured.or_else(find_manifest).unwrap_or_else(usual);
        Self { snapshot: setting(c"dbfilename").unwrap_or("dump.rdb".into()), folder, stem }
    }

    pub fn manifest(&self) -> PathBuf {
        self.folder.join(&self.stem).with_added_extension("manifest")
    }

    /// Also returns the files of other servers, and a restored base with a name of its own.
    pub fn all_in_folder(&self) -> impl Iterator<Item = PathBuf> {
        entries(&self.folder)
    }

    /// Returns the base files and the increments in the folder, whether or not a manifest lists them.
    pub fn parts(&self) -> impl Iterator<Item = PathBuf> {
        self.all_in_folder().filter(|path| {
            let name = path.file_name().unwrap_or_default().as_bytes();
            let rest = name.strip_prefix(self.stem.as_os_str().as_bytes());
            rest.is_some_and(is_end_of_part)
        })
    }
}

/// Servers can share a folder, and one's stem can begin with another's.
fn is_end_of_part(rest: &[u8]) -> bool {
    match rest.split(|byte| *byte == b'.').collect::<Vec<_>>()[..] {
        [b""] => true,
        [b"", number, b"base" | b"incr", _] => number.iter().all(u8::is_ascii_digit),
        _ => false,
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Returns the folder and the stem of any AOF. An operator can rename CONFIG, and an AOF with other
/// names than the usual ones must not look like a missing one.
fn find_manifest() -> Option<(PathBuf, PathBuf)> {
    let mut files = entries(Path::new(".")).flat_map(|folder| entries(&folder));
    let manifest = files.find(|path| path.extension().is_some_and(|it| it == "manifest"))?;
    Some((manifest.parent()?.into(), manifest.file_stem()?.into()))
}
