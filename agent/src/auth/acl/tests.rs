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
        (r#"path "a/{{identity.entity.id}}" { capabilities = ["deny"] }"#, "templates"),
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
    ] {
        let problem = Policy::parse(text).unwrap_err();
        assert!(problem.contains(cause), "{text}: {problem}");
    }
    assert!(Policy::parse(&rule("identity/entity/id/{{identity.entity.id}}", "read")).unwrap().rules.is_empty());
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
fn only_a_rule_that_names_the_start_of_a_path_grants_something_below_it() {
    let rules = [("sys/*", "read"), ("sys/*", "deny"), ("kv/*", "read"), ("*", "read")];
    let grants =
        rules.map(|(pattern, capability)| Policy::parse(&rule(pattern, capability)).unwrap().grants_below("sys/"));
    assert_eq!(grants, [true, false, false, false]);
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
        "/* a */ path \"a/+/b*\" {\n capabilities = [\"read\", \"list\"] # b\n}\npath \"a/*\" { policy = \"write\" }",
        r#"{"path": [{"a/*": [{"capabilities": ["read"]}]}, {"a/b": {"capabilities": ["deny"]}}]}"#,
    ];
    symbolon_fuzz::run_text(seeds, |text| {
        let Ok(policy) = Policy::parse(text) else { return false };
        policy.grants_below("a/");
        let acl = Acl::of([policy, Policy::parse(&rule("a/b", "deny")).unwrap()]);
        assert_eq!(acl.at("a/b").names(), ["deny"]);
        assert!(!acl.at("a/c/b").allows_any() || acl.reaches("a/"));
        true
    });
}
