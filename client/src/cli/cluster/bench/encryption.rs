//! `symbolon bench encrypt` and `decrypt`, and their arithmetic limit: `evaluation-v1`.
//!
//! The limit is the cryptography of one request in a tight loop on every core, without network, disk or authorisation. The client
//! draws its reply key and signs the request; each of t holders verifies that, and computes, proves, seals and signs its
//! contribution; the client opens, checks and combines them, and encrypts or decrypts 32 bytes.

use std::sync::Arc;

use rand_core::OsRng;
use serde::Serialize;
use symbolon_client::encryption::{Ciphertext, EncryptOptions, EncryptionContext, Output};
use symbolon_client::{Client, Name};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::evaluate::{Item, Operation, Request, Seed, Session, contribute};
use symbolon_protocol::id::Digest;
use symbolon_protocol::id::{NodeId, RequestId};
use symbolon_protocol::identity::Identity;
use symbolon_protocol::payload::RAW;
use symbolon_protocol::request::{Command, MessageDigest, Purpose, RequestBody, SignedRequest, VersionSelector};
use symbolon_protocol::sign::HolderShare;

use super::bounds::{CLIENTS, SECONDS};
use super::limit::{self, cores};
use super::sign::{Limit, measured, random_message};
use super::tally::{Measured, Tally};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::out::{Done, fail};
use crate::cli::common::parse;

const METHOD: &str = "evaluation-v1";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of a key with purpose encrypt
    #[arg(long, value_parser = parse::name)]
    key: Name,
    /// Number of concurrent clients
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=CLIENTS))]
    clients: u32,
    /// Duration of the run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=SECONDS))]
    seconds: u32,
}

#[derive(Debug, Serialize)]
struct Report {
    #[serde(flatten)]
    measured: Measured,
    arithmetic: Limit,
    key: String,
    clients: u32,
    threshold: usize,
    holders: usize,
    cores: usize,
    release: &'static str,
}

pub(super) async fn run(context: &Context, args: Args, operation: Operation) -> Done {
    let client = context.client(DEADLINE).await?;
    let Some(core) = client.show_key(&args.key).await?.current().map(|certified| certified.core.clone()) else {
        return fail(ErrorCode::WrongState, format!("key `{}` has no active version", args.key));
    };
    // Connections and certificates first: they are not what is measured.
    let mut samples = Vec::new();
    for node in 0..client.trust().membership().members.len() {
        samples.push(client.starting_at(node).encrypt(&args.key, &random_message(), &EncryptOptions::default()).await?);
    }
    let threshold = core.threshold.get();
    let holders = core.roster.len();
    let encrypts = operation.encrypts();
    context.out.note(&format!("measuring the limit ({METHOD}; {threshold} of {holders}, {} cores)", cores()));
    let limit = measured(move || arithmetic_limit(core, encrypts).map_err(|error| error.to_string())).await?;
    context.out.note(&format!("running {} clients for {} s", args.clients, args.seconds));
    let key = Arc::new(args.key.clone());
    let sample = Arc::new(samples.pop().filter(|_| !encrypts));
    let call = move |client: Arc<Client>| {
        let key = Arc::clone(&key);
        let sample = Arc::clone(&sample);
        async move {
            match &*sample {
                Some(ciphertext) => client.decrypt(ciphertext, &EncryptionContext::new()).await.map(drop),
                None => client.encrypt(&key, &random_message(), &EncryptOptions::default()).await.map(drop),
            }
        }
    };
    let measured = Tally::of_calls(&client, (args.clients, args.seconds), call).await?;
    let arithmetic = Limit::new(METHOD, limit, measured.per_second);
    let release = env!("CARGO_PKG_VERSION");
    let report = Report {
        measured,
        arithmetic,
        key: args.key.to_string(),
        clients: args.clients,
        threshold,
        holders,
        cores: cores(),
        release,
    };
    if context.out.is_json() {
        return context.out.json(&report);
    }
    context.out.line(&report.measured.to_string())?;
    context.out.line(&report.arithmetic.line(threshold, holders))
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn arithmetic_limit(like: CertificateCore, encrypts: bool) -> Result<f64, Failure> {
    let parties = Parties::like(like)?;
    let sample = parties.encrypt(&random_message())?;
    Ok(limit::on_all_cores(
        |message| if encrypts { parties.encrypt(message).map(drop) } else { parties.decrypt(&sample) },
    )?)
}

/// A client and t holders in one process, with a key that is generated there and never joined or stored.
struct Parties {
    identity: Identity,
    core: CertificateCore,
    shares: Vec<HolderShare>,
}

impl Parties {
    fn like(core: CertificateCore) -> Result<Self, Failure> {
        let size = u16::try_from(core.roster.len())?;
        let group = limit::generate(u16::try_from(core.threshold.get())?, size)?;
        let roster: Vec<NodeId> = (1..=size).filter_map(NodeId::new).collect();
        let array = |bytes: Vec<u8>| <[u8; 32]>::try_from(bytes.as_slice());
        let verifying = group.public.verifying_shares().values().map(|share| Ok(array(share.serialize()?)?));
        let core = CertificateCore {
            public_key: array(group.public.verifying_key().serialize()?)?,
            verifying_shares: verifying.collect::<Result<_, Failure>>()?,
            holders: roster.clone(),
            roster,
            // The limit is that of the curve's arithmetic, also for a post-quantum version.
            transcript: Digest::from_bytes([0; 32]),
            ..core
        };
        let shares = core.roster.iter().zip(group.signers.values());
        let shares = shares
            .map(|(node, key)| Ok(HolderShare::new(*node, array(key.signing_share().serialize())?.into(), &core)?));
        Ok(Self { identity: Identity::generate(&mut OsRng), shares: shares.collect::<Result<_, Failure>>()?, core })
    }

    fn encrypt(&self, plaintext: &[u8]) -> Result<Ciphertext, Refusal> {
        let body = Seed::generate(&mut OsRng).encrypt(plaintext)?;
        let output = self.evaluate(Operation::Encrypt, body.item(EncryptionContext::new(), 0))?;
        Ok(body.wrap_seed((self.core.key, self.core.version), 0, &output))
    }

    fn decrypt(&self, ciphertext: &Ciphertext) -> Result<(), Refusal> {
        let output = self.evaluate(Operation::Decrypt, ciphertext.header.item(EncryptionContext::new()))?;
        ciphertext.clone().unwrap_seed(&output)?.plaintext().map(drop)
    }

    fn evaluate(&self, operation: Operation, item: Item) -> Result<Output, Refusal> {
        let session = Session::new(operation, vec![item], &mut OsRng)?;
        let messages = session.messages();
        let body = RequestBody {
            cluster: self.core.cluster,
            client: self.identity.public(),
            request_id: RequestId::from_bytes([0; 16]),
            not_before_ms: 0,
            expires_ms: 1,
            action: Command::from(session.command()),
            key: Some(self.core.key),
            version: VersionSelector::Active,
            purpose: Purpose::Sign,
            payload_type: RAW.to_owned(),
            context: EncryptionContext::new(),
            messages: messages.iter().map(|message| MessageDigest::of(&message.0)).collect(),
        };
        let signed = SignedRequest::sign_command(&body, &self.identity);
        let holder = |share| {
            let request = Request::new(signed.verify_command(&body.cluster)?, &messages)?;
            contribute(share, &self.identity, &request)
        };
        let contributions = self.shares.iter().map(holder).collect::<Result<Vec<_>, _>>()?;
        let output =
            session.finish(&self.core, &signed.digest(), &contributions).ok().and_then(|mut outputs| outputs.pop());
        output.ok_or_else(|| Refusal::new(ErrorCode::Internal, "the contributions give no output"))
    }
}
