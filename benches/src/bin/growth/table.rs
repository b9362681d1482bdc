//! Collects figures, and prints their medians as a Markdown table.

use crate::probe::Cost;
use redis_lock_bench::{Result, median};
use std::time::Duration;

/// The figures of one round, each with the name of its row.
#[derive(Default)]
pub struct Figures(Vec<(String, f64)>);

impl Figures {
    pub fn add(&mut self, row: impl Into<String>, value: f64) {
        self.0.push((row.into(), value));
    }

    pub fn pause(&mut self, task: &str, pause: Duration) {
        self.add(format!("{task}: pause, ms"), pause.as_secs_f64() * 1e3);
    }

    pub fn cost(&mut self, task: &str, cost: Cost) {
        self.add(format!("{task}: time, ms"), cost.time.as_secs_f64() * 1e3);
        self.pause(task, cost.pause);
    }
}

/// Named columns, which all have the same rows.
#[derive(Default)]
pub struct Table(Vec<(String, Figures)>);

impl Table {
    /// Adds a column with the medians of several rounds.
    pub fn add(
        &mut self,
        name: impl ToString,
        rounds: u32,
        measure: impl Fn() -> Result<Figures>,
    ) -> Result<()> {
        let rounds = (0..rounds).map(|_| measure()).collect::<Result<Vec<_>>>()?;
        let mut medians = Figures::default();
        for (index, (row, _)) in rounds[0].0.iter().enumerate() {
            medians.add(row, median(rounds.iter().map(|round| round.0[index].1)));
        }
        self.0.push((name.to_string(), medians));
        Ok(())
    }

    pub fn print(&self, title: &str) {
        let Some((_, first)) = self.0.first() else { return };
        let names: Vec<&str> = self.0.iter().map(|(name, _)| name.as_str()).collect();
        println!("| {title} | {} |", names.join(" | "));
        println!("|---|{}", "---:|".repeat(names.len()));
        for (index, (row, _)) in first.0.iter().enumerate() {
            print!("| {row} |");
            for (_, column) in &self.0 {
                let value = column.0[index].1;
                print!(" {value:.*} |", usize::from(value < 10.0));
            }
            println!();
        }
        println!();
    }
}
