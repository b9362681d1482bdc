//! The rules with which a failover gives no second holder, and loses no commit, by default.
//!
//! `docs/PROTOCOL.md` explains them.
//!
//! | rule | file |
//! |---|---|
//! | A promoted replica waits out the leases that it may lack. | `pause` |
//! | The old master tells its successor how long they last. | `reign` |
//! | A master that may have been replaced stops. | `watch`, with `look` and `ear` |
//! | Commits and long leases wait for the replicas. | `counted` |
//! | With confirmed grants, a grant behind a commit with RELEASE waits for them too. | `open_commits` |

pub(crate) mod counted;
pub(crate) mod ear;
pub(crate) mod look;
pub(crate) mod open_commits;
pub(crate) mod pause;
pub(crate) mod reign;
pub(crate) mod watch;

use crate::time::BootTime;

#[derive(Debug, Default)]
pub(crate) struct Succession {
    pub pause: pause::Pause,
    pub watch: watch::Watch,
    pub counted: counted::Counted,
    pub open_commits: open_commits::OpenCommits,
    pub sent: reign::Sent,
    /// The latest time of this server as a master, until a master greets it without a question.
    pub reign: Option<reign::Reign>,
    /// The reign as this replica has told it on its present link. Later masters hear the default.
    pub told_reign: Option<reign::Reign>,
    /// Whether this replica has said goodbye, and has had no link since.
    pub has_left: bool,
    /// On a replica, the end of its master's wait after a crash.
    pub master_crash_until: Option<BootTime>,
}
