//! Rules 4 and 7 on a replica: what it answers, and when it may forget its notes and its gap.

use super::Recovery;
use crate::failover::doubt::Voter;
use crate::failover::notes::Notes;
use crate::formats::messages::{Answer, Content, Details, Message};
use crate::time::BootTime;

impl Recovery {
    /// On a replica: handles a message of the master, and returns the answer.
    pub fn receive(&mut self, now: BootTime, message: &Message) -> Option<Answer> {
        let (question, content) = match *message {
            Message::Ask(question) => {
                // The term begins here in the stream, so both replicas count from the same change.
                self.stamp.on_question(question);
                let details = Details {
                    stamp: self.notes.header().stamp,
                    has_loaded: self.has_loaded,
                    status: self.status(now),
                    notes_ms: now.until(self.notes.until()).get(),
                };
                (question, Content::Summary(self.summary(now), Some(details)))
            }
            // Both replicas get each message, and the master wants the page of only one.
            Message::Tell { question, nonce, page } if nonce == self.nonce => {
                (question, Content::Page(page, self.notes.page(now, page)?))
            }
            // The master knows every lease, and has sent its holds down the stream before this
            // message. So this replica has them too, and needs neither notes nor a gap. A replica
            // that is not named keeps both, because the master has not heard of its notes.
            Message::Clear(ref all_clear) if all_clear.nonces.contains(&self.nonce) => {
                self.notes = Notes::default();
                self.own = Voter { group: all_clear.group, gap_until: BootTime::ZERO };
                self.stamp.on_all_clear(&all_clear.terms);
                return None;
            }
            Message::Tell { .. } | Message::Clear(_) => return None,
        };
        Some(Answer { question, nonce: self.nonce, content })
    }
}
