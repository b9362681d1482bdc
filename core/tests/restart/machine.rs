//! A machine with one server, its data files and its lease file.

use crate::support::at;
use crate::support::server::{Command, Server};
use redis_lock_core::{
    BootTime, Event, FileEvent, LeaseFile, Millis, Now, Settings, Stop, StoredTokens, WallTime,
};

pub struct Machine {
    pub now: Now,
    pub server: Server,
    pub settings: Settings,
    pub has_aof: bool,
    /// The largest token in the RDB file, or at the start of the AOF.
    tokens: StoredTokens,
    /// The content of the RDB file or the AOF, without what is still in `server.sent`.
    data: Vec<Command>,
    boots: u64,
}

impl Machine {
    pub fn new(settings: Settings, has_aof: bool) -> Self {
        let mut machine = Self {
            now: at(100_000),
            server: Server::default(),
            settings,
            has_aof,
            tokens: StoredTokens::default(),
            data: Vec::new(),
            boots: 0,
        };
        machine.start();
        machine
    }

    pub fn pass(&mut self, ms: u64) {
        self.now.boot = self.now.boot.after(Millis::new(ms));
        self.now.wall = WallTime::from_unix_ms(self.now.wall.as_unix_ms() + ms);
    }

    pub fn inform(&mut self, event: Event<'_>) {
        let (_, effects) = self.server.step(self.now, event);
        assert!(effects.is_empty(), "{effects:?}");
    }

    /// Writes a snapshot, or rewrites the AOF.
    pub fn save(&mut self) {
        self.tokens = self.server.engine.tokens().stored();
        self.data = self.server.dump(self.now);
        self.server.sent.clear();
    }

    /// Ends the process. An AOF loses its last `cut` commands.
    pub fn stop(&mut self, stop: Stop, cut: usize) {
        let mut sent = std::mem::take(&mut self.server.sent);
        if self.has_aof {
            sent.truncate(sent.len().saturating_sub(cut));
            self.data.append(&mut sent);
        }
        match stop {
            Stop::Exit => self.inform(Event::File(FileEvent::Exit)),
            Stop::Crash | Stop::Failure => {}
            Stop::MachineCrash => self.reboot(),
        }
    }

    /// Loses the page cache, and gives the boot clock another origin.
    pub fn reboot(&mut self) {
        self.server.disk.lose_power();
        self.boots += 1;
        self.now.boot = BootTime::ZERO.after(Millis::new(self.boots % 3 * 500_000 + 1));
    }

    /// Returns the lease file as a start would read it, or `None` if it is damaged.
    pub fn read_lease_file(&self) -> Option<LeaseFile> {
        LeaseFile::decode(&self.server.disk.cached, Some(self.boots), self.now.boot)
    }

    pub fn start(&mut self) {
        let has_file = !self.server.disk.cached.is_empty();
        let file = has_file.then(|| self.read_lease_file().expect("no crash damages the file"));
        self.server = Server::default();
        self.inform(Event::Configure(self.settings));
        self.inform(Event::LoadTokens(self.tokens));
        for command in self.data.clone() {
            self.server.execute(self.now, command);
        }
        self.server.sent.clear();
        self.server.start(self.now);
        if let Some(file) = &file {
            self.inform(Event::File(FileEvent::Found { file, has_aof: self.has_aof }));
        }
        self.create_lease_file(true);
    }

    pub fn create_lease_file(&mut self, is_at_start: bool) {
        if !self.settings.allow_second_holder {
            self.server.create_lease_file(self.now, Some(self.boots), is_at_start);
        }
    }
}
