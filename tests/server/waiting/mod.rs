//! Tests BLOCK, and the option SESSION, which ends a hold when its connection closes.

mod connections;
mod crowd;
mod order;
mod server_states;
mod session;
mod shutdown;
mod timing;
mod vanishing;

use crate::open_files::allow_open_files;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The open files that the largest crowd needs, together with the tests that run beside it.
const MIN_OPEN_FILES: u64 = 3_072;

/// Lets a test open hundreds of connections, until it drops the result. Only one crowd runs at a
/// time, because together they would come close to a hard limit of 4,096 open files.
fn make_room_for_a_crowd() -> MutexGuard<'static, ()> {
    static ROOM: Mutex<()> = Mutex::new(());
    allow_open_files(MIN_OPEN_FILES);
    ROOM.lock().unwrap_or_else(PoisonError::into_inner)
}
