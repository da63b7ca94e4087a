//! The seeds of an RSA generation, as somebody derives them who sees all its private messages.

use sha2::{Digest as _, Sha256};
use symbolon_protocol::id::Digest;

/// The parties that share a seed.
#[derive(Debug, Clone)]
pub struct Group {
    /// Their numbers, ascending.
    pub members: Vec<usize>,
    /// Each member's contribution.
    pub contributions: Vec<[u8; 32]>,
    /// The seed.
    pub seed: [u8; 32],
}

/// The specification's H, in the domain `symbolon/DOMAIN/v1`.
#[must_use]
pub fn hash(domain: &str, parts: &[&[u8]]) -> [u8; 32] {
    let tag = format!("symbolon/{domain}/v1");
    let framed = |hash: Sha256, part: &&[u8]| hash.chain_update((part.len() as u32).to_be_bytes()).chain_update(part);
    [tag.as_bytes()].iter().chain(parts).fold(Sha256::new(), framed).finalize().into()
}

/// The session of an attempt.
#[must_use]
pub fn session(attempt: &Digest, bits: u32) -> [u8; 32] {
    hash("rsa-generation/session", &[attempt.as_bytes(), &bits.to_be_bytes()])
}

/// The members of each group: the holders of each piece, and then the pairs.
fn members_of_groups(threshold: usize) -> Vec<Vec<usize>> {
    let parties = 2 * threshold - 1;
    let sets = |size: usize| (0..1u32 << parties).filter(move |set| set.count_ones() as usize == size);
    let members = |set: u32| Vec::from_iter((0..parties).filter(|party| (set >> party) & 1 == 1));
    sets(threshold - 1).map(|lacking| !lacking).chain(sets(2)).map(members).collect()
}

/// What party `from` reveals to party `to`, found among `draws` by the commitments in its `first_message`.
#[must_use]
pub fn reveal_among(
    session: &[u8; 32],
    threshold: usize,
    from: u8,
    to: u8,
    first_message: &[u8],
    draws: &[[u8; 32]],
) -> Vec<u8> {
    let is_committed = |number: u16, draw: &[u8; 32]| {
        let commitment = hash("replicated/commitment", &[session, &number.to_be_bytes(), &[from], draw]);
        first_message.as_rchunks::<32>().1.contains(&commitment)
    };
    let groups = (0u16..).zip(members_of_groups(threshold));
    let common = groups.filter(|(_, members)| members.contains(&from.into()) && members.contains(&to.into()));
    common.filter_map(|(number, _)| draws.iter().find(|draw| is_committed(number, draw))).flatten().copied().collect()
}

/// The holders of each piece, and then the pairs. `revealed` gives the private message from one party to another.
/// `None` if one is missing or too short.
pub fn groups<'a>(
    session: &[u8; 32],
    threshold: usize,
    revealed: impl Fn(usize, usize) -> Option<&'a [u8]>,
) -> Option<Vec<Group>> {
    let mut groups: Vec<Group> = Vec::new();
    for (number, members) in (0u16..).zip(members_of_groups(threshold)) {
        let mut contributions = Vec::new();
        for &from in &members {
            let to = *members.iter().find(|member| **member != from)?;
            let earlier = groups.iter().filter(|group| group.members.contains(&from) && group.members.contains(&to));
            contributions.push(*revealed(from, to)?.as_chunks::<32>().0.get(earlier.count())?);
        }
        let number = number.to_be_bytes();
        let parts = [session.as_slice(), &number].into_iter().chain(contributions.iter().map(|own| own.as_slice()));
        groups.push(Group { seed: hash("replicated/seed", &Vec::from_iter(parts)), members, contributions });
    }
    Some(groups)
}
