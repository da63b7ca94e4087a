//! Every client together with its roles and groups.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::Name;
use symbolon_protocol::internal::widening::ClientAccess;
use symbolon_protocol::state::records::ClientRecord;

use crate::base::error::Error;
use crate::transport::client::Client;

/// A registered client with its access rights.
#[derive(Debug, Clone)]
pub struct Registered {
    /// The client's name and credentials.
    pub record: ClientRecord,
    /// The client's roles and groups. Its subjects are left out, since they take a request for each client.
    pub access: ClientAccess,
}

impl Client {
    /// All clients, by name.
    #[doc(hidden)]
    pub async fn registered_clients(&self) -> Result<Vec<Registered>, Error> {
        let (records, groups, data_grants) = tokio::join!(self.all_clients(), self.groups(), self.list_data_grants());
        let records = records?;
        let mut data_grants = if_supported(data_grants)?;
        let mut memberships: BTreeMap<Name, BTreeSet<Name>> = BTreeMap::new();
        for (group, members) in groups? {
            for member in members {
                memberships.entry(member).or_default().insert(group.clone());
            }
        }
        let registered = |record: ClientRecord| {
            let access = ClientAccess {
                groups: memberships.remove(&record.name).unwrap_or_default(),
                grants: record.grants.clone(),
                data_grants: data_grants.remove(&record.name).unwrap_or_default(),
                ..ClientAccess::default()
            };
            Registered { record, access }
        };
        Ok(records.into_iter().map(registered).collect())
    }
}

/// What an earlier state version lacks is empty.
pub(crate) fn if_supported<T: Default>(answer: Result<T, Error>) -> Result<T, Error> {
    answer.or_else(|error| if error.code() == ErrorCode::InvalidArgument { Ok(T::default()) } else { Err(error) })
}
