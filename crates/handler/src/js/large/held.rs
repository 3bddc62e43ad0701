//! The server's record of the states that are resident in a handler process.
//!
//! A state is identified by the address of its JSON buffer, not by version or contents. The server
//! keeps the buffer alive, so the address cannot be reused. A batch that runs again on a different
//! or reloaded state therefore never sees the result of an earlier run. It only misses the cache.

use quokka_core::{EntityId, Json};

/// The maximum number of resident states per process.
const COUNT_MAX: usize = 32;

/// The resident states of a process, most recently used last.
#[derive(Default)]
pub(crate) struct Held(Vec<HeldState>);

struct HeldState {
    module: usize,
    entity: EntityId,
    text: Json,
    name: u64,
}

impl Held {
    /// The name under which the process holds exactly this buffer, if it does.
    pub(crate) fn name(&self, module: usize, entity: &EntityId, text: &Json) -> Option<u64> {
        let is_it = |held: &&HeldState| {
            held.module == module && held.entity == *entity && held.text.is_same_buffer(text)
        };
        self.0.iter().find(is_it).map(|held| held.name)
    }

    /// Records an entity's resident state, and evicts others to stay within `bytes_max` per module.
    pub(crate) fn keep(
        &mut self,
        module: usize,
        entity: &EntityId,
        text: Json,
        name: u64,
        bytes_max: usize,
    ) {
        self.forget(module, entity);
        self.0.push(HeldState { module, entity: entity.clone(), text, name });
        let bytes = |held: &[HeldState]| {
            held.iter()
                .filter(|held| held.module == module)
                .map(|held| held.text.len())
                .sum::<usize>()
        };
        while self.0.len() > COUNT_MAX || bytes(&self.0) > bytes_max {
            let oldest = self.0.iter().position(|held| held.module == module).unwrap_or_default();
            self.0.remove(oldest);
        }
    }

    /// Removes an entity's entry.
    pub(crate) fn forget(&mut self, module: usize, entity: &EntityId) {
        self.0.retain(|held| held.module != module || held.entity != *entity);
    }

    /// Whether no state is resident.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(length: usize) -> Json {
        Json::trusted(format!("\"{}\"", "x".repeat(length - 2)))
    }

    #[test]
    fn equal_json_in_another_buffer_is_a_different_state() {
        let (one, other, alice) = (text(10), text(10), EntityId::trusted("alice"));
        let mut held = Held::default();
        held.keep(0, &alice, one.clone(), 7, 100);
        assert_eq!(held.name(0, &alice, &one.clone()), Some(7));
        assert_eq!(
            [
                held.name(0, &alice, &other),
                held.name(1, &alice, &one),
                held.name(0, &EntityId::trusted("bob"), &one)
            ],
            [None; 3]
        );
    }

    #[test]
    fn resident_states_are_bounded() {
        let texts: Vec<Json> = (0..4).map(|_| text(40)).collect();
        let id = |number: usize| EntityId::trusted(&format!("e-{number}"));
        let mut held = Held::default();
        for (number, text) in texts.iter().enumerate() {
            held.keep(0, &id(number), text.clone(), number as u64, 100);
        }
        let names: Vec<Option<u64>> = texts
            .iter()
            .enumerate()
            .map(|(number, text)| held.name(0, &id(number), text))
            .collect();
        assert_eq!(names, [None, None, Some(2), Some(3)]);
        held.keep(0, &id(9), text(101), 9, 100);
        assert!(held.is_empty());
    }
}
