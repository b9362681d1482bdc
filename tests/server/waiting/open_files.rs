//! Lets a test open hundreds of connections.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The open files that the largest crowd needs, together with the tests that run beside it.
const MIN_OPEN_FILES: u64 = 3_072;

/// Raises this program's limit of open files, which is 1,024 in most shells. Only one crowd runs at
/// a time, until it drops the result. Together they would come close to a hard limit of 4,096.
pub fn make_room_for_a_crowd() -> MutexGuard<'static, ()> {
    static ROOM: Mutex<()> = Mutex::new(());
    let hard = getrlimit(Resource::Nofile).maximum;
    let is_enough = hard.is_none_or(|files| files >= MIN_OPEN_FILES);
    assert!(is_enough, "this test needs {MIN_OPEN_FILES} open files, but `ulimit -Hn` is lower");
    let raised = Rlimit { current: hard, maximum: hard };
    setrlimit(Resource::Nofile, raised).expect("any user may raise the soft limit");
    ROOM.lock().unwrap_or_else(PoisonError::into_inner)
}
