//! The age plugin (C2SP age-plugin): its recipients and identities, and the two state machines of `age-plugin-symbolon`.
//!
//! Neither a recipient nor an identity holds a secret. They say which key and context to use; the right to do so is the client's.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Stdin, Stdout};

use age::secrecy::ExposeSecret as _;
use age_core::format::{FileKey, Stanza};
use age_core::plugin::{BidirSend, Connection, IDENTITY_V1, RECIPIENT_V1};
use age_core::primitives::{bech32_decode, bech32_encode};
use bech32::Hrp;
use symbolon_files::escape;
use symbolon_files::secret::redact;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::evaluate::Label;
use symbolon_protocol::id::{KeyId, Name};
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::wire::{decode, encode};
use symbolon_protocol::wire_struct;
use tokio::runtime::Runtime;
use zeroize::Zeroizing;

use super::errors;
use super::header::STANZAS;
use super::stanza::{self, Locked};
use crate::base::error::Error;
use crate::data::encryption::{EncryptOptions, EncryptionContext};
use crate::data::wrapped::DecryptOptions;
use crate::format::kem::x25519_to_age;
use crate::transport::client::Client;
use crate::transport::connect::config::Config;
use crate::trust::VerifiedKey;

const RECIPIENT: Hrp = Hrp::parse_unchecked("age1symbolon");
const IDENTITY: Hrp = Hrp::parse_unchecked("age-plugin-symbolon-");
const FORMAT: u8 = 1;
/// age combines a recipient that has this label only with others that have it.
const POST_QUANTUM_LABEL: &str = "postquantum";

/// The data of a recipient or identity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Binding {
    /// The key's name and id. The id prevents the use of a key with the same name in another cluster.
    key: Option<(Name, KeyId)>,
    context: EncryptionContext,
    not_before_ms: Option<u64>,
}
wire_struct!(Binding { key, context, not_before_ms });

/// A file key, wrapped for one recipient.
struct Wrapped {
    stanza: Stanza,
    is_post_quantum: bool,
}

impl Binding {
    fn new(key: Option<&VerifiedKey>, options: &EncryptOptions) -> Result<Self, Error> {
        Label::check_context(&options.context)?;
        key.map_or(Ok(()), |key| stanza::check_target(key, options))?;
        let EncryptOptions { context, not_before_ms } = options.clone();
        Ok(Self { key: key.map(|key| (key.view.name.clone(), key.view.id)), context, not_before_ms })
    }

    fn encode(self, hrp: Hrp) -> String {
        bech32_encode(hrp, &encode(&(FORMAT, self)))
    }

    /// From the command that carries it. `age -j symbolon` sends an identity without data.
    fn parse(command: &Stanza, hrp: Hrp) -> Result<Self, Error> {
        let data = command.args.first().and_then(|text| {
            let is_ours = |found| (found == hrp).then_some(()).ok_or(());
            bech32_decode(text, drop, is_ours, |_, bytes| Ok(bytes.collect::<Vec<u8>>())).ok()
        });
        match data.as_deref().map(|data| (data.is_empty(), decode(data))) {
            Some((true, _)) => Ok(Self::default()),
            Some((_, Ok((FORMAT, binding)))) => Ok(binding),
            _ => Err(invalid("the recipient or identity is malformed, or from a newer release")),
        }
    }

    async fn wrap(&self, client: &Client, file_key: &FileKey) -> Result<Wrapped, Error> {
        let (name, id) = self.key.as_ref().ok_or_else(|| invalid("encrypting takes a recipient that names a key"))?;
        let key = client.look_up(name).await?;
        if key.view.id != *id {
            let message = format!("key `{name}` of this cluster is not the key that the recipient was made for");
            return Err(Error::new(ErrorCode::WrongCluster, message));
        }
        let options = EncryptOptions { context: self.context.clone(), not_before_ms: self.not_before_ms };
        let (stanza, version) = client.make_stanza(name, file_key, &options).await?;
        let is_post_quantum = match key.any_certified(version) {
            Some(_) => key.is_post_quantum(version),
            // The key was rotated since it was looked up.
            None => client.show_version(name, version).await?.is_post_quantum(version),
        };
        Ok(Wrapped { stanza, is_post_quantum })
    }

    fn is_for_agreement(&self) -> bool {
        self.key.as_ref().is_some_and(|(_, id)| id.purpose() == KeyPurpose::Agree)
    }

    fn expected(&self) -> DecryptOptions {
        DecryptOptions { context: self.context.clone(), key: self.key.as_ref().map(|(name, _)| name.clone()) }
    }
}

fn invalid(message: &str) -> Error {
    Error::new(ErrorCode::InvalidArgument, message)
        .with_hint("make one with `symbolon age recipient KEY` or `symbolon age identity KEY`")
}

fn mixed_recipients() -> Error {
    Error::new(
        ErrorCode::InvalidArgument,
        "a classical key beside a post-quantum one would let a quantum computer open the file",
    )
    .with_hint("leave the classical key out, or run `symbolon key rotate KEY --post-quantum`")
}

/// The age recipient of a key: `age1symbolon1...`, or for an `agree` key a native one, which needs no plugin.
///
/// # Errors
/// `wrong_state` for a key that does not encrypt, `invalid_argument` for options that it cannot enforce.
pub fn recipient(key: &VerifiedKey, options: &EncryptOptions) -> Result<String, Error> {
    let binding = Binding::new(Some(key), options)?;
    match key.purpose() {
        KeyPurpose::Agree => Ok(x25519_to_age(&stanza::active_x25519(key)?.1)),
        _ => Ok(binding.encode(RECIPIENT)),
    }
}

/// The age identity that opens files with this context: under one key, or under any `encrypt` key.
///
/// # Errors
/// As [`recipient`].
pub fn identity(key: Option<&VerifiedKey>, context: &EncryptionContext) -> Result<String, Error> {
    let binding = Binding::new(key, &EncryptOptions::default().with_context(context.clone()))?;
    Ok(binding.encode(IDENTITY).to_uppercase())
}

/// Runs one state machine of the age plugin protocol on standard input and output. It blocks, and runs a tokio runtime
/// of its own.
///
/// An error in `config` is passed to age like any other.
///
/// # Errors
/// When the state machine is unknown or age breaks the protocol.
pub fn serve(state_machine: &str, config: Result<Config, Error>) -> io::Result<()> {
    serve_with(state_machine, async { Client::connect(config?).await })
}

/// Like [`serve`], with a client that the caller makes.
///
/// # Errors
/// As [`serve`].
pub fn serve_with(state_machine: &str, client: impl Future<Output = Result<Client, Error>>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = runtime.block_on(client);
    let plugin = Plugin { client, runtime };
    match state_machine {
        RECIPIENT_V1 => plugin.encrypt(&mut Connection::accept()),
        IDENTITY_V1 => plugin.decrypt(&mut Connection::accept()),
        _ => Err(io::Error::new(io::ErrorKind::Unsupported, "--age-plugin must be recipient-v1 or identity-v1")),
    }
}

struct Plugin {
    client: Result<Client, Error>,
    runtime: Runtime,
}

type Age = Connection<Stdin, Stdout>;
type Replies<'a> = BidirSend<'a, Stdin, Stdout>;

impl Plugin {
    fn encrypt(&self, age: &mut Age) -> io::Result<()> {
        let [recipients, identities, file_keys, extensions] =
            receive(age, ["add-recipient", "add-identity", "wrap-file-key", "extension-labels"])?;
        let file_keys: Vec<_> = file_keys.into_iter().map(|command| Zeroizing::new(command.body)).collect();
        let file_keys = file_keys.iter().map(|bytes| stanza::file_key(bytes)).collect::<Option<Vec<_>>>();
        let file_keys = file_keys.ok_or_else(|| errors::invalid("age sent a malformed file key"))?;
        age.bidir_send(|mut age| {
            // The specification allows no stanza once any recipient has failed.
            let mut stanzas = Vec::new();
            for (kind, hrp, commands) in [("recipient", RECIPIENT, &recipients), ("identity", IDENTITY, &identities)] {
                for (index, command) in commands.iter().enumerate() {
                    match self.runtime.block_on(self.wrap(Binding::parse(command, hrp), &file_keys)) {
                        Ok(made) => stanzas.extend(made.into_iter().enumerate()),
                        Err(error) => return tell(&mut age, "error", &[kind, &index.to_string()], &error),
                    }
                }
            }
            let takes_labels = !extensions.is_empty();
            if takes_labels && stanzas.iter().any(|(_, wrapped)| wrapped.is_post_quantum) {
                if stanzas.iter().any(|(_, wrapped)| !wrapped.is_post_quantum) {
                    return tell(&mut age, "error", &["internal"], &mixed_recipients());
                }
                age.send("labels", &[POST_QUANTUM_LABEL], &[]).map(drop)?;
            }
            stanzas.iter().try_for_each(|(file, Wrapped { stanza, .. })| {
                age.send_stanza("recipient-stanza", &[&file.to_string()], stanza).map(drop)
            })
        })
    }

    async fn wrap(&self, binding: Result<Binding, Error>, file_keys: &[FileKey]) -> Result<Vec<Wrapped>, Error> {
        let binding = binding?;
        let client = self.client.as_ref().map_err(Error::clone)?;
        futures::future::try_join_all(file_keys.iter().map(|file_key| binding.wrap(client, file_key))).await
    }

    fn decrypt(&self, age: &mut Age) -> io::Result<()> {
        let [identities, stanzas, ..] = receive(age, ["add-identity", "recipient-stanza", "", ""])?;
        let mut files: BTreeMap<String, Vec<Stanza>> = BTreeMap::new();
        for Stanza { args, body, .. } in stanzas {
            let [file, tag, args @ ..] = args.as_slice() else { return Err(errors::invalid("a stanza has no type")) };
            files.entry(file.clone()).or_default().push(Stanza { tag: tag.clone(), args: args.to_vec(), body });
        }
        age.bidir_send(|mut age| {
            let mut bindings = Vec::new();
            for (index, command) in identities.iter().enumerate() {
                match Binding::parse(command, IDENTITY) {
                    Ok(binding) => bindings.push(binding),
                    Err(error) => return tell(&mut age, "error", &["identity", &index.to_string()], &error),
                }
            }
            files.iter().try_for_each(|(file, stanzas)| self.unwrap(&mut age, file, stanzas, &bindings))
        })
    }

    fn unwrap(&self, age: &mut Replies<'_>, file: &str, stanzas: &[Stanza], bindings: &[Binding]) -> io::Result<()> {
        for (index, one) in stanzas.iter().enumerate() {
            if let Err(error) = stanza::wrapped_keys(std::slice::from_ref(one)) {
                return tell(age, "error", &["stanza", file, &index.to_string()], &error);
            }
        }
        let is_ours = !stanza::wrapped_keys(stanzas).is_ok_and(|found| found.is_empty());
        let mut reasons = Vec::new();
        for binding in bindings.iter().filter(|one| is_ours || (one.is_for_agreement() && stanza::has_x25519(stanzas)))
        {
            let client = self.client.as_ref().map_err(|error| Locked::Failed(error.clone()));
            match client.and_then(|client| self.runtime.block_on(unlock(client, stanzas, &binding.expected()))) {
                Ok(file_key) => return age.send("file-key", &[file], file_key.expose_secret()).map(drop),
                Err(reason) => reasons.push(reason),
            }
        }
        // An error ends the decryption. After a message, age goes on to its other identities.
        match reasons.iter().find(|reason| matches!(reason, Locked::Failed(_))).or(reasons.first()) {
            // A recovery key must still work while the cluster is away.
            Some(Locked::Failed(error)) if self.client.is_err() || error.is_retryable() => tell(age, "msg", &[], error),
            Some(Locked::Failed(error)) => tell(age, "error", &["internal"], error),
            Some(Locked::NoMatch(error)) => {
                let hint = "`symbolon age identity KEY --context NAME=VALUE` makes an identity for a key and context";
                tell(age, "msg", &[], &error.clone().with_hint(hint))
            }
            None => Ok(()),
        }
    }
}

async fn unlock(client: &Client, stanzas: &[Stanza], expected: &DecryptOptions) -> Result<FileKey, Locked> {
    if stanzas.len() > STANZAS {
        let message = format!("the file has more than {} stanzas", STANZAS);
        return Err(Error::new(ErrorCode::TooLarge, message).with_hint("decrypt it with another identity").into());
    }
    Ok(client.unlock(stanzas, expected).await?.file_key)
}

/// The first phase: every command of up to four kinds.
fn receive(age: &mut Age, [a, b, c, d]: [&str; 4]) -> io::Result<[Vec<Stanza>; 4]> {
    let keep = Ok::<Stanza, Infallible>;
    let (a, b, c, d) = age.unidir_receive((a, keep), (b, keep), (Some(c), keep), (Some(d), keep))?;
    Ok([a.ok(), b.ok(), c.and_then(Result::ok), d.and_then(Result::ok)].map(Option::unwrap_or_default))
}

fn tell(age: &mut Replies<'_>, command: &str, metadata: &[&str], error: &Error) -> io::Result<()> {
    let hint = error.hint();
    let text = escape::line(&redact(&format!("{error} (hint: {hint})")));
    age.send(command, metadata, text.as_bytes()).map(drop)
}
