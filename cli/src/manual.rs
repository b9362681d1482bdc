//! Generates man pages and shell completions from the arguments.

use crate::args::Args;
use crate::failure::Result;
use clap::CommandFactory;
use clap_complete::Shell;
use std::io::Write;
use std::path::Path;

pub fn completions(shell: Shell) -> Result {
    // `generate` would panic if the reader of stdout is gone.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Args::command(), "redis-lock", &mut script);
    // The script for bash spells the hyphen of the program's name in two ways, and then finds no options.
    let script = String::from_utf8_lossy(&script).replace("redis__subcmd__lock", "redis__lock");
    Ok(std::io::stdout().write_all(script.as_bytes())?)
}

pub fn pages(folder: &Path) -> Result {
    std::fs::create_dir_all(folder)?;
    Ok(clap_mangen::generate_to(Args::command(), folder)?)
}
