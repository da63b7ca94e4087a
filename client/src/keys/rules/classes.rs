//! Rules that the whole cluster has for classes of keys.

use std::collections::BTreeMap;

use symbolon_protocol::error::Refusal;
use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::request::{Action, ClassRules, KeyClass};

use crate::base::error::Error;
use crate::transport::client::Client;

/// # Key classes
impl Client {
    /// The classes for which the cluster has rules; the others have their built-in values ([`ClassRules::built_in`]).
    ///
    /// # Errors
    /// The [general errors](Client#the-error-table) of a read.
    pub async fn classes(&self) -> Result<BTreeMap<KeyClass, ClassRules>, Error> {
        self.read_policies("rules of the classes", Action::ListClasses).await
    }

    /// Sets the rules that the cluster has for a class; `None` restores its built-in values. Keys that exist stay as
    /// they are.
    ///
    /// # Errors
    /// `invalid_argument` naming the limit, and the [general errors](Client#the-error-table) of a change.
    pub async fn set_class(&self, class: KeyClass, rules: Option<ClassRules>) -> Result<RequestId, Error> {
        let name = Name::new(class.name()).map_err(Refusal::from)?;
        Ok(self.change_access(&name, Action::SetClass { class, rules }).await?.request_id)
    }
}
