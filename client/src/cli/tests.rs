//! Arguments.

use std::time::Duration;

use clap::CommandFactory as _;
use symbolon_client::DataRole;
use symbolon_protocol::request::Role;

use super::*;

fn parse(line: &str) -> Result<Args, clap::Error> {
    Args::try_parse_from(std::iter::once("symbolon").chain(line.split_whitespace()))
}

#[test]
fn the_definition_is_sound() {
    Args::command().debug_assert();
}

/// What errors and events advise to type is there.
#[test]
fn advice_names_commands_that_exist() {
    let hints = symbolon_protocol::error::TABLE.iter().map(|row| row.hint);
    let advice = symbolon_protocol::events::KINDS.iter().map(|kind| kind.advice());
    let mut found = 0;
    for text in hints.chain(advice) {
        // Every second piece stands between back quotes.
        for line in text.split('`').skip(1).step_by(2).filter_map(|piece| piece.strip_prefix("symbolon ")) {
            let mut command = Some(Args::command());
            let mut words = line.split_whitespace().peekable();
            // A group of commands is not complete, but has its help.
            while words.peek() != Some(&"--help")
                && let Some(before) = command.take_if(|command| command.has_subcommands())
            {
                command = words.next().and_then(|word| before.find_subcommand(word)).cloned();
            }
            assert!(command.is_some(), "there is no `symbolon {line}`");
            found += 1;
        }
    }
    assert!(found > 20, "{found} commands");
}

#[test]
fn the_shapes_that_scripts_rely_on() {
    for line in [
        "identity new",
        "identity new --file id",
        "identity show --file id",
        "client add bob --public-key abcd --role signer --key release*",
        "client add bob --public-key abcd --role admin",
        "client list -o json",
        "client remove bob",
        "approval list --all -o json",
        "approval show 000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f",
        "approval show 000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f --file f --file g --namespace git",
        "approval approve 000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f -o json",
        "approval approve 00010aBc",
        "approval reject 000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f",
        "approval withdraw 000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f",
        "member list -o json",
        "member add symbolon-node:01 --id 4",
        "member add node4.enrolment --id 4 --learner --ticket node4.ticket -o json",
        "member remove node1 --drain --wait 30m",
        "member remove 3 --lost",
        "member remove 3 --lost --confirm node3",
        "member replace node3 node5.enrolment --id 5 --lost --ticket node5.ticket",
        "member replace 3 node5.enrolment --id 5 --lost --confirm node3",
        "member move node1 --peer a:1 --client a:2",
        "member move 1 --client a:2",
        "cluster upgrade --to 2 -o json",
        "cluster upgrade --to 2 --wait 30m",
        "status -o json",
        "blame show node2",
        "blame show 2 --number 3 --out proofs -o json",
        "blame verify proofs",
        "events -n 5 --severity warning",
        "events --after 12 --kind key.*,member.blamed --key release --follow -o json",
        "events kinds",
        "events --signed --after 12 --follow -o json",
        "events verify body --timestamp 1 --signature v1a,AA== --secret-file secrets",
        "events verify body --cluster-signature AA== --log-key key -o json",
        "events verify line",
        "doctor --all",
        "doctor --endpoints a:1,b:2 -o json",
        "key create release",
        "key create release --threshold 3 --roster node1,node2,node3 --expires 2030-01-31 --tag env=prod --tag team=a",
        "key create release --expires 90d --timeout 5",
        "key list --tag env=prod",
        "key show release --version 2",
        "key rotate release --expires 2030-01-31T00:00:00Z",
        "key rotate --all",
        "key rotate --all --tag env=prod --tag team=a --before 2026-01-31T00:00:00.5Z --parallel 8 --expires 365d -o json",
        "key rotate --all --dry-run",
        "key create release --refresh-every 24h --max-staleness 1s",
        "key create release --rotate-every 90d --grace 30d",
        "key policy release --grace never",
        "key create release --class api --max-age 60d --warn 14d --uses unlimited --rate 600",
        "key policy release --class master --uses 1000 --rate unlimited --max-age never",
        "key list --class api --tag env=prod",
        "key rotate --all --class api",
        "class list -o json",
        "class show api",
        "class set api",
        "class set master --max-age 365d --uses unlimited --max-staleness 1s --rounds 2 --quorum all -o json",
        "class reset api",
        "key schedule",
        "key schedule release -o json",
        "key schedule release rotate --at 2030-01-31",
        "key schedule release revoke --at 90d --reason old --version 2",
        "key schedule release destroy --at 2030-01-31T12:00:00Z --confirm release",
        "key schedule release --cancel 3",
        "sign --class signing file",
        "sign --class signing --tag app=x file",
        "key policy release --rotate-every never",
        "key refresh release",
        "key refresh release --version 2 --absent node1,node2 --no-wait -o json",
        "key reshare release --roster node1,node2,node3 --threshold 2",
        "key reshare release --threshold 3 --version 1 --absent 4 --no-wait",
        "key create git --payload sshsig --namespace git --namespace file",
        "key create ca --payload ssh-certificate --certificate user --principal alice --option permit-* --max-validity 8h",
        "key create root --payload x509 --subject O=Example --subject CN=* --dns *.example.org --authority --max-validity 90d",
        "key create tokens --payload jws --issuer me --audience * --token-type at+jwt --max-validity 15m",
        "key create builds --payload dsse --payload-type application/vnd.in-toto+json --predicate-type https://slsa.dev/*",
        "key policy log --payload checkpoint --origin example.com/log",
        "key policy login --payload ssh-userauth --user deploy",
        "key policy release",
        "key policy release --refresh-every never --max-staleness 300ms -o json",
        "operation list -o json",
        "operation show release",
        "key suspend release",
        "key resume release --version 1",
        "key revoke release --reason leaked",
        "key destroy release --confirm release",
        "key destroy release --confirm release --in 7d --version 1",
        "key destroy release --cancel",
        "key export-public release --format pem",
        "key export-public release --format jwk --version 2 --out key.jwk",
        "sign release file",
        "sign release file another --format sshsig",
        "sign release - --format raw --out sig",
        "sign release file --format sshsig --namespace git -o json",
        "sign release --format sshsig file",
        "sign --tag app=x file",
        "sign file --tag app=x --tag env=prod --out sig",
        "verify release file sig",
        "verify release file sig --allow-revoked",
        "verify release file sig --public-key key.pem",
        "request explain 000102030405060708090a0b0c0d0e0f",
        "bench sign --key release --clients 64 --seconds 10 -o json",
        "bench sign --key release --clients 1 --seconds 1 --messages 4",
        "bench keygen --count 20 --threshold 3 --keep",
        "bench refresh --keys 20 --parallel 4 --threshold 3 --roster node1,node2,node3 -o json",
        "bench refresh --keys 20 --prefix release --clients 8 --seconds 3",
        "bench rules --key release --registered 10 --policies 4",
        "bench audit --proofs 100 -o json",
        "owner list -o json",
        "owner policy platform shop",
        "move-in --from https://a --to https://b --from-token-file f --to-token-file t --dry-run -o json",
        "completions bash",
        "man",
        "man --dir pages",
        "help errors",
        "help options",
        "help key create",
        "help",
        "-o json --genesis g --identity i --endpoints a:1,b:2 status",
        "status --genesis g --identity i --endpoints a:1,b:2 -o table",
    ] {
        assert!(parse(line).is_ok(), "{line}: {:?}", parse(line).err().map(|error| error.to_string()));
    }
}

#[test]
fn wrong_usage_exits_with_two() {
    for line in [
        "",
        "key",
        "key create",
        "key create a*b",
        "key create release --expires tomorrow",
        "key create release --tag env",
        "key destroy release",
        "key destroy release --cancel --confirm release",
        "key revoke release",
        "key rotate",
        "key rotate release --all",
        "key rotate release --tag env=prod",
        "key rotate release --class api",
        "key create release --class gold",
        "key create release --rate fast",
        "class set gold",
        "class set api --class dek",
        "class set api --quorum half",
        "key schedule release rotate",
        "key schedule release --at 90d",
        "key schedule --cancel 3",
        "key schedule release rotate --at 90d --cancel 3",
        "sign release file --class signing",
        "key rotate --all --roster node1,node2",
        "key rotate --all --before 90d",
        "key rotate --all --parallel 0",
        "key reshare release",
        "key policy release --refresh-every often",
        "key policy release --max-staleness never",
        "bench refresh --prefix release --keep",
        "key show release --version 0",
        "member remove node3 --confirm node3",
        "sign release",
        "sign release file --format pem",
        "sign release file --tag app=x",
        "sign --tag app=x",
        "verify release file",
        "client add bob --public-key k --role boss",
        "request explain 00",
        "approval approve 0001020",
        "approval approve 0001020g",
        "approval show 000102030405060708090a0b0c0d0e0f000102030405060708090a0b0c0d0e0f --namespace git",
        "blame show",
        "blame verify",
        "events verify body --timestamp 1",
        "events verify body --secret-file secrets",
        "status -o yaml",
        "status --timeout 0",
        "bench sign --key release --clients 0 --seconds 1",
        "bench rules",
        "owner show",
        "move-in --from https://a",
        "move-in --from https://a --to https://b --from-token s.secret",
        "man --dir",
    ] {
        assert_eq!(parse(line).err().map(|error| error.exit_code()), Some(2), "{line}");
    }
    assert_eq!(parse("--help").err().map(|error| error.exit_code()), Some(0));
    assert_eq!(parse("--version").err().map(|error| error.exit_code()), Some(0));
}

#[test]
fn json_is_wanted_even_when_arguments_do_not_parse() {
    let wants = |line: &str| wants_json(line.split_whitespace().map(str::to_owned));
    assert!(
        wants("key create -o json") && wants("-ojson key") && wants("key --output json x") && wants("--output=json")
    );
    assert!(!wants("key create json") && !wants("-o table") && !wants(""));
}

#[test]
fn the_usage_line_shows_what_is_missing_and_no_common_options() {
    let given = "key revoke release --genesis g --identity i --endpoints a:1,b:2 --second-factor s";
    let usage = parse(given).map(drop).map_err(|error| without_common(error).to_string());
    let usage = usage.err().unwrap_or_default();
    assert!(usage.contains("Usage: symbolon key revoke --reason <TEXT> <KEY>\n"), "{usage}");
}

#[test]
fn usage_errors_in_json_name_the_arguments() {
    let told = |line: &str| parse(line).err().map(|error| usage_error(&error));
    for (line, named, message) in [
        (
            "client add bob",
            &["--public-key <KEY|FILE>", "--role <ROLE>"][..],
            "the following required arguments were not provided: --public-key <KEY|FILE>, --role <ROLE>",
        ),
        (
            "status -o yaml",
            &["--output <FORM>"][..],
            "invalid value 'yaml' for '--output <FORM>' [possible values: table, json]",
        ),
        (
            "key show release --version 0",
            &["--version <VERSION>"][..],
            "invalid value '0' for '--version <VERSION>': versions start at 1",
        ),
        ("key list --wobble", &["--wobble"][..], "unexpected argument '--wobble' found"),
    ] {
        let error = told(line);
        let details = error.as_ref().and_then(|error| error.details().get("arguments"));
        assert_eq!(details, Some(&Detail::List(named.iter().map(|&name| name.to_owned()).collect())), "{line}");
        assert_eq!(error.as_ref().map(Error::message), Some(message), "{line}");
        assert_eq!(error.map(|error| error.code()), Some(ErrorCode::InvalidArgument), "{line}");
    }
    let both = told("key destroy release --cancel --confirm release").map(|error| error.message().to_owned());
    assert!(both.is_some_and(|text| text.contains("--cancel") && text.contains("--confirm <KEY>")));
    // The help of a group is no message.
    let missing = told("-o json key").map(|error| error.message().to_owned());
    assert!(missing.is_some_and(|text| text.contains("command") && !text.contains("Usage")));
}

#[test]
fn the_help_of_a_rotation_says_what_is_not_taken_over() {
    let command = Args::command();
    let rotate = command.find_subcommand("key").and_then(|key| key.find_subcommand("rotate"));
    let about = rotate.and_then(clap::Command::get_long_about).map(ToString::to_string);
    assert!(about.is_some_and(|text| text.contains("expiry") && text.contains("suspended")));
}

#[test]
fn the_help_of_a_policy_says_what_either_choice_costs() {
    let mut command = Args::command();
    command.build();
    let policy = command.find_subcommand("key").and_then(|key| key.find_subcommand("policy"));
    let staleness = policy.and_then(|policy| policy.get_arguments().find(|arg| arg.get_id() == "max_staleness"));
    let help = staleness.and_then(|arg| arg.get_long_help()).map(ToString::to_string).unwrap_or_default();
    for said in ["longer without a majority", "enforces a revocation sooner", "only after the old interval"] {
        assert!(help.contains(said), "{help}");
    }
}

#[test]
fn the_help_of_a_new_client_names_every_role() {
    let help = with_help().try_get_matches_from(["symbolon", "client", "add", "--help"]).err();
    let help = help.map(|help| help.to_string()).unwrap_or_default();
    let words: Vec<&str> = help.split([' ', ',', '\n']).collect();
    for role in Role::ALL.map(Role::name).into_iter().chain(DataRole::ALL.map(DataRole::name)).chain(["delegator"]) {
        assert!(words.contains(&role), "{role}: {help}");
    }
}

#[test]
fn global_options_are_found_before_and_behind_the_command() {
    for line in ["-o json --endpoints a:1,b:2 --timeout 3 status", "status -o json --endpoints a:1,b:2 --timeout 3"] {
        let args = parse(line).ok().map(|args| args.global);
        let found = args.map(|global| (global.output, global.connection.given.endpoints.len(), global.timeout));
        assert_eq!(found, Some((Style::Json, 2, Some(Duration::from_secs(3)))), "{line}");
    }
}
