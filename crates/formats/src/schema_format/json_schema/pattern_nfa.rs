//! A search that pays for the states that it visits. The searches of `regex` are faster, but neither count their work nor stop.

use regex_automata::nfa::thompson::{NFA, State};

use crate::schema_format::limits::{Budget, BudgetExhausted};

/// Clearing the flags of this many states takes one step.
const STATES_PER_STEP: usize = 512;

pub(super) fn is_match(nfa: &NFA, text: &str, budget: &mut Budget) -> Result<bool, BudgetExhausted> {
    budget.spend((10 + nfa.states().len() / STATES_PER_STEP) as u64)?;
    let (mut is_visited, mut visited) = (vec![false; nfa.states().len()], Vec::new());
    let (mut current, mut following) = (vec![nfa.start_unanchored()], Vec::new());
    let (bytes, mut at) = (text.as_bytes(), 0);
    while !current.is_empty() {
        while let Some(id) = current.pop() {
            budget.spend(1)?;
            if std::mem::replace(&mut is_visited[id.as_usize()], true) {
                continue;
            }
            visited.push(id);
            match nfa.state(id) {
                State::ByteRange { trans } => {
                    following.extend(trans.matches(bytes, at).then_some(trans.next))
                }
                State::Sparse(transitions) => following.extend(transitions.matches(bytes, at)),
                State::Dense(transitions) => following.extend(transitions.matches(bytes, at)),
                State::Look { look, next } => {
                    current.extend(nfa.look_matcher().matches(*look, bytes, at).then_some(*next))
                }
                State::Union { alternates } => current.extend_from_slice(alternates),
                State::BinaryUnion { alt1, alt2 } => current.extend([*alt1, *alt2]),
                State::Capture { next, .. } => current.push(*next),
                // An empty match can fall inside a character.
                State::Match { .. } if text.is_char_boundary(at) => return Ok(true),
                State::Match { .. } | State::Fail => {}
            }
        }
        visited.drain(..).for_each(|id| is_visited[id.as_usize()] = false);
        std::mem::swap(&mut current, &mut following);
        at += 1;
    }
    Ok(false)
}
