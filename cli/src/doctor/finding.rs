//! The result of a check.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The check does not apply to this server. The report leaves it out.
    Irrelevant,
    Pass,
    /// doctor has not seen what the check needs.
    Skip,
    /// Something can go wrong, but an operator may have chosen the risk. A guess is at most this.
    Warn,
    /// Locks do not work, a promise is broken, or the next start breaks something.
    Fail,
}

#[derive(Clone)]
pub struct Finding {
    pub level: Level,
    pub text: String,
    pub cure: Option<String>,
}

impl Finding {
    /// Returns one finding that hides neither of two faults.
    pub fn and(self, other: Self) -> Self {
        match (&self.cure, &other.cure) {
            (_, None) => self,
            (None, Some(_)) => other,
            (Some(first), Some(second)) => Self {
                level: self.level.max(other.level),
                text: format!("{}; also, {}", self.text, other.text),
                cure: Some(format!("{first}; also, {second}")),
            },
        }
    }
}

pub const IRRELEVANT: Finding =
    Finding { level: Level::Irrelevant, text: String::new(), cure: None };

/// A line of the report.
pub struct Row {
    pub server: String,
    pub check: &'static str,
    pub finding: Finding,
}

pub fn pass(text: impl Into<String>) -> Finding {
    Finding { level: Level::Pass, text: text.into(), cure: None }
}

pub fn skip(text: impl Into<String>, cure: impl Into<String>) -> Finding {
    Finding { level: Level::Skip, ..warn(text, cure) }
}

pub fn warn(text: impl Into<String>, cure: impl Into<String>) -> Finding {
    Finding { level: Level::Warn, text: text.into(), cure: Some(cure.into()) }
}

pub fn fail(text: impl Into<String>, cure: impl Into<String>) -> Finding {
    Finding { level: Level::Fail, ..warn(text, cure) }
}
