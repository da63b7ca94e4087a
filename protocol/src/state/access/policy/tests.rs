//! What policies decide, and what is none.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::command::request::{Grant, Role};
use crate::format::v1::key::{Purpose, Suite};
use crate::model::class::KeyClass;
use crate::model::lifecycle::KeyState;
use crate::model::login::{LOGIN_GROUP_PREFIX, SESSIONS_GROUP};
use crate::testing::name;

fn policies(texts: &[(&str, &str)]) -> Policies {
    let record = |(owner, text): &(&str, &str)| {
        check(text).unwrap().unwrap_or_else(|fault| panic!("{owner}: {fault}"));
        PolicyRecord { name: name(owner), text: (*text).to_owned(), put_by: name("root"), put_ms: 0 }
    };
    Policies::read(&texts.iter().map(record).collect::<Vec<_>>()).unwrap()
}

fn asker(client: &str, groups: &[&str], roles: &[(Role, &str)]) -> Asker {
    let grants = roles.iter().map(|(role, keys)| Grant { role: *role, keys: (*keys).to_owned() }).collect();
    Asker { name: name(client), groups: groups.iter().map(|group| name(group)).collect(), grants }
}

fn key(text: &str) -> Subject {
    let tags = BTreeMap::from([("env".to_owned(), "prod".to_owned())]);
    let purpose = Purpose::Sign;
    let suite = Suite::Ed25519;
    let state = Some(KeyState::Active);
    Subject::Key(KeyFacts { name: name(text), purpose, suite, tags, state, threshold: 3, class: None, signs: "raw" })
}

/// Monday, 4 January 2027, 09:30 UTC.
const MONDAY: u64 = 1_799_055_000_000;
const HOUR: u64 = 3_600_000;

fn at(time_ms: u64, attributes: &BTreeMap<String, String>) -> Circumstances<'_> {
    Circumstances { time_ms, payload: "raw", messages: 1, attributes, with_factor: false }
}

fn decide(policies: &Policies, asker: &Asker, verb: &str, subject: &Subject, time_ms: u64) -> (bool, Vec<String>) {
    let decision = policies.case(asker, verb, subject).unwrap().decide(&at(time_ms, &BTreeMap::new()));
    (decision.permitted, decision.policies.into_iter().collect())
}

fn permits(decision: Option<Decision>) -> bool {
    decision.is_some_and(|decision| decision.permitted)
}

#[test]
fn nobody_may_what_no_policy_permits_and_what_forbids_wins() {
    let ci = asker("build-1", &["ci"], &[]);
    let none = policies(&[]);
    assert_eq!(decide(&none, &ci, "sign", &key("release"), 0), (false, vec![]));
    let permit = ("ci-signs", r#"permit (principal in Group::"ci", action == Action::"sign", resource);"#);
    let forbid = (
        "prod-closed",
        r#"forbid (principal, action == Action::"sign", resource) when { resource.hasTag("env") && resource.getTag("env") == "prod" };"#,
    );
    let open = policies(&[permit]);
    assert_eq!(decide(&open, &ci, "sign", &key("release"), 0), (true, vec!["ci-signs".to_owned()]));
    assert_eq!(decide(&open, &asker("other", &[], &[]), "sign", &key("release"), 0), (false, vec![]));
    let closed = policies(&[permit, forbid]);
    assert_eq!(decide(&closed, &ci, "sign", &key("release"), 0), (false, vec!["prod-closed".to_owned()]));
    let root = asker("root", &[], &[(Role::Admin, "*")]);
    assert_eq!(decide(&closed, &root, "sign", &key("release"), 0), (false, vec!["prod-closed".to_owned()]));
    assert_eq!(decide(&closed, &root, "fly", &key("release"), 0), (false, vec![]), "no such action");
}

#[test]
fn each_form_of_scope_covers_whom_it_names() {
    let askers = [asker("build", &["ci"], &[]), asker("other", &[], &[])];
    for (scope, covered) in [
        ("", [true, true]),
        ("is Client", [true, true]),
        (r#"== Client::"build""#, [true, false]),
        (r#"in Group::"ci""#, [true, false]),
        (r#"is Client in Group::"ci""#, [true, false]),
    ] {
        let statement = |effect| format!(r#"{effect} (principal {scope}, action == Action::"sign", resource);"#);
        let open = policies(&[("rule", &statement("permit"))]);
        let closed = policies(&[("all", "permit (principal, action, resource);"), ("rule", &statement("forbid"))]);
        for (asker, is_covered) in askers.iter().zip(covered) {
            let signs = [&open, &closed].map(|policies| decide(policies, asker, "sign", &key("release"), 0).0);
            assert_eq!(signs, [is_covered, !is_covered], "{scope}");
        }
    }
}

#[test]
fn a_forbid_that_cannot_be_evaluated_forbids_and_is_named() {
    let overflow = r#"forbid (principal, action == Action::"sign", resource) when { context.messages + 9223372036854775807 < 0 };"#;
    let policies = policies(&[("broken", overflow)]);
    for roles in [&[][..], &[(Role::Signer, "*")]] {
        let decision = decide(&policies, &asker("build", &[], roles), "sign", &key("release"), 0);
        assert_eq!(decision, (false, vec!["broken".to_owned()]));
    }
}

#[test]
fn every_policy_that_decides_is_named_in_order() {
    let permit = r"permit (principal, action, resource);";
    let several = policies(&[
        ("b", permit),
        ("a", permit),
        ("c", r#"forbid (principal, action, resource) when { principal.name == "y" };"#),
    ]);
    let signer = asker("x", &[], &[(Role::Signer, "*")]);
    let by = ["a", "b", "role:signer"].map(str::to_owned).to_vec();
    assert_eq!(decide(&several, &signer, "sign", &key("release"), 0), (true, by));
}

#[test]
fn only_who_a_rule_about_circumstances_concerns_is_asked_each_time() {
    let by_day = r#"forbid (principal in Group::"ci", action == Action::"sign", resource)
        unless { context.weekday <= 5 && context.clock >= 800 && context.clock < 1800 };"#;
    let rules = policies(&[("by-day", by_day)]);
    let roles = [(Role::Signer, "release*")];
    let ci = asker("build-1", &["ci"], &roles);
    let person = asker("ann", &[], &roles);
    let case = |asker: &Asker, verb: &str| rules.case(asker, verb, &key("release")).unwrap();
    assert!(!case(&ci, "sign").is_settled() && !permits(case(&ci, "sign").always(true)));
    assert!(case(&person, "sign").is_settled() && permits(case(&person, "sign").always(false)));
    assert!(case(&ci, "show key").is_settled());
    // What is forbidden by somebody else's word stays so.
    assert!(rules.case(&ci, "sign", &key("other")).unwrap().decide(&at(MONDAY, &BTreeMap::new())).policies.is_empty());
    for (time_ms, may) in [
        (MONDAY, true),
        (MONDAY + 8 * HOUR, true),
        (MONDAY + 9 * HOUR, false),
        (MONDAY - 2 * HOUR, false),
        (MONDAY - 24 * HOUR, false),
    ] {
        assert_eq!(decide(&rules, &ci, "sign", &key("release"), time_ms).0, may, "{time_ms}");
    }
    // A text that looks like it is none.
    let text = r#"permit (principal, action, resource) when { principal.name == "{\"Var\":\"context\"}" };"#;
    assert!(policies(&[("text", text)]).case(&person, "sign", &key("x")).unwrap().is_settled());
}

#[test]
fn attributes_of_the_request_and_the_rest_of_the_circumstances_are_seen() {
    let text = r#"permit (principal, action == Action::"sign", resource)
        when { context.request.hasTag("ticket") && context.request.getTag("ticket") like "OPS-*" }
        when { context.payload == "raw" && context.messages == 1 && context.date == 20270104 };"#;
    let rules = policies(&[("ticket", text)]);
    let case = rules.case(&asker("x", &[], &[]), "sign", &key("release")).unwrap();
    let with = |pairs: &[(&str, &str)]| {
        let attributes = pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        case.decide(&at(MONDAY, &attributes)).permitted
    };
    assert!(with(&[("ticket", "OPS-7")]) && !with(&[("ticket", "7")]) && !with(&[]) && !with(&[("other", "OPS-7")]));
}

#[test]
fn what_cannot_be_evaluated_denies_and_is_named() {
    let permit = r"permit (principal, action, resource);";
    let large = r#"forbid (principal, action, resource) when { resource.threshold + 9223372036854775807 > 0 };"#;
    let later = r#"forbid (principal, action == Action::"sign", resource) when { context.messages + 9223372036854775807 > 0 };"#;
    let anybody = asker("x", &[], &[]);
    for broken in [large, later].map(|text| text.replace("action, resource", "action == Action::\"sign\", resource")) {
        let rules = policies(&[("all", permit), ("overflows", &broken)]);
        assert_eq!(decide(&rules, &anybody, "sign", &key("x"), 0), (false, vec!["overflows".to_owned()]));
        assert!(decide(&rules, &anybody, "show key", &key("x"), 0).0, "elsewhere it has no say");
    }
}

#[test]
fn what_does_not_parse_or_fit_the_schema_is_told_with_its_place() {
    let fault = |text: &str| check(text).unwrap().unwrap_err();
    let place = |text: &str| (fault(text).line, fault(text).column);
    assert_eq!(place("permit (principal, action, resource)\nwhen { true }"), (2, 14), "no semicolon");
    assert_eq!(place("permit (principal, action, resource)\n  when { principal.size == 1 };"), (2, 10));
    let unknown = r#"permit (principal, action == Action::"sing", resource);"#;
    assert_eq!(place(unknown), (1, 30));
    assert!(fault(unknown).reason.contains("sing"), "{}", fault(unknown));
    assert_eq!(place(&format!("permit (principal, action, resource);\n{unknown}")), (2, 30));
    assert_eq!(place(r#"permit (principal, action == Action::"sign", resource is Cluster);"#), (1, 1), "all of it");
    for text in [
        "",
        "// nothing",
        "permit (principal == ?principal, action, resource);",
        "permit (principal, action, resource) when { false };",
        r#"permit (principal, action, resource) when { resource.getTag("env") == "prod" };"#,
        r#"permit (principal, action, resource) when { context.clock == "noon" };"#,
        r#"permit (principal == User::"x", action, resource);"#,
        &format!("permit (principal, action, resource) when {{ {}true{} }};", "(".repeat(40), ")".repeat(40)),
        &format!("//\rpermit (principal, action, resource) when {{ {}true{} }};", "(".repeat(40), ")".repeat(40)),
        &format!("permit (principal, action, resource) when {{ true{} }};", " && true".repeat(200)),
    ] {
        assert!(!fault(text).reason.is_empty(), "{text}");
    }
}

/// What is as deep as it may be, on the smallest stack that anybody has: everywhere the same comes of it.
#[test]
fn the_deepest_policy_fits_a_small_stack() {
    let nest = |n: usize, inner: &str| format!("{}{inner}{}", "(".repeat(n), ")".repeat(n));
    let texts = [
        format!("permit (principal, action, resource) when {{ {} }};", nest(14, "true")),
        format!("permit (principal, action, resource) when {{ true{} }};", " && true".repeat(128)),
        format!("permit (principal, action, resource) when {{ 0{} == 0 }};", " + 0".repeat(128)),
        format!(
            "permit (principal, action, resource) when {{ {}true{} }};",
            "if true then ".repeat(128),
            " else false".repeat(128)
        ),
    ];
    for text in texts {
        let run = move || {
            let rules = policies(&[("deep", &text)]);
            decide(&rules, &asker("x", &[], &[]), "sign", &key("x"), 0)
        };
        let thread = std::thread::Builder::new().stack_size(1 << 20).spawn(run).unwrap();
        assert_eq!(thread.join().unwrap(), (true, vec!["deep".to_owned()]));
    }
}

/// Where the stack of a node ends the type checker accepts it, and elsewhere it does not: nodes would differ.
#[test]
fn long_chains_of_attributes_are_refused() {
    for chain in [".a".repeat(1_700), r#"["a"]"#.repeat(700)] {
        let text = format!("permit (principal, action, resource) when {{ principal{chain} }};");
        let fault = check(&text).unwrap().unwrap_err();
        assert!(fault.reason.contains("attributes"), "{fault}");
    }
}

#[test]
fn roles_are_named_to_whom_they_are_missing() {
    let rules = policies(&[("closed", r#"forbid (principal, action == Action::"sign", resource);"#)]);
    let told = |verb: &str, subject: &Subject| {
        let case = rules.case(&asker("ci", &[], &[]), verb, subject).unwrap();
        case.check(&at(0, &BTreeMap::new())).unwrap_err()
    };
    let cluster = Subject::Cluster(name("prod"));
    let revoke = told("revoke key", &key("release"));
    assert_eq!(
        revoke.message,
        "client `ci` may not revoke key: it has no role `key-admin` on key `release`, and no policy permits it"
    );
    assert!(revoke.details.is_empty());
    assert!(told("add client", &cluster).message.contains("no role `admin`,"));
    let member = told("add member", &cluster);
    assert!(member.message.contains("no role `operator`"), "{member}");
    assert_eq!(member.details.get("policies"), Some(&Detail::List(vec!["role:members".to_owned()])));
    let sign = told("sign", &key("release"));
    assert_eq!(sign.message, "client `ci` may not sign with key `release`: policy `closed` forbids it");
    assert_eq!(sign.details.get("policies"), Some(&Detail::List(vec!["closed".to_owned()])));
}

/// Conditions of all kinds, also such that fail.
fn condition() -> impl Strategy<Value = String> {
    let leaf = prop_oneof![
        Just(r#"principal in Group::"a""#.to_owned()),
        Just(r#"principal in Role::"signer""#.to_owned()),
        Just(r#"resource.name like "r*""#.to_owned()),
        Just(r#"(resource.hasTag("env") && resource.getTag("env") == "prod")"#.to_owned()),
        Just(r#"(context.request.hasTag("t") && context.request.getTag("t") == "1")"#.to_owned()),
        (0i64..2400).prop_map(|clock| format!("context.clock < {clock}")),
        any::<i64>().prop_filter("no literal", |n| *n >= 0).prop_map(|n| format!("resource.threshold + {n} > 7")),
        any::<i64>().prop_filter("no literal", |n| *n >= 0).prop_map(|n| format!("context.messages * {n} > 7")),
    ];
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a} && {b})")),
            (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("({a} || {b})")),
            (inner.clone(), inner.clone(), inner.clone()).prop_map(|(a, b, c)| format!("(if {a} then {b} else {c})")),
            inner.prop_map(|a| format!("!({a})")),
        ]
    })
}

proptest! {
    /// Whatever the policies, each question has one answer: in any order, read again, by what is settled or all at once.
    #[test]
    fn evaluation_is_total_and_the_same_every_time(
        rules in proptest::collection::vec((any::<bool>(), condition()), 1..6),
        time_ms: u64,
        messages in 0usize..3,
        groups: bool,
        attribute: bool,
    ) {
        let text = |(permits, condition): &(bool, String)| {
            let effect = if *permits { "permit" } else { "forbid" };
            format!(r#"{effect} (principal, action == Action::"sign", resource) when {{ {condition} }};"#)
        };
        let texts: Vec<(String, String)> = rules.iter().enumerate().map(|(i, rule)| (format!("p{i}"), text(rule))).collect();
        let list: Vec<(&str, &str)> = texts.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
        let backwards: Vec<(&str, &str)> = list.iter().rev().copied().collect();
        let asker = asker("x", if groups { &["a"] } else { &[] }, &[(Role::Signer, "re*")]);
        let attributes = if attribute { BTreeMap::from([("t".to_owned(), "1".to_owned())]) } else { BTreeMap::new() };
        let circumstances = Circumstances { messages, ..at(time_ms, &attributes) };
        let answer = |list: &[(&str, &str)]| {
            let case = policies(list).case(&asker, "sign", &key("release")).unwrap();
            let decision = case.decide(&circumstances);
            assert_eq!(case.decide(&circumstances), decision);
            assert!(!permits(case.always(false)) || decision.permitted);
            decision
        };
        let decision = answer(&list);
        prop_assert_eq!(&answer(&backwards), &decision);
        // What each says alone says what all say together.
        let alone: Vec<Decision> = list.iter().map(|one| answer(std::slice::from_ref(one))).collect();
        let denied = alone.iter().any(|one| !one.permitted && !one.policies.is_empty());
        prop_assert_eq!(decision.permitted, !denied && alone.iter().any(|one| one.permitted));
    }

    #[test]
    fn no_text_does_harm(text in "(permit|forbid|when|unless|if|then|else|principal|action|resource|context|[ (){}\\[\\]\"\\\\.,;=&|+*!<>a-z0-9:-]){0,60}") {
        let _ = check(&text).unwrap();
    }
}

const DESTROY: &str = r#"@approval("2 of custodians") forbid (principal, action == Action::"destroy key", resource);"#;

#[test]
fn what_needs_approvals_is_neither_permitted_nor_denied() {
    let policies = policies(&[("two", DESTROY)]);
    let decided = |role: Role| {
        let case = policies.case(&asker("x", &[], &[(role, "*")]), "destroy key", &key("release")).unwrap();
        assert_eq!(case.check(&at(0, &BTreeMap::new())).unwrap_err().code, ErrorCode::PermissionDenied);
        case.decide(&at(0, &BTreeMap::new()))
    };
    let manager = decided(Role::KeyAdmin);
    assert_eq!((manager.permitted, manager.policies), (false, BTreeSet::from(["two".to_owned()])));
    assert_eq!(manager.approvals, BTreeSet::from([Approval::parse("2 of custodians").unwrap()]));
    let signer = decided(Role::Signer);
    assert_eq!((signer.policies.len(), signer.approvals.len()), (0, 0), "nobody approves what no policy permits");
}

#[test]
fn an_approval_that_means_nothing_is_refused_and_lifts_nothing() {
    let statement = |rule: &str, rest: &str| format!("\n@approval{rule} {rest};");
    let forbid = r#"forbid (principal, action == Action::"destroy key", resource)"#;
    for text in [
        statement("", forbid),
        statement(r#"("")"#, forbid),
        statement(r#"("two of custodians")"#, forbid),
        statement(r#"("0 of custodians")"#, forbid),
        statement(r#"("1 of x")"#, r#"permit (principal, action == Action::"destroy key", resource)"#),
        statement(r#"("1 of x")"#, "forbid (principal, action, resource)"),
        statement(r#"("1 of x")"#, r#"forbid (principal, action == Action::"show key", resource)"#),
        statement(r#"("1 of x")"#, r#"forbid (principal, action in Action::"key-admin", resource)"#),
    ] {
        let fault = check(&text).unwrap().unwrap_err();
        assert_eq!((fault.line, fault.column), (2, 1), "{text}: {fault}");
        // If one were met all the same.
        let record = PolicyRecord { name: name("met"), text: text.clone(), put_by: name("root"), put_ms: 0 };
        let met = Policies::read(&[record]).unwrap();
        let roles: &[(Role, &str)] = if text.contains("forbid") { &[(Role::Admin, "*")] } else { &[] };
        let verb = if text.contains("show key") { "show key" } else { "destroy key" };
        let case = met.case(&asker("x", &[], roles), verb, &key("release")).unwrap();
        let decision = case.decide(&at(0, &BTreeMap::new()));
        assert!(!decision.permitted && decision.approvals.is_empty(), "{text}");
    }
}

/// Without its annotation a rule about approvals would forbid for good.
#[test]
fn an_annotation_that_nobody_reads_is_refused() {
    let with = |name: &str| {
        let rule = DESTROY.replace("approval", name);
        check(&format!("// @{name}\n@id(\"@{name}\")\n  {rule}")).unwrap()
    };
    assert_eq!(with("approval").unwrap(), BTreeSet::from([Approval::parse("2 of custodians").unwrap()]));
    for name in ["aproval", "second_faktor", "Approval", "approvals", ""] {
        let fault = with(name).unwrap_err();
        assert_eq!((fault.line, fault.column), (3, 3), "{fault}");
        assert!(fault.reason.contains(&format!("`@{name}`")) && fault.reason.contains("`@approval`"), "{fault}");
    }
}

#[test]
fn policies_see_what_a_key_signs() {
    let rules = policies(&[(
        "tokens",
        r#"permit (principal, action == Action::"sign", resource) when { resource.signs == "jws" };"#,
    )]);
    let may = |signs| {
        let Subject::Key(facts) = key("login") else { panic!("no key") };
        rules.case(&asker("x", &[], &[]), "sign", &Subject::Key(KeyFacts { signs, ..facts })).unwrap().always(false)
    };
    assert!(permits(may("jws")) && !permits(may("raw")));
}

#[test]
fn the_roles_can_be_read() {
    let roles = built_in();
    assert!(roles.iter().all(|(name, text)| name.starts_with(BUILT_IN) && text.contains(&format!("@id(\"{name}\")"))));
    for role in Role::ALL {
        let name = format!("{BUILT_IN}{}", role.name());
        assert!(roles.iter().any(|(known, text)| *known == name && text.contains("permit")), "{name}");
    }
    assert!(
        roles
            .iter()
            .any(|(name, text)| *name == "role:master" && text.starts_with("// Other keys rest on a master key"))
    );
}

/// It stands in every cluster.
#[test]
fn a_master_key_signs_what_a_custodian_approved() {
    let with_class = |class: Option<KeyClass>| match key("root") {
        Subject::Key(facts) => Subject::Key(KeyFacts { class, ..facts }),
        cluster => cluster,
    };
    let rules = policies(&[]);
    let none = BTreeMap::new();
    let sign = |role: Role, class| rules.case(&asker("x", &[], &[(role, "*")]), "sign", &with_class(class)).unwrap();
    for role in [Role::Signer, Role::Admin] {
        let master = sign(role, Some(KeyClass::Master));
        assert!(!master.is_settled(), "it depends on what was approved");
        let decision = master.decide(&at(0, &none));
        assert_eq!(decision.policies, BTreeSet::from(["role:master".to_owned()]));
        assert_eq!(decision.approvals, BTreeSet::from([Approval::parse("1 of custodians").unwrap()]));
        for class in [None, Some(KeyClass::Signing)] {
            let other = sign(role, class);
            assert!(other.is_settled() && permits(other.always(false)), "others cost nothing");
        }
    }
    let stranger = sign(Role::Auditor, Some(KeyClass::Master));
    assert_eq!(stranger.judge(&at(0, &none)).unwrap_err().code, ErrorCode::PermissionDenied, "approvals are no right");
}

const CONFIRM: &str =
    r#"@second_factor("required") forbid (principal, action in [Action::"sign", Action::"changes"], resource);"#;

#[test]
fn a_second_factor_lifts_what_is_forbidden_without_it() {
    let policies = policies(&[("touch", CONFIRM), ("two", DESTROY)]);
    let none = BTreeMap::new();
    let [without, with] = [false, true].map(|with_factor| Circumstances { with_factor, ..at(0, &none) });
    let case = |role: Role, verb: &str| policies.case(&asker("x", &[], &[(role, "*")]), verb, &key("release")).unwrap();

    let sign = case(Role::Signer, "sign");
    assert!(!sign.is_settled(), "it depends on each request");
    let refusal = sign.check(&without).unwrap_err();
    let by = |policy: &str| Some(Detail::List(vec![policy.to_owned()]));
    assert_eq!((refusal.code, refusal.details.get("policies").cloned()), (ErrorCode::SecondFactorNeeded, by("touch")));
    assert_eq!(sign.check(&with), Ok(()));
    assert_eq!([false, true].map(|with| permits(sign.always(with))), [false, true]);

    // It does not make up for what is missing otherwise: a role, or approvals.
    assert_eq!(case(Role::Auditor, "sign").check(&with).unwrap_err().code, ErrorCode::PermissionDenied);
    assert_eq!(case(Role::Auditor, "sign").check(&without).unwrap_err().code, ErrorCode::PermissionDenied);
    let destroy = case(Role::KeyAdmin, "destroy key");
    assert_eq!(destroy.judge(&without).unwrap_err().code, ErrorCode::SecondFactorNeeded);
    assert_eq!(destroy.judge(&with).unwrap(), BTreeSet::from([Approval::parse("2 of custodians").unwrap()]));
    assert_eq!(case(Role::Signer, "show key").check(&without), Ok(()), "what is read takes none");
}

#[test]
fn one_statement_may_ask_for_both() {
    let both = DESTROY.replace("@approval", "@second_factor(\"required\") @approval");
    let policies = policies(&[("both", &both)]);
    let case = policies.case(&asker("x", &[], &[(Role::Admin, "*")]), "destroy key", &key("release")).unwrap();
    let none = BTreeMap::new();
    assert_eq!(case.judge(&at(0, &none)).unwrap_err().code, ErrorCode::SecondFactorNeeded);
    assert_eq!(case.judge(&Circumstances { with_factor: true, ..at(0, &none) }).unwrap().len(), 1);
}

#[test]
fn a_second_factor_that_means_nothing_is_refused_and_lifts_nothing() {
    let destroy = r#"forbid (principal, action == Action::"destroy key", resource)"#;
    for (rule, rest) in [
        ("", destroy),
        (r#"("")"#, destroy),
        (r#"("optional")"#, destroy),
        (r#"("required")"#, r#"permit (principal, action == Action::"destroy key", resource)"#),
        (r#"("required")"#, "forbid (principal, action, resource)"),
        (r#"("required")"#, r#"forbid (principal, action in Action::"key-admin", resource)"#),
    ] {
        let text = format!("\n@second_factor{rule} {rest};");
        let fault = check(&text).unwrap().unwrap_err();
        assert_eq!((fault.line, fault.column), (2, 1), "{text}: {fault}");
        let record = PolicyRecord { name: name("met"), text: text.clone(), put_by: name("root"), put_ms: 0 };
        let met = Policies::read(&[record]).unwrap();
        let roles: &[(Role, &str)] = if text.contains("forbid") { &[(Role::Admin, "*")] } else { &[] };
        let case = met.case(&asker("x", &[], roles), "destroy key", &key("release")).unwrap();
        let none = BTreeMap::new();
        assert!(!case.decide(&Circumstances { with_factor: true, ..at(0, &none) }).permitted, "{text}");
    }
}

/// Every replica evaluates what the check admits.
#[test]
fn fuzz_policy() {
    let seeds = [
        include_str!("../../../../../docs/policies/approvals.cedar"),
        include_str!("../../../../../docs/policies/ci-by-day.cedar"),
        include_str!("../../../../../docs/policies/duties.cedar"),
        include_str!("../../../../../docs/policies/tickets.cedar"),
    ];
    symbolon_fuzz::run_text(seeds, |text| {
        let _ = named(text);
        let is_valid = check(text).unwrap().is_ok();
        if is_valid {
            decide(&policies(&[("fuzz", text)]), &asker("build-1", &["ci"], &[]), "sign", &key("release"), MONDAY);
        }
        is_valid
    });
}

#[test]
fn the_entities_that_a_policy_names_are_listed() {
    let text =
        r#"permit (principal in Group::"ci", action, resource == Key::"k") unless { principal == Client::"a" };"#;
    let expected = [("Client", "a"), ("Group", "ci"), ("Key", "k")].map(|(kind, id)| (kind.to_owned(), id.to_owned()));
    assert_eq!(named(text), expected.into());
}

#[test]
fn keys_may_be_hidden_only_by_a_forbid_on_showing_them_that_can_concern_the_client() {
    let auditor = asker("ann", &["red"], &[(Role::Auditor, "*")]);
    let hides = |text: &str| policies(&[("rule", text)]).may_hide_keys(&auditor).unwrap();
    for (effect, principal, action, expected) in [
        ("forbid", "", "show key", true),
        ("forbid", r#"== Client::"ann""#, "show key", true),
        ("forbid", r#"in Group::"red""#, "show key", true),
        ("forbid", r#"in Role::"signer""#, "show key", true),
        ("forbid", r#"== Client::"bob""#, "show key", false),
        ("forbid", r#"in Group::"blue""#, "show key", false),
        ("forbid", "", "sign", false),
        ("permit", "", "show key", false),
    ] {
        let text = format!(r#"{effect} (principal {principal}, action == Action::"{action}", resource);"#);
        assert_eq!(hides(&text), expected, "{text}");
    }
    assert!(policies(&[]).may_hide_keys(&asker("ann", &[], &[(Role::Auditor, "a*")])).unwrap());
}

#[test]
fn the_limit_on_attributes_is_exact() {
    assert_eq!([128, 129].map(|count| text::check_shape(&".a".repeat(count)).is_ok()), [true, false]);
}

#[test]
fn a_login_is_in_the_group_of_sessions_and_the_child_of_a_client_is_not() {
    let forbid = format!(r#"forbid (principal in Group::"{SESSIONS_GROUP}", action, resource);"#);
    let all = policies(&[("rule", &forbid)]);
    let login = format!("{LOGIN_GROUP_PREFIX}ci");
    let signs = |groups: &[&str]| decide(&all, &asker("a", groups, &[(Role::Signer, "*")]), "sign", &key("k"), 0).0;
    assert_eq!([signs(&[SESSIONS_GROUP]), signs(&[SESSIONS_GROUP, &login])], [true, false]);
}

#[test]
fn of_two_decisions_the_stricter_counts_and_equal_ones_add_up() {
    let decision = |policy: &str, permitted, approval: Option<&str>, lacks_factor| Decision {
        permitted,
        policies: [policy.to_owned()].into(),
        approvals: approval.and_then(Approval::parse).into_iter().collect(),
        lacks_factor,
    };
    let permit = decision("permit", true, None, false);
    let approve = decision("approve", false, Some("1 of leads"), false);
    let touch = decision("touch", false, None, true);
    let deny = decision("deny", false, None, false);
    for (weaker, stricter) in [(&permit, &approve), (&permit, &touch), (&approve, &deny), (&touch, &deny)] {
        assert_eq!(&weaker.clone().and(stricter.clone()), stricter);
        assert_eq!(&stricter.clone().and(weaker.clone()), stricter);
    }
    let both = approve.clone().and(touch);
    assert!(both.lacks_factor && both.approvals == approve.approvals && both.policies.len() == 2);
}

#[test]
fn strings_and_comments_hide_nothing_that_follows_them_from_the_limits() {
    let deep = "(".repeat(17);
    for (text, is_within_limits) in [
        (format!(r#""{deep}""#), true),
        (format!(r#""\"{deep}""#), true),
        (format!("// {deep}"), true),
        (format!(r#""\\"{deep}"#), false),
        (format!("// a\n{deep}"), false),
        (format!("/ {deep}"), false),
        ("if ".repeat(129), false),
        ("iffy _if ".repeat(129), true),
    ] {
        assert_eq!(text::check_shape(&text).is_ok(), is_within_limits, "{text}");
    }
}

#[test]
fn an_approval_that_is_no_rule_is_refused_with_an_example() {
    let fault =
        check(r#"@approval("two") forbid (principal, action == Action::"sign", resource);"#).unwrap().unwrap_err();
    assert!(fault.to_string().contains("2 of custodians"), "{fault}");
}

#[test]
fn a_rule_about_circumstances_binds_only_the_requests_within_its_scope() {
    let signer = asker("build", &["ci"], &[(Role::Signer, "*")]);
    for (principal, verb, resource, is_bound) in [
        (r#"in Client::"build""#, "sign", "", true),
        (r#"in Client::"other""#, "sign", "", false),
        (r#"is Client in Group::"ci""#, "sign", "", true),
        (r#"is Client in Group::"other""#, "sign", "", false),
        ("", "rotate key", "", false),
        ("", "sign", r#"in Key::"release""#, true),
        ("", "sign", r#"in Key::"other""#, false),
        ("", "sign", r#"is Key in Key::"release""#, true),
        ("", "sign", r#"is Key in Key::"other""#, false),
    ] {
        let scope = format!(r#"principal {principal}, action == Action::"{verb}", resource {resource}"#);
        let rules = policies(&[("night", &format!("forbid ({scope}) when {{ context.clock < 800 }};"))]);
        let case = rules.case(&signer, "sign", &key("release")).unwrap();
        assert_eq!(case.is_settled(), !is_bound, "{scope}");
        assert_eq!(case.decide(&at(0, &BTreeMap::new())).permitted, !is_bound, "{scope}");
    }
}

#[test]
fn no_approval_or_second_factor_lifts_a_forbid_that_cannot_be_evaluated() {
    let signer = asker("build", &[], &[(Role::Signer, "*")]);
    let attributes = BTreeMap::new();
    for waiver in ["", r#"@approval("1 of leads")"#, r#"@second_factor("required")"#] {
        for number in ["resource.threshold", "context.messages"] {
            let overflow = format!("{number} + {} < 0", i64::MAX);
            let text =
                format!(r#"{waiver} forbid (principal, action == Action::"sign", resource) when {{ {overflow} }};"#);
            let case = policies(&[("broken", &text)]).case(&signer, "sign", &key("release")).unwrap();
            let refusal = case.judge(&Circumstances { with_factor: true, ..at(0, &attributes) }).unwrap_err();
            assert_eq!(refusal.code, ErrorCode::PermissionDenied, "{text}");
            assert_eq!(refusal.details.get("policies"), Some(&Detail::List(vec!["broken".to_owned()])), "{text}");
        }
    }
}

#[test]
fn the_rules_that_confine_sessions_and_tenants_are_named() {
    let rules = policies(&[("all", "permit (principal, action, resource);")]);
    let session = asker("ann", &[SESSIONS_GROUP], &[]);
    for verb in ["put policy", "read backup"] {
        let decision = decide(&rules, &session, verb, &Subject::Cluster(name("prod")), 0);
        assert_eq!(decision, (false, vec!["role:session".to_owned()]), "{verb}");
    }
    let member = asker("ann", &[Tenant::new("acme").unwrap().group().as_str()], &[]);
    assert_eq!(decide(&rules, &member, "sign", &key("acme/a"), 0), (true, vec!["all".to_owned()]));
    assert_eq!(decide(&rules, &member, "sign", &key("globex/a"), 0), (false, vec!["role:tenant".to_owned()]));
}

#[test]
fn a_pattern_does_not_limit_an_administrator() {
    let root = asker("root", &[], &[(Role::Admin, "other")]);
    assert_eq!(decide(&policies(&[]), &root, "sign", &key("release"), 0), (true, vec!["role:admin".to_owned()]));
}

#[test]
fn the_limits_on_brackets_and_arithmetic_are_exact() {
    for (token, most) in [("(", 16), ("+", 128), ("-", 128), ("*", 128)] {
        assert_eq!(text::check_shape(&token.repeat(most)), Ok(()), "{token}");
        assert_eq!(text::check_shape(&token.repeat(most + 1)).unwrap_err().column, most + 1, "{token}");
    }
}

#[test]
fn an_invalid_approval_is_reported_at_its_annotation() {
    let text = format!("// Dual control.\n  {}", DESTROY.replace("2 of", "two of"));
    let fault = check(&text).unwrap().unwrap_err();
    assert_eq!((fault.line, fault.column), (2, 3));
}
