//! Quantum thresholds as people choose and read them: by the holders that an attack needs, and those that work needs.

use std::sync::Once;

use serde::Serialize;
use symbolon_client::{Client, HoldersNeeded, QuantumThreshold, VerifiedKey};
use symbolon_protocol::certificate::CertificateCore;
use symbolon_protocol::id::KeyVersion;
use symbolon_protocol::internal::seats::SeatHistory;
use symbolon_protocol::internal::strict::Strictness;

use super::names::{counted, node_names};
use super::out::Out;

const PREVIEW: &str = "seats are a preview: their construction has had no outside review";
/// One command may make many versions.
static PREVIEW_NOTED: Once = Once::new();

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct QuantumOptions {
    /// Holders that an attacker who breaks the curve must need, or auto
    ///
    /// This is a preview, and implies --post-quantum. Each holder above 1 makes encryption and derivation need one
    /// more. `auto` is the highest number with which they still work while one holder is down: 1 on three nodes, 2 on
    /// five. Later versions keep the choice. Without it, a new key has 1, or `auto` in a strict cluster.
    #[arg(long, value_name = "N", value_parser = quantum_threshold)]
    pub(crate) quantum_threshold: Option<QuantumThreshold>,
}

pub(crate) fn quantum_threshold(text: &str) -> Result<QuantumThreshold, String> {
    match text.parse() {
        Ok(count @ 1..) => Ok(QuantumThreshold::Holders(count)),
        _ if text == "auto" => Ok(QuantumThreshold::Auto),
        _ => Err("give a number of holders, such as 2, or `auto`".to_owned()),
    }
}

/// What an attack on a version takes, and what its use takes, in a sentence each.
pub(crate) fn outcome(needed: HoldersNeeded, strictness: Strictness) -> [String; 2] {
    let HoldersNeeded { to_attack, to_attack_without_curve, to_write, to_read, .. } = needed;
    let without_curve = match (to_attack_without_curve, strictness) {
        (0, _) => "none".to_owned(),
        (count, Strictness::Strict) => count.to_string(),
        (count, Strictness::Off) => format!("{count}, or access to this cluster, which is not strict"),
    };
    [
        format!("an attacker needs {to_attack} holders; with a broken curve, {without_curve}"),
        format!("{to_write} holders must be up to write, and {to_read} to read"),
    ]
}

/// Says what the seats of a new version mean, or that the automatic quantum threshold gains it nothing.
pub(crate) fn advise(out: &Out, key: &VerifiedKey, version: KeyVersion, asked: Option<QuantumThreshold>) {
    let Some(certified) = key.any_certified(version) else { return };
    let core = &certified.core;
    let holders = core.holders.len();
    if !core.key.suite().spec().is_refreshable {
        out.note(&super::ml_dsa::never_refreshed(core.threshold));
    } else if core.seats().is_some() {
        warn_if_fragile(out, core);
        PREVIEW_NOTED.call_once(|| out.note(PREVIEW));
    } else if asked == Some(QuantumThreshold::Auto) && core.is_post_quantum() {
        out.warn(&format!(
            "key `{}` is shared {} of {holders}, which leaves its quantum threshold at 1: share it 3 of 5 \
             or 2 of 4 to raise it",
            core.name, core.threshold
        ));
    }
}

/// Warns if a version with seats has no holder to spare for writing.
pub(crate) fn warn_if_fragile(out: &Out, core: &CertificateCore) {
    let holders = core.holders.len();
    if core.key.purpose().protects_data() && core.holders_needed().to_write == holders {
        out.warn(&format!("all {holders} holders of key `{}` must be up to encrypt or derive", core.name));
    }
}

/// What is left of a version's quantum threshold, if it has lost a seat.
pub(crate) fn loss(client: &Client, history: &SeatHistory) -> Option<String> {
    let lost = node_names(client, &Vec::from_iter(history.lost.iter().copied())).join(", ");
    let margin = u64::try_from(history.margin()).ok().filter(|margin| *margin > 0 && history.has_lost_seats())?;
    Some(format!("with the lost seats of {lost} and a broken curve, it needs only {}", counted(margin, "holder")))
}

/// [`HoldersNeeded`] in JSON.
#[derive(Debug, Serialize)]
pub(crate) struct Needed {
    /// The threshold.
    to_attack: usize,
    /// The quantum threshold; 0 for a classical version.
    to_attack_without_curve: usize,
    /// To encrypt, store a secret, derive a key or compute a MAC.
    to_write: usize,
    /// To use existing data.
    to_read: usize,
}

impl From<HoldersNeeded> for Needed {
    fn from(HoldersNeeded { to_attack, to_attack_without_curve, to_write, to_read, .. }: HoldersNeeded) -> Self {
        Self { to_attack, to_attack_without_curve, to_write, to_read }
    }
}

/// [`SeatHistory`] in JSON.
#[derive(Debug, Serialize)]
pub(crate) struct Seats {
    /// Every node that was ever given a seat.
    nodes: Vec<Occupant>,
    /// The holders that an attacker needs who breaks the curve, and has every lost seat.
    margin: usize,
}

#[derive(Debug, Serialize)]
struct Occupant {
    node: String,
    /// Counts from 0.
    seat: u8,
    /// Whether the node has left without proving that it erased its keys, or was removed as lost.
    lost: bool,
}

impl Seats {
    pub(crate) fn new(client: &Client, history: &SeatHistory) -> Self {
        let nodes = history.seats.iter().map(|(node, seat)| Occupant {
            node: client.node_name(*node),
            seat: *seat,
            lost: history.lost.contains(node),
        });
        Self { nodes: nodes.collect(), margin: history.margin() }
    }
}
