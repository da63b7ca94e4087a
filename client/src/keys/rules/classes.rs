//! Rules that the whole cluster has for classes of keys.

use std::collections::BTreeMap;

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::id::{Name, RequestId};
use symbolon_protocol::request::{Action, ClassRules, KeyClass};

use crate::base::error::Error;
use crate::transport::client::Client;

/// # Key classes
impl Client {
    /// The classes for which the cluster has rules; the others have their built-in values ([`ClassRules::built_in`]).
    ///
    /// This is what two nodes say. The cluster refuses a key that is laxer than its rules, but where it has none, one node alone
    /// could make up some that are laxer than the built-in values.
    ///
    /// # Errors
    /// `not_fresh` when no two nodes say the same, and what the table has for reads.
    pub async fn classes(&self) -> Result<BTreeMap<KeyClass, ClassRules>, Error> {
        let mut told: BTreeMap<String, BTreeMap<KeyClass, ClassRules>> = BTreeMap::new();
        for node in self.link_order() {
            let asked = self.starting_at(node);
            let classes = asked.read_policies("list of classes", Action::ListClasses).await?;
            // Where a node does not answer, the next one does in its place, which may have answered already.
            let by = asked.answered_by();
            if told.contains_key(&by) {
                continue;
            }
            if told.values().any(|others| *others == classes) {
                return Ok(classes);
            }
            told.insert(by, classes);
        }
        match told.pop_first() {
            Some((_, only)) if told.is_empty() => Ok(only),
            _ => {
                let message = "no two nodes show the same rules for classes of keys";
                let hint = "one of them may be behind: try again, and look at `symbolon status`";
                Err(Error::new(ErrorCode::NotFresh, message).with_hint(hint))
            }
        }
    }

    /// Sets the rules that the cluster has for a class; without any it goes back to its built-in values. Keys that exist stay as they
    /// are.
    ///
    /// # Errors
    /// `invalid_argument` naming the limit, and what the table has for ordered requests.
    pub async fn set_class(&self, class: KeyClass, rules: Option<ClassRules>) -> Result<RequestId, Error> {
        let name = Name::new(class.name()).map_err(Refusal::from)?;
        Ok(self.change_access(&name, Action::SetClass { class, rules }).await?.request_id)
    }
}
