//! `redis-lock move-out`
//!
//! Copies and compares all keys while clients write, and then repeats this for the keys that have
//! changed. Then the old servers refuse writes, and a last round copies and compares the rest. So
//! the new server has each write that a client has seen succeed. Neither master can evict keys
//! meanwhile.

mod changes;
mod compare;
mod copier;
mod evictions;
mod fence;
mod holds;
mod interrupt;
mod refusals;
mod settings;
mod side;
mod steps;
mod undo;

use crate::address::Address;
use crate::failure::{FAILED, Failure, Result};
use crate::output::Output;
use changes::Changes;
use copier::Copier;
use evictions::Policy;
use fence::Fence;
use indicatif::ProgressBar;
use interrupt::Shared;
use serde_json::json;
use side::Side;
use undo::Undo;

/// Clients can change keys faster than they are copied, so the rounds need a limit.
const MAX_ROUNDS: usize = 10;
const FEW_KEYS: usize = 1_000;
const CURE: &str = "keep using the old server, and empty the new one before you try again";

pub fn move_out(from: &Address, to: &Address, keys_only: &[String], out: Output) -> Result {
    let (mut old, mut new) = refusals::fit_servers(from, to, keys_only)?;
    holds::check_all_known(&mut old)?;
    holds::check_none(&mut old)?;
    Fence::rehearse(&mut old)?;
    let mut changes = Changes::follow(&old.host)?;
    let mut policies = Vec::new();
    if let Some(policy) = Policy::read(&mut old, &mut [&mut changes.server])? {
        policies.push(policy);
    }
    if let Some(policy) = Policy::read(&mut new, &mut [])? {
        policies.push(policy);
    }
    let shared = Shared::new(Undo::new(out), CURE)?;
    shared.lock().suspend_evictions(policies)?;
    let old = Side::watch(old, from, "old")?;
    let new = Side::watch(new, to, "new")?;
    let progress = out.progress("copying");
    let mut copier = Copier::new(old, new, changes, progress.clone())?;
    let copied = copy(&mut copier, &shared, &progress);
    progress.finish_and_clear();

    // From here on, signals are delayed, so that none undoes a move that was reported as done.
    let mut undo = shared.lock();
    let result = copied
        .and_then(|()| undo.fence.check())
        .and_then(|()| undo.resume_evictions())
        .and_then(|()| report(&copier, out));
    // A closed stdout normally exits with 0. Here it is a failure, because nobody saw the result.
    result.map_err(|it| Failure::new(it.code.max(FAILED), format!("{}; {CURE}", it.message)))?;
    undo.fence.keep();
    Ok(())
}

fn copy(copier: &mut Copier, shared: &Shared, progress: &ProgressBar) -> Result {
    copier.copy_all()?;
    for _ in 0..MAX_ROUNDS {
        if copier.copy_changed()? < FEW_KEYS {
            break;
        }
    }
    copier.check()?;
    let planned = Fence::plan(&mut copier.old.server)?;
    progress.suspend(|| shared.lock().fence.announce(&planned))?;
    for server in planned {
        shared.lock().fence.raise(server)?;
    }
    // The fence also stops grants, so no lock can follow this check.
    holds::check_none(&mut copier.old.server)?;
    copier.finish()
}

fn report(copier: &Copier, out: Output) -> Result {
    let old = &copier.old.server.name;
    let new = &copier.new.server.name;
    let text = format!(
        "{new} has the same keys as {old} in all databases, and all its functions. \
         {old} refuses writes. Switch your clients now."
    );
    out.print(&text, &json!({ "old": old, "new": new }))
}
