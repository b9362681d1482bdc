//! Keeps a start with the AOF from destroying data. The server loads its modules before its data,
//! so the module sees the files as the previous run has left them.

mod files;
mod ignored;
mod snapshot;
pub mod truncation;

use crate::server::Context;
use crate::server::api::Flags;
use files::Files;

/// Fails if the server is about to lose data. The server then exits, and changes no file.
pub fn on_load(ctx: Context<'_>) -> Result<(), String> {
    if !Flags::of_server().has_aof() || ctx.has_started() {
        return Ok(());
    }
    let files = Files::of_server(ctx);
    truncation::remember(&files);
    ignored::check(ctx, &files)
}
