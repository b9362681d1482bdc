//! A real server that has its own port and directory.
//!
//! Dropping a [`Server`] kills the process, and prints the server log after a panic.

use super::config::{Kind, loadable};
use super::eventually::{is_under_valgrind, within};
use super::{Client, Config, Process, Version, eventually, pauses, until};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

pub use super::ports::free_port;

/// A server process, which can be stopped and started again.
pub struct Server {
    process: Option<Process>,
    config: Config,
    directory: tempfile::TempDir,
    port: u16,
    has_run: bool,
}

/// How a start has ended.
enum Start {
    Runs,
    Failed(ExitStatus),
}

/// Compiles a C file of this repository to a shared library in `directory`. Returns its path.
/// For a server on another processor, `REDIS_SERVER_CC` names the compiler.
pub fn compile(source: &str, directory: &Path) -> PathBuf {
    let source = super::in_repository(source);
    let library = directory.join("library.so");
    let mut compile = Command::new(std::env::var_os("REDIS_SERVER_CC").unwrap_or("cc".into()));
    compile.args(["-shared", "-fPIC", "-O2", "-o"]).args([&library, &source]);
    assert!(compile.status().expect("a C compiler").success());
    library
}

impl Config {
    /// Starts a server, and waits until it replies.
    pub fn start(&self) -> Server {
        let directory = tempfile::tempdir().expect("a directory for temporary files");
        let config = self.clone();
        let mut server = Server { process: None, config, directory, port: 0, has_run: false };
        server.start_again();
        server
    }
}

impl Server {
    /// Starts the server under test, without persistence.
    pub fn start() -> Self {
        Self::with(&[])
    }

    /// Starts the server under test, with `settings` as additional lines of redis.conf.
    pub fn with(settings: &[&str]) -> Self {
        Config::for_tests().with(settings).start()
    }

    /// Like [`Server::with`], with `environment` as additional environment variables.
    pub fn within(settings: &[&str], environment: &[(&str, &str)]) -> Self {
        Config::for_tests().with(settings).environment(environment).start()
    }

    /// Adds lines to redis.conf that take effect at the next start.
    pub fn configure(&mut self, settings: &[&str]) {
        self.config.settings.extend(settings.iter().map(|&line| line.to_owned()));
    }

    /// Replaces the module of a server that has ended.
    pub fn install(&mut self, module: &Path) {
        assert!(self.process.is_none(), "CONFIG REWRITE would bring the old module back");
        let module = loadable(module);
        let old = self.config.module.replace(module.clone()).expect("a server with a module");
        let conf = fs::read_to_string(self.conf_path()).expect("our own file");
        let conf = conf.replace(&old.display().to_string(), &module.display().to_string());
        fs::write(self.conf_path(), conf).expect("our own file");
    }

    /// Starts a killed server again in the same directory.
    pub fn start_again(&mut self) {
        for _ in 0..5 {
            if !self.has_run {
                self.port = self.config.port.unwrap_or_else(free_port);
            }
            if self.start_or_end().is_none() {
                return;
            }
            // Try again only if another program was using the port.
            if !self.log().contains("Address already in use") {
                break;
            }
        }
        panic!("the server does not start:\n{}", self.log());
    }

    /// Starts a killed server again, with additional lines of redis.conf for this start only.
    pub fn start_once_with(&mut self, settings: &[&str]) {
        let own = self.config.settings.len();
        self.configure(settings);
        self.start_again();
        self.config.settings.truncate(own);
    }

    /// Starts the server without waiting until it is ready. The test must call [`Server::kill`]
    /// next.
    pub fn start_and_look_away(&mut self) {
        self.write_conf(&self.config);
        self.spawn();
    }

    /// Starts a server whose configuration or files are invalid. Returns the server log. Panics if
    /// the server keeps running.
    pub fn start_and_fail(&mut self) -> String {
        assert!(self.start_or_end().is_some(), "the server runs");
        self.log()
    }

    /// Starts a server that may exit because of invalid files. Returns the exit status, or `None`
    /// if the server is running.
    pub fn start_or_end(&mut self) -> Option<ExitStatus> {
        self.write_conf(&self.config);
        self.start_on_file_or_end()
    }

    /// Like [`Server::start_or_end`], but without the module.
    pub fn start_without_module_or_end(&mut self) -> Option<ExitStatus> {
        let mut config = self.config.clone();
        config.module = None;
        self.write_conf(&config);
        self.start_on_file_or_end()
    }

    /// Like [`Server::start_or_end`], but leaves redis.conf unchanged.
    pub fn start_on_file_or_end(&mut self) -> Option<ExitStatus> {
        self.spawn();
        match eventually("the server replies or ends", || self.end_of_start()) {
            Start::Runs => {
                self.has_run = true;
                None
            }
            Start::Failed(status) => {
                self.process = None;
                Some(status)
            }
        }
    }

    /// Returns the path of the server's redis.conf.
    pub fn conf_path(&self) -> PathBuf {
        self.directory().join("redis.conf")
    }

    fn write_conf(&self, config: &Config) {
        let text = config.text(self.port, self.directory());
        fs::write(self.conf_path(), text).expect("our own file");
    }

    fn spawn(&mut self) {
        assert!(self.process.is_none(), "the server runs already");
        let log = File::options().create(true).append(true).open(self.directory().join("log"));
        let log = log.expect("our own file");
        let mut command = self.config.command(&self.conf_path());
        command.current_dir(self.directory()).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a file")).stderr(log);
        let process = Process::start(&mut command);
        pauses::start(&process);
        self.process = Some(process);
    }

    /// Returns `None` while the server starts.
    fn end_of_start(&mut self) -> Option<Start> {
        if let Some(status) = self.process.as_mut().expect("it was started").status() {
            return Some(Start::Failed(status));
        }
        let mut client = Client::try_connect(self.port)?;
        let command = if self.config.kind == Kind::Sentinel { "PING" } else { "DBSIZE" };
        client.try_call(&[command]).ok()?;
        // Another server may be using the port, so the process ID in INFO must match the started
        // process. If a test has disabled INFO, the process ID is not checked.
        let info = client.try_call(&["INFO", "server"]);
        let pid = format!("process_id:{}\\r", self.pid());
        info.map_or(true, |info| format!("{info:?}").contains(&pid)).then_some(Start::Runs)
    }

    /// Opens a connection.
    pub fn client(&self) -> Client {
        eventually("a connection", || Client::try_connect(self.port))
    }

    /// Opens a connection as a new user with the ACL rules in `rules`.
    pub fn user(&self, rules: &str) -> Client {
        self.client().say(&format!("ACL SETUSER somebody reset on nopass {rules}"));
        let mut client = self.client();
        client.say("AUTH somebody any");
        client
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn pid(&self) -> u32 {
        self.process.as_ref().expect("it runs").id()
    }

    pub fn version(&self) -> Version {
        Version::of(&mut self.client())
    }

    /// Sends the process a signal, such as STOP or CONT.
    pub fn signal(&self, name: &str) {
        self.process.as_ref().expect("it runs").signal(name);
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the path of the file that a master without confirmed grants keeps.
    pub fn lease_file(&self) -> PathBuf {
        self.directory().join(format!("redislock-{}.leases", self.port))
    }

    pub fn log(&self) -> String {
        let log = fs::read(self.directory().join("log")).unwrap_or_default();
        String::from_utf8_lossy(&log).into_owned()
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Shuts the server down cleanly.
    pub fn stop(&mut self) {
        // A server refuses to exit while it writes its first AOF.
        until("the server shuts down", || match Client::try_connect(self.port) {
            Some(mut client) => {
                client.try_call(&["SHUTDOWN"]).is_err_and(|error| error.is_io_error())
            }
            None => true,
        });
        self.wait_for_end();
    }

    /// Deletes the data of a server that has ended, as if it had lost its disk. It keeps its
    /// configuration.
    pub fn lose_data(&self) {
        fs::remove_dir_all(self.directory().join("appendonlydir")).ok();
        for name in ["dump.rdb", "redislock.complete"] {
            fs::remove_file(self.directory().join(name)).ok();
        }
        fs::remove_file(self.lease_file()).ok();
        fs::remove_file(self.lease_file().with_extension("peers")).ok();
    }

    /// Kills the server, and starts it again with the same files.
    pub fn crash(&mut self) {
        self.kill();
        self.start_again();
    }

    /// Waits until the server has exited on its own.
    pub fn wait_for_end(&mut self) {
        self.process.take().expect("it runs").wait_for_end();
    }

    /// Panics if the server has exited, or has logged a crash or a panic.
    pub fn assert_healthy(&mut self) {
        let ended = self.process.as_mut().expect("it was started").status();
        assert!(ended.is_none(), "the server has ended: {ended:?}");
        let log = self.log();
        for sign in ["BUG REPORT", "panicked", "internal error"] {
            assert!(!log.contains(sign), "the log has: {sign}");
        }
    }

    /// Asks the server to exit normally, so that valgrind can report leaks.
    fn end(&mut self) {
        if let Some(process) = &mut self.process {
            // A process stopped by SIGSTOP handles SIGTERM only after SIGCONT.
            process.signal("TERM");
            process.signal("CONT");
            within(Duration::from_secs(10), || process.status());
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if is_under_valgrind() {
            self.end();
        }
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let tail = log.get(log.len().saturating_sub(8_000)..).unwrap_or(&log);
            eprintln!("--- log of the server on port {}:\n{tail}---", self.port);
        }
    }
}
