//! Checks the file of a module.

use super::config_file::{ConfigFile, fails, unreadable};
use super::finding::{Finding, skip};
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;

/// The most bytes that doctor reads from a library, because the path can name an endless device.
const MAX_LIBRARY: u64 = 256 << 20;

/// Each version of the module has this setting, so its file has the name.
const OWN_SETTING: &[u8] = b"max-ttl-ms";

/// Checks the file of any module, because a server cannot start if one of these files is bad.
/// Returns whether the file is redis-lock.
pub fn check(config: &ConfigFile, path: &str) -> Result<bool, Finding> {
    if !path.contains('/') {
        let text = format!("the server looks for {path} among the system's libraries");
        return Err(skip(text, "use an absolute path after loadmodule"));
    }
    let file = config.folder.join(path);
    let mut bytes = Vec::new();
    let mode = File::open(&file)
        .and_then(|opened| {
            (&opened).take(MAX_LIBRARY).read_to_end(&mut bytes)?;
            opened.metadata()
        })
        .map_err(|error| unreadable(&file, &error))?
        .mode();
    if !is_whole_module(&bytes) {
        Err(fails(format!("{path} is not a library with a whole module"), "install the file again"))
    } else if is_for_another_processor(&bytes) {
        let cure = format!("install the file for {}", std::env::consts::ARCH);
        Err(fails(format!("{path} is for another processor"), cure))
    } else if mode & 0o111 == 0 {
        Err(fails(format!("{path} is not executable"), format!("chmod 755 {}", file.display())))
    } else {
        Ok(contains(&bytes, OWN_SETTING))
    }
}

/// Returns a number of the ELF header.
fn field(file: &[u8], at: usize, size: usize) -> u64 {
    let bytes = file.get(at..at + size).unwrap_or_default();
    bytes.iter().rfold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// A download that was cut off lacks the table of sections, with which a 64-bit ELF file ends.
fn is_whole_module(file: &[u8]) -> bool {
    const ENTRY: &[u8] = b"Module_OnLoad";
    let end = field(file, 0x28, 8).saturating_add(field(file, 0x3a, 2) * field(file, 0x3c, 2));
    file.starts_with(b"\x7fELF")
        && end.min(MAX_LIBRARY) <= file.len() as u64
        && contains(file, ENTRY)
}

fn contains(file: &[u8], text: &[u8]) -> bool {
    file.windows(text.len()).any(|it| it == text)
}

fn is_for_another_processor(file: &[u8]) -> bool {
    let machine = field(file, 0x12, 2);
    cfg!(target_arch = "x86_64") && machine != 62 || cfg!(target_arch = "aarch64") && machine != 183
}
