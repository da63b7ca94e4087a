use futures::FutureExt as _;

use super::*;
use crate::trust::tests::{name, verified};

struct Fixture {
    cache: KeyCache,
    start: Instant,
}

impl Fixture {
    /// With keys `key0` and so on, looked up at second 0 and index 1.
    fn with_keys(count: usize) -> Self {
        let fixture = Self { cache: KeyCache::default(), start: Instant::now() };
        let key = Arc::new(verified(50, KeyState::Active));
        for own in (0..count).map(|number| name(&format!("key{number}"))) {
            fixture.cache.insert(
                &own,
                (&key, Need::View),
                fixture.get(&own, Need::Use, 0).unwrap_err(),
                &Attributes::new(),
            );
        }
        fixture
    }

    fn at(&self, second: u64) -> Instant {
        self.start + Duration::from_secs(second)
    }

    fn get(&self, name: &Name, need: Need, second: u64) -> Result<Arc<VerifiedKey>, Miss> {
        self.cache.get(name, need, self.at(second))
    }

    fn serves(&self, key: &str, second: u64) -> bool {
        self.get(&name(key), Need::Use, second).is_ok()
    }

    fn poll(&self, second: u64, changed: &[Name]) {
        let (from, _) = self.cache.begin_poll(self.at(second)).unwrap();
        self.cache.confirm((from, Place::of_entry(from.place.index + 1)), changed, self.at(second));
    }
}

#[test]
fn few_keys_are_looked_up_every_ten_seconds() {
    let few = Fixture::with_keys(FEW_KEYS);
    assert_eq!([few.serves("key0", 9), few.serves("key0", 10)], [true, false]);
    assert_eq!(few.cache.begin_poll(few.at(9)), None);
}

#[test]
fn events_confirm_the_keys_that_they_do_not_name_for_ten_seconds() {
    let many = Fixture::with_keys(200);
    assert_eq!(many.cache.begin_poll(many.at(4)), None);
    many.poll(5, &[name("key151")]);
    assert_eq!(many.cache.begin_poll(many.at(9)), None);
    assert_eq!([many.serves("key150", 14), many.serves("key150", 15)], [true, false]);
    assert!(!many.serves("key151", 5), "it has changed");
    assert!(!many.serves("key0", 10), "it is older than the first cursor");
    assert!(many.get(&name("key150"), Need::View, 10).is_err());

    many.poll(895, &[]);
    assert_eq!([many.serves("key150", 899), many.serves("key150", 900)], [true, false]);
    assert_eq!(many.cache.begin_poll(many.at(900)), None, "no key depends on the events any more");
}

#[test]
fn a_key_whose_events_may_be_missed_is_not_confirmed() {
    let many = Fixture::with_keys(200);
    let same = Attributes::new();
    let miss = |second| many.get(&name("other"), Need::Use, second).unwrap_err();
    let insert = |own: &str, (index, state), miss, attributes: &Attributes| {
        let mut key = verified(50, KeyState::Active);
        key.index = index;
        key.view.versions[0].state = state;
        many.cache.insert(&name(own), (&Arc::new(key), Need::View), miss, attributes);
    };
    let early = miss(4);
    many.poll(5, &[name("overtaken")]);
    insert("overtaken", (2, KeyState::Active), early, &same);
    insert("stale", (1, KeyState::Active), miss(5), &same);
    insert("staged", (2, KeyState::Pending), miss(5), &same);
    insert("hidden", (2, KeyState::Active), miss(5), &[("team".to_owned(), "a".to_owned())].into());
    insert("current", (2, KeyState::Active), miss(5), &same);
    many.poll(15, &[]);
    let served = ["overtaken", "stale", "staged", "hidden", "current"].map(|own| many.serves(own, 16));
    assert_eq!(served, [false, false, false, false, true]);

    many.cache.stop_following(many.cache.begin_poll(many.at(20)).unwrap().0);
    insert("next", (3, KeyState::Active), miss(20), &same);
    assert!(!many.serves("current", 20));
}

/// Which of three keys are served at second 14, after a poll at second 5. Its first page names key150 and its second key151. The page
/// with the number `last` ends it, with an error if one is given.
fn served_after_poll(last: u64, error: Option<ErrorCode>) -> (Fixture, [bool; 3]) {
    let many = Fixture::with_keys(200);
    let (from, _) = many.cache.begin_poll(many.at(5)).unwrap();
    let page_after = async |after: Place| {
        let number = after.index - from.place.index + 1;
        if let Some(code) = error.filter(|_| number == last) {
            return Err(Error::new(code, "no page"));
        }
        let keys = Vec::from_iter((number <= 2).then(|| name(&format!("key{}", 149 + number))));
        Ok(Changes { keys, next: Place::of_entry(after.index + 1), more: number < last })
    };
    many.cache.poll(from, many.at(5), page_after).now_or_never().unwrap();
    let served = ["key150", "key151", "key152"].map(|own| many.serves(own, 14));
    (many, served)
}

#[test]
fn a_poll_confirms_keys_only_after_its_last_page() {
    let outcome = |last: usize, error| {
        let (many, served) = served_after_poll(last as u64, error);
        (served, many.cache.begin_poll(many.at(14)).map(|(cursor, _)| cursor.place.index))
    };
    assert_eq!(outcome(1, None), ([false, true, true], Some(2)));
    assert_eq!(outcome(PAGES, None), ([false, false, true], Some(1 + PAGES as u64)));
    assert_eq!(outcome(2, Some(ErrorCode::Overloaded)), ([false; 3], Some(1)), "it starts over");
    assert_eq!(outcome(2, Some(ErrorCode::NotFound)), ([false; 3], None), "the events were pruned");
    assert_eq!(outcome(PAGES + 1, None), ([false; 3], None), "it is too far behind");
}

#[test]
fn a_feed_outlasts_the_lookups_that_began_before_it_and_ignores_the_polls_of_another() {
    let fixture = Fixture::with_keys(0);
    let key = Arc::new(verified(50, KeyState::Active));
    let names = Vec::from_iter((0..200).map(|number| name(&format!("key{number}"))));
    let look_up_together = |second| {
        let misses = Vec::from_iter(names.iter().map(|own| fixture.get(own, Need::Use, second).unwrap_err()));
        names
            .iter()
            .zip(misses)
            .for_each(|(own, miss)| fixture.cache.insert(own, (&key, Need::View), miss, &Attributes::new()));
    };
    look_up_together(0);
    let (first, _) = fixture.cache.begin_poll(fixture.at(5)).unwrap();
    look_up_together(10);
    fixture.cache.confirm((first, first.place), &[], fixture.at(15));
    assert!(fixture.serves("key0", 24));

    fixture.cache.stop_following(first);
    look_up_together(30);
    look_up_together(40);
    fixture.cache.confirm((first, first.place), &[], fixture.at(45));
    assert!(!fixture.serves("key0", 50));
}
