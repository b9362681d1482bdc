//! Checks that a server can log in to its master, and to each server that may replace that master.
//!
//! An open link proves nothing, because it outlasts a change of the password.

use super::facts::Facts;
use super::finding::{Finding, IRRELEVANT, fail, skip, warn};
use crate::failure::Result;
use crate::replica_login::Login;

/// `members` begins with the master. No finding names the user, which can be a password in the wrong
/// place.
pub fn check(facts: &Facts, members: &[Facts]) -> Finding {
    let refuser = match find_refuser(facts, members) {
        Ok(Some(refuser)) => refuser,
        Ok(None) => return IRRELEVANT,
        Err(failure) => {
            let text = format!("masterauth was not tried: {}", failure.message);
            return skip(text, "run doctor again, with an administrator's login");
        }
    };
    let name = refuser.name();
    let cure = format!(
        "set masterauth and masteruser to a login that {name} accepts, and that may run PSYNC and \
         REPLCONF there"
    );
    let is_own_master = refuser.is(&members[0]);
    let has_password = facts.text("masterauth").is_some_and(|it| !it.is_empty());
    let cause = match has_password {
        true => format!("{name} refuses this server's masteruser and masterauth"),
        false => format!("{name} refuses this server, which has no masterauth"),
    };
    if is_own_master {
        return fail(format!("{cause}, so it cannot connect again"), cure);
    }
    // A group without failovers needs no such login, but nobody chooses a wrong one.
    let verdict = if has_password { fail } else { warn };
    verdict(format!("{cause}, so it cannot rejoin after a failover"), cure)
}

fn find_refuser<'facts>(facts: &Facts, members: &'facts [Facts]) -> Result<Option<&'facts Facts>> {
    let login = Login::of(&facts.host)?;
    for other in members {
        let may_lead = other.is(&members[0]) || other.can_be_promoted();
        if may_lead && !other.is(facts) && !login.works_on(&other.host)? {
            return Ok(Some(other));
        }
    }
    Ok(None)
}
