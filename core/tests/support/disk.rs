//! A simulated lease file, with a page cache and a disk that can fail.

use fastrand::Rng;
use std::io;

const SECTOR: usize = 512;

#[derive(Clone, Default)]
pub struct Disk {
    /// The page cache, which outlasts the process.
    pub cached: Vec<u8>,
    /// The bytes on the disk, which outlast a crash of the machine.
    pub synced: Vec<u8>,
    pub syncs: u64,
    /// The number of words, fsyncs and growths after which all fail.
    pub budget: Option<u32>,
}

impl Disk {
    /// Writes some sectors to the disk, as the system can at any time.
    pub fn write_back(&mut self, random: &mut Rng) {
        if random.bool() {
            self.synced.resize(self.cached.len(), 0);
        }
        for (to, from) in self.synced.chunks_mut(SECTOR).zip(self.cached.chunks(SECTOR)) {
            if random.bool() {
                to.copy_from_slice(from);
            }
        }
    }

    pub fn lose_power(&mut self) {
        self.cached.clone_from(&self.synced);
    }

    fn spend(&mut self) -> io::Result<()> {
        if let Some(budget) = &mut self.budget {
            *budget = budget.checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
        }
        Ok(())
    }
}

impl redis_lock_core::Disk for Disk {
    fn grow(&mut self, bytes: usize) -> io::Result<()> {
        self.spend()?;
        self.cached.resize(bytes, 0);
        Ok(())
    }

    fn write(&mut self, first: usize, words: &[u64]) -> io::Result<()> {
        for (index, word) in words.iter().enumerate().rev() {
            self.spend()?;
            self.cached.as_chunks_mut().0[first + index] = word.to_le_bytes();
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.spend()?;
        self.syncs += 1;
        self.synced.clone_from(&self.cached);
        Ok(())
    }
}
