//! RSA keys for tests. They protect nothing.

/// The modulus and private exponent of one of four keys: of 2048, 2048, 2049 and 4096 bits.
pub(crate) fn key(number: usize) -> [Vec<u8>; 2] {
    let numbers = include_str!("test-keys.txt").lines().nth(number).unwrap().split_once(' ').unwrap();
    <[&str; 2]>::from(numbers).map(|number| hex::decode(number).unwrap())
}
