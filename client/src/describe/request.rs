//! What a request will do, in words: everything that is signed, so that approvers see all of it.
//!
//! The requester's text is quoted, with line ends and invisible characters escaped, so that it cannot pass for ours.

use symbolon_files::escape;
use symbolon_protocol::evaluate::Operation;
use symbolon_protocol::genesis::{Member, MemberRole};
use symbolon_protocol::id::{KeyId, Name, NodeId};
use symbolon_protocol::internal::approval::{ApprovalCommand, Replacement};
use symbolon_protocol::internal::delegation::{AclPolicy, Delegation, DelegationCommand, Record};
use symbolon_protocol::limits;
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::QuantumThreshold;
use symbolon_protocol::request::{
    Action, AsCommand as _, Command, CredentialKind, DeletionRules, ImportCommand, KeyCeremony, KeyCommand, KeyPolicy,
    MessageDigest, Participant, Planned, RequestBody, RosterPlan, VersionSelector,
};
use symbolon_protocol::state::degraded;
use symbolon_protocol::suite::{KeySuite, RsaSize, VerifyingKey};

use super::names::{fingerprints, names, node_names};
use super::time::{format_duration, rfc3339};
use super::{data, rules};
use crate::transport::client::Client;

/// The whole request. `key` is how to refer to the key that it names.
pub(super) fn describe_request(client: &Client, body: &RequestBody<Command>, key: &str) -> String {
    let what = format!("{} of {key}", version(body.version));
    let purpose = body.key.map_or(body.action.new_purpose(), |key| key.purpose());
    let nodes = |nodes: &[NodeId]| node_names(client, nodes).join(", ");
    let known = match &body.action {
        Command::Approval(ApprovalCommand::PlanReplacement(planned)) => Some(replacement(client, planned)),
        Command::Delegation(DelegationCommand {
            owner,
            operation: Delegation::Put { record: Record::Policy(policy), .. },
        }) => Some(acl_policy(owner, policy)),
        command => command.as_action().map(|one| action(one, (&what, purpose, command.new_suite()), nodes)),
    };
    let mut text = known.or_else(|| data::describe(&body.action, key, &what)).unwrap_or_else(|| {
        let about = body.key.map(|_| format!(" ({what})")).unwrap_or_default();
        format!("{}{about}: {}", body.action.name(), body.action.arguments()).replacen(": \n", ":\n", 1)
    });
    text.extend(key_options(&body.action).iter().map(|line| format!("\n{line}")));
    for MessageDigest { length, digest } in &body.messages {
        match &body.action {
            Command::Evaluate(command) if matches!(command.operation(), Operation::Decrypt | Operation::Agree) => {
                text.push_str(&format!("\n    ciphertext header with digest {digest}"));
            }
            Command::Evaluate(_) => {}
            _ => text.push_str(&format!("\n    {}, {length} bytes, digest {digest}", body.payload_type)),
        }
    }
    for (name, value) in &body.context {
        text.push_str(&format!("\nwith {name:?} = {value:?}"));
    }
    let is_about_client =
        matches!(&body.action, Command::Action(Action::AddClient { .. } | Action::RemoveClient { .. }));
    if is_about_client && body.context.contains_key(symbolon_protocol::membership::SEAT_ONLY) {
        text.push_str("\nfrom state version 3, this only updates the membership after a change of identity: the client keeps its roles");
    }
    if let Some(absent) = degraded::declared(&body.context).ok().flatten().filter(|absent| !absent.is_empty()) {
        let names = node_names(client, &Vec::from_iter(absent)).join(", ");
        text.push_str(&format!(
            "\ndegraded: no share for {names} until they return, so the key may have no spare holder"
        ));
    }
    text
}

/// The lines for what a command adds to the creation or rotation that it wraps. Each pattern names every field, so
/// that a new one cannot go unshown.
fn key_options(command: &Command) -> Vec<String> {
    let post_quantum_line = || "post-quantum, like every later version".to_owned();
    let size_line = |size: &RsaSize| vec![format!("{size} bits")];
    match command {
        Command::Import(ImportCommand::Begin { public_key, rules, no_backup, token: _, action: _ }) => {
            [imported(public_key), new_key_rules(*rules, *no_backup, None)].concat()
        }
        Command::Import(ImportCommand::Rotate { public_key, token: _, action: _ }) => imported(public_key),
        Command::Key(KeyCommand::CreateWithRules {
            rules,
            no_backup,
            parent,
            post_quantum,
            purpose: _,
            suite: _,
            action: _,
        }) => {
            [new_key_rules(*rules, *no_backup, *parent), Vec::from_iter(post_quantum.then(post_quantum_line))].concat()
        }
        Command::Key(KeyCommand::CreateRsa { size, rules, no_backup, parent, action: _ }) => {
            [size_line(size), new_key_rules(*rules, *no_backup, *parent)].concat()
        }
        Command::Key(KeyCommand::RotateRsa { size, action: _ }) => size_line(size),
        Command::Key(KeyCommand::RotatePostQuantum(_)) => vec![post_quantum_line()],
        Command::Key(KeyCommand::CreateWithSeats {
            quantum_threshold,
            rules,
            no_backup,
            parent,
            purpose: _,
            action: _,
        }) => [new_key_rules(*rules, *no_backup, *parent), seat_lines(*quantum_threshold)].concat(),
        Command::Key(KeyCommand::RotateWithSeats { quantum_threshold, action: _ }) => seat_lines(*quantum_threshold),
        _ => Vec::new(),
    }
}

fn seat_lines(quantum_threshold: QuantumThreshold) -> Vec<String> {
    vec![
        format!("post-quantum; holders that an attacker who breaks the curve needs: {quantum_threshold}"),
        "each of those above 1 makes encryption and derivation need one holder more than the threshold".to_owned(),
    ]
}

fn imported(public_key: &VerifyingKey) -> Vec<String> {
    let (fingerprint, _) = fingerprints(public_key);
    vec![
        "imported, not generated: the requester has the whole private key".to_owned(),
        format!("fingerprint {fingerprint}"),
    ]
}

fn new_key_rules(rules: DeletionRules, no_backup: bool, parent: Option<KeyId>) -> Vec<String> {
    let mut lines = vec![data::deletion_rules(Some(rules.locked), Some(rules.min_wait_ms))];
    lines.extend(no_backup.then(|| "excluded from backups".to_owned()));
    lines.extend(parent.map(|parent| format!("with the access of key {parent}")));
    lines
}

fn replacement(client: &Client, Replacement { old, id, member, store, lost }: &Replacement) -> String {
    let has_joined = client.members().members.contains_key(id);
    let (membership, addition) =
        if has_joined { (", which is a member already,", "") } else { ("", "add that node, ") };
    format!(
        "replace {}{}, by node {id}{membership} with store {store}, {}\n\
         for {}, the requester may {addition}remove the old one, and give the new one its place in every key",
        client.node_name(*old),
        leaves(*lost),
        joins(member),
        format_duration(limits::CONSENT_MS)
    )
}

/// Each line of the text follows a bar, as none of ours does. A lone carriage return stays escaped, since it does not end a
/// comment in HCL.
fn acl_policy(owner: &Name, AclPolicy { name, text }: &AclPolicy) -> String {
    let quoted = |line: &str| format!("\n    | {}", escape::line(&line.replace('\t', "    ")));
    format!("write ACL policy `{name}` of owner `{owner}`:{}", String::from_iter(text.lines().map(quoted)))
}

fn version(version: VersionSelector) -> String {
    match version {
        VersionSelector::Active => "the active version".to_owned(),
        VersionSelector::All => "all versions".to_owned(),
        VersionSelector::Number(number) => format!("version {number}"),
    }
}

fn action(
    action: &Action,
    (what, purpose, suite): (&str, KeyPurpose, KeySuite),
    nodes: impl Fn(&[NodeId]) -> String,
) -> String {
    let loss = if purpose.protects_data() { "; whatever depends on it is lost" } else { "" };
    let at = |ms: &Option<u64>| {
        ms.map_or_else(|| "no fixed expiry date".to_owned(), |ms| format!("expires {}", rfc3339(ms)))
    };
    let absent = |list: &[NodeId]| if list.is_empty() { String::new() } else { format!(", without {}", nodes(list)) };
    match action {
        Action::CreateKey { name, plan, tags, expires_ms, policy, ceremony, .. } => {
            let tags: String = tags.iter().map(|(name, value)| format!("; tag {name:?} = {value:?}")).collect();
            let held = describe_roster(plan, purpose, &nodes);
            let kept = describe_policy(policy, purpose);
            let before = ceremony.as_ref().map(|ceremony| witnesses(ceremony, &nodes)).unwrap_or_default();
            let kind = if purpose.protects_data() { format!("purpose {purpose}") } else { suite.to_string() };
            format!("make key `{name}` ({kind}), {held}; {}{tags}\n{kept}{before}", at(expires_ms))
        }
        Action::RotateKey { plan, expires_ms } => {
            format!(
                "make a new version in the place of {what}, {}; {}",
                describe_roster(plan, purpose, &nodes),
                at(expires_ms)
            )
        }
        Action::SuspendKey => format!("suspend {what}"),
        Action::ResumeKey if purpose.protects_data() => format!("let {what} and all earlier ones be used again"),
        Action::ResumeKey => format!("let {what} sign again"),
        Action::RevokeKey { reason } => format!("revoke {what} for good, because: {reason:?}"),
        Action::DestroyKey { wait_ms: 0, .. } => format!("destroy {what} for good, at once{loss}"),
        Action::DestroyKey { wait_ms, .. } => {
            format!("destroy {what} for good, {} later{loss}", format_duration(*wait_ms))
        }
        Action::CancelDestroyKey => format!("call off the destruction of {what}"),
        Action::RefreshKey { absent: list } => format!("renew the shares of {what}{}", absent(list)),
        Action::ReshareKey { plan, absent: list } => {
            format!("move the shares of {what}: {}{}", describe_roster(plan, purpose, &nodes), absent(list))
        }
        Action::SetKeyPolicy { policy } => format!("change how {what} are kept\n{}", describe_policy(policy, purpose)),
        Action::ScheduleKey { at_ms, planned } => {
            let detail = match planned {
                Planned::Revoke { reason } => format!(", because: {reason:?}"),
                _ => String::new(),
            };
            format!("{} {what} at {}{detail}", planned.name(), rfc3339(*at_ms))
        }
        Action::CancelSchedule { number } => format!("call off action {number}, which is scheduled for {what}"),
        Action::SetClass { class, rules: Some(rules) } => {
            format!("let keys have class `{class}` only with these rules or stricter ones: {rules}")
        }
        Action::SetClass { class, rules: None } => {
            format!("let keys have class `{class}` with any rules; its own go back to the built-in values")
        }
        Action::AddClient { name, key, grant } => {
            format!("give client `{name}` with public key {key} the role `{}` on `{}`", grant.role, grant.keys)
        }
        Action::RemoveClient { name } => format!("remove client `{name}`"),
        Action::AddCredential { client, key, kind } => {
            let kind = credential(kind);
            format!("give client `{client}` a second credential: {kind} with public key {key}")
        }
        Action::RemoveCredential { client, key } => {
            format!("take the second credential with public key {key} from client `{client}`")
        }
        Action::AddMember { id, member, store } => format!("add node {id} with store {store}, {}", joins(member)),
        Action::RemoveMember { id, lost } => format!("remove node {}{}", nodes(&[*id]), leaves(*lost)),
        Action::ReplaceMember { old, id, member, lost, store } => {
            format!(
                "replace node {}{} by node {id} with store {store}, {}",
                nodes(&[*old]),
                leaves(*lost),
                joins(member)
            )
        }
        Action::MoveMember { id, peer_address, client_address } => {
            format!("move node {} to {peer_address} for peers and {client_address} for clients", nodes(&[*id]))
        }
        Action::UpgradeCluster { to } => format!("raise the state version of the cluster to {to}, for good"),
        Action::PutPolicy { name, text } => {
            let lines: String = escape::block(text).lines().map(|line| format!("\n    {line}")).collect();
            format!("write policy `{name}`:{lines}")
        }
        Action::RemovePolicy { name } => format!("remove policy `{name}`"),
        Action::AddToGroup { group, clients } => {
            format!("put into group `{group}`: {}", names(clients))
        }
        Action::RemoveFromGroup { group, clients } => {
            format!("take out of group `{group}`: {}", names(clients))
        }
        Action::AllowSignatures => {
            let span = format_duration(limits::CONSENT_MS);
            format!("sign these with {what}, any number of times, for {span} after the last approval:")
        }
        // No other action can wait for approval.
        other => format!("{}: {other:?}", other.name()),
    }
}

/// The participants of a key ceremony.
fn witnesses(ceremony: &KeyCeremony, nodes: impl Fn(&[NodeId]) -> String) -> String {
    let one = |(name, one): (&Name, &Participant)| {
        let answers = nodes(&one.nodes.iter().copied().collect::<Vec<_>>());
        let answers = if answers.is_empty() { String::new() } else { format!(", who is responsible for {answers}") };
        format!("\nwitnessed by `{name}`{answers}, with identity {}", one.identity)
    };
    let people: String = ceremony.participants.iter().map(one).collect();
    format!("{people}\non nodes of release {:?}", ceremony.release)
}

fn describe_roster(plan: &RosterPlan, purpose: KeyPurpose, nodes: impl Fn(&[NodeId]) -> String) -> String {
    let spares = if plan.spares.is_empty() { String::new() } else { format!(", spares {}", nodes(&plan.spares)) };
    let verb = if purpose.protects_data() { "use it" } else { "sign" };
    format!("any {} of {} {verb}{spares}", plan.threshold, nodes(&plan.roster))
}

fn describe_policy(policy: &KeyPolicy, purpose: KeyPurpose) -> String {
    format!("{}; {}", rules::serves(policy, purpose), rules::kept(policy, purpose))
}

fn joins(member: &Member) -> String {
    let Member { name, key, peer_address, client_address, zone, role } = member;
    let role = if *role == MemberRole::Voter { "a voter" } else { "a learner" };
    let zone = if zone.is_empty() { String::new() } else { format!(" in zone {zone:?}") };
    format!("`{name}`, as {role}{zone}, at {peer_address} and {client_address}, with identity {key}")
}

fn leaves(lost: bool) -> &'static str {
    if lost { ", which is lost with its shares" } else { "" }
}

/// What a second credential is.
pub fn credential(kind: &CredentialKind) -> String {
    match kind {
        CredentialKind::File => "a key file".to_owned(),
        CredentialKind::SecurityKey { application } => format!("a security key for {application:?}"),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::request::{ClassRules, KeyClass};

    use super::*;

    #[test]
    fn what_is_destroyed_and_what_a_policy_says_is_told() {
        let told = |one: &Action| {
            action(one, ("all versions of key `release`", KeyPurpose::Sign, KeySuite::Ed25519), |nodes| {
                format!("{nodes:?}")
            })
        };
        let name = Name::new("release").unwrap();
        let destroy = Action::DestroyKey { confirm: name.clone(), wait_ms: 86_400_000 };
        assert_eq!(told(&destroy), "destroy all versions of key `release` for good, 1d later");
        let put =
            Action::PutPolicy { name, text: "@id(\"a\")\npermit (principal, action, resource);\u{202e}\n".to_owned() };
        assert_eq!(
            told(&put),
            "write policy `release`:\n    @id(\"a\")\n    permit (principal, action, resource);\\u{202e}"
        );
        let text = "# a\rb\u{1b}[2J\u{2028}\r\n\tpath\ndigest 00\n".to_owned();
        assert_eq!(
            acl_policy(&Name::new("team").unwrap(), &AclPolicy { name: Name::new("app").unwrap(), text }),
            "write ACL policy `app` of owner `team`:\n    | # a\\rb\\u{1b}[2J\\u{2028}\n    |     path\n    | digest 00"
        );
        let class = KeyClass::Tls;
        let set = Action::SetClass { class, rules: Some(ClassRules::built_in(class)) };
        assert_eq!(
            told(&set),
            "let keys have class `tls` only with these rules or stricter ones: max-age 365d, refresh-every 7d, \
             max-staleness 1s, rounds 1, warn 30d, quorum majority"
        );
        let revoke = Action::RevokeKey { reason: "lost\ndigest 00".to_owned() };
        assert!(told(&revoke).ends_with(r#"because: "lost\ndigest 00""#), "one line, whatever the reason says");
        let sign = told(&Action::AllowSignatures);
        assert!(sign.starts_with("sign these with all versions of key `release`") && sign.contains("for 1d"), "{sign}");
    }
}
