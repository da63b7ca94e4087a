//! Consistency proofs between two sizes of the history (RFC 6962 section 2.1.2).

use sha2::{Digest as _, Sha256};

use super::{range_root, subtree};
use crate::base::id::Digest;
use crate::base::table::{StoreFault, Tables};
use crate::format::schema::replicated as schema;

/// The root of the tree of the first `size` leaves; `None` if the history is smaller.
///
/// # Errors
/// [`StoreFault`] when the store fails or lacks a node of the tree.
pub fn root_of(tables: &impl Tables, size: u64) -> Result<Option<Digest>, StoreFault> {
    match size.checked_sub(1) {
        None => Ok(Some(Digest::from_bytes(Sha256::digest([]).into()))),
        Some(last) if tables.get(&schema::tree(0, last))?.is_none() => Ok(None),
        Some(_) => range_root(tables, 0, size).map(Some),
    }
}

/// The proof that the tree of `to` leaves extends the tree of `from` leaves. It has at most 64 digests, and is empty if
/// `from` is 0 or equals `to`. `None` if the history is smaller than `to`, or `from` exceeds `to`.
///
/// # Errors
/// [`StoreFault`] when the store fails or lacks a node of the tree.
pub fn consistency(tables: &impl Tables, from: u64, to: u64) -> Result<Option<Vec<Digest>>, StoreFault> {
    if from > to || (to > 0 && tables.get(&schema::tree(0, to - 1))?.is_none()) {
        return Ok(None);
    }
    let mut proof = Vec::new();
    // The old tree ends within the `count` leaves from `start`. `whole` is the RFC's flag b: the old tree also begins
    // at `start`.
    let mut start = 0u64;
    let mut count = to;
    let mut whole = true;
    while from > 0 && from - start < count {
        // The largest power of two below `count`.
        let level = 63 - (count - 1).leading_zeros();
        let left = 1u64 << level;
        if from - start <= left {
            proof.push(range_root(tables, start + left, count - left)?);
            count = left;
        } else {
            proof.push(subtree(tables, u8::try_from(level).unwrap_or(u8::MAX), start >> level)?);
            start += left;
            count -= left;
            whole = false;
        }
    }
    if !whole {
        proof.push(range_root(tables, start, count)?);
    }
    proof.reverse();
    Ok(Some(proof))
}

#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::crypto::merkle::{includes, is_continued, leaf_hash};
    use crate::state::audit::history::path;
    use crate::state::audit::history::tests::{Map, grow};

    fn tree(leaves: impl IntoIterator<Item = Digest>) -> Map {
        grow(&Vec::from_iter(leaves)).0
    }

    fn root(map: &Map, size: u64) -> Digest {
        root_of(map, size).unwrap().unwrap()
    }

    // The leaves, paths and proofs of the Certificate Transparency reference implementation
    // (merkletree/merkle_tree_test.cc), in the order of its tables: (index, size, path) and (old size, new size,
    // proof).
    const LEAVES: [&str; 8] =
        ["", "00", "10", "2021", "3031", "40414243", "5051525354555657", "606162636465666768696a6b6c6d6e6f"];
    const PATHS: [(u64, u64, &[&str]); 5] = [
        (0, 1, &[]),
        (
            0,
            8,
            &[
                "96a296d224f285c67bee93c30f8a309157f0daa35dc5b87e410b78630a09cfc7",
                "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e",
                "6b47aaf29ee3c2af9af889bc1fb9254dabd31177f16232dd6aab035ca39bf6e4",
            ],
        ),
        (
            5,
            8,
            &[
                "bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b",
                "ca854ea128ed050b41b35ffc1b87b8eb2bde461e9e3b5596ece6b9d5975a0ae0",
                "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
            ],
        ),
        (2, 3, &["fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125"]),
        (
            1,
            5,
            &[
                "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
                "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e",
                "bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b",
            ],
        ),
    ];
    const PROOFS: [(u64, u64, &[&str]); 4] = [
        (1, 1, &[]),
        (
            1,
            8,
            &[
                "96a296d224f285c67bee93c30f8a309157f0daa35dc5b87e410b78630a09cfc7",
                "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e",
                "6b47aaf29ee3c2af9af889bc1fb9254dabd31177f16232dd6aab035ca39bf6e4",
            ],
        ),
        (
            6,
            8,
            &[
                "0ebc5d3437fbe2db158b9f126a1d118e308181031d0a949f8dededebc558ef6a",
                "ca854ea128ed050b41b35ffc1b87b8eb2bde461e9e3b5596ece6b9d5975a0ae0",
                "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
            ],
        ),
        (
            2,
            5,
            &[
                "5f083f0a1a33ca076a95279832580db3e0ef4584bdff1f54c8a360f50de3031e",
                "bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6b",
            ],
        ),
    ];

    fn texts(hashes: &[Digest]) -> Vec<String> {
        hashes.iter().map(Digest::to_string).collect()
    }

    #[test]
    fn known_paths_and_proofs() {
        let leaves: Vec<Digest> = LEAVES.iter().map(|leaf| leaf_hash(&hex::decode(leaf).unwrap())).collect();
        let map = tree(leaves.iter().copied());
        assert_eq!(root(&map, 0).to_string(), "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
        for (index, size, expected) in PATHS {
            let found = path(&map, index, size).unwrap().unwrap();
            assert_eq!(texts(&found), expected, "entry {index} of {size}");
            assert!(includes(&leaves[usize::try_from(index).unwrap()], index, size, &found, &root(&map, size)));
        }
        for (old, new, expected) in PROOFS {
            let proof = consistency(&map, old, new).unwrap().unwrap();
            assert_eq!(texts(&proof), expected, "{old} to {new}");
            assert!(is_continued((old, &root(&map, old)), (new, &root(&map, new)), &proof));
        }
    }

    #[test]
    fn a_tree_that_is_not_there_has_no_root_and_no_proof() {
        let map = tree((0..5u8).map(|leaf| leaf_hash(&[leaf])));
        assert_eq!((root_of(&map, 6).unwrap(), consistency(&map, 2, 6).unwrap()), (None, None));
        assert_eq!(consistency(&map, 3, 2).unwrap(), None);
        assert_eq!(consistency(&map, 0, 5).unwrap(), Some(Vec::new()));
    }

    proptest! {
        #[test]
        fn every_tree_continues_the_ones_before_it_and_no_other(size in 1u64..100, at: prop::sample::Index) {
            let leaf = |number: u64| leaf_hash(&number.to_be_bytes());
            let map = tree((0..size).map(leaf));
            let other = tree((0..size).map(|number| leaf(number ^ 1)));
            for old in 1..=size {
                let proof = consistency(&map, old, size).unwrap().unwrap();
                let before = root(&map, old);
                let after = root(&map, size);
                prop_assert!(is_continued((old, &before), (size, &after), &proof), "{} to {}", old, size);
                prop_assert!(!is_continued((old, &root(&other, old)), (size, &after), &proof));
                prop_assert!(!is_continued((old, &before), (size, &root(&other, size)), &proof));
                let mut longer = proof.clone();
                longer.push(after);
                prop_assert!(!is_continued((old, &before), (size, &after), &longer));
                if !proof.is_empty() {
                    prop_assert!(!is_continued((old, &before), (size, &after), &proof[1..]));
                    let mut bent = proof.clone();
                    *at.get_mut(&mut bent) = leaf(u64::MAX);
                    prop_assert!(!is_continued((old, &before), (size, &after), &bent));
                }
            }
        }
    }
}
