//! The catalog: who changes and sees its entries, and its limits.

use ErrorCode::{AlreadyExists, NotFound, PermissionDenied, TooLarge};

use super::*;
use crate::base::limits;
use crate::base::wire::{Wire, decode, encode};
use crate::state::catalog::{Entry, Page, answer};
use crate::state::{Viewer, records};

impl Cluster {
    fn catalog<A: Wire>(&mut self, by: u16, command: CatalogCommand) -> A {
        let body = self.body(by, None, command.clone());
        let tables = &self.world.tables;
        let client = records::client_of(tables, &body.client).unwrap().unwrap();
        decode(&answer(tables, &Viewer::of(tables, &client, &body).unwrap(), &command).unwrap().unwrap()).unwrap()
    }

    fn change_entry(&mut self, by: u16, entry: &str, change: EntryChange) -> Result<(), ErrorCode> {
        self.ask(by, None, CatalogCommand::Change(name(entry), change)).map(drop)
    }
}

#[test]
fn an_entry_takes_the_rights_of_its_name_and_is_seen_through_its_target() {
    let mut cluster = Cluster::new();
    let grant = Grant { role: Role::KeyAdmin, keys: "team/*".to_owned() };
    cluster.ask(ROOT, None, Action::AddClient { name: name("lead"), key: identity(111).public(), grant }).unwrap();
    let lead = 111;
    let app = cluster.grant(110, DataRole::Encrypter, "orders");
    let alias = || EntryChange::default().with_target(name("orders"));
    assert_eq!(cluster.change_entry(lead, "other/alias", alias()), Err(PermissionDenied));
    assert_eq!(cluster.change_entry(app, "orders", alias()), Err(PermissionDenied));
    assert_eq!(cluster.change_entry(lead, "team/z", alias().if_exists(true)), Err(NotFound));
    cluster.change_entry(lead, "team/z", alias().if_exists(false)).unwrap();
    assert_eq!(cluster.change_entry(lead, "team/z", alias().if_exists(false)), Err(AlreadyExists));
    for number in 0..40 {
        cluster.change_entry(lead, &format!("team/{number}"), EntryChange::default().with_label("a", "b")).unwrap();
    }

    assert_eq!(cluster.catalog::<Option<Entry>>(app, CatalogCommand::Show(name("team/0"))), None);
    let list = |after: &str| CatalogCommand::List { prefix: "team/".to_owned(), after: after.to_owned() };
    let seen: Page = cluster.catalog(app, list(""));
    assert_eq!(
        (seen.entries.iter().map(|entry| entry.name.as_str()).collect::<Vec<_>>(), seen.next),
        (vec!["team/z"], None)
    );
    let first: Page = cluster.catalog(lead, list(""));
    let second: Page = cluster.catalog(lead, list(first.next.unwrap().as_str()));
    assert_eq!((first.entries.len() + second.entries.len(), second.next), (41, None));
}

#[test]
fn a_change_beyond_a_limit_leaves_the_entry_as_it_was() {
    let mut cluster = Cluster::new();
    let label = |label: &str, bytes| EntryChange::default().with_label(label, "x".repeat(bytes));
    cluster.change_entry(ROOT, "key", label("a", limits::LABELS_BYTES - 1)).unwrap();
    assert_eq!(cluster.change_entry(ROOT, "key", label("b", 0)), Err(TooLarge));
    let entry: Option<Entry> = cluster.catalog(ROOT, CatalogCommand::Show(name("key")));
    assert_eq!(entry.unwrap().labels.into_keys().collect::<Vec<_>>(), ["a"]);
    cluster.ask(ROOT, None, CatalogCommand::Remove(name("key"))).unwrap();
    assert!(!cluster.world.tables.contains_key(&schema::catalog_size()));

    cluster.world.tables.insert(schema::catalog_size(), encode(&(limits::CATALOG_BYTES - 100)));
    assert_eq!(cluster.change_entry(ROOT, "key", label("a", 100)), Err(TooLarge));
    assert!(!cluster.world.tables.contains_key(&schema::catalog(&name("key"))));
}
