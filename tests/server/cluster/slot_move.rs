//! Migrates a slot from one server to another.

use crate::support::cluster::{agree, give, migrate, open, state_of_move};
use crate::support::{Client, Server, eventually};

/// The slot of the key `foo`.
pub const SLOT: u32 = 12_182;

/// A slot migration. Valkey 9 migrates a whole slot: it sends the keys, then all later changes, and
/// finally transfers the slot. Redis and older Valkey versions migrate each key with DUMP and
/// RESTORE.
pub struct Move<'a> {
    from: &'a Server,
    to: &'a Server,
    pub is_whole: bool,
}

fn reaches(client: &mut Client, state: &str) {
    eventually(state, || (state_of_move(client) == state).then_some(()));
}

impl<'a> Move<'a> {
    /// Starts the migration, which continues until [`Move::end`] or [`Move::cancel`].
    pub fn begin(from: &'a Server, to: &'a Server) -> Self {
        let mut here = from.client();
        let mut there = to.client();
        let is_whole = from.version().exports_whole_slots();
        if is_whole {
            here.say("DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
            let name = there.text("CLUSTER MYID");
            let begin = format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {name}");
            let begin: Vec<&str> = begin.split(' ').collect();
            // CLUSTER MIGRATESLOTS fails until the target server knows that the earlier migration
            // has ended.
            eventually("the slot is on its way", || {
                let has_begun = here.try_call(&begin).is_err();
                (has_begun && state_of_move(&mut here) == "waiting-to-pause").then_some(())
            });
        } else {
            agree(&mut here, &mut there);
            open(SLOT, &mut here, &mut there);
        }
        Self { from, to, is_whole }
    }

    pub fn end(self) {
        let mut here = self.from.client();
        let mut there = self.to.client();
        if self.is_whole {
            here.say("DEBUG SLOTMIGRATION PREVENT-PAUSE 0");
            return reaches(&mut here, "success");
        }
        for key in here.texts(&format!("CLUSTER GETKEYSINSLOT {SLOT} 100")) {
            migrate(&key, &mut here, self.to);
        }
        give(SLOT, &mut here, &mut there);
    }

    /// Cancels the migration, so the slot stays on its original server.
    pub fn cancel(self) {
        let mut here = self.from.client();
        let mut there = self.to.client();
        if self.is_whole {
            here.say("CLUSTER CANCELSLOTMIGRATIONS");
            reaches(&mut here, "cancelled");
            return reaches(&mut there, "failed");
        }
        for client in [&mut here, &mut there] {
            client.say(&format!("CLUSTER SETSLOT {SLOT} STABLE"));
        }
    }
}
