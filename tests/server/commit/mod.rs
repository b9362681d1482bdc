//! `LOCK.COMMIT` runs several commands after one check of the token, or none of them.
//! `confirmed/commit.rs` tests its wait for replicas.

mod access;
mod blocked;
mod cluster;
mod default_user;
mod limits;
mod release;
mod replies;

/// Returns the arguments that commit these commands, each after its argc.
pub fn counted(commands: &[impl AsRef<str>]) -> String {
    let with_argc = |command: &str| format!("{} {command}", command.split(' ').count());
    Vec::from_iter(commands.iter().map(|command| with_argc(command.as_ref()))).join(" ")
}
