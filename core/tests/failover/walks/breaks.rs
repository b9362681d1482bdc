//! DEL, FLUSHALL, FLUSHDB and SWAPDB on a master. An owner counts on its broken lock until the
//! break has reached a replica, in the stream or in a snapshot.

use super::Flaw;
use super::group::Group;
use crate::support::server::Command;
use redis_lock_core::{CONTESTED, Event, Mode, Settings};

/// An owner whose hold a break has removed, and the key. Both are indices in the plan.
struct Victim {
    owner: usize,
    key: usize,
}

/// For each break that has removed a lock, the victims that still count on it.
#[derive(Default)]
pub struct Breaks(Vec<Vec<Victim>>);

impl Breaks {
    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }
}

impl Group {
    /// Sends a random break to a random master. Owners use only database 0, but a second SWAPDB
    /// brings old holds back.
    pub fn break_at_random(&mut self) {
        let Some(master) = self.random_master() else { return };
        let key = self.random.choice(&self.plan.mix.keys).expect("a plan has keys");
        let command = match self.random.u8(..7) {
            0 | 1 => Command::Del((0, key[..].into())),
            2 => Command::Flush(None),
            3 => Command::Flush(Some(0)),
            4 => Command::Flush(Some(1)),
            _ => Command::Swap(0, 1),
        };
        self.break_locks(master, command);
    }

    /// Runs a client's DEL, FLUSHALL, FLUSHDB or SWAPDB on a master.
    pub fn break_locks(&mut self, id: usize, command: Command) {
        let victims = self.victims(id, &command);
        match &command {
            Command::Del((_, key)) => self.log(format_args!("{id} deletes key {}", key[0])),
            _ => self.log(format_args!("{id} runs {command:?}")),
        }
        // An engine without the setting does not remember a break.
        let settings = *self.nodes[id].server.engine.settings();
        if self.plan.flaw == Some(Flaw::IgnoresBreaks) {
            self.step(id, Event::Configure(Settings { confirm_grants: false, ..settings }));
        }
        let now = self.now(id);
        let effects = self.nodes[id].server.execute(now, command);
        self.carry_out(id, effects);
        if !victims.is_empty() {
            self.nodes[id].mark_break(self.breaks.0.len());
            self.breaks.0.push(victims);
        }
        self.execute(id, &[]);
        self.step(id, Event::Configure(settings));
    }

    fn victims(&self, id: usize, command: &Command) -> Vec<Victim> {
        let server = &self.nodes[id].server;
        let mut victims = Vec::new();
        for (key, name) in self.plan.mix.keys.iter().enumerate() {
            let is_hit = match command {
                Command::Del((_, deleted)) => **deleted == **name,
                Command::Flush(db) => db.is_none_or(|db| db == 0),
                Command::Swap(..) => true,
                other => panic!("{other:?} is no break"),
            };
            let lock = server.at(0, name).lock.and_then(|lock| server.engine.lock(lock));
            let Some(lock) = lock.filter(|_| is_hit) else { continue };
            for (owner, name) in self.plan.mix.owners.iter().enumerate() {
                // A contested hold stands for the holds of any owners.
                if lock.holds.iter().any(|it| *it.owner == **name || *it.owner == *CONTESTED) {
                    victims.push(Victim { owner, key });
                }
            }
        }
        victims
    }

    /// Ends the promise to the victims of a break. Only the first replica that gets the break does
    /// so, because a victim may have acquired the lock again since.
    pub fn excuse(&mut self, number: usize) {
        for Victim { owner, key } in std::mem::take(&mut self.breaks.0[number]) {
            self.log(format_args!("{owner} no longer counts on key {key}"));
            self.clients.count_on_at_most(owner, &[key], 0, Mode::EXCLUSIVE);
        }
    }
}
