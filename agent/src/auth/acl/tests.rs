use symbolon_client::delegation::Entity;

use super::*;

fn acl(texts: &[&str]) -> Acl {
    Acl::of(texts.iter().map(|text| Policy::parse(text).unwrap()))
}

fn rule(path: &str, capability: &str) -> String {
    format!("path \"{path}\" {{ capabilities = [\"{capability}\"] }}")
}

#[test]
fn every_layout_that_vault_reads_means_the_same() {
    for text in [
        "path \"a/*\" {\n  capabilities = [\"read\", \"list\"]\n}\n",
        "path \"a/*\"\n{\n  capabilities = [\n \"read\", # why\n \"list\",\n ]\n}",
        "\u{feff}// x\r\npath \"/a/*\" {\"capabilities\"=[\"read\"],} /* { */ path \"a/*\" {capabilities = [\"list\"]\n}",
        "name = \"p\" path \"a/*\" { comment = \"# } \\\" \" policy = \"read\" }",
        r#""path" "a/*" { "capabilities" = ["read", "list"] }"#,
        r#"{"path": {"a/*": {"capabilities": ["read", "list"]}}}"#,
        r#"{"path": [{"a/*": [{"capabilities": ["read"]}]}, {"a/*": {"capabilities": ["list"]}}]}"#,
    ] {
        assert_eq!(acl(&[text]).at("a/b").names(), ["list", "read"], "{text}");
    }
    assert_eq!(acl(&["# nothing"]).at("a").names(), ["deny"]);
    assert_eq!(acl(&[DEFAULT_TEXT]).at("auth/token/lookup-self").names(), ["read"]);
}

#[test]
fn a_repeated_path_keeps_its_denial() {
    let json = r#"{"path": {"a": {"capabilities": ["deny"]}, "a": {"capabilities": ["read"]}}}"#;
    assert_eq!(acl(&[json]).at("a").names(), ["deny"]);
    assert_eq!(acl(&[&rule("a", "deny"), &rule("a", "read")]).at("a").names(), ["deny"]);
}

#[test]
fn what_is_not_enforced_or_not_understood_is_refused() {
    for (text, cause) in [
        (r#"path "a" { capabilities = ["read"] allowed_parameters = { "*" = [] "b" = [1] } }"#, "not enforced"),
        (r#"path "a" { required_parameters = ["b"] }"#, "not enforced"),
        (r#"path "a" { max_wrapping_ttl = "1s" }"#, "not enforced"),
        (r#"path "a" { control_group = { factor = "b" } }"#, "not enforced"),
        (r#"{"path": {"a": {"denied_parameters": {"b": []}}}}"#, "not enforced"),
        (r#"path "a/{{identity.entity.id}}" { capabilities = ["deny"] }"#, "no identity store"),
        (r#"path "a/{{identity.entity.aliases.a.id}}" {}"#, "no identity store"),
        (r#"path "a/{{identity.entity.aliases.a.name" {}"#, "unbalanced"),
        (r#"path "{{identity.entity.aliases.a.name}}/+*" {}"#, "wildcards"),
        (r#"path "a/${name}" { capabilities = ["deny"] }"#, "interpolation"),
        (r#"path "a/+*" { capabilities = ["read"] }"#, "wildcards"),
        (r#"path "a" { capabilities = ["Read"] }"#, "invalid capability"),
        (r#"path "a" { capabilities = [read] }"#, "invalid capability"),
        (r#"path "a" { capabilities = ["write"] }"#, r#"invalid capability "write""#),
        (r#"path "a" { capabilities = "read" }"#, "must be a list"),
        (r#"path "a" { capabilities ["read"] }"#, "before a list"),
        (r#"path "a" { capabilities == ["read"] }"#, "not expected here"),
        (r#"path "a" { subscribe_event_types = ["*"] }"#, "not enforced"),
        (r#"path "a" { comment = [[[[[[1]]]]]] }"#, "nested too deeply"),
        ("path \"a\nb\" {}", "the string is not closed"),
        (r#"path "a" { capability = ["read"] }"#, "invalid key"),
        (r#"paths "a" { capabilities = ["read"] }"#, "invalid key"),
        (r#"path = { "a" = { policy = "deny" } "a" = { policy = "read" } }"#, "redefined"),
        (r#"{"path": {"a": {"policy": "deny", "policy": "read"}}}"#, "twice"),
        ("\n\npath \"a\" {\n capabilities = [\"read\" \"list\"]\n}", "line 4"),
        ("path \"a {\n}", "line 1: the string is not closed"),
        ("path \"a\" { /* ", "not closed"),
        ("// JSON\n{\"path\": {}}", "has no comments"),
    ] {
        let problem = Policy::parse(text).unwrap_err();
        assert!(problem.contains(cause), "{text}: {problem}");
    }
    let needs = |start| {
        Policy::parse(&rule(&format!("{start}/{{{{identity.groups.names.a.id}}}}"), "read")).unwrap().needs_version_5()
    };
    assert_eq!(["kv", "identity/group/id"].map(needs), [true, false]);
    assert!(!Policy::parse(&rule("identity/entity/id/{{identity.entity.id}}", "read")).unwrap().is_templated());
}

#[test]
fn a_comment_hides_no_rule_behind_a_carriage_return() {
    let denial = rule("a", "deny");
    assert!(Policy::parse(&format!("# secrets\r{denial}")).is_err());
    assert_eq!(acl(&[&format!("# secrets\r\n{denial}")]).at("a").names(), ["deny"]);
}

#[test]
fn no_text_exhausts_the_stack() {
    for piece in ["[", "{", "!", "-", "(", "a ", "a = ", "\"${", "a {", "\"a\" ", "[for a in ", "= ", "[] ", "{\"a\":"]
    {
        for start in ["", "a = ", "a = [", "path "] {
            assert!(Policy::parse(&format!("{start}{}", piece.repeat(10_000))).is_err(), "{start}{piece}");
        }
    }
}

#[test]
fn only_the_most_specific_pattern_counts() {
    let by_priority = ["*", "+/b/c", "a/*", "a/+/+", "a/+/c", "a/b*", "a/b/*", "a/b/+", "a/b/c*", "a/b/c"];
    for (rank, pattern) in by_priority.iter().enumerate() {
        for weaker in by_priority.iter().take(rank) {
            let acl = acl(&[&rule(pattern, "read"), &rule(weaker, "deny")]);
            assert_eq!(acl.at("a/b/c").names(), ["read"], "{pattern} over {weaker}");
        }
    }
}

#[test]
fn a_plus_is_one_whole_segment_and_only_a_final_star_is_a_glob() {
    for (pattern, matching, other) in [
        ("a/+/c", "a//c", "a/b/b/c"),
        ("a/+", "a/b", "a/b/"),
        ("a/+/c*", "a/b/cd/e", "a/b"),
        ("a/+/c*", "a/b/c", "ab/b/c"),
        ("a/+/c", "a/b/c", "a/b/cd"),
        ("a/$b", "a/$b", "a/$bc"),
        ("a/+b", "a/+b", "a/ab"),
        ("a/*/c", "a/*/c", "a/b/c"),
    ] {
        let acl = acl(&[&rule(pattern, "read")]);
        assert!(acl.at(matching).allows(Capability::Read) && !acl.at(other).allows(Capability::Read), "{pattern}");
    }
}

#[test]
fn a_mount_is_reached_by_rules_that_allow_something_in_it() {
    for (pattern, is_reached) in
        [("kv/a/x", true), ("+/a/*", true), ("k*", true), ("kv/+/x", true), ("kv/a", true), ("kv/b/*", false)]
    {
        assert_eq!(acl(&[&rule(pattern, "read")]).reaches("kv/a/"), is_reached, "{pattern}");
        assert!(!acl(&[&rule(pattern, "deny")]).reaches("kv/a/"));
    }
}

#[test]
fn a_rule_is_administrative_if_it_allows_a_call_that_is_served() {
    for (pattern, capability, is_administrative) in [
        ("*", "read", true),
        ("*", "deny", false),
        ("*", "patch", false),
        ("sys/*", "list", true),
        ("sys/policies/acl/app-*", "update", true),
        ("sys/policies/password/*", "update", false),
        ("sys/auth/*", "update", false),
        ("sys/auth/*", "sudo", true),
        ("auth/approle/role/app/secret-id", "update", true),
        ("auth/+/role/{{identity.entity.aliases.a.name}}/secret-id", "update", true),
        ("auth/k8s/prod/*", "read", true),
        ("auth/userpass/users/*", "update", false),
        ("auth/approle/login", "update", false),
        ("auth/token/create", "update", false),
        ("auth/token/create", "sudo", true),
        ("auth/token/roles/*", "read", false),
        ("auth/token/*", "read", false),
        ("auth/token/*", "list", true),
        ("identity/group/name/+", "read", true),
        ("identity/entity/*", "read", false),
        ("+/data/*", "read", false),
        ("secret/*", "read", false),
    ] {
        let found = Policy::parse(&rule(pattern, capability)).unwrap().administrative_patterns(&["k8s/prod"]);
        assert_eq!(!found.is_empty(), is_administrative, "{capability} at {pattern}");
    }
    let default = Policy::parse(DEFAULT_TEXT).unwrap();
    assert!(default.administrative_patterns(&["approle"]).is_empty() && !default.concerns_auth_mounts());
}

#[test]
fn a_path_that_does_not_match_what_it_seems_to_is_named() {
    let count = |path| Policy::parse(&rule(path, "deny")).unwrap().mistakes().count();
    for path in ["a/*/b", "*/b", "a/**", "a/app-+/b", "a//b", "a/../b", "a/b ", "", "*/{{identity.groups.ids.a.name}}"]
    {
        assert_eq!(count(path), 1, "{path}");
    }
    for path in ["*", "/a/", "a/+/b*", "a/.*", "a/jane+ci@b", "a b/c", "a/{{identity.groups.ids.a.name}}/*"] {
        assert_eq!(count(path), 0, "{path}");
    }
}

/// The rules of a login at the mount `a`, whose metadata has a value. `$` stands for that in a pattern.
fn logged_in(value: &str, rules: &[(&str, &str)]) -> Acl {
    let metadata = [("team".to_owned(), value.to_owned())].into();
    let alias = Alias { accessor: "a".to_owned(), entity: Entity { metadata, ..Entity::default() } };
    let texts = rules.iter().map(|(pattern, capability)| rule(pattern, capability));
    let text = texts.collect::<String>().replace('$', "{{ identity.entity.aliases.a.metadata.team }}");
    Acl::new([Arc::new(Policy::parse(&text).unwrap())].into(), &Facts { alias: Some(&alias), groups: Vec::new() })
}

const HOSTILE: [&str; 10] = ["", ".", "..", "*", "+", "b*", "b+", "b+c", "b/c", "/"];

#[test]
fn a_value_is_one_literal_part_of_a_segment() {
    let rules = [("kv/$", "read"), ("kv/$/*", "read"), ("kv/$*", "read")];
    assert_eq!(logged_in("b", &rules).at("kv/b/c").names(), ["read"]);
    for value in HOSTILE {
        for path in ["kv/b", "kv/b/c", "kv/bc", &format!("kv/{value}"), &format!("kv/{value}/x")] {
            assert_eq!(logged_in(value, &rules).at(path).names(), ["deny"], "{value} at {path}");
        }
    }
    assert!(!logged_in("b", &[("kv/{{identity.entity.aliases.other.metadata.team}}", "read")]).at("kv/b").allows_any());
}

#[test]
fn a_rule_that_only_vault_would_fill_still_hides_a_wider_one() {
    let rules = [("kv/*", "read"), ("kv/*", "update"), ("kv/$/*", "read")];
    for value in ["b", "b/c", "+"] {
        assert_eq!(logged_in(value, &rules).at("kv/b/c/d").names(), ["read"], "{value}");
    }
    assert_eq!(logged_in("b/c", &rules).at("kv/e/f").names(), ["read", "update"]);
}

#[test]
fn a_denial_that_is_not_filled_refuses_all_that_it_might_cover() {
    let rules = [("kv/a/b", "read"), ("kv/b", "read"), ("kv/a/", "list"), ("kv/a/$/x", "deny")];
    let allowed = |acl: &Acl| [acl.at("kv/a/b"), acl.for_list("kv/a/"), acl.at("kv/b")].map(Capabilities::allows_any);
    assert_eq!(allowed(&logged_in("c", &rules)), [true; 3]);
    for value in HOSTILE {
        assert_eq!(allowed(&logged_in(value, &rules)), [false, false, true], "{value}");
    }
    let missing =
        rules.map(|(pattern, capability)| (pattern.replace('$', "{{identity.groups.names.g.id}}"), capability));
    let missing = missing.each_ref().map(|(pattern, capability)| (pattern.as_str(), *capability));
    assert_eq!(allowed(&logged_in("c", &missing)), [false, false, true]);
}

#[test]
fn an_exact_rule_decides_a_list_before_any_wildcard() {
    assert_eq!(acl(&[&rule("a/", "list"), &rule("a*", "deny")]).for_list("a/").names(), ["list"]);
}

#[test]
fn the_old_level_sudo_adds_to_write() {
    let names = |level| acl(&[&format!(r#"path "a" {{ policy = "{level}" }}"#)]).at("a").names();
    assert_eq!(names("write"), ["create", "delete", "list", "read", "update"]);
    assert_eq!(names("sudo"), ["create", "delete", "list", "read", "sudo", "update"]);
}

/// No rule overrides a denial of the exact path.
#[test]
fn fuzz_acl() {
    let seeds = [
        DEFAULT_TEXT,
        "path \"a/{{identity.entity.aliases.a.name}}/*\" { policy = \"read\" }",
        "/* a */ path \"a/+/b*\" {\n capabilities = [\"read\", \"list\"] # b\n}\npath \"a/*\" { policy = \"write\" }",
        r#"{"path": [{"a/*": [{"capabilities": ["read"]}]}, {"a/b": {"capabilities": ["deny"]}}]}"#,
    ];
    symbolon_fuzz::run_text(seeds, |text| {
        let Ok(policy) = Policy::parse(text) else { return false };
        policy.administrative_patterns(&["a/b"]);
        let acl = Acl::of([policy, Policy::parse(&rule("a/b", "deny")).unwrap()]);
        assert_eq!(acl.at("a/b").names(), ["deny"]);
        assert!(!acl.at("a/c/b").allows_any() || acl.reaches("a/"));
        true
    });
}
