//! Collects what a server says about itself. Changes nothing on the server.

use super::access;
use super::finding::Finding;
use crate::clock::now;
use crate::failure::Result;
use crate::locks::{self, Fields};
use crate::server::{Server, beside};
use redis_lock_client::redis::{ConnectionInfo, InfoDict};
use std::collections::HashMap;

pub struct Facts {
    pub host: ConnectionInfo,
    /// The module's entry in MODULE LIST.
    pub module: Option<Fields>,
    pub replicas: Vec<ConnectionInfo>,
    pub access: Finding,
    /// The server's wall clock minus the clock of this program.
    pub clock_ms: Option<i64>,
    info: InfoDict,
    settings: HashMap<String, String>,
}

impl Facts {
    pub fn gather(mut server: Server, key: &str, has_sentinels: bool) -> Result<Self> {
        let module = locks::module(&mut server)?;
        // INFO and CONFIG can be forbidden or renamed.
        let asked = now();
        let info = server.info("everything").unwrap_or_else(|_| InfoDict::new(""));
        let middle_ms = ((asked + now()) / 2).as_millis() as i64;
        Ok(Self {
            host: server.host.clone(),
            module,
            replicas: server.replicas().unwrap_or_default(),
            clock_ms: info.get::<i64>("server_time_usec").map(|us| us / 1_000 - middle_ms),
            info,
            settings: server.settings("*").unwrap_or_default(),
            access: access::check(server, key, has_sentinels),
        })
    }

    /// Returns a field of INFO, or a setting.
    pub fn text(&self, name: &str) -> Option<String> {
        self.info.get(name).or_else(|| self.settings.get(name).cloned())
    }

    pub fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.parse().ok()
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.text(name).is_some_and(|value| value == "yes" || value == "1")
    }

    /// Returns the master of a replica.
    pub fn master(&self) -> Option<ConnectionInfo> {
        Some(beside(&self.host, &self.text("master_host")?, self.info.get("master_port")?))
    }
}
