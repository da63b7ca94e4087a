//! The JSON views of the access commands.

mod approval;
mod client;
mod connect;
mod policy;

pub(crate) use self::approval::{Proposal, Proposals, Spoken, still_needs};
pub(crate) use self::client::{
    ClientChange, ClientChanged, ClientChanges, Clients, ClientsResumed, CredentialChanged, Credentials, Identity,
    RemovedClients, Subjects, credentials,
};
pub(crate) use self::connect::Connected;
pub(crate) use self::policy::{
    AccessChanged, BuiltInPolicy, Decided, Expectations, Groups, Missed, Policies, Policy, WhoMay,
};
