//! `symbolon key show`.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::{Client, KeyOrigin, KeyPurpose, Name, VerifiedKey};
use symbolon_protocol::id::{KeyVersion, NodeId};
use symbolon_protocol::internal::seats::SeatHistory;
use symbolon_protocol::lifecycle::KeyState;
use symbolon_protocol::state::controls::ControlsView;
use symbolon_protocol::state::records::Trigger;
use symbolon_protocol::state::view::{Due, VersionView};

use super::controls::{controls, last_use, secrets};
use super::delete::Summary;
use super::generation::Generating;
use super::{earlier, generation, json, operation, schedule};
use crate::cli::backup::{self, coverage};
use crate::cli::common::context::{Context, DEADLINE};
use crate::cli::common::keys::{self, kind};
use crate::cli::common::names::node_names;
use crate::cli::common::out::{Done, Out};
use crate::cli::common::{holders, ml_dsa, parse, rules, seats};

pub(super) async fn show(context: &Context, name: &Name, version: Option<KeyVersion>) -> Done {
    let client = context.client(DEADLINE).await?;
    let mut key = match version {
        Some(version) => client.show_version(name, version).await?,
        // What is being made is shown too, with or without a certificate.
        None => client.peek_key(name).await?,
    };
    let (deletion, earlier) =
        tokio::join!(Summary::of(context, &client, &key), earlier::summary(context, &client, &key));
    if let Some(version) = version {
        key.view.versions.retain(|shown| shown.number == version);
    }
    let (backup, known) = tokio::join!(coverage::of_key(&client, name), controls(context, &client, &key));
    let losses = Losses::of(context, &client, &key).await;
    let generating = Generating::of(&client, &key).await?;
    if context.out.is_json() {
        let document = &json::Key::new(&client, &key, known.as_ref())
            .with_deletion(deletion.as_ref().map(Summary::json))
            .with_earlier_signing(earlier)
            .with_generation(&client, generating.as_ref())
            .with_seats(&client, &losses.seats)
            .with_exposed(&losses.exposed);
        return context.out.json(&backup::json::With { document, backup });
    }
    print_key(context, &client, &key, known.as_ref(), deletion.as_ref(), &losses, generating.as_ref())?;
    earlier.iter().try_for_each(|rule| context.out.line(&earlier::line(rule)))?;
    backup.iter().flat_map(coverage::key_lines).try_for_each(|line| context.out.line(&line))
}

/// What lost nodes have cost the post-quantum versions of a key.
struct Losses {
    exposed: BTreeMap<KeyVersion, Vec<String>>,
    seats: BTreeMap<KeyVersion, SeatHistory>,
}

impl Losses {
    async fn of(context: &Context, client: &Client, key: &VerifiedKey) -> Self {
        let seats = client.seats(key).await.inspect_err(|error| {
            context.out.warn(&format!("cannot tell whether a version has lost a seat: {error}"));
        });
        Self { exposed: exposed_versions(context, client, key).await, seats: seats.unwrap_or_default() }
    }
}

/// The names of the former members that may know the PRF key of each version.
async fn exposed_versions(context: &Context, client: &Client, key: &VerifiedKey) -> BTreeMap<KeyVersion, Vec<String>> {
    let exposed = client.exposed_versions(key).await.inspect_err(|error| {
        context.out.warn(&format!("cannot tell whether a lost node held a post-quantum version: {error}"));
    });
    let named = |(number, nodes): (_, BTreeSet<_>)| match nodes.is_empty() {
        true => (number, vec!["a node from before the restore".to_owned()]),
        false => (number, node_names(client, &Vec::from_iter(nodes))),
    };
    exposed.unwrap_or_default().into_iter().map(named).collect()
}

fn print_key(
    context: &Context,
    client: &Client,
    key: &VerifiedKey,
    known: Option<&ControlsView>,
    deletion: Option<&Summary>,
    losses: &Losses,
    generating: Option<&Generating>,
) -> Done {
    let out = &context.out;
    let view = &key.view;
    let purpose = key.purpose();
    let tags: Vec<String> = view.tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
    out.line(&format!(
        "key {} ({}), made {} by {}",
        view.name,
        kind(key),
        parse::rfc3339(view.created_ms),
        view.created_by
    ))?;
    out.line(&format!("id {}", view.id))?;
    if !tags.is_empty() {
        out.line(&format!("tags {}", tags.join(" ")))?;
    }
    out.line(&rules::serves(&view.policy, purpose))?;
    out.line(&rules::kept(&view.policy, purpose))?;
    if let Some(known) = known {
        out.line(&format!("minimum version {}", known.controls.min_version))?;
        if known.controls.suspended && !deletion.is_some_and(Summary::is_deleted) {
            out.line("suspended: every version is refused until `symbolon key resume`")?;
        }
    }
    deletion.into_iter().flat_map(Summary::lines).try_for_each(|line| out.line(&line))?;
    for action in &view.schedules {
        out.line(&format!("scheduled: {}", schedule::describe(action)))?;
    }
    for version in &view.versions {
        out.line("")?;
        let reason = version.reason.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
        out.line(&format!("version {} is {}{reason}", version.number, version.state))?;
        match key.verifying_key(version.number) {
            Some(_) if purpose == KeyPurpose::Agree => out.line(&format!(
                "  senders' public key: `symbolon key export-public {} --version {} --format age`",
                view.name, version.number
            ))?,
            Some(_) if let Some(nodes) = losses.exposed.get(&version.number) => out.line(&format!(
                "  no longer post-quantum: {} may know its symmetric key; rotate, move its data, and delete this version",
                nodes.join(", ")
            ))?,
            Some(public) if key.suite().is_ml_dsa() => {
                out.line(&format!("  fingerprint {}", keys::fingerprints(public).0))?;
            }
            Some(_) if key.is_post_quantum(version.number) => out.line("  post-quantum")?,
            Some(_) if purpose.protects_data() => {}
            Some(public) => out.line(&format!("  public key {public}"))?,
            None => out.line("  not certified")?,
        }
        if let Some((bits, hash)) =
            key.verifying_key(version.number).and_then(|one| Some((one.rsa_bits()?, one.short())))
        {
            out.line(&format!("  {bits} bits, SHA-256 of the modulus {}", hex::encode(hash)))?;
        }
        let generating = generating.filter(|generating| generating.version == version.number);
        let origin = if generating.is_some() { KeyOrigin::Generated } else { view.origin_of(version.number) };
        print_origin(out, key, version, origin)?;
        if let Some(job) = generating.and_then(|generating| generating.job.as_ref()) {
            out.line(&format!("  generating {}: {}", generation::terms(client, job), generation::describe(job)))?;
        }
        let holders = node_names(client, &version.roster).join(", ");
        let history = losses.seats.get(&version.number);
        match history.filter(|_| purpose.protects_data()) {
            Some(_) => out.line(&format!("  held by {holders}"))?,
            None => out.line(&format!("  any {} of {holders}", version.threshold))?,
        }
        if !key.suite().spec().is_refreshable {
            out.line(&format!("  {}", ml_dsa::never_refreshed(version.threshold)))?;
            let mut lines = history.into_iter().flat_map(|history| ml_dsa::history(client, history, view, version));
            lines.try_for_each(|line| out.line(&format!("  {line}")))?;
        }
        if let Some(needed) = key.holders_needed(version.number).filter(|_| purpose.maintains(version.state)) {
            let [attack, work] = seats::outcome(needed, client.trust().strictness());
            let attack = Some(attack).filter(|_| !losses.exposed.contains_key(&version.number));
            let loss = history.and_then(|history| seats::loss(client, history));
            [attack, loss, Some(work)].iter().flatten().try_for_each(|line| out.line(&format!("  {line}")))?;
        }
        if let Some(ms) = version.expires_ms {
            out.line(&format!("  expires {}", parse::rfc3339(ms)))?;
        }
        if let Some(known) = known.filter(|_| key.any_certified(version.number).is_some()) {
            print_data(out, known, version.number, purpose)?;
        }
        if let Some(ms) = version.grace_ends_ms.filter(|_| !purpose.protects_data()) {
            out.line(&format!("  what it signed counts until {}", parse::rfc3339(ms)))?;
        }
        for due in Due::of_view(view, version).within(key.time_ms, u64::MAX) {
            out.line(&format!("  {}", due.told(key.time_ms)))?;
        }
        if let Some(most) = view.policy.uses {
            out.line(&format!("  {} of {most} {} given out", version.uses, rules::counted(purpose)))?;
        }
        print_shares(out, client, key, version, origin)?;
        holders::warn_of(out, client, &view.name, version);
    }
    Ok(())
}

/// Where an imported or RSA version came from.
fn print_origin(out: &Out, key: &VerifiedKey, version: &VersionView, origin: KeyOrigin) -> Done {
    // Without a certificate, nothing tells which of the two a later version of an imported RSA key would have been.
    let is_unknown = version.state == KeyState::Failed && version.number > KeyVersion::FIRST;
    match key.rsa_generation_threshold(version.number) {
        Some(threshold) => out.line(&format!("  {}", generation::never_whole(threshold)))?,
        None if origin == KeyOrigin::Imported && !is_unknown => {
            out.line("  imported: the private key was once whole")?;
        }
        None => return Ok(()),
    }
    if let Some(public) = key.verifying_key(version.number) {
        out.line(&format!("  fingerprint {}", keys::fingerprints(public).0))?;
    }
    if version.running.as_ref().is_some_and(|running| running.trigger == Trigger::Generate) {
        out.line(&format!(
            "  the import is unfinished: repeat the import, or run `symbolon key import {} --cancel`",
            key.view.name
        ))?;
    }
    Ok(())
}

/// What depends on a version of a key that protects data.
fn print_data(out: &Out, known: &ControlsView, version: KeyVersion, purpose: KeyPurpose) -> Done {
    if version < known.controls.min_version {
        out.line("  below the minimum version")?;
    }
    if let Some(count) = known.secrets.get(&version) {
        out.line(&format!("  protects {}", secrets(*count)))?;
    }
    out.line(&format!("  {}", last_use(known, version, purpose)))
}

/// What `key show` says of the shares of a version: who has them, what is left of earlier ones, what runs, how it came to this.
fn print_shares(out: &Out, client: &Client, key: &VerifiedKey, version: &VersionView, origin: KeyOrigin) -> Done {
    let names = |nodes: &[NodeId]| node_names(client, nodes).join(", ");
    if let Some(shares) = &version.shares {
        let age = parse::format_age(key.time_ms.saturating_sub(shares.committed_ms));
        out.line(&format!("  shares of epoch {}, {age} old", shares.epoch))?;
        if !shares.stale.is_empty() {
            out.line(&format!("  without a share: {}", names(&shares.stale)))?;
        }
        if let Some(due) = shares.refresh_ms {
            out.line(&format!("  next refresh due {}", parse::rfc3339(due)))?;
        }
    }
    if let Some(ms) = version.destroy_ms {
        out.line(&format!("  shares are erased from {} on", parse::rfc3339(ms)))?;
    }
    let sets = version.shares.iter().flat_map(|shares| shares.out.iter().map(move |set| (shares, set)));
    for (shares, set) in sets {
        // Without a refresh, closing an epoch protects nothing.
        if (shares.epoch == set.epoch || !key.suite().spec().is_refreshable) && version.destroy_ms.is_none() {
            continue;
        }
        let erased: Vec<NodeId> = set.erased.iter().copied().collect();
        let owing = set.owing();
        let done = if erased.is_empty() { "nobody".to_owned() } else { names(&erased) };
        let (leaked, owing): (Vec<NodeId>, Vec<NodeId>) =
            owing.into_iter().partition(|node| shares.left.contains(node));
        let owed = if owing.is_empty() { String::new() } else { format!(", not yet by {}", names(&owing)) };
        let leaked =
            if leaked.is_empty() { String::new() } else { format!(", never by former member {}", names(&leaked)) };
        let open = match shares.is_closed(set) {
            true => "closed (too few of its shares remain to recover the key)",
            false => "open (enough of its shares may remain to recover the key)",
        };
        out.line(&format!("  epoch {} is {open}: erased by {done}{owed}{leaked}", set.epoch))?;
    }
    if let Some(running) = &version.running {
        let why = json::Cause::new(client, running.trigger).words_for(origin);
        out.line(&format!("  {why} runs: {}", operation::describe(client, running)))?;
    }
    for attempt in json::Ended::all(client, version) {
        let epoch = attempt.epoch;
        let why = attempt.cause.words_for(origin);
        let ended = &attempt.ended;
        out.line(&format!("  epoch {epoch}, {why}: {}, {ended}", attempt.words()))?;
    }
    Ok(())
}
