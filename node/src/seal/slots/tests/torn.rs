//! Writes that a loss of power tore at any byte.

use super::*;

/// What the disk can have while pieces of a file change one after the other: each up to a byte, and its rest as it was.
fn torn(before: &[u8], after: &[u8], pieces: &[std::ops::Range<usize>], mut look: impl FnMut(usize, &[u8])) {
    let mut image = before.to_vec();
    look(0, &image);
    for (number, piece) in pieces.iter().enumerate() {
        for at in piece.clone().filter(|at| before[*at] != after[*at]) {
            image[at] = after[at];
            // Up to the last byte that differs the piece is torn.
            let whole = image[piece.clone()] == after[piece.clone()];
            look(number + usize::from(whole), &image);
        }
    }
    assert!(image == after, "something else changed too");
}

#[test]
fn a_slot_that_is_torn_at_any_byte_is_the_old_one_or_the_new_one() {
    let bench = Bench::with_records(2);
    let mut slots = bench.open().unwrap();
    let kept = key_bytes(&slots, record(0));
    let key = key_bytes(&slots, record(1));
    let used = bench.bytes();
    slots.erase(record(1)).unwrap();
    drop(slots);
    let free = bench.bytes();
    let sides = Side::BOTH.map(|side| range(side, 1));

    // Erased once the first side is whole, whatever becomes of the second, and for ever.
    torn(&used, &free, &sides, |whole, image| {
        fs::write(&bench.path, image).unwrap();
        let slots = bench.open().unwrap();
        let found = slots.get(record(1)).map(|key| *key.secret().expose());
        assert_eq!(found, (whole == 0).then_some(key), "{whole} sides of the erasure are whole");
        assert_eq!(key_bytes(&slots, record(0)), kept);
        drop(slots);
        assert_both_sides_equal(&bench);
    });

    // A new record in the same slot.
    fs::write(&bench.path, &free).unwrap();
    let mut slots = bench.open().unwrap();
    let key = *slots.write(record(2), &mut OsRng).unwrap().secret().expose();
    drop(slots);
    torn(&free, &bench.bytes(), &sides, |whole, image| {
        fs::write(&bench.path, image).unwrap();
        let slots = bench.open().unwrap();
        let found = slots.get(record(2)).map(|key| *key.secret().expose());
        assert_eq!(found, (whole > 0).then_some(key), "{whole} sides of the new slot are whole");
        assert!(slots.get(record(1)).is_none(), "what was erased is back");
    });
}

#[test]
fn a_sequence_number_that_is_torn_at_any_byte_is_the_old_one_or_the_new_one() {
    let bench = Bench::with_records(0);
    let mut slots = bench.open().unwrap();
    slots.set_sequence(7).unwrap();
    let before = bench.bytes();
    slots.set_sequence(8).unwrap();
    drop(slots);
    let start = |side: Side| usize::try_from(side.sequence_offset()).unwrap();
    let pages = Side::BOTH.map(|side| start(side)..start(side) + PAGE_LEN);
    let after = bench.bytes();
    torn(&before, &after, &pages, |_, image| {
        fs::write(&bench.path, image).unwrap();
        let expected = if image == after { 8 } else { 7 };
        assert_eq!(bench.open().unwrap().sequence(), expected);
    });
}
