//! Asks the cluster whether the agent may act for a caller. No answer is reused for a later call, so a withdrawal counts at once.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use symbolon_client::logins::Owner;
use symbolon_client::{Client, Error};

/// The number of questions from which idle ones are forgotten.
const CAPACITY: usize = 64;

/// The last answer to a question, and when it was asked.
type Last = tokio::sync::Mutex<Option<(Instant, Result<Owner, Error>)>>;

/// By action and target.
#[derive(Default)]
pub(super) struct Authorisations(Mutex<HashMap<(&'static str, String), Arc<Last>>>);

impl Authorisations {
    /// Calls that wait together share the next question.
    pub(super) async fn ask(&self, client: &Client, action: &'static str, target: &str) -> Result<Owner, Error> {
        let arrived = Instant::now();
        let last = {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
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
        last.insert((asked, Box::pin(client.authorise(action, target)).await)).1.clone()
    }
}
