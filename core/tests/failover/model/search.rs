//! The breadth-first search.

use super::shared::{Mixer, fingerprint};
use super::{BOUNDS, Setup, Step, World};
use std::collections::HashMap;
use std::hash::BuildHasherDefault;

/// A search fails if it has more states, so that a mistake cannot fill the memory.
const MAX_STATES: usize = 3_000_000;

pub struct Found {
    pub states: usize,
    /// A shortest sequence that breaks a promise, with its opening.
    pub story: Option<Vec<String>>,
}

/// For the fingerprint of each state, the bounds that were left when the search reached it.
#[derive(Default)]
struct Seen(HashMap<u64, Vec<[u8; BOUNDS]>, BuildHasherDefault<Mixer>>);

impl Seen {
    /// Returns false if the search has been here with at least as much left of each bound.
    fn add(&mut self, world: &World) -> bool {
        let World { tick, servers, clients, left, is_symmetric } = world;
        let state = fingerprint(&(tick, servers, clients, is_symmetric));
        let visits = self.0.entry(state).or_insert_with(|| Vec::with_capacity(1));
        let is_new = !visits.iter().any(|had| had.iter().zip(left).all(|(had, has)| had >= has));
        visits.extend(is_new.then_some(*left));
        is_new
    }
}

/// Tries all sequences within the bounds.
pub fn search(setup: &Setup) -> Found {
    let mut start = World::new(setup);
    for step in setup.opening {
        start.is_symmetric = false;
        start = start.after(setup, *step).unwrap_or_else(|| panic!("{step:?} is not possible"));
    }
    start.left.fill(0);
    setup.bounds.iter().for_each(|(bound, count)| start.left[*bound as usize] = *count);

    let steps: Vec<Step> = Step::all().into_iter().filter(|it| start.can_afford(*it)).collect();
    let mut seen = Seen::default();
    // For each state but the first, the number of the state before it, and the step from there.
    let mut origins: Vec<Option<(u32, Step)>> = vec![None];
    let mut level = vec![(0, start)];
    while !level.is_empty() {
        for (number, world) in std::mem::take(&mut level) {
            for &step in &steps {
                let Some(next) = world.after(setup, step) else { continue };
                if next.has_failed() {
                    origins.push(Some((number, step)));
                    return Found { states: origins.len(), story: Some(story(setup, &origins)) };
                }
                if next.can_still_fail(setup) && seen.add(&next) {
                    level.push((origins.len() as u32, next));
                    origins.push(Some((number, step)));
                }
            }
            assert!(origins.len() < MAX_STATES, "too many states: {setup:?}");
        }
    }
    Found { states: origins.len(), story: None }
}

/// Describes the steps that lead to the latest state.
fn story(setup: &Setup, origins: &[Option<(u32, Step)>]) -> Vec<String> {
    let back = std::iter::successors(origins[origins.len() - 1], |it| origins[it.0 as usize]);
    let back: Vec<Step> = back.map(|it| it.1).collect();
    let mut world = World { is_symmetric: false, ..World::new(setup) };
    let describe = |step: &Step| {
        let line = world.describe(*step);
        world = world.after(setup, *step).expect("the search has taken this step");
        line
    };
    setup.opening.iter().chain(back.iter().rev()).map(describe).collect()
}
