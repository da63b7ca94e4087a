//! One search of all uses: every node's usage log and the archives, merged by request (`docs/spec/audit.md`).
//!
//! Start with [`Client::search_uses`]. The result streams, so its size does not matter.

mod coverage;
mod history;
mod merge;
mod names;
mod row;
mod source;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::id::{KeyId, Name, NodeId, RequestId};
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::search::UsageFilter;
use symbolon_protocol::request::SecretPath;
use symbolon_protocol::state::view::DepartedView;
use symbolon_protocol::usage::UsageRecord;

pub use self::coverage::{Coverage, Doubt, Gap, GapCause, Period};
use self::merge::{Merge, Sighting};
use self::names::Names;
pub use self::row::{Use, UseDetails};
use self::source::Source;
use crate::base::error::Error;
use crate::keys::create::roster;
use crate::transport::client::Client;
use crate::transport::link::Link;

/// How long a search waits for a connection, or for a majority that it can do without.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Selects uses. A use must match every field that is set.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct UseFilter {
    /// The key. Without one, the checkpoints that nodes sign with the log key are left out.
    pub key: Option<Name>,
    /// A secret's path, or the start of paths followed by `*`.
    pub secret: Option<String>,
    /// One of [`UseFilter::ACTIONS`].
    pub action: Option<String>,
    /// The name that the client had at the time. Its sessions and delegated tokens match too.
    pub client: Option<Name>,
    /// `ROLE:SUBJECT`, `ROLE:` for all subjects of a role, or a subject under any role.
    pub subject: Option<String>,
    /// A token's accessor, or any other public key that signs requests. The sessions that it opened match too, and theirs.
    pub token: Option<PublicKey>,
    /// Request ids, one of which must match.
    pub requests: BTreeSet<RequestId>,
    /// The inclusive start, in milliseconds since 1970.
    pub since_ms: Option<u64>,
    /// The exclusive end, in milliseconds since 1970.
    pub until_ms: Option<u64>,
    /// Nodes that are not asked, such as one that stalls the search. Each is a gap.
    pub without: Vec<Name>,
}

impl UseFilter {
    /// The actions that use a key.
    pub const ACTIONS: [&str; 9] =
        ["sign", "encrypt", "decrypt", "agree", "derive", "prepare mac", "mac", "seal secret", "read secret"];

    /// Everything but the key and the token, which take the cluster. Refuses what could never match.
    fn checked(&self) -> Result<UsageFilter, Error> {
        let invalid = |message: String| Err(Error::new(ErrorCode::InvalidArgument, message));
        let filter = UsageFilter {
            secret: self.secret.clone(),
            action: self.action.as_ref().map(|action| action.replace('-', " ")),
            client: self.client.clone(),
            subject: self.subject.clone(),
            since_ms: self.since_ms.unwrap_or(0),
            until_ms: self.until_ms.unwrap_or(u64::MAX),
            ..UsageFilter::default()
        };
        filter.check()?;
        if filter.since_ms >= filter.until_ms {
            return invalid("the period ends before it begins".to_owned());
        }
        if filter.action.as_ref().is_some_and(|action| !Self::ACTIONS.contains(&action.as_str())) {
            return invalid(format!("the actions that use a key are {}", Self::ACTIONS.join(", ")));
        }
        let example = |pattern: &String| pattern.strip_suffix('*').map_or(pattern.clone(), |start| format!("{start}x"));
        if filter.secret.as_ref().is_some_and(|pattern| SecretPath::new(&example(pattern)).is_err()) {
            return invalid("a secret is named by its path, such as app/db, or by its start and `*`".to_owned());
        }
        if filter.subject.as_ref().is_some_and(String::is_empty) {
            return invalid("the subject is empty".to_owned());
        }
        Ok(UsageFilter { requests: self.requests.clone(), ..filter })
    }
}

/// A search that is under way.
pub struct UseSearch {
    client: Client,
    filter: UsageFilter,
    sources: Vec<Source>,
    departed: Vec<DepartedView>,
    names: Names,
    merge: Merge,
    unnamed_records: u64,
    restore_doubt: Option<Doubt>,
}

/// # Searching all uses
impl Client {
    /// Begins to search the usage logs of all nodes, and the files of [`Client::archive_usage_log`] at these paths.
    ///
    /// A node that cannot be read is a gap, not an error: check [`UseSearch::coverage`] before you rely on the absence
    /// of a use.
    ///
    /// # Errors
    /// `invalid_argument` for a filter that could never match, `not_found` for an unknown key, client or token, those of
    /// [`UsageArchive::verify`](super::archive::UsageArchive::verify), and those of any read if no node can be read.
    pub async fn search_uses(&self, filter: &UseFilter, archives: &[PathBuf]) -> Result<UseSearch, Error> {
        let mut wanted = filter.checked()?;
        let mut sources = archives.iter().map(|path| Source::archive(self, path)).collect::<Result<Vec<_>, _>>()?;
        let with_node_timeout = self.with_deadline(self.deadline().min(NODE_TIMEOUT));
        let links = with_node_timeout.links_to_latest_members().await?;
        let departed = self.list_members().await?.departed;
        sources.extend(links.iter().filter_map(|link| Source::node(self, link)));
        let left_out = roster::named(&self.members().members, &filter.without)?;
        sources
            .iter_mut()
            .filter(|source| source.is_node() && left_out.contains(&source.node))
            .for_each(Source::leave_out);
        let mut names = Names::new(self, with_node_timeout.deadline(), links, wanted.since_ms, filter.token);
        let restore_doubt = names.doubt_about_restore().await;
        if let Some(name) = &filter.key {
            let id = with_node_timeout.searched_key(name).await?;
            names.add_key(id, name);
            wanted.key = Some(id);
        }
        if let Some(name) = &filter.client {
            names.check_client(name).await?;
        }
        if let Some(token) = filter.token {
            wanted.identities = names.family(token).await?;
        }
        let merge = Merge::default();
        let client = self.twin();
        let mut search =
            UseSearch { client, filter: wanted, sources, departed, names, merge, unnamed_records: 0, restore_doubt };
        search.fill().await?;
        let failures = search.sources.iter().filter(|source| source.is_node()).map(Source::read_error);
        match failures.collect::<Option<Vec<_>>>().into_iter().flatten().min_by_key(|error| error.is_retryable()) {
            Some(error) => Err(error.clone()),
            None => Ok(search),
        }
    }

    /// Asks every member for changes of the membership, because one alone could keep a new node out of the search.
    async fn links_to_latest_members(&self) -> Result<Vec<Link>, Error> {
        loop {
            let known = self.members().version;
            let links = self.links_to_all().await?;
            join_all(links.iter().map(|link| self.follow_at(link, self.deadline()))).await;
            if self.members().version == known {
                return Ok(links);
            }
        }
    }

    /// An investigation must not need a majority, so one node's certificate will do without.
    async fn searched_key(&self, name: &Name) -> Result<KeyId, Error> {
        let key = match self.peek_key(name).await {
            Err(error) if error.is_retryable() => self.show_key_for_use(name).await,
            key => key,
        };
        Ok(key?.view.id)
    }
}

impl UseSearch {
    /// The next uses, oldest first, or `None` after the last. A batch can be empty, so that progress can be shown.
    ///
    /// # Errors
    /// `verification_failed` for an archive that was altered or cut short, and `local_file`. An archive is verified as it is read,
    /// so discard the earlier batches too.
    pub async fn next_batch(&mut self) -> Result<Option<Vec<Use>>, Error> {
        self.fill().await?;
        // A source that must be read further may have the earliest record.
        while !self.sources.iter().any(Source::must_be_read) {
            let waiting = self.sources.iter_mut().filter(|source| !source.buffer.is_empty());
            let Some(source) = waiting.min_by_key(|source| source.buffer.front().map(Sighting::time_ms)) else {
                return Ok(Some(self.merge.finish()).filter(|last| !last.is_empty()));
            };
            let Some(sighting) = source.buffer.pop_front() else { break };
            if let Err(error) = self.merge.add(&self.client.trust().cluster(), source.node, sighting) {
                source.distrust(error);
            }
        }
        Ok(Some(self.merge.take_complete()))
    }

    /// How many records have been searched, and about how many there are.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        let sum = |sum: (u64, u64), (done, all): (u64, u64)| (sum.0.saturating_add(done), sum.1.saturating_add(all));
        self.sources.iter().map(Source::progress).fold((0, 0), sum)
    }

    /// What the search could not see. It is final after the last batch.
    #[must_use]
    pub fn coverage(&self) -> Coverage {
        let gaps = coverage::gaps(&self.client.trust().followed(), &self.departed, &self.sources);
        let doubts = BTreeSet::from_iter(self.names.doubt().into_iter().chain(self.restore_doubt)).into_iter();
        Coverage { doubts: doubts.collect(), ..Coverage::new(gaps, &self.filter, self.unnamed_records) }
    }

    /// The node that the search waits for, if it is only one. A Byzantine node can keep it waiting: see
    /// [`UseFilter::without`].
    #[must_use]
    pub fn waits_for(&self) -> Option<NodeId> {
        match Vec::from_iter(self.sources.iter().filter(|source| source.must_be_read())).as_slice() {
            [only] if only.is_node() => Some(only.node),
            _ => None,
        }
    }

    /// Reads once from each source that has nothing left in its buffer.
    async fn fill(&mut self) -> Result<(), Error> {
        let reads = self.sources.iter_mut().map(|source| source.read(&self.client, &self.filter));
        let pages = join_all(reads).await;
        for (index, records) in pages.into_iter().enumerate() {
            let sightings = self.select(records?).await;
            if let Some(source) = self.sources.get_mut(index) {
                source.buffer.extend(sightings);
            }
        }
        Ok(())
    }

    /// Applies the filter. Archives and earlier releases do not, and a node may lie.
    async fn select(&mut self, records: Vec<UsageRecord>) -> Vec<Sighting> {
        let wanted = records.into_iter().filter_map(|record| Sighting::matching(record, &self.filter));
        let mut sightings = Vec::from_iter(wanted);
        self.names.learn(&sightings).await;
        sightings.retain_mut(|sighting| {
            let actor = self.names.name(&mut sighting.row);
            self.unnamed_records += u64::from(actor.is_none() && self.filter.names_actor());
            !self.filter.names_actor() || actor.is_some_and(|actor| self.filter.takes_actor(actor))
        });
        sightings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_could_never_match_is_refused() {
        let text = |text: &str| Some(text.to_owned());
        let secret = |path| UseFilter { secret: text(path), ..UseFilter::default() };
        assert!(["app/db", "app/*", "ap*", "*"].map(secret).iter().all(|filter| filter.checked().is_ok()));
        let others = [
            UseFilter { action: text("read"), ..UseFilter::default() },
            UseFilter { subject: text(""), ..UseFilter::default() },
            UseFilter { subject: text(&"s".repeat(500)), ..UseFilter::default() },
            UseFilter { since_ms: Some(5), until_ms: Some(5), ..UseFilter::default() },
        ];
        for filter in ["app/", "/app", "*/db", "app/**", ""].map(secret).into_iter().chain(others) {
            assert_eq!(
                filter.checked().err().map(|error| error.code()),
                Some(ErrorCode::InvalidArgument),
                "{filter:?}"
            );
        }
    }
}
