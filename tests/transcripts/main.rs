//! Runs each case of the `.txt` files in this folder as a test, on its own server. A change of these
//! files needs no compilation. `testkit/src/transcript` describes their syntax.
//!
//! The case `name` in `commands/fence.txt` is the test `commands::fence::name`:
//!
//! ```sh
//! cargo test --test transcripts commands::fence
//! ```
//!
//! - `config: line` at the start of a case adds a line to redis.conf.
//! - `COMMAND INFO name` before the first case says how the server describes a command.
//!   `tests/server/commands/documented.rs` checks this line, and requires one for each command.
//! - Each case in `guard/` and `commit/` also runs beside the module in `tests/server/guard/neighbour.c`.

#[path = "../server/guard/neighbour.rs"]
mod neighbour;

use libtest_mimic::{Arguments, Trial};
use redis_lock_testkit as support;
use std::process::ExitCode;
use support::transcript::reader::{Script, Step, files};
use support::{Transcript, in_repository};

fn main() -> ExitCode {
    let folder = in_repository("tests/transcripts");
    let mut tests = Vec::new();
    for (path, text) in files(&folder) {
        let file = path.strip_prefix(&folder).expect("it is below the folder").with_extension("");
        let topic = file.to_string_lossy().replace('/', "::");
        // The tests borrow their steps until the program ends.
        let script = Script::parse(text.leak().lines());
        for step in script.steps {
            assert!(step.command.starts_with("COMMAND INFO "), "{topic}, {step}: not in a case");
        }
        for case in script.cases {
            let name = format!("{topic}::{}", case.heading);
            if file.starts_with("guard") || file.starts_with("commit") {
                let steps = case.steps.clone();
                tests.push(Trial::test(format!("{name}::beside_the_neighbour"), move || {
                    run(&neighbour::beside(), &steps);
                    Ok(())
                }));
            }
            tests.push(Trial::test(name, move || {
                run(&[], &case.steps);
                Ok(())
            }));
        }
    }
    assert!(!tests.is_empty(), "there are no transcripts");
    libtest_mimic::run(&Arguments::from_args(), tests).exit_code()
}

/// Starts a server, and checks the steps of a case. The server must be healthy afterwards.
fn run(more_settings: &[&str], steps: &[Step<'_>]) {
    let first = steps.iter().position(|step| step.sender != "config").expect("a command");
    let mut settings = more_settings.to_vec();
    settings.extend(steps[..first].iter().map(|step| step.command));
    let mut at = Transcript::with(&settings);
    for step in &steps[first..] {
        at.check_step(step);
    }
    at.server.assert_healthy();
}
