//! The prost codec, with a guard against messages that are crafted to fill a node's memory. An empty list entry takes
//! two bytes on the wire and a hundred once decoded, so the fields of incoming messages are counted first.

use std::any::TypeId;
use std::marker::PhantomData;

use prost::Message;
use prost::bytes::Buf as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use symbolon_protocol::error::{ErrorCode, Refusal};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder};
use tonic_prost::{ProstDecoder, ProstEncoder};

use crate::convert::to_status;
use crate::v1::{Call, Frame, NumberedCall, SignCall};

/// The most fields in one message. It is far above any list's own limit, so that a client which exceeds such a limit
/// gets the specific error.
const FIELDS: usize = 1_024;

/// A codec that encodes `T`, and decodes `U` after counting its fields.
pub(crate) struct Counting<T, U>(PhantomData<fn(T) -> U>);

impl<T, U> Default for Counting<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for Counting<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = Self;

    fn encoder(&mut self) -> ProstEncoder<T> {
        ProstEncoder::default()
    }
    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<T, U: Message + Default + 'static> Decoder for Counting<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        if is_bloated::<U>(bytes.chunk()) {
            return Err(to_status(&Refusal::new(
                ErrorCode::TooLarge,
                format!("a message has at most {FIELDS} fields"),
            )));
        }
        ProstDecoder::default().decode(bytes)
    }
}

fn is_bloated<U: 'static>(bytes: &[u8]) -> bool {
    // The messages that a node receives, each with the fields that lead to the `Call` in it.
    let taken: [(_, &[u32]); 4] = [
        (TypeId::of::<Frame>(), &[]),
        (TypeId::of::<Call>(), &[]),
        (TypeId::of::<SignCall>(), &[1]),
        (TypeId::of::<NumberedCall>(), &[2, 1]),
    ];
    taken.iter().any(|(of, inner)| *of == TypeId::of::<U>() && fields(bytes, inner) > FIELDS)
}

/// Counts the fields of a message, and of the nested messages along the tags in `inner`. Each remaining byte of a
/// malformed message counts as a field, since it is unknown how far prost would read.
fn fields(mut bytes: &[u8], inner: &[u32]) -> usize {
    let mut count = 0;
    while count <= FIELDS
        && let Ok((tag, kind)) = decode_key(&mut bytes)
    {
        let before = bytes;
        if skip_field(kind, tag, &mut bytes, DecodeContext::default()).is_err() {
            return count + before.len();
        }
        let mut value = before.get(..before.len() - bytes.len()).unwrap_or_default();
        let deeper = inner
            .strip_prefix(&[tag])
            .filter(|_| kind == WireType::LengthDelimited && decode_varint(&mut value).is_ok());
        count += 1 + deeper.map_or(0, |deeper| fields(value, deeper));
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{Item, ListKeysReply, RoleSignature};

    fn refused<U: Message + 'static>(message: &U) -> bool {
        is_bloated::<U>(&message.encode_to_vec())
    }

    #[test]
    fn long_lists_are_found_wherever_they_stand() {
        for (count, expected) in [(200, false), (FIELDS + 1, true)] {
            let call = Call { signatures: vec![RoleSignature::default(); count], ..Call::default() };
            // Bytes that look like fields are none.
            let messages = vec![[0x12, 0].repeat(2 * FIELDS).into(); count];
            assert_eq!(refused(&call), expected);
            assert_eq!(refused(&Frame { hello: None, items: vec![Item::default(); count] }), expected);
            assert!(!refused(&ListKeysReply { keys: messages.clone(), ..ListKeysReply::default() }));
            for sign in
                [SignCall { call: Some(call), ..SignCall::default() }, SignCall { messages, ..SignCall::default() }]
            {
                assert_eq!(refused(&sign), expected);
                assert!(is_bloated::<SignCall>(&sign.encode_to_vec().repeat(6)), "what is said again adds up");
                assert_eq!(refused(&NumberedCall { number: 1, call: Some(sign), timeout_ms: 1 }), expected);
            }
        }
    }
}
