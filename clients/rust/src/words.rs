//! Copies the words of a user's command into a guard or a commit.

use crate::error::{Error, ErrorKind};
use redis::{Arg, Cmd};

pub(crate) fn append(words: &mut Cmd, command: &Cmd) -> Result<(), Error> {
    for argument in command.args_iter() {
        let Arg::Simple(argument) = argument else {
            let text = "a guard or a commit cannot run a command with a cursor: pass it with `arg`";
            return Err(Error::new(ErrorKind::InvalidInput, text));
        };
        words.arg(argument);
    }
    Ok(())
}
