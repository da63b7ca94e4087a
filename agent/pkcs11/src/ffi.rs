//! The C interface. Each function checks its pointers for null, and otherwise trusts them to be as PKCS#11 describes.

use std::ffi::c_void;
use std::panic::{AssertUnwindSafe, catch_unwind};

#[allow(clippy::wildcard_imports, reason = "the names of the standard")]
use cryptoki_sys::*;
use rand_core::{OsRng, RngCore as _};

use crate::Result;
use crate::info::{CRYPTOKI, module_info, slot_info, token_info};
use crate::module::{self, Session, with_session, with_slot, with_token};
use crate::operation::{self, Input, Operation, Producing};
use crate::process::{self, with_module};
use crate::wire::{Attributes, DATA_BYTES, Request};

/// The module's only exported symbol.
///
/// # Safety
/// `list` is null or valid for writing.
#[unsafe(no_mangle)]
unsafe extern "C" fn C_GetFunctionList(list: *mut *mut CK_FUNCTION_LIST) -> CK_RV {
    guard(|| unsafe { put(list, (&raw const FUNCTIONS).cast_mut()) })
}

/// Keeps a panic from unwinding into the caller.
fn guard(work: impl FnOnce() -> Result) -> CK_RV {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or(Err(CKR_GENERAL_ERROR)).err().unwrap_or(CKR_OK)
}

/// Defines the function list. A supported function runs under [`guard`]; the others are grouped by their number of arguments.
macro_rules! functions {
    (
        supported { $(fn $name:ident($($argument:tt: $type:ty),*) $body:block)* }
        unsupported { $($stub:ident($($parameter:ident),*): $($missing:ident),*;)* }
    ) => {
        $(
            #[expect(non_snake_case, reason = "the names of the standard")]
            unsafe extern "C" fn $name($($argument: $type),*) -> CK_RV {
                guard(|| $body)
            }
        )*
        $(
            extern "C" fn $stub<$($parameter),*>($(_: $parameter),*) -> CK_RV {
                CKR_FUNCTION_NOT_SUPPORTED
            }
        )*
        static FUNCTIONS: CK_FUNCTION_LIST = CK_FUNCTION_LIST {
            version: CRYPTOKI,
            C_GetFunctionList: Some(C_GetFunctionList),
            $($name: Some($name),)*
            $($($missing: Some($stub),)*)*
        };
    };
}

functions! {
    supported {
        // The arguments are about threads and locks. The module starts no thread, and uses the system's locks.
        fn C_Initialize(_: *mut c_void) {
            process::initialize()
        }

        fn C_Finalize(_: *mut c_void) {
            process::finalize()
        }

        fn C_GetInfo(info: *mut CK_INFO) {
            with_module(|_| unsafe { put(info, module_info()) })
        }

        fn C_GetSlotList(with_tokens: CK_BBOOL, slots: *mut CK_SLOT_ID, count: *mut CK_ULONG) {
            // The list must not grow between the call for its length and the call that fetches it.
            if !with_module(|module| Ok(std::mem::replace(&mut module.was_asked, true)))? || slots.is_null() {
                // A failure leaves the slots empty.
                let _ = module::refresh();
            }
            with_module(|module| unsafe { fill(&module.slots(with_tokens != CK_FALSE), slots, count) })
        }

        fn C_GetSlotInfo(slot: CK_SLOT_ID, info: *mut CK_SLOT_INFO) {
            with_slot(slot, |found| unsafe { put(info, slot_info(found)) })
        }

        fn C_GetTokenInfo(slot: CK_SLOT_ID, info: *mut CK_TOKEN_INFO) {
            with_token(slot, |found| unsafe { put(info, token_info(slot, found)) })
        }

        fn C_GetMechanismList(slot: CK_SLOT_ID, mechanisms: *mut CK_MECHANISM_TYPE, count: *mut CK_ULONG) {
            with_token(slot, |found| unsafe { fill(&Vec::from_iter(found.mechanisms.keys().copied()), mechanisms, count) })
        }

        fn C_GetMechanismInfo(slot: CK_SLOT_ID, mechanism: CK_MECHANISM_TYPE, info: *mut CK_MECHANISM_INFO) {
            with_token(slot, |found| {
                let flags = *found.mechanisms.get(&mechanism).ok_or(CKR_MECHANISM_INVALID)?;
                let (least, most) = if flags == CKF_DIGEST { (0, 0) } else { found.key_bits };
                unsafe { put(info, CK_MECHANISM_INFO { ulMinKeySize: least, ulMaxKeySize: most, flags }) }
            })
        }

        fn C_OpenSession(slot: CK_SLOT_ID, flags: CK_FLAGS, _: *mut c_void, _: CK_NOTIFY, session: *mut CK_SESSION_HANDLE) {
            with_token(slot, |_| unsafe { put(session, CK_INVALID_HANDLE) })?;
            if flags & CKF_SERIAL_SESSION == 0 {
                return Err(CKR_SESSION_PARALLEL_NOT_SUPPORTED);
            }
            // Some programs sign only in a read-write session, so one is granted also if nothing can be written.
            with_module(|module| unsafe { put(session, module.open_session(slot, flags)?) })
        }

        fn C_CloseSession(session: CK_SESSION_HANDLE) {
            with_module(|module| module.close_session(session))
        }

        fn C_CloseAllSessions(slot: CK_SLOT_ID) {
            with_module(|module| module.close_sessions(slot))
        }

        fn C_GetSessionInfo(session: CK_SESSION_HANDLE, info: *mut CK_SESSION_INFO) {
            with_session(session, |&mut Session { slot, flags, .. }| {
                let state = if flags & CKF_RW_SESSION == 0 { CKS_RO_USER_FUNCTIONS } else { CKS_RW_USER_FUNCTIONS };
                unsafe { put(info, CK_SESSION_INFO { slotID: slot, state, flags, ulDeviceError: 0 }) }
            })
        }

        // The socket's permissions decide who may sign. A token asks for no login, but some programs log in anyway.
        fn C_Login(session: CK_SESSION_HANDLE, user: CK_USER_TYPE, _: *mut CK_UTF8CHAR, _: CK_ULONG) {
            with_session(session, |_| if user == CKU_SO { Err(CKR_USER_TYPE_INVALID) } else { Ok(()) })
        }

        fn C_Logout(session: CK_SESSION_HANDLE) {
            with_session(session, |_| Ok(()))
        }

        fn C_GetAttributeValue(session: CK_SESSION_HANDLE, object: CK_OBJECT_HANDLE, template: *mut CK_ATTRIBUTE, count: CK_ULONG) {
            let object = with_module(|module| module.object(session, object))?;
            let mut result = Ok(());
            // One attribute that fails does not keep the others from being returned.
            for wanted in unsafe { slice_mut(template, count) }? {
                let copied = match object.attributes.get(&wanted.type_) {
                    Some(value) => unsafe { fill(value, wanted.pValue.cast(), &raw mut wanted.ulValueLen) },
                    None if wanted.type_ == CKA_VALUE && object.signer.is_some() => Err(CKR_ATTRIBUTE_SENSITIVE),
                    None => Err(CKR_ATTRIBUTE_TYPE_INVALID),
                };
                if copied.is_err() {
                    wanted.ulValueLen = CK_UNAVAILABLE_INFORMATION;
                    result = copied;
                }
            }
            result
        }

        fn C_FindObjectsInit(session: CK_SESSION_HANDLE, template: *mut CK_ATTRIBUTE, count: CK_ULONG) {
            with_session(session, |_| Ok(()))?;
            let read = |wanted: &CK_ATTRIBUTE| Ok((wanted.type_, unsafe { slice(wanted.pValue.cast(), wanted.ulValueLen) }?));
            let template = unsafe { slice(template, count) }?.iter().map(read).collect::<Result<Vec<_>>>()?;
            module::refresh()?;
            with_module(|module| module.begin_search(session, &template))
        }

        fn C_FindObjects(session: CK_SESSION_HANDLE, objects: *mut CK_OBJECT_HANDLE, most: CK_ULONG, count: *mut CK_ULONG) {
            with_session(session, |session| {
                let found = session.found.as_mut().ok_or(CKR_OPERATION_NOT_INITIALIZED)?;
                if objects.is_null() {
                    return Err(CKR_ARGUMENTS_BAD);
                }
                unsafe { put(count, most) }?;
                unsafe { fill(&Vec::from_iter(found.take(most as usize)), objects, count) }
            })
        }

        fn C_FindObjectsFinal(session: CK_SESSION_HANDLE) {
            with_session(session, |session| module::end(&mut session.found).map(drop))
        }

        fn C_SignInit(session: CK_SESSION_HANDLE, mechanism: *mut CK_MECHANISM, key: CK_OBJECT_HANDLE) {
            let input = unsafe { input_for(mechanism) }?;
            with_module(|module| module.begin_signing(session, input, key))
        }

        fn C_Sign(session: CK_SESSION_HANDLE, data: *mut CK_BYTE, bytes: CK_ULONG, signature: *mut CK_BYTE, length: *mut CK_ULONG) {
            unsafe { produce(session, |session| &mut session.signing, (data, bytes), signature, length) }
        }

        fn C_SignUpdate(session: CK_SESSION_HANDLE, data: *mut CK_BYTE, bytes: CK_ULONG) {
            unsafe { update(session, |session| &mut session.signing, (data, bytes)) }
        }

        fn C_SignFinal(session: CK_SESSION_HANDLE, signature: *mut CK_BYTE, length: *mut CK_ULONG) {
            unsafe { produce(session, |session| &mut session.signing, NO_DATA, signature, length) }
        }

        fn C_VerifyInit(session: CK_SESSION_HANDLE, mechanism: *mut CK_MECHANISM, key: CK_OBJECT_HANDLE) {
            let input = unsafe { input_for(mechanism) }?;
            with_module(|module| module.begin_verifying(session, input, key))
        }

        fn C_Verify(session: CK_SESSION_HANDLE, data: *mut CK_BYTE, bytes: CK_ULONG, signature: *mut CK_BYTE, length: CK_ULONG) {
            unsafe { take_with(session, |session| &mut session.verifying, (data, bytes))?.finish(slice(signature, length)?) }
        }

        fn C_VerifyUpdate(session: CK_SESSION_HANDLE, data: *mut CK_BYTE, bytes: CK_ULONG) {
            unsafe { update(session, |session| &mut session.verifying, (data, bytes)) }
        }

        fn C_VerifyFinal(session: CK_SESSION_HANDLE, signature: *mut CK_BYTE, length: CK_ULONG) {
            unsafe { take_with(session, |session| &mut session.verifying, NO_DATA)?.finish(slice(signature, length)?) }
        }

        fn C_DigestInit(session: CK_SESSION_HANDLE, mechanism: *mut CK_MECHANISM) {
            let hasher = operation::hasher(unsafe { input_for(mechanism) }?.mechanism)?;
            with_session(session, |session| module::begin(&mut session.digesting, hasher))
        }

        fn C_Digest(session: CK_SESSION_HANDLE, data: *mut CK_BYTE, bytes: CK_ULONG, digest: *mut CK_BYTE, length: *mut CK_ULONG) {
            unsafe { produce(session, |session| &mut session.digesting, (data, bytes), digest, length) }
        }

        fn C_DigestUpdate(session: CK_SESSION_HANDLE, data: *mut CK_BYTE, bytes: CK_ULONG) {
            unsafe { update(session, |session| &mut session.digesting, (data, bytes)) }
        }

        fn C_DigestFinal(session: CK_SESSION_HANDLE, digest: *mut CK_BYTE, length: *mut CK_ULONG) {
            unsafe { produce(session, |session| &mut session.digesting, NO_DATA, digest, length) }
        }

        fn C_SeedRandom(session: CK_SESSION_HANDLE, _: *mut CK_BYTE, _: CK_ULONG) {
            with_session(session, |_| Err(CKR_RANDOM_SEED_NOT_SUPPORTED))
        }

        fn C_GenerateRandom(session: CK_SESSION_HANDLE, random: *mut CK_BYTE, bytes: CK_ULONG) {
            with_session(session, |_| Ok(()))?;
            OsRng.try_fill_bytes(unsafe { slice_mut(random, bytes) }?).map_err(|_| CKR_DEVICE_ERROR)
        }

        fn C_GenerateKeyPair(
            session: CK_SESSION_HANDLE,
            mechanism: *mut CK_MECHANISM,
            public: *mut CK_ATTRIBUTE,
            public_count: CK_ULONG,
            private: *mut CK_ATTRIBUTE,
            private_count: CK_ULONG,
            public_key: *mut CK_OBJECT_HANDLE,
            private_key: *mut CK_OBJECT_HANDLE
        ) {
            let mechanism = unsafe { input_for(mechanism) }?.mechanism;
            let public = unsafe { attributes(public, public_count) }?;
            let private = unsafe { attributes(private, private_count) }?;
            let handles = [public_key, private_key];
            handles.into_iter().try_for_each(|handle| unsafe { put(handle, CK_INVALID_HANDLE) })?;
            let pair = module::generate(session, mechanism, &public, private)?;
            with_module(|module| {
                handles.into_iter().zip(pair).try_for_each(|(handle, object)| unsafe { put(handle, module.adopt(session, object)?) })
            })
        }

        fn C_CreateObject(session: CK_SESSION_HANDLE, template: *mut CK_ATTRIBUTE, count: CK_ULONG, handle: *mut CK_OBJECT_HANDLE) {
            let template = unsafe { attributes(template, count) }?;
            unsafe { put(handle, CK_INVALID_HANDLE) }?;
            unsafe { put(handle, module::create(session, template)?) }
        }

        fn C_SetAttributeValue(session: CK_SESSION_HANDLE, handle: CK_OBJECT_HANDLE, template: *mut CK_ATTRIBUTE, count: CK_ULONG) {
            let template = unsafe { attributes(template, count) }?;
            if module::is_session_object(session, handle)? {
                return Err(CKR_ACTION_PROHIBITED);
            }
            module::change::<()>(session, |module, _| {
                Ok(Request::Modify { object: module.unique_id(session, handle)?, template: template.clone() })
            })?;
            with_module(|module| module.amend(session, handle, template))
        }

        fn C_DestroyObject(session: CK_SESSION_HANDLE, handle: CK_OBJECT_HANDLE) {
            module::destroy(session, handle)
        }
    }
    unsupported {
        unsupported1(A): C_GetFunctionStatus, C_CancelFunction;
        unsupported2(A, B): C_DigestKey;
        unsupported3(A, B, C): C_InitPIN, C_GetOperationState, C_GetObjectSize, C_EncryptInit, C_EncryptFinal,
            C_DecryptInit, C_DecryptFinal, C_SignRecoverInit, C_VerifyRecoverInit, C_WaitForSlotEvent;
        unsupported4(A, B, C, D): C_InitToken;
        unsupported5(A, B, C, D, E): C_SetPIN, C_SetOperationState, C_CopyObject, C_Encrypt, C_EncryptUpdate,
            C_Decrypt, C_DecryptUpdate, C_SignRecover, C_VerifyRecover, C_DigestEncryptUpdate,
            C_DecryptDigestUpdate, C_SignEncryptUpdate, C_DecryptVerifyUpdate, C_GenerateKey;
        unsupported6(A, B, C, D, E, F): C_WrapKey, C_DeriveKey;
        unsupported8(A, B, C, D, E, F, G, H): C_UnwrapKey;
    }
}

/// A caller's bytes, and their number.
type Data = (*mut CK_BYTE, CK_ULONG);
/// Where a session has an operation of one kind.
type Place<O> = fn(&mut Session) -> &mut Option<O>;

const NO_DATA: Data = (std::ptr::null_mut(), 0);

/// Ends an operation, and adds data to it. Hashing may take long, so it holds no lock.
unsafe fn take_with<O: Operation>(session: CK_SESSION_HANDLE, place: Place<O>, (data, bytes): Data) -> Result<O> {
    let mut operation = with_session(session, |session| module::end(place(session)))?;
    operation.add(unsafe { slice(data, bytes) }?)?;
    Ok(operation)
}

/// Adds data to an operation. An error ends it.
unsafe fn update<O: Operation>(session: CK_SESSION_HANDLE, place: Place<O>, data: Data) -> Result {
    let operation = unsafe { take_with(session, place, data) }?;
    with_session(session, |session| module::begin(place(session), operation))
}

/// Finishes an operation with `data`, whose buffer may also take the output. A call that only learns the length leaves the
/// operation active; any other ends it.
unsafe fn produce<O: Producing>(
    session: CK_SESSION_HANDLE,
    place: Place<O>,
    data: Data,
    output: *mut CK_BYTE,
    length: *mut CK_ULONG,
) -> Result {
    let has_room = with_session(session, |session| {
        let operation = module::end(place(session))?;
        let room = unsafe { length.as_mut() }.ok_or(CKR_ARGUMENTS_BAD)?;
        let needed = operation.output_bytes() as CK_ULONG;
        *place(session) = Some(operation);
        Ok(std::mem::replace(room, needed) >= needed)
    })?;
    match has_room {
        _ if output.is_null() => Ok(()),
        false => Err(CKR_BUFFER_TOO_SMALL),
        true => unsafe { fill(&take_with(session, place, data)?.finish()?, output, length) },
    }
}

/// Copies a template for the agent.
unsafe fn attributes(template: *mut CK_ATTRIBUTE, count: CK_ULONG) -> Result<Attributes> {
    let mut all = Attributes::new();
    let mut room = DATA_BYTES / 2;
    for given in unsafe { slice(template, count) }? {
        let value: &[u8] = unsafe { slice(given.pValue.cast(), given.ulValueLen) }?;
        room = room.checked_sub(value.len() + size_of::<CK_ATTRIBUTE>()).ok_or(CKR_ATTRIBUTE_VALUE_INVALID)?;
        if all.insert(given.type_, value.to_vec()).is_some_and(|earlier| earlier != value) {
            return Err(CKR_TEMPLATE_INCONSISTENT);
        }
    }
    Ok(all)
}

unsafe fn input_for(mechanism: *mut CK_MECHANISM) -> Result<Input> {
    let mechanism = unsafe { mechanism.as_ref() }.ok_or(CKR_ARGUMENTS_BAD)?;
    Ok(Input::new(mechanism.mechanism, unsafe { check_parameter(mechanism) }?))
}

/// The parameters of PSS that the cluster signs with: a mechanism that hashes, its hash, its mask and its salt.
const PSS: [(CK_MECHANISM_TYPE, CK_MECHANISM_TYPE, CK_RSA_PKCS_MGF_TYPE, CK_ULONG); 3] = [
    (CKM_SHA256_RSA_PKCS_PSS, CKM_SHA256, CKG_MGF1_SHA256, 32),
    (CKM_SHA384_RSA_PKCS_PSS, CKM_SHA384, CKG_MGF1_SHA384, 48),
    (CKM_SHA512_RSA_PKCS_PSS, CKM_SHA512, CKG_MGF1_SHA512, 64),
];

/// Returns the length that the data must have, if any. Only PSS has a parameter. One for EdDSA selects Ed25519ctx or Ed25519ph,
/// unless it is empty.
unsafe fn check_parameter(
    &CK_MECHANISM { mechanism, pParameter, ulParameterLen }: &CK_MECHANISM,
) -> Result<Option<usize>> {
    let takes_digest = mechanism == CKM_RSA_PKCS_PSS;
    if takes_digest || PSS.iter().any(|(hashing, ..)| *hashing == mechanism) {
        if pParameter.is_null() || ulParameterLen as usize != size_of::<CK_RSA_PKCS_PSS_PARAMS>() {
            return Err(CKR_MECHANISM_PARAM_INVALID);
        }
        let given = unsafe { pParameter.cast::<CK_RSA_PKCS_PSS_PARAMS>().read_unaligned() };
        let is_known = PSS.into_iter().any(|(hashing, hash, mask, salt)| {
            (hash, mask, salt) == (given.hashAlg, given.mgf, given.sLen) && (takes_digest || hashing == mechanism)
        });
        return is_known.then_some(takes_digest.then_some(given.sLen as usize)).ok_or(CKR_MECHANISM_PARAM_INVALID);
    }
    let is_empty_eddsa = || {
        let is_eddsa = mechanism == CKM_EDDSA && ulParameterLen as usize == size_of::<CK_EDDSA_PARAMS>();
        is_eddsa && {
            let parameters = unsafe { pParameter.cast::<CK_EDDSA_PARAMS>().read_unaligned() };
            parameters.phFlag == CK_FALSE && parameters.ulContextDataLen == 0
        }
    };
    if pParameter.is_null() || ulParameterLen == 0 || is_empty_eddsa() {
        Ok(None)
    } else {
        Err(CKR_MECHANISM_PARAM_INVALID)
    }
}

unsafe fn put<T>(out: *mut T, value: T) -> Result {
    if out.is_null() {
        return Err(CKR_ARGUMENTS_BAD);
    }
    unsafe { out.write(value) };
    Ok(())
}

/// Returns a list in the standard's way: `count` gives the buffer's size, and gets the list's. Without a buffer, that is all.
unsafe fn fill<T: Copy>(items: &[T], buffer: *mut T, count: *mut CK_ULONG) -> Result {
    let needed = items.len() as CK_ULONG;
    let fits = count.is_null() || buffer.is_null() || unsafe { count.read() } >= needed;
    unsafe { put(count, needed) }?;
    if !fits {
        return Err(CKR_BUFFER_TOO_SMALL);
    }
    if !buffer.is_null() {
        unsafe { buffer.copy_from_nonoverlapping(items.as_ptr(), items.len()) };
    }
    Ok(())
}

/// The number of items at a pointer, if a slice can have that many.
fn checked_length<T>(start: *const T, count: CK_ULONG) -> Result<usize> {
    let count = usize::try_from(count).ok().filter(|count| *count <= isize::MAX.unsigned_abs() / size_of::<T>());
    count.filter(|count| *count == 0 || (!start.is_null() && start.is_aligned())).ok_or(CKR_ARGUMENTS_BAD)
}

unsafe fn slice<'a, T>(start: *mut T, count: CK_ULONG) -> Result<&'a [T]> {
    checked_length(start, count)
        .map(|count| if count == 0 { &[][..] } else { unsafe { std::slice::from_raw_parts(start, count) } })
}

unsafe fn slice_mut<'a, T>(start: *mut T, count: CK_ULONG) -> Result<&'a mut [T]> {
    Ok(match checked_length(start, count)? {
        0 => &mut [],
        count => unsafe { std::slice::from_raw_parts_mut(start, count) },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_an_error_and_leaves_the_module_usable() {
        let panic = |_: &mut _| std::panic::resume_unwind(Box::new(()));
        assert_eq!([guard(process::initialize), guard(|| with_module(panic))], [CKR_OK, CKR_GENERAL_ERROR]);
        assert_eq!(guard(|| with_module(|module| module.close_session(1))), CKR_SESSION_HANDLE_INVALID);
    }
}
