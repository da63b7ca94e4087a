//! What each step will need, and why it would fail. The cluster's own code decides, on the state that the earlier steps leave.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_client::{KeyPolicy, Name, PlanOptions, roster};
use symbolon_protocol::backup::ATTRIBUTE;
use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::{KeyId, NodeId, RequestId};
use symbolon_protocol::identity::{PublicKey, tagged_hash};
use symbolon_protocol::internal::backup::BACKUP_GROUP;
use symbolon_protocol::internal::config::{AtomicChange, ClientEntry, ConfigCommand, Forecast, Needs, Piece};
use symbolon_protocol::kind::KeyKind;
use symbolon_protocol::payload;
use symbolon_protocol::policy::Approval;
use symbolon_protocol::request::{
    Action, BackupCommand, Command, Purpose, RequestBody, Role, ServiceCommand, SigningCommand, Suite, VersionSelector,
};
use symbolon_protocol::state::log_key::LOG_KEY;

use super::{NewKey, Plan, Work};
use crate::cli::common::out::first_of;
use crate::cli::config::cluster::Cluster;

/// What lies ahead of one step.
#[derive(Debug, Default)]
pub(crate) struct Outlook {
    pub(crate) approvals: BTreeSet<Approval>,
    /// The approvals that the backup service needs before it can write the step's key.
    pub(crate) backup_approvals: BTreeSet<Approval>,
    pub(crate) needs_second_factor: bool,
    /// Why the step would fail, or wait for ever.
    pub(crate) obstacles: BTreeSet<String>,
}

/// What an outlook depends on beside the cluster's rules.
pub(crate) struct Circumstances {
    /// The attributes of every request.
    pub(crate) attributes: BTreeMap<String, String>,
    pub(crate) reachable: BTreeSet<NodeId>,
}

impl Plan {
    /// Gives each step its outlook.
    pub(in crate::cli::config) fn foresee(&mut self, cluster: &Cluster, circumstances: &Circumstances) {
        let Some((name, requester)) = requester(cluster).filter(|_| !self.steps.is_empty()) else { return };
        let mut rehearsal = Rehearsal {
            cluster,
            circumstances,
            requester: requester.key,
            service: self.target.clients.values().find(|client| is_backup_service(client)).map(|client| client.key),
            forecast: Forecast::new(cluster.record(), &cluster.configuration, &cluster.keys),
            outlook: Outlook::default(),
        };
        for step in &mut self.steps {
            rehearsal.take(&step.work);
            step.outlook = std::mem::take(&mut rehearsal.outlook);
        }
        self.requester = Some(name.clone());
    }
}

fn is_backup_service(client: &ClientEntry) -> bool {
    client.access.groups.iter().any(|group| group.as_str() == BACKUP_GROUP)
}

fn has_role(client: &ClientEntry, role: Role) -> bool {
    client.access.grants.iter().any(|grant| grant.role == role)
}

/// The client whose requests are rehearsed: the caller, or an administrator if the caller can only review the plan.
fn requester(cluster: &Cluster) -> Option<(&Name, &ClientEntry)> {
    let clients = &cluster.configuration.access.clients;
    let caller = clients.iter().find(|(_, client)| client.key == cluster.caller);
    let applying = caller.filter(|(_, client)| has_role(client, Role::Admin) || has_role(client, Role::KeyAdmin));
    applying.or_else(|| clients.iter().find(|(_, client)| has_role(client, Role::Admin)))
}

/// Makes the requests of `apply` against a forecast.
struct Rehearsal<'a> {
    cluster: &'a Cluster,
    circumstances: &'a Circumstances,
    requester: PublicKey,
    /// The identity of the backup service.
    service: Option<PublicKey>,
    forecast: Forecast,
    /// The outlook of the current step.
    outlook: Outlook,
}

impl Rehearsal<'_> {
    fn take(&mut self, work: &Work) {
        match work {
            Work::Commit { command, key } => {
                self.commit(&self.request(command.clone(), *key), *key);
                let included = self.cluster.keys.values().find(|known| Some(known.id) == *key);
                if let (Command::Backup(BackupCommand::Include { .. }), Some(included)) = (command, included) {
                    self.back_up(&included.name);
                }
            }
            Work::Access { change, pieces } => {
                let edits = pieces.iter().chain([&change.last]).flat_map(|piece| piece.edits.clone()).collect();
                let whole = AtomicChange { replaces: change.replaces, uploaded: Vec::new(), last: Piece { edits } };
                self.commit(&self.request(ConfigCommand::Apply(whole), None), None);
            }
            // These requests move a seat, and leave the client as it is.
            Work::MoveSeats(client) => {
                let grants = client.grants.iter().cloned();
                let add = grants.map(|grant| Action::AddClient { name: client.name.clone(), key: client.key, grant });
                let remove = Action::RemoveClient { name: client.name.clone() };
                for action in add.chain([remove]) {
                    self.ask(&self.request(action, None));
                }
            }
            Work::SetCustodians { custody, .. } => {
                self.ask(&self.request(BackupCommand::SetCustodians(custody.clone()), None));
            }
            Work::AwaitService if self.service.is_none() => {
                self.outlook
                    .obstacles
                    .insert("new keys wait for a backup service, and no client has the role `backup`".to_owned());
            }
            Work::AwaitService | Work::AwaitCustodians(_) => {}
            Work::CreateLogKey => Name::new(LOG_KEY).into_iter().for_each(|name| self.create(&log_key(name))),
            Work::CreateKey(key) => self.create(key),
        }
    }

    fn create(&mut self, NewKey { name, kind, holders, tags, policy, custody, earlier, .. }: &NewKey) {
        let members = &self.cluster.membership.members;
        let reachable = &self.circumstances.reachable;
        let mut plan = match roster::plan(name, members, holders, reachable) {
            Ok(plan) => plan,
            Err(refusal) => return self.refuse(refusal),
        };
        if kind.suite() == symbolon_client::KeySuite::Rsa {
            if self.cluster.state_version < symbolon_client::STATE_VERSION_5 {
                let obstacle = format!("RSA key `{name}` needs state version 5: run `symbolon cluster upgrade --to 5`");
                self.outlook.obstacles.insert(obstacle);
                return;
            }
            plan = match symbolon_client::fit_for_rsa(plan, holders) {
                Ok(plan) => plan,
                Err(error) => {
                    self.outlook.obstacles.insert(format!("key `{name}`: {error}"));
                    return;
                }
            };
        }
        let down = plan.roster.iter().filter(|node| !reachable.contains(node)).filter_map(|node| members.get(node));
        let down = Vec::from_iter(down.map(|member| &member.name));
        if !down.is_empty() {
            let obstacle = format!("a new key needs all its holders, and these are down: {}", first_of(down.iter()));
            self.outlook.obstacles.insert(obstacle);
        }
        let action = Action::CreateKey {
            name: name.clone(),
            suite: Suite::Ed25519,
            plan,
            tags: tags.clone(),
            expires_ms: None,
            policy: policy.clone(),
            ceremony: None,
        };
        let mut request = self.request(kind.create_command(action), None);
        request.context.extend(custody.iter().map(|custody| (ATTRIBUTE.to_owned(), custody.digest().to_string())));
        // Any id of this kind will do, if no other key has it.
        let id = Some(kind.key_id(&tagged_hash("symbolon/planned-key", name.as_str().as_bytes())));
        self.commit(&request, id);
        if custody.is_some() {
            self.back_up(name);
        }
        if earlier.is_some() {
            self.ask(&self.request(SigningCommand::SetEarlier(*earlier), id));
        }
    }

    fn back_up(&mut self, key: &Name) {
        let Some(service) = self.service else { return };
        let request = RequestBody { client: service, ..self.request(ServiceCommand::BeginFor(key.clone()), None) };
        match self.forecast.needs(&request) {
            Ok(needs) => {
                self.note_out_of_reach(&needs);
                self.outlook.backup_approvals = needs.approvals;
            }
            Err(refusal) => _ = self.outlook.obstacles.insert(format!("its backup is refused: {}", refusal.message)),
        }
    }

    /// Asks, and goes on as if the request had been executed.
    fn commit(&mut self, request: &RequestBody<Command>, key: Option<KeyId>) {
        self.ask(request);
        if let Err(refusal) = self.forecast.follow(request, key) {
            self.refuse(refusal);
        }
    }

    fn ask(&mut self, request: &RequestBody<Command>) {
        match self.forecast.needs(request) {
            Ok(needs) => {
                self.note_out_of_reach(&needs);
                self.outlook.approvals.extend(needs.approvals);
                self.outlook.needs_second_factor |= needs.second_factor;
            }
            Err(refusal) => self.refuse(refusal),
        }
    }

    fn note_out_of_reach(&mut self, needs: &Needs) {
        for Approval { group, .. } in &needs.out_of_reach {
            self.outlook.obstacles.insert(format!("group `{group}` has too few clients who could approve this"));
        }
    }

    fn refuse(&mut self, refusal: Refusal) {
        self.outlook.obstacles.insert(refusal.message);
    }

    fn request(&self, command: impl Into<Command>, key: Option<KeyId>) -> RequestBody<Command> {
        RequestBody {
            cluster: self.cluster.id,
            client: self.requester,
            request_id: RequestId::from_bytes([0; 16]),
            not_before_ms: 0,
            expires_ms: 0,
            action: command.into(),
            key,
            version: VersionSelector::All,
            purpose: Purpose::Sign,
            payload_type: payload::RAW.to_owned(),
            context: self.circumstances.attributes.clone(),
            messages: Vec::new(),
        }
    }
}

fn log_key(name: Name) -> NewKey {
    NewKey {
        name,
        kind: KeyKind::ED25519,
        holders: PlanOptions::default(),
        tags: BTreeMap::new(),
        policy: KeyPolicy::for_new_key(),
        options: Default::default(),
        custody: None,
        earlier: None,
    }
}
