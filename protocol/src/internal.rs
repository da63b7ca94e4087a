//! What the other crates of this workspace need beyond the public API. Any release may change it.

pub use crate::base::collect::CollectMap;
pub use crate::base::required_version::RequiredVersion;
pub use crate::command::request::confirmation::Confirmation;
pub use crate::crypto::rsa::RsaError;
pub use crate::model::deletion::{COMPANION_SUFFIX, SCHEDULED_DELETION_REASON};
pub use crate::model::login::{LOGIN_GROUP_PREFIX, SESSIONS_GROUP, check_subject, secret_id_hash};
pub use crate::model::mount::{KV_WORDS, TRANSIT_WORDS};
pub use crate::model::payload::pattern::covers as glob_matches;
pub use crate::model::suite::spec::{
    Algorithm, EcdsaCurve, GroupId, Multiparty, Protocol, SshNames, SuiteSpec, X509Names,
};
pub use crate::state::access::removals::removed as removed_client;
pub use crate::state::access::suspensions::SUSPENDED;
pub use crate::state::backup::restore::gap::{SHORTEST_GAP, is_beyond_gap, lacks_ml_dsa_keys};
pub use crate::state::cluster::settings::NEEDS_SETTING;
pub use crate::state::cluster::settings::enabled as enabled_settings;
pub use crate::state::handler::Query;
pub use crate::state::keys::obstacles::RotationObstacle;
pub use crate::state::keys::post_quantum::exposed_to as prf_key_exposed_to;
pub use crate::state::rules::{is_known_at, knows_extensions_at};
pub use crate::state::view::due::upcoming_events;

/// Justifications of proposals, and approved replacements.
pub mod approval {
    pub use crate::command::request::approval::{ApprovalCommand, Replacement, check_justification};
    pub use crate::state::access::proposals::details::ProposalDetails;
}

/// The entries of a folder of secrets.
pub mod folder {
    pub use crate::state::secrets::folder::{FolderPage, end_of, entry_of};
}

/// Durations as text.
pub mod duration {
    pub use crate::base::duration::{UNITS, format_age, format_as_go, format_duration, format_rounded};
}

/// Analysis of whose access a command widens.
pub mod widening {
    pub use crate::command::request::config::ClientAccess;
    pub use crate::state::access::policy::widening::{
        AccessRules, Gain, Grantee, Reach, Widened, only_requires_approvals,
    };
}

/// The configuration as a whole, and atomic changes of access.
pub mod config {
    pub use crate::command::request::config::{
        AccessState, AtomicChange, ClientAccess, ClientEntry, ConfigCommand, Delta, Difference, Edit, Line, Mark, Piece,
    };
    pub use crate::state::configuration::{Configuration, KeyConfiguration};
    pub use crate::state::forecast::{Forecast, Needs};
}

/// Owners, their records and their delegated sessions.
pub mod delegation {
    pub use crate::command::request::delegation::{Delegation, DelegationCommand, NewToken, TokenEnd};
    pub use crate::model::delegation::{
        Accessor, AclPolicy, Administration, AuthMethod, AuthMount, AuthRole, Author, Authored, Authors, Collection,
        Delegate, Entity, ExternalGroup, GroupAlias, LoggedIn, Record, RecordId, SecretId, TokenDetails, TokenKind,
        login_name_hash,
    };
    pub use crate::state::access::delegation::Shown;
    pub use crate::state::access::delegation::records::Stored;
}

/// Earlier versions that keep signing.
pub mod earlier {
    pub use crate::state::keys::earlier::{covered, is_maintained, of};
}

/// Envelopes, in which a client's concurrent evaluations travel together.
pub mod envelope {
    pub use crate::schemes::evaluate::envelope::*;
}

/// The seats of key versions.
pub mod seats {
    pub use crate::model::seats::{HAS_THRESHOLD, TooFewSeats, WHOLE_ROSTER, needs_whole_roster};
    pub use crate::sharing::escrow::dealing::dealers_needed;
    pub use crate::state::keys::post_quantum::gives_seats;
    pub use crate::state::shares::redistributions::min_holders;
    pub use crate::state::shares::seats::SeatHistory;
    pub use crate::state::view::margins::{WriteMargin, WriteMargins};
}

/// Threshold ML-DSA.
pub mod ml_dsa {
    pub use symbolon_mithril::{Level, Mu, MuHasher, Shape};

    pub use crate::model::suite::ml_dsa::{MU_BYTES, check_shape};
    pub use crate::schemes::multiparty::mithril::{
        ATTEMPTS_PER_SIGNATURE, ATTEMPTS_PER_VERSION, Moment, nonces_per_attempt,
    };
    pub use crate::state::keys::ml_dsa::is_trusted;
}

/// The search of usage logs and of the history.
pub mod search {
    pub use crate::command::query::KEPT_FROM;
    pub use crate::command::usage_search::{Identified, LISTED_IDS, RecordPosition, UsageFilter, UsageMatches};
    pub use crate::model::actor::{Actor, Tenure, actor_at};
    pub use crate::state::audit::actors::tenures;
}

/// Multiparty sessions as state machines without I/O.
pub mod session {
    pub use crate::schemes::multiparty::dkls23::{
        MESSAGES_PER_REQUEST, P256_SIGNATURES_PER_VERSION, PairSetup, set_up_pair,
    };
    pub use crate::schemes::multiparty::rounds::{Inbox, Messages, Outgoing, Round, Seat, Step};
    pub use crate::schemes::multiparty::rsa::RsaJob;
    pub use crate::schemes::multiparty::rsa::partials::{Combined, Partials};
    pub use crate::schemes::multiparty::selection::Pairs;
    pub use crate::schemes::multiparty::verification::Verification;
    pub use crate::state::signing::bans_lifted_at;
}

/// The backup service, its folder, and restores from it.
pub mod backup {
    pub use crate::api::backup::folder::DealingsFile;
    pub use crate::api::backup::folder::{Chain, CustodianKey, Dealings, Receipts, Seat, StateFile, complete_dealers};
    pub use crate::api::backup::indexed::{
        Dealer, Dealt, HEADER as HANDOVER_HEADER, HandoverWriter, INDEX_BYTES, Place, Places,
        THIRD_HEADER as THIRD_HANDOVER_HEADER, header as handover_header, verify_index,
    };
    pub use crate::api::backup::later::{LaterChanges, Withdrawal};
    pub use crate::api::backup::saved::{Basis, state_digest};
    pub use crate::api::backup::saved::{Provenance, SavedState, choose as choose_state};
    pub use crate::format::v3::backup::{DealingsReceipt, IncrementManifest, WrittenDealings};
    pub use crate::state::backup::additions::{Additions, NextCustodians};
    pub use crate::state::backup::coverage::{DealingsRecord, Exposure, KeyBackups};
    pub use crate::state::backup::increment::{Format, Increment, KeyEntry, RulesEntry, SecretEntry, Secrets};
    pub use crate::state::backup::journal::Backlog;
    pub use crate::state::backup::restore::steps::is_incomplete as is_restore_incomplete;
    pub use crate::state::backup::restore::supplement::{KeyExtras, Supplement, SupplementAdditions};
    pub use crate::state::backup::service::{BACKUP_GROUP, BackupStatus, Changes, Offer, awaited_approvals};
    pub use crate::state::backup::statuses::ClientStatuses;
    pub use crate::state::keys::staging::{approval_advice, refusal as staged_refusal};
}

/// The import of existing keys.
pub mod import {
    pub use crate::crypto::rsa::MODULUS_BITS as RSA_BITS;
    pub use crate::holder::dealing::import::{Asked, Offer, OneTimeKeys, Received};
    pub use crate::sharing::import::{Delivery, WholeKey};
    pub use crate::state::keys::import::{ImportRecord, PROOF_ATTRIBUTE, proof_message};
    pub use crate::state::shares::turns::pending_imports;
}

/// The generation of RSA keys.
pub mod rsa_generation {
    pub use crate::api::generation::GenerationStatus;
    pub use crate::holder::dealing::attempt::Workload;
    pub use crate::holder::dealing::seeded::RoundMessage;
    pub use crate::model::suite::rsa::size::HIGHEST_THRESHOLD;
    pub use crate::sharing::replicated::Outgoing;
    pub use crate::sharing::rsa_generation::party::{Next, Party, Round};
    pub use crate::sharing::rsa_generation::{Fault, Generated, MESSAGE_BYTES, Terms};
    pub use crate::state::keys::rsa_jobs::{RsaGeneration, RsaProgress, generation, staged_size};
}

/// Strict clusters: identities that commit to an ML-DSA key, their vouchers, and where those are checked.
pub mod strict {
    pub use crate::api::audit::vouched::{is_vouched_checkpoint, votes_line};
    pub use crate::api::strict::{
        Binding, End, PREAMBLE_BYTES, signatures_of_call, signatures_of_envelope, signatures_of_work,
    };
    pub use crate::api::voters::{Assurance, VoterProof, Votes};
    pub use crate::base::identity::committing::{
        CommittingKey, Opening, OwnSignature, committing_identity, forging_identity, reproducible_identity,
        reproducible_vouching_identity, vouching_identity,
    };
    pub use crate::base::identity::scope::{SharedScope, VoucherScope};
    pub use crate::base::identity::voucher::{
        Signed, VOUCHER_SIGNATURES, Voucher, VoucherError, Vouchers, is_unvouched,
    };
    pub use crate::command::membership::vouched::{
        chain_on_curve, chain_vouchers, follow_on_curve, follow_ticket_file, take_links, ticket_file,
    };
    pub use crate::command::request::strict::StrictCommand;
    pub use crate::command::vouched::{
        VOUCHED_ENTRY_BYTES, VOUCHED_TICKET_BYTES, VouchedEntry, signatures_of_request, unwrap, wrap,
    };
    pub use crate::format::v5::enrolment::{enrolment_line, opening_of, opening_text, parse_enrolment};
    pub use crate::format::v5::statement::{SetSummary, VoterStatement};
    pub use crate::format::v5::strictness::Strictness;
    pub use crate::format::v5::switch::{NodeKey, Pin, Switch};
    pub use crate::format::v5::vouched::Vouched;
    pub use crate::holder::fresh::vouched::{
        ActivationProof, ProofError, activation_leaf, check_began, check_report_vouchers, claim_of_request,
    };
    pub use crate::state::cluster::strict::commands::{check_history, check_sets};
    pub use crate::state::cluster::strict::switch::{Blocker, Readiness, SwitchRecord, switch_record};
    pub use crate::state::cluster::strict::{
        check_entry_vouchers, identity_of, link_vouchers, signatures_of_payload, vouchers_of_links,
    };
}

/// The additional keys and the stored certificates of PKI mounts.
pub mod pki {
    pub use crate::command::request::pki::{IssuedCertificate, PkiCommand, PkiOperation};
}
