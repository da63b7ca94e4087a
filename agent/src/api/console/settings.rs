//! The page of what holds for the whole cluster: its settings, classes of keys and tenants.

use std::collections::BTreeSet;

use symbolon_client::settings::Setting;
use symbolon_client::{ClassRules, Client, Error, Health, KeyClass};

use super::cell::{Tone, code, moment, optional, text};
use super::page::{Page, ROWS, Section};

pub(super) async fn page(client: &Client, health: impl Future<Output = Result<Health, Error>>) -> Page {
    let (settings, classes, tenants, health) =
        tokio::join!(client.settings(), client.classes(), client.tenants(), health);
    let cluster = [
        ("Name", text(&client.trust().genesis().name)),
        ("Id", code(client.trust().cluster())),
        ("State version", optional(health.ok().map(|health| health.status.state_version))),
    ];
    let sections = vec![
        Section::facts("Cluster", cluster),
        Section::of("Cluster settings", settings, |heading, enabled| switches(heading, &enabled)),
        Section::of("Classes of keys", classes, |heading, classes| {
            let rows = KeyClass::ALL.iter().map(|class| match classes.get(class) {
                Some(rules) => [text(class), text(rules), text("this cluster")],
                None => [text(class), text(ClassRules::built_in(*class)), text("this release")],
            });
            Section::table(heading, &["Class", "Rules", "Set by"], rows, "")
        }),
        Section::of("Tenants", tenants, |heading, tenants| {
            let rows = tenants.iter().take(ROWS).map(|(tenant, added_ms)| {
                [text(tenant).linked("/clients", [("group", tenant.group().as_str())]), moment(*added_ms)]
            });
            Section::table(heading, &["Tenant", "Added"], rows, "There is none.")
                .limited(tenants.len(), "symbolon tenant list")
        }),
    ];
    Page::new(client, "Settings", sections)
}

fn switches(heading: &'static str, enabled: &BTreeSet<Setting>) -> Section {
    let is_lacking = |setting: &Setting| setting.is_recommended() && !enabled.contains(setting);
    let row = |setting: &Setting| {
        let state = match enabled.contains(setting) {
            true => text("on").toned(Tone::Good),
            false if is_lacking(setting) => text("off (recommended: on)").toned(Tone::Warning),
            false => text("off"),
        };
        [text(setting.name()), state, text(setting.summary())]
    };
    let advice = (Setting::ALL.iter().any(is_lacking))
        .then(|| text("`symbolon cluster settings --recommended` turns on what is recommended."));
    Section::table(heading, &["Setting", "State", "Effect"], Setting::ALL.iter().map(row), "").with(advice)
}
