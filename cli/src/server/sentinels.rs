//! Asks all sentinels of an address. One that is cut off from the others names the old master for
//! ever, so the largest `config-epoch` wins, as in the packages.

use super::{Server, beside, login};
use crate::clock::now;
use crate::failure::{Failure, NO_SERVER, Result};
use crate::signals;
use redis_lock_client::redis::{ConnectionInfo, RedisConnectionInfo, cmd};
use std::collections::{BTreeMap, HashMap};
use std::sync::mpsc::channel;
use std::time::Duration;

/// How long the other sentinels have after the first reply.
const OTHERS_TIME: Duration = Duration::from_millis(250);

struct View {
    master: ConnectionInfo,
    /// Is `None` if the sentinel does not tell it.
    epoch: Option<u64>,
    /// The flag `s_down`. A sentinel can keep the old address under the new epoch.
    is_down: bool,
}

/// Each host has the login of the master.
pub fn find_master(
    hosts: &[ConnectionInfo],
    name: &str,
    own_login: &RedisConnectionInfo,
) -> Result<ConnectionInfo> {
    let (sender, outcomes) = channel();
    for (position, host) in hosts.iter().cloned().enumerate() {
        let (sender, name, own_login) = (sender.clone(), name.to_owned(), own_login.clone());
        std::thread::spawn(move || {
            // This thread can outlive the search. It must not take a signal from the command.
            let _ = signals::defer();
            // Nobody reads a late reply.
            let _ = sender.send((position, ask(&host, &name, own_login)));
        });
    }
    drop(sender);

    let mut views = BTreeMap::new();
    let mut failures = BTreeMap::new();
    let mut end: Option<Duration> = None;
    loop {
        let left = end.map_or(Duration::MAX, |end| end.saturating_sub(now()));
        match outcomes.recv_timeout(left) {
            Ok((position, Ok(view))) => {
                views.insert(position, view);
                end.get_or_insert(now() + OTHERS_TIME);
            }
            Ok((position, Err(failure))) => _ = failures.insert(position, failure),
            Err(_) => break,
        }
    }

    // If one sentinel does not tell its epoch, none counts. Among equals, a master that is not down
    // wins, and then the first host.
    let have_epochs = views.values().all(|view| view.epoch.is_some());
    let rank = |view: &View| (view.epoch.filter(|_| have_epochs), !view.is_down);
    let winner = views.into_values().rev().max_by_key(rank);
    winner.map(|view| view.master).ok_or_else(|| {
        let failure = failures.into_values().reduce(login::more_telling);
        failure.unwrap_or_else(|| Failure::new(NO_SERVER, "no sentinel has replied"))
    })
}

/// The epoch comes first, so that no old address gets a new epoch.
fn ask(host: &ConnectionInfo, name: &str, own_login: RedisConnectionInfo) -> Result<View> {
    let mut sentinel = Server::connect_to_sentinel(&host.clone().set_redis_settings(own_login))?;
    let fields = cmd("SENTINEL").arg("MASTER").arg(name).query(&mut sentinel.connection);
    let fields: HashMap<String, String> = match fields {
        Err(error) if error.is_io_error() => return Err(super::explain(&sentinel.name, &error)),
        fields => fields.unwrap_or_default(),
    };
    let master: Option<(String, u16)> =
        sentinel.call(cmd("SENTINEL").arg("GET-MASTER-ADDR-BY-NAME").arg(name))?;
    let unknown = format!("{}: the sentinel knows no master '{name}'", sentinel.name);
    let (master, port) = master.ok_or(Failure::new(NO_SERVER, unknown))?;
    let epoch = fields.get("config-epoch").and_then(|epoch| epoch.parse().ok());
    let is_down = fields.get("flags").is_some_and(|flags| flags.contains("s_down"));
    Ok(View { master: beside(host, &master, port), epoch, is_down })
}
