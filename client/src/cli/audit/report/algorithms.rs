//! `symbolon report algorithms`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::Serialize;
use symbolon_client::KeySuite;
use symbolon_client::describe::compliance::inventory::{self, Key};
use symbolon_client::settings::Setting;
use symbolon_protocol::internal::strict::Strictness;

use super::broken_curve::BrokenCurve;
use super::cbom;
use super::document::Document;
use super::exposure::{Algorithm, Exposure, infrastructure};
use super::reporter::{Html, Reporter};
use crate::cli::common::context::Context;
use crate::cli::common::out::Done;
use crate::cli::common::post_quantum;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also write a CycloneDX 1.6 cryptography bill of materials
    #[arg(long, value_name = "FILE")]
    cbom: Option<PathBuf>,
    /// Exit 5 if a signing key could be migrated to a quantum-resistant suite, or a lost node held a post-quantum version; with
    /// the setting `post-quantum`, also while an `encrypt` or `derive` key has a classical version
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    html: Html,
}

/// A step of the migration plan, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    ReplaceMlDsa,
    Rotate,
    Reencrypt,
    LimitExposure,
    Migrate,
    MigrateToMlDsa,
    Retire,
    AwaitStandard,
}

impl Step {
    /// `succeeded` are the keys that have a quantum-resistant successor.
    fn of(key: &Key, succeeded: &BTreeSet<&str>, settings: &BTreeSet<Setting>) -> Option<Self> {
        let suits_ml_dsa = settings.contains(&Setting::MlDsa) && KeySuite::MlDsa65.signs(key.payload);
        match Algorithm::of(key).exposure {
            Exposure::Retroactive if !key.purpose().can_be_post_quantum() => Some(Self::LimitExposure),
            Exposure::Retroactive if key.in_use().last().is_some_and(|newest| newest.is_post_quantum) => {
                Some(Self::Reencrypt)
            }
            Exposure::Retroactive => Some(Self::Rotate),
            Exposure::Forgery if succeeded.contains(key.name.as_str()) => Some(Self::Retire),
            Exposure::Forgery if suits_ml_dsa && !key.is_log_key() => Some(Self::MigrateToMlDsa),
            Exposure::Forgery if KeySuite::Ed25519MlDsa65.signs(key.payload) && !key.is_log_key() => {
                Some(Self::Migrate)
            }
            Exposure::Forgery => Some(Self::AwaitStandard),
            Exposure::Resistant => key.has_lost_ml_dsa_seats().then_some(Self::ReplaceMlDsa),
        }
    }

    const fn advice(self) -> (&'static str, &'static str, Option<&'static str>) {
        match self {
            Self::ReplaceMlDsa => (
                "Replace the ML-DSA versions that have lost a seat",
                "Whoever has the disks of lost or former nodes needs fewer holders than the threshold, or none. Rotate these keys, \
                 give verifiers the new public keys, and revoke the earlier versions.",
                Some("symbolon key rotate --all --exposed"),
            ),
            Self::Rotate => (
                "Give keys for encryption and derivation a post-quantum version",
                "New data then resists a quantum computer. Upgrade the clients, agents and custodians of these keys first. A rotated `derive` \
                 key derives other keys.",
                Some("symbolon key rotate KEY --post-quantum"),
            ),
            Self::Reencrypt => (
                "Move old data to the post-quantum versions",
                "Re-encrypt files, run `symbolon secret rewrap --all`, rewrap the ciphertexts of the agent's APIs, and replace data keys, \
                 derived keys and MACs. Then run `symbolon key delete KEY --version N --confirm KEY` for each earlier version. That does not help \
                 ciphertexts that were already copied: change the secrets in them.",
                Some("symbolon rewrap --reencrypt PATH"),
            ),
            Self::LimitExposure => (
                "Move long-lived data away from `agree` keys",
                "Senders encrypt to these keys with X25519, which has no quantum-resistant form here. Encrypt such files again under a \
                 post-quantum `encrypt` key, and then delete these keys.",
                Some("symbolon rewrap --reencrypt --key KEY --to OTHER PATH"),
            ),
            Self::Migrate => (
                "Migrate signing keys",
                "Start with keys whose verifiers are hardest to update. They must verify with Symbolon, and get the new public key \
                 before a quantum computer exists.",
                Some("symbolon key migrate KEY --suite ed25519-mldsa65 --out migration.json"),
            ),
            Self::MigrateToMlDsa => (
                "Migrate signing keys to ML-DSA",
                "Start with keys whose verifiers are hardest to update. They must support FIPS 204, and get the new public key \
                 before a quantum computer exists. An ML-DSA key is never refreshed, so give it a limited life.",
                Some("symbolon key migrate KEY --suite ml-dsa-65 --out migration.json"),
            ),
            Self::Retire => (
                "Finish the migrations that have begun",
                "These keys have a quantum-resistant successor. Move their signers and verifiers to it before the overlap ends.",
                Some("symbolon key show KEY"),
            ),
            Self::AwaitStandard => (
                "Keep these keys replaceable",
                "No quantum-resistant suite of this cluster fits what they sign. Keep signatures short-lived, and practise rotation. For \
                 X.509, JWTs and TLS, the setting `ml-dsa` offers a preview.",
                None,
            ),
        }
    }
}

#[derive(Serialize)]
struct Report {
    /// The algorithms of the keys in use.
    inventory: Vec<Entry>,
    infrastructure: Vec<Part>,
    broken_curve: BrokenCurve,
    plan: Vec<Planned>,
    /// The keys with a version in use that was post-quantum until a node that held it was lost.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exposed: Vec<String>,
}

#[derive(Serialize)]
struct Entry {
    #[serde(flatten)]
    algorithm: Algorithm,
    keys: Vec<String>,
}

#[derive(Serialize)]
struct Part {
    used_for: &'static str,
    #[serde(flatten)]
    algorithm: Algorithm,
}

#[derive(Serialize)]
struct Planned {
    step: Step,
    title: &'static str,
    advice: &'static str,
    command: Option<&'static str>,
    keys: Vec<String>,
}

pub(super) async fn run(context: &Context, args: Args) -> Done {
    let mut outputs = context.outputs();
    let file = outputs.optional(args.cbom.as_deref())?;
    let reporter = Reporter::new(context, &mut outputs, &args.html).await?;
    let keys = inventory::read(&reporter.client).await?;
    if let Some(file) = file {
        file.write(format!("{:#}\n", cbom::document(&reporter.client, &keys)).as_bytes())?;
    }
    let settings = post_quantum::settings(&reporter.client).await?;
    let report = Report::new(&keys, reporter.client.trust().strictness(), &settings);
    let checks_data = settings.contains(&Setting::PostQuantum);
    let fails = |step| {
        matches!(step, Step::ReplaceMlDsa | Step::Migrate | Step::MigrateToMlDsa)
            || (checks_data && matches!(step, Step::Rotate | Step::Reencrypt))
    };
    let is_exposed = |planned: &Planned| planned.keys.iter().any(|key| report.exposed.contains(key));
    let open =
        (1..).zip(&report.plan).filter(|(_, planned)| args.check && (fails(planned.step) || is_exposed(planned)));
    let open = Vec::from_iter(open.map(|(number, _): (u32, _)| format!("step {number}")));
    let mut document = report.document();
    if !open.is_empty() {
        document.heading("Check failed");
        document.text(&format!("Still to be done: {}.", open.join(", ")));
    }
    reporter.publish(document, report, open.is_empty())
}

/// The names of the keys in use, by a property.
pub(super) fn group<T: Ord>(
    keys: &[Key],
    property: impl Fn(&Key) -> Option<T>,
) -> impl Iterator<Item = (T, Vec<String>)> {
    let mut groups = BTreeMap::<T, Vec<String>>::new();
    for (value, key) in keys.iter().filter(|key| key.is_in_use()).filter_map(|key| Some((property(key)?, key))) {
        groups.entry(value).or_default().push(key.name.to_string());
    }
    groups.into_iter()
}

impl Report {
    fn new(keys: &[Key], strictness: Strictness, settings: &BTreeSet<Setting>) -> Self {
        let resistant = keys.iter().filter(|key| key.is_in_use() && Algorithm::of(key).exposure == Exposure::Resistant);
        let succeeded = resistant.filter_map(|key| key.predecessor.as_deref()).collect();
        let plan = group(keys, |key| Step::of(key, &succeeded, settings)).map(|(step, keys)| {
            let (title, advice, command) = step.advice();
            Planned { step, title, advice, command, keys }
        });
        Self {
            inventory: group(keys, |key| Some(Algorithm::of(key)))
                .map(|(algorithm, keys)| Entry { algorithm, keys })
                .collect(),
            infrastructure: infrastructure(strictness)
                .iter()
                .map(|&(used_for, algorithm)| Part { used_for, algorithm })
                .collect(),
            broken_curve: BrokenCurve::new(keys, strictness),
            plan: plan.collect(),
            exposed: (keys.iter().filter(|key| key.in_use().any(|version| version.is_exposed)))
                .map(|key| key.name.to_string())
                .collect(),
        }
    }

    fn document(&self) -> Document {
        let mut document = Document::new("Algorithm report");
        let row = |algorithm: &Algorithm, what: String| {
            [algorithm.name.to_owned(), what, algorithm.exposure.words().to_owned()]
        };
        let keys = self.inventory.iter();
        let parts = self.infrastructure.iter();
        document.table(
            &["Algorithm", "Keys in use", "Quantum exposure"],
            keys.map(|entry| row(&entry.algorithm, entry.keys.len().to_string())),
        );
        document.table(
            &["Algorithm", "Used by the cluster for", "Quantum exposure"],
            parts.map(|part| row(&part.algorithm, part.used_for.to_owned())),
        );
        self.broken_curve.write(&mut document);
        if !self.exposed.is_empty() {
            document.heading("No longer post-quantum");
            document.text(
                "A lost node held versions of these keys, and so had their symmetric keys, which no refresh or resharing changes. \
                 Those versions count as classical.",
            );
            document.names("Keys", &self.exposed);
        }
        for (number, planned) in (1..).zip(&self.plan) {
            document.heading(&format!("Step {number}: {}", planned.title));
            document.text(planned.advice);
            document.names("Keys", &planned.keys);
            planned.command.iter().for_each(|command| document.command(command));
        }
        document
    }
}
