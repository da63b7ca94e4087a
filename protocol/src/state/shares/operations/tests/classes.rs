//! Rules of a class bind keys that get the class, and leave alone those that have it.

use super::*;
use crate::base::error::Refusal;
use crate::command::request::{ClassRules, Quorum};
use crate::model::class::KeyClass;
use crate::state::keys::classes;
use crate::testing::create_key_with;

const CLASS: KeyClass = KeyClass::Api;

fn create(key: &str, policy: &KeyPolicy, plan: RosterPlan) -> Action {
    create_key_with(key, plan, policy.clone(), None)
}

fn reshare(threshold: usize, holders: u16) -> Action {
    Action::ReshareKey { plan: plan(threshold, holders), absent: Vec::new() }
}

fn keep(policy: &KeyPolicy) -> Action {
    Action::SetKeyPolicy { policy: policy.clone() }
}

impl Bench {
    /// Gives the class its built-in values as rules, with this quorum; or takes its rules away.
    fn set_class(&mut self, quorum: Option<Quorum>) {
        let rules = quorum.map(|quorum| ClassRules { quorum, ..ClassRules::built_in(CLASS) });
        let set = self.ask_about(None, Action::SetClass { class: CLASS, rules: rules.clone() });
        assert_eq!(set, Outcome::AccessChanged { name: name("api") });
        assert_eq!(classes::all(&self.tables).unwrap(), BTreeMap::from_iter(rules.map(|rules| (CLASS, rules))));
    }

    /// Which rule of the class an action breaks; none when it is done.
    fn broken(&mut self, action: Action) -> Option<String> {
        let key = action.names_key().then_some(self.key);
        match self.ask_about(key, action) {
            Outcome::Refused(Refusal { details, .. }) => Some(details.get("rule").unwrap().to_string()),
            _ => None,
        }
    }
}

#[test]
fn a_key_gets_a_class_only_with_rules_as_strict() {
    let mut bench = Bench::active(5, 3);
    let strict = CLASS.policy();
    let lax = KeyPolicy { max_age_ms: None, ..CLASS.policy() };
    assert_eq!(bench.broken(create("before", &lax, plan(2, 5))), None, "built-in values bind nobody");
    bench.set_class(Some(Quorum::Majority));
    let [age, threshold] = ["max-age", "threshold"].map(|rule| Some(rule.to_owned()));
    assert_eq!(bench.broken(create("late", &lax, plan(3, 5))), age);
    assert_eq!(bench.broken(create("weak", &strict, plan(2, 5))), threshold);
    assert_eq!(bench.broken(keep(&lax)), age);
    assert_eq!(bench.broken(create("other", &KeyClass::Tls.policy(), plan(2, 5))), None, "another class");
    assert_eq!(bench.broken(create("good", &strict, plan(3, 5))), None);
    assert_eq!(bench.broken(keep(&strict)), None);
    bench.set_class(None);
    assert_eq!(bench.broken(create("late", &lax, plan(2, 5))), None);
}

#[test]
fn a_key_gets_a_class_only_if_enough_holders_sign_with_it() {
    let threshold = Some("threshold".to_owned());
    let mut bench = Bench::active(5, 3);
    bench.set_class(Some(Quorum::TwoThirds));
    assert_eq!(bench.broken(keep(&CLASS.policy())), threshold);

    // What was begun before counts: it ends after the key has the class.
    bench.set_class(Some(Quorum::Majority));
    assert_eq!(bench.broken(reshare(2, 5)), None);
    assert_eq!(bench.broken(keep(&CLASS.policy())), threshold);
    let mut bench = Bench::active(5, 3);
    bench.set_class(Some(Quorum::Majority));
    assert_eq!(bench.broken(Action::RotateKey { plan: plan(2, 5), expires_ms: None }), None);
    assert_eq!(bench.broken(keep(&CLASS.policy())), threshold);
}

#[test]
fn new_shares_and_versions_keep_the_quorum_or_what_was_before() {
    let threshold = Some("threshold".to_owned());
    let mut bench = Bench::active(5, 3);
    bench.set_class(Some(Quorum::Majority));
    assert_eq!(bench.broken(keep(&CLASS.policy())), None);
    assert_eq!(bench.broken(reshare(2, 5)), threshold);
    assert_eq!(bench.broken(Action::RotateKey { plan: plan(2, 5), expires_ms: None }), threshold);

    // The key is older than these rules: it goes on as it is, by itself too, and becomes no weaker.
    bench.set_class(Some(Quorum::All));
    assert_eq!(bench.broken(reshare(2, 3)), threshold);
    bench.time_ms = bench.version().rotate_ms.unwrap();
    let rotation = Payload::Rotate { key: bench.key, version: KeyVersion::FIRST };
    assert!(matches!(bench.order(rotation), Outcome::Generating { .. }));
    assert_eq!(bench.broken(reshare(3, 4)), None, "one holder less");
    bench.change(|version| version.roster.truncate(4));
    assert_eq!(bench.broken(reshare(3, 5)), threshold, "one holder more");
}
