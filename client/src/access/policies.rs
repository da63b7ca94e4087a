//! Policies, groups, and who may do what.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::limits;
use symbolon_protocol::outcome::Outcome;
use symbolon_protocol::policy::Decision;
use symbolon_protocol::request::{Action, Command};
use symbolon_protocol::state::policies::PolicyRecord;
use symbolon_protocol::wire::Wire;

use crate::base::error::Error;
use crate::transport::barrier::Enforcement;
use crate::transport::call::request::Prepared;
use crate::transport::client::Client;
use crate::transport::link::rpc::ReadPolicies;
use crate::trust::{bad, read};

/// The result of a change to access rights.
#[derive(Debug, Clone)]
pub struct AccessChange {
    /// The id of the request.
    pub request_id: RequestId,
    /// How far the change is enforced, if it withdraws access.
    pub enforcement: Option<Enforcement>,
}

/// A hypothetical request, for [`Client::check_policy`].
#[derive(Debug, Clone)]
pub struct Question {
    /// The client.
    pub client: Name,
    /// The name of an action, as policies spell it.
    pub action: String,
    /// The key that the action is on.
    pub key: Option<Name>,
    /// The time of the request, in milliseconds since 1970; `None` for now.
    pub at_ms: Option<u64>,
    /// Attributes of the request.
    pub context: BTreeMap<String, String>,
}

/// # Policies and groups
impl Client {
    /// Creates or replaces a policy.
    ///
    /// # Errors
    /// `invalid_argument` with the place when the text is no policy, `last_administrator` when it would lock all of
    /// them out, and the [general errors](Client#the-error-table) of a change.
    pub async fn put_policy(&self, name: &Name, text: &str) -> Result<AccessChange, Error> {
        self.change_access(name, Action::PutPolicy { name: name.clone(), text: text.to_owned() }).await
    }

    /// Removes a policy.
    ///
    /// # Errors
    /// `not_found`, `last_administrator`, and the [general errors](Client#the-error-table) of a change.
    pub async fn remove_policy(&self, name: &Name) -> Result<AccessChange, Error> {
        self.change_access(name, Action::RemovePolicy { name: name.clone() }).await
    }

    /// Puts clients into a group.
    ///
    /// # Errors
    /// `not_found`, `already_exists`, `last_administrator`, and the [general errors](Client#the-error-table) of a
    /// change.
    pub async fn add_to_group(&self, group: &Name, clients: BTreeSet<Name>) -> Result<AccessChange, Error> {
        self.change_access(group, Action::AddToGroup { group: group.clone(), clients }).await
    }

    /// Takes clients out of a group.
    ///
    /// # Errors
    /// `not_found`, `last_administrator`, and the [general errors](Client#the-error-table) of a change.
    pub async fn remove_from_group(&self, group: &Name, clients: BTreeSet<Name>) -> Result<AccessChange, Error> {
        self.change_access(group, Action::RemoveFromGroup { group: group.clone(), clients }).await
    }

    pub(crate) async fn change_access(&self, name: &Name, action: impl Into<Command>) -> Result<AccessChange, Error> {
        let prepared = self.prepare(action)?;
        let request_id = prepared.id;
        let committed = self.commit(prepared, None, None).await?;
        match committed.outcome {
            Outcome::AccessChanged { name: changed } if changed == *name => {
                Ok(AccessChange { request_id, enforcement: committed.enforcement })
            }
            other => {
                let message = format!("unexpected outcome of changing `{name}`: {other:?}");
                Err(Error::new(ErrorCode::Internal, message).of_request(request_id))
            }
        }
    }

    /// Lists the stored policies by name, without the built-in policies of the roles.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn policies(&self) -> Result<Vec<PolicyRecord>, Error> {
        self.read_policies("list of policies", Action::ListPolicies).await
    }

    /// The members of each group.
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn groups(&self) -> Result<BTreeMap<Name, BTreeSet<Name>>, Error> {
        type Page = (Vec<(Name, BTreeSet<Name>)>, Option<String>);
        let mut members: BTreeMap<Name, BTreeSet<Name>> = BTreeMap::new();
        let mut after = String::new();
        loop {
            let action = Action::ListGroups { after: after.clone(), limit: limits::PAGE_ITEMS };
            let (clients, next): Page = self.read_policies("page of groups", action).await?;
            for (client, groups) in clients {
                for group in groups {
                    members.entry(group).or_default().insert(client.clone());
                }
            }
            match next {
                // A list that does not move forward would never end.
                Some(next) if next > after => after = next,
                Some(_) => {
                    return Err(Error::from(
                        bad("returned a page of groups that does not advance the list".to_owned()),
                    ));
                }
                None => return Ok(members),
            }
        }
    }

    /// Asks what the cluster would decide about a request, and by which policies.
    ///
    /// # Errors
    /// `not_found` and `invalid_argument` naming what does not exist, and the [general errors](Client#the-error-table)
    /// of a read.
    pub async fn check_policy(&self, question: Question) -> Result<Decision, Error> {
        let Question { client, action, key, at_ms, context } = question;
        let asking = self.with_context(context);
        asking.read_policies("decision", Action::CheckPolicy { client, action, key, at_ms }).await
    }

    pub(crate) async fn read_policies<A: Wire>(&self, what: &str, action: Action) -> Result<A, Error> {
        self.confirm_policies(what, self.prepare(action)?).await
    }

    /// The answer on which a majority agrees, to a request that goes over the `ReadPolicies` call.
    pub(crate) async fn confirm_policies<A: Wire>(&self, what: &str, request: Prepared) -> Result<A, Error> {
        let reply = self.read_majority(what, ReadPolicies, request, |reply| Ok(reply.answer.clone())).await?;
        Ok(read(what, &reply.answer)?)
    }
}
