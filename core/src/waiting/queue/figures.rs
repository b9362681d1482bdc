//! The waits that LOCK.STATS counts. No decision reads these figures.

use super::Queues;
use super::waiter::WaiterId;
use crate::certain::Certain;
use crate::stats::recorder::Recorder;

impl Queues {
    /// Lets LOCK.STATS count a waiter for each of its keys.
    pub fn count_wait(&mut self, id: WaiterId, stats: &mut Recorder) {
        let Some(waiter) = self.waiters.get_mut(id) else { return };
        waiter.is_counted = true;
        for &queue in &waiter.queues {
            if let Some(queue) = self.queues.get_mut(queue).certain() {
                queue.gauge =
                    stats.begin_wait(queue.db, &queue.key, queue.gauge, waiter.arrived_at());
            }
        }
    }

    /// Counts all waiters again after the figures of LOCK.STATS have been reset.
    pub fn count_all_waits(&mut self, stats: &mut Recorder) {
        self.ended.clear();
        for id in 0..self.queues.count() {
            if let Some(queue) = self.queues.get_mut(id) {
                queue.gauge = None;
            }
        }
        for id in 0..self.waiters.count() {
            self.count_wait(id, stats);
        }
    }

    pub fn report_ended_waits(&mut self, stats: &mut Recorder) {
        while let Some(wait) = self.ended.pop() {
            stats.end_wait(wait);
        }
    }

    /// Returns the number of waits that LOCK.STATS must count.
    pub fn counted_waits(&self) -> u64 {
        let queues =
            self.all_waiters().filter(|waiter| waiter.is_counted).flat_map(|waiter| &waiter.queues);
        queues.filter_map(|&queue| self.queue(queue)?.gauge).count() as u64
    }

    pub fn longest(&self) -> usize {
        let queues = (0..self.queues.count()).filter_map(|id| self.queue(id));
        queues.map(|queue| queue.len).max().unwrap_or(0)
    }
}
