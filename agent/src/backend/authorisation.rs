//! Asks the cluster whether the agent may act for a caller. No answer is reused for a later call, so a withdrawal counts at once.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use symbolon_client::Error;
use symbolon_client::logins::Owner;

use super::Backend;

/// The number of questions from which idle ones are forgotten.
const CAPACITY: usize = 64;

/// The last answer to a question, and when it was asked.
type Last = tokio::sync::Mutex<Option<(Instant, Result<Owner, Error>)>>;

/// By action and target.
#[derive(Default)]
pub(super) struct Authorisations(Mutex<HashMap<(&'static str, String), Arc<Last>>>);

impl Backend {
    /// Whom this identity acts for, if it may take an action. Calls that wait together share the next question.
    pub(crate) async fn authorise(&self, action: &'static str, target: &str) -> Result<Owner, Error> {
        let arrived = Instant::now();
        let last = {
            let mut all = self.authorisations.0.lock().unwrap_or_else(PoisonError::into_inner);
            if all.len() >= CAPACITY {
                all.retain(|_, last| Arc::strong_count(last) > 1);
            }
            Arc::clone(all.entry((action, target.to_owned())).or_default())
        };
        let mut last = last.lock().await;
        if let Some((_, answer)) = last.as_ref().filter(|(asked, _)| *asked > arrived) {
            return answer.clone();
        }
        let asked = Instant::now();
        last.insert((asked, Box::pin(self.client.authorise(action, target)).await)).1.clone()
    }
}
