//! Rewrites an AOF that the start has truncated.
//!
//! If a crash cuts a command inside a transaction, most servers remove only that command. The open
//! MULTI stays, so the next start would run a part of the transaction, or drop all later changes.
//! A rewrite begins a new increment at once, so no later change follows the open MULTI.

use super::files::Files;
use crate::server::Context;
use crate::server::api::{Level, log};
use crate::server::global::Global;
use std::fs::File;

/// A file of the AOF. It is open, because the server can move it while it loads.
struct Part {
    file: File,
    length_before_start: u64,
}

/// Is empty except during the start.
static PARTS: Global<Vec<Part>> = Global::new(Vec::new());

pub(super) fn remember(files: &Files) {
    let paths = files.parts().chain([files.stem.clone()]);
    let parts = paths.filter_map(|path| {
        let file = File::open(path).ok()?;
        Some(Part { length_before_start: file.metadata().ok()?.len(), file })
    });
    PARTS.with(|known| known.extend(parts));
}

/// The server must have opened its AOF, and must not have run a client's command yet.
#[inline]
pub fn mend(ctx: Context<'_>) {
    let parts = PARTS.with(std::mem::take);
    let has_shrunk =
        |part: &Part| part.file.metadata().is_ok_and(|it| it.len() < part.length_before_start);
    if parts.iter().any(has_shrunk) {
        rewrite(ctx);
    }
}

#[cold]
fn rewrite(ctx: Context<'_>) {
    match ctx.run(c"BGREWRITEAOF", &[]) {
        Ok(()) => log(Level::Notice, "rewriting the AOF, because this start has truncated it"),
        Err(error) => {
            let text = format!(
                "cannot rewrite the truncated AOF: {error}. Rewrite it before the next start, \
                 which could otherwise lose changes"
            );
            log(Level::Warning, &text);
        }
    }
}
