//! The RDB or AOF file from which a server restarts. It can be older than the server's last change.

use super::hold::SmallHold;
use super::replication::Server;
use super::{Id, World};

#[derive(Clone, Copy, Hash)]
pub struct DataFile {
    pub history: Option<u8>,
    pub offset: u8,
    /// Its `until` is the number of ticks that were left, because a lease does not run down in a file.
    hold: Option<SmallHold>,
    pub largest_token: u8,
}

impl DataFile {
    /// Returns the hold of a server that loads the file in this tick.
    pub fn hold_at(&self, tick: u8) -> Option<SmallHold> {
        self.hold.map(|it| SmallHold { until: tick + it.until, ..it })
    }
}

impl World {
    fn current_data(&self, id: Id) -> DataFile {
        let &Server { history, offset, largest_token, .. } = self.at(id);
        let hold = self.hold(id).map(|it| SmallHold { until: it.until - self.tick, ..it });
        DataFile { history, offset, hold, largest_token }
    }

    pub(super) fn save(&mut self, id: Id) {
        self.edit(id).saved = Some(self.current_data(id));
    }

    /// Returns the file of the latest `Step::Save`. Without that step, the file has every change.
    pub(super) fn data_file(&self, id: Id) -> DataFile {
        self.at(id).saved.unwrap_or_else(|| self.current_data(id))
    }
}
