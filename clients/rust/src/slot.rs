//! The slots of a cluster.

use std::collections::HashMap;
use std::sync::LazyLock;

#[cfg(feature = "cluster")]
const SLOTS: u16 = 16_384;

#[cfg(feature = "cluster")]
pub(crate) type Slot = redis::cluster_routing::Slot;
#[cfg(not(feature = "cluster"))]
pub(crate) type Slot = ();

pub(crate) fn slot_of(_key: &[u8]) -> Slot {
    #[cfg(feature = "cluster")]
    Slot::for_key(_key)
}

/// The crate `redis` does not tell the number of a slot.
#[cfg(feature = "cluster")]
pub(crate) fn number_of(slot: Slot) -> Option<u16> {
    static NUMBERS: LazyLock<HashMap<Slot, u16>> =
        LazyLock::new(|| (0..SLOTS).filter_map(|it| Some((Slot::new(it)?, it))).collect());
    NUMBERS.get(&slot).copied()
}

#[cfg(not(feature = "cluster"))]
pub(crate) fn number_of((): Slot) -> Option<u16> {
    None
}

/// Returns a hash tag of the slot. A key cannot serve as one, because it may contain a brace.
pub(crate) fn tag_of(slot: Slot) -> u32 {
    static TAGS: LazyLock<HashMap<Slot, u32>> = LazyLock::new(|| {
        // These numbers cover all slots.
        (0..110_000_u32).map(|tag| (slot_of(tag.to_string().as_bytes()), tag)).collect()
    });
    TAGS[&slot]
}

#[cfg(test)]
#[cfg(feature = "cluster")]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_a_tag() {
        for slot in (0..SLOTS).filter_map(Slot::new) {
            assert_eq!(slot_of(format!("{{{}}}name", tag_of(slot)).as_bytes()), slot);
        }
    }
}
