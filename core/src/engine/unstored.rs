//! Refuses a step that has not reached the lease file.

use super::event::Event;
use super::extend::Extend;
use super::state::Engine;
use crate::locks::hold::{EndReason, Prior};
use crate::output::{Effect, HoldChange, Output, Reply};
use crate::refusal::Refusal;
use crate::restart::ledger::FileState;

impl Engine {
    /// Gives up the file, and corrects the output of a step that [`Engine::store`] has failed to
    /// store. No client may hear of a lease that a restart would forget.
    #[cold]
    pub fn refuse_unstored(&mut self, event: &Event<'_>, output: &mut Output) {
        self.give_up_file(FileState::Missing);
        self.connections.refuse_leases();
        output.has_new_work = true;
        if matches!(output.reply, Reply::Token(_) | Reply::Yes) {
            match event {
                // These may have weakened the hold, so the client must not hear that nothing has changed.
                Event::Change(_) | Event::Extend(Extend { is_exact: true, .. }) => {
                    output.reply = Reply::Refused(Refusal::Unstored);
                }
                Event::Acquire(_) | Event::Extend(_) => {
                    output.reply = Reply::Refused(Refusal::NoLeaseFile)
                }
                _ => {}
            }
        }
        // A grant stays if it may have replaced a hold on which its owner counts.
        let stays =
            matches!(event, Event::ApplyGrant(..)) || output.effects.iter().any(may_be_replaced);
        for effect in &mut output.effects {
            match effect {
                Effect::Reply { reply: reply @ Reply::Token(_), .. } => {
                    *reply = Reply::Refused(Refusal::NoLeaseFile);
                }
                Effect::Hold { lock, token, change: HoldChange::Granted { .. } } if !stays => {
                    self.connections.undelivered.abandon((*lock, *token), Prior::NOTHING);
                }
                _ => {}
            }
        }
    }
}

fn may_be_replaced(effect: &Effect) -> bool {
    matches!(effect, Effect::Ended { reason: EndReason::CooledDown | EndReason::Replaced, .. })
}
