//! Tests `make install` and `make uninstall` in a temporary root directory.

use crate::support::config::{binary, module};
use crate::support::server::free_port;
use crate::support::{Client, Process, eventually};
use crate::{ROOT, read};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

fn make(target: &str, root: &Path) {
    let output = Command::new("make")
        .current_dir(ROOT)
        .env_remove("MAKEFLAGS")
        .env_remove("PREFIX")
        .arg(target)
        .arg(format!("MODULE={}", module().display()))
        .arg(format!("DESTDIR={}", root.display()))
        .output()
        .expect("make is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Starts a server in `folder` with `configuration`, and acquires a lock.
fn assert_locks(configuration: &str, folder: &Path) {
    let file = folder.join("redis.conf");
    fs::write(&file, configuration).expect("our own file");
    let port = free_port();
    let mut server = Command::new(binary());
    server.arg(file).args(["--bind", "127.0.0.1", "--port", &port.to_string()]);
    let _server = Process::start(server.arg("--dir").arg(folder).stdout(Stdio::null()));
    let mut client = eventually("the server listens", || Client::try_connect(port));
    client.acquired("seat:42", "alice", 30_000);
}

#[test]
fn a_server_starts_with_the_installed_settings_and_uninstall_leaves_nothing() {
    let root = tempfile::tempdir().expect("a folder");
    let root = root.path();
    make("install", root);
    let page = read("docs/INSTALL.md");
    for row in page.lines().filter_map(|line| line.strip_prefix("| `/usr/local/")) {
        let path = row.split('`').next().expect("a path");
        assert!(root.join("usr/local").join(path).exists(), "{path} is not installed");
    }
    let settings = root.join("usr/local/share/redis-lock/redis-lock.conf");
    let settings = fs::read_to_string(settings).expect("text");
    let installed = format!("loadmodule {}/usr/local", root.display());
    let folder = tempfile::tempdir().expect("a folder");
    assert_locks(&settings.replace("# loadmodule /usr/local", &installed), folder.path());
    make("uninstall", root);
    assert_eq!(files(root), [""; 0].map(PathBuf::from));
}

/// Runs a shell script with `redis.conf` in `folder` instead of /etc/redis. Skips the commands that
/// build or need root.
fn run_on_copy(script: &str, folder: &Path) {
    const STUBS: &str = "set -eu -o pipefail
        make() { :; }
        apt-get() { :; }
        systemctl() { :; }
        sudo() { \"$@\"; }";
    let script = script.replace("/etc/redis", &folder.display().to_string());
    let output = Command::new("bash").arg("-c").arg(format!("{STUBS}\n{script}")).output();
    let output = output.expect("bash is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// If redis.conf loaded the module twice, the server would not start.
#[test]
fn the_commands_that_install_can_be_repeated() {
    let page = read("docs/INSTALL.md");
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let scripts: Vec<_> = blocks.filter(|block| block.contains("loadmodule")).collect();
    assert_eq!(scripts.len(), 2, "one from source, and one for the Debian package");
    for script in scripts {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("redis.conf");
        // An editor can leave out the last newline.
        fs::write(&file, "# loadmodule /path/to/my_module.so").expect("our own file");
        for _ in 0..2 {
            run_on_copy(script, folder.path());
            let text = fs::read_to_string(&file).expect("text");
            assert_eq!(text.matches("\nloadmodule ").count(), 1, "{text}");
        }
    }
}

#[test]
fn a_server_starts_with_the_example_of_redis_conf() {
    let example = read("redis.conf");
    let line = example.lines().find(|line| line.starts_with("loadmodule ")).expect("loadmodule");
    let built = format!("loadmodule {}", module().display());
    let folder = tempfile::tempdir().expect("a folder");
    assert_locks(&example.replace(line, &built), folder.path());
}
