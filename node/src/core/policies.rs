//! What clients are told of policies and groups, of classes of keys, of what waits for approvals, and of key ceremonies.

use symbolon_protocol::error::{ErrorCode, Refusal};
use symbolon_protocol::request::{Action, SignedRequest};
use symbolon_protocol::state::{ceremonies, classes, foresee, policies, proposals};
use symbolon_protocol::wire::encode;

use super::Core;
use super::types::{NodeTypes, Surroundings, Transport};
use crate::store::Store;

impl<C: NodeTypes, T: Transport, S: Store, E: Surroundings> Core<C, T, S, E> {
    /// Policies, groups, classes, what would be decided, what waits for approvals, or a ceremony: index of the state and the
    /// canonical answer to the action of the request.
    ///
    /// # Errors
    /// `permission_denied`, or what the door says; `not_found` and `invalid_argument` naming what does not exist.
    pub async fn read_policies(&self, request: &SignedRequest) -> Result<(u64, Vec<u8>), Refusal> {
        let (verified, client) = self.admit_read(request).await?;
        let (tables, body) = (self.tables(), verified.body());
        let answer = match &body.action {
            Action::ListPolicies => encode(&policies::shown(&tables).map_err(|e| self.fail(&e))?),
            Action::ListGroups { after, limit } => {
                let limit = usize::try_from(*limit).unwrap_or(1);
                let page = policies::group_page(&tables, after, limit).map_err(|e| self.fail(&e))?;
                encode(&page)
            }
            Action::ListClasses => encode(&classes::all(&tables).map_err(|e| self.fail(&e))?),
            Action::CheckPolicy { .. } => encode(&foresee(&tables, body).map_err(|e| self.fail(&e))??),
            Action::ListProposals => {
                let audits = self.viewer(&client, body)?.audits().map_err(|e| self.fail(&e))?;
                encode(&proposals::list(&tables, &client, audits).map_err(|e| self.fail(&e))?)
            }
            Action::ShowCeremony { name } => encode(&ceremonies::show(&tables, name).map_err(|e| self.fail(&e))??),
            _ => {
                let message = "the request asks for something else than the call";
                return Err(Refusal::new(ErrorCode::InvalidArgument, message));
            }
        };
        Ok((self.applied_index().unwrap_or(0), answer))
    }
}
