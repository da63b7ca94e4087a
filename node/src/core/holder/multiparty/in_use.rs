//! The set-ups that running sessions use. One can fail a check, and so be burnt, after its pair has replaced or dropped
//! it.

use std::collections::BTreeSet;
use std::sync::Arc;

use symbolon_protocol::id::NodeId;

pub(super) struct SetupsInUse<S>(Vec<(NodeId, Arc<S>)>);

impl<S> Default for SetupsInUse<S> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<S> SetupsInUse<S> {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn track(&mut self, peer: NodeId, setup: &Arc<S>) -> Arc<S> {
        if !self.0.iter().any(|(_, known)| Arc::ptr_eq(known, setup)) {
            self.0.push((peer, Arc::clone(setup)));
        }
        Arc::clone(setup)
    }

    /// The peers of burnt set-ups. Forgets the set-ups that nobody else holds.
    pub(super) fn cheaters(&mut self, is_burnt: impl Fn(&S) -> bool) -> BTreeSet<NodeId> {
        let mut cheaters = BTreeSet::new();
        self.0.retain_mut(|(peer, setup)| {
            // In this order, because a session burns a set-up before it lets go of it.
            let is_in_use = Arc::get_mut(setup).is_none();
            cheaters.extend(is_burnt(setup).then_some(*peer));
            is_in_use
        });
        cheaters
    }

    /// Removes all set-ups with a peer.
    pub(super) fn remove_peer(&mut self, peer: NodeId) -> impl Iterator<Item = Arc<S>> {
        self.0.extract_if(.., move |(other, _)| *other == peer).map(|(_, setup)| setup)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;

    use super::*;

    #[test]
    fn a_set_up_that_is_burnt_after_its_replacement_still_names_its_peer() {
        let mut in_use = SetupsInUse::default();
        let peer = NodeId::new(2).unwrap();
        let is_burnt = |setup: &AtomicBool| setup.load(Relaxed);
        let of_session = in_use.track(peer, &Arc::new(AtomicBool::new(false)));
        assert!(in_use.cheaters(is_burnt).is_empty());
        of_session.store(true, Relaxed);
        drop(of_session);
        assert_eq!(in_use.cheaters(is_burnt), [peer].into());
        assert!(in_use.is_empty());
    }
}
