//! The result of a check.

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Level {
    Pass,
    /// Something can go wrong, but an operator may have chosen the risk.
    Warn,
    /// Locks do not work, or a promise is broken.
    Fail,
}

#[derive(Clone)]
pub struct Finding {
    pub level: Level,
    pub text: String,
    pub cure: Option<String>,
}

pub fn pass(text: impl Into<String>) -> Finding {
    Finding { level: Level::Pass, text: text.into(), cure: None }
}

pub fn warn(text: impl Into<String>, cure: impl Into<String>) -> Finding {
    Finding { level: Level::Warn, text: text.into(), cure: Some(cure.into()) }
}

pub fn fail(text: impl Into<String>, cure: impl Into<String>) -> Finding {
    Finding { level: Level::Fail, ..warn(text, cure) }
}
