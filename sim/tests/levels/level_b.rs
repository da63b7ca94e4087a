//! Level B: one seed is one history, in whatever process it is played; every scenario succeeds, and a planted bug is found.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

use std::process::{Child, Command, Stdio};

use sim::level_b::replay;
use sim::level_b::scenario::{SCENARIOS, Scenario};

use crate::scale::{self, Scale};

/// A seed in a process of its own.
struct Played {
    seed: u64,
    child: Child,
}

/// Starts the simulator.
fn play(seed: u64) -> Played {
    let child = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["--level", "b", "--seed", &seed.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    Played { seed, child }
}

impl Played {
    /// The hash of the trace and the counts of checked shares, or what went wrong.
    fn end(self) -> Result<String, String> {
        let output = self.child.wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        if output.status.success() && !said.is_empty() {
            return Ok(said);
        }
        let complained = String::from_utf8_lossy(&output.stderr);
        Err(format!("{}\n{}\n{said}\n{complained}", replay(self.seed), output.status))
    }

    #[track_caller]
    fn hash(self) -> String {
        match self.end() {
            Ok(hash) => hash,
            Err(why) => panic!("{why}"),
        }
    }
}

/// Plays the first seed of a scenario, and outside `make test` all that [`succeeds_repeatably`] does.
#[track_caller]
fn succeeds(scenario: Scenario, seeds: u64) {
    if Scale::current() == Scale::Test {
        play(scenario.seed(0)).hash();
    } else {
        succeeds_repeatably(scenario, seeds);
    }
}

/// Plays the first seed of a scenario twice, which must give one history, and then so many more, two at a time.
#[track_caller]
fn succeeds_repeatably(scenario: Scenario, seeds: u64) {
    let one = play(scenario.seed(0));
    let other = play(scenario.seed(0));
    let one = one.hash();
    let other = other.hash();
    assert_eq!(one, other, "{scenario}: {} has two histories", replay(scenario.seed(0)));
    let mut hashes = vec![one];
    for first in (1..=seeds).step_by(2) {
        for played in [first, first + 1].map(|number| play(scenario.seed(number))) {
            hashes.push(played.hash());
        }
    }
    let count = hashes.len();
    hashes.sort_unstable();
    hashes.dedup();
    assert_eq!(hashes.len(), count, "{scenario}: two seeds have one history");
}

#[test]
fn a_seed_names_its_scenario() {
    for scenario in SCENARIOS {
        for number in [0, 1, 999, 1_000, 180_000_000_000_000, u64::MAX] {
            assert_eq!(Scenario::of(scenario.seed(number)), scenario);
        }
    }
    assert_eq!([999, 1_000].map(|number| Scenario::Upgrade.seed(number)), [1_999, 1_001_000]);
    assert_eq!(Scenario::of(7), Scenario::Story);
    assert_eq!(Scenario::of(u64::MAX), Scenario::Story);
}

#[test]
fn seeds_of_level_b_that_once_failed_succeed() {
    let seeds = include_str!("corpus-b.txt").lines().filter(|line| !line.starts_with('#'));
    for seed in seeds.map(|line| line.split(' ').next().unwrap().parse().unwrap()) {
        play(seed).hash();
    }
}

#[test]
fn a_key_signs_with_a_link_cut_and_a_node_down() {
    succeeds_repeatably(Scenario::Story, scale::pick(2, 6, 6));
}

#[test]
fn nodes_of_two_releases_have_one_history() {
    succeeds(Scenario::Upgrade, 0);
}

#[test]
fn shares_are_renewed_whatever_happens() {
    succeeds(Scenario::Shares, 4);
}

#[test]
fn a_key_made_without_a_node_heals() {
    succeeds(Scenario::Degraded, 2);
}

#[test]
fn a_minority_that_heard_nothing_signs_nothing_after_the_answer() {
    succeeds(Scenario::Barrier, 6);
}

#[test]
fn changes_follow_the_order_of_the_log() {
    succeeds(Scenario::Partitions, 4);
}

#[test]
fn a_minority_that_stood_still_signs_nothing_when_it_goes_on() {
    succeeds(Scenario::Standstill, 0);
    // Ten revocations in a run: two hundred in the soak.
    all_succeed(&["--scenario", "standstill", "--from", "100"]);
}

#[test]
fn members_come_and_go_and_the_key_signs() {
    succeeds(Scenario::Churn, 2);
}

#[test]
fn wrong_clocks_move_no_state_time() {
    succeeds(Scenario::Clocks, 2);
}

#[test]
fn far_apart_nodes_survive_clocks_that_are_all_wrong() {
    succeeds(Scenario::Timing, 2);
}

#[test]
fn lies_count_for_nothing() {
    succeeds(Scenario::Liars, 2);
}

/// Four seeds have all lies of the leader.
#[test]
fn two_histories_stop_both_halves() {
    succeeds(Scenario::Forks, 4);
}

#[test]
fn voters_that_left_vouch_for_nothing() {
    succeeds(Scenario::Retired, 2);
}

#[test]
fn a_leader_that_is_back_at_once_puts_nothing_in_the_place_of_what_it_lost() {
    succeeds(Scenario::Restart, 6);
}

#[test]
fn a_leader_hands_over_without_losing_a_request() {
    succeeds(Scenario::Transfer, 4);
}

#[test]
fn a_store_that_is_not_its_own_takes_no_part() {
    succeeds(Scenario::Stores, 2);
}

#[test]
fn a_disk_that_takes_seconds_holds_up_nobody_else() {
    succeeds(Scenario::SlowDisks, 2);
}

#[test]
fn shares_are_kept_in_order_without_help() {
    succeeds(Scenario::Upkeep, 2);
}

#[test]
fn data_outlives_rotations_faults_and_every_node() {
    play(Scenario::Ciphertexts.seed(0)).hash();
}

#[test]
fn nothing_opens_that_is_altered_locked_or_not_granted() {
    succeeds(Scenario::Rights, 0);
}

#[test]
fn a_minority_that_heard_nothing_opens_nothing_after_a_withdrawal() {
    succeeds(Scenario::Withdrawals, 0);
}

#[test]
fn a_deletion_is_undone_or_carried_out_whole() {
    succeeds(Scenario::Deletion, 0);
}

#[test]
fn a_staged_version_serves_nothing_until_it_is_written() {
    succeeds(Scenario::Staging, 0);
}

#[test]
fn a_lost_cluster_is_restored_from_its_backup_folder() {
    succeeds(Scenario::Restore, 0);
}

#[test]
fn an_imported_key_is_whole_on_no_node() {
    succeeds(Scenario::Import, 0);
}

#[test]
fn bugs_around_import_deletion_staging_and_restore_are_found() {
    use Scenario::{EarlyPromotion, KeepsSlots, LeaksWholeKey, LostDeletion, StaleFolder};
    for scenario in [LeaksWholeKey, LostDeletion, KeepsSlots, EarlyPromotion, StaleFolder] {
        is_caught(scenario, 1);
    }
}

/// One seed has a use limit.
#[test]
fn false_partial_signatures_fail_no_request_and_get_their_sender_named() {
    for played in [0, 1].map(|number| play(Scenario::RsaCheaters.seed(number))) {
        played.hash();
    }
}

/// One seed has a false offset, the other false subshares.
#[test]
fn a_false_rsa_dealing_is_left_out() {
    for played in [0, 1].map(|number| play(Scenario::RsaDealer.seed(number))) {
        played.hash();
    }
    is_caught(Scenario::TrustsDealer, 1);
}

/// ECDSA is played twice, because it takes its randomness from the operating system.
#[test]
fn every_multiparty_suite_survives_faults_and_a_cheater() {
    succeeds(Scenario::Suites, 3);
}

#[test]
fn an_ml_dsa_key_survives_faults_and_a_cheater_and_stops_at_its_cap() {
    succeeds(Scenario::MlDsa, 0);
    is_caught(Scenario::EarlyMlDsaSync, 1);
}

#[test]
fn an_ml_dsa_key_survives_a_lying_generator_new_holders_and_the_loss_of_its_cluster() {
    succeeds(Scenario::MlDsaSeats, 4);
    succeeds(Scenario::MlDsaRestore, 2);
}

#[test]
fn an_imported_rsa_key_survives_faults_a_cheater_and_the_loss_of_its_cluster() {
    succeeds(Scenario::Rsa, 0);
    succeeds(Scenario::RsaRestore, 0);
    is_caught(Scenario::EarlyRsaSync, 1);
}

#[test]
fn an_rsa_generation_survives_crashes_and_leaves_no_seed_at_full_size() {
    play(Scenario::RsaGeneration.seed(0)).hash();
}

#[test]
fn bugs_around_multiparty_sessions_are_found() {
    for scenario in [Scenario::EarlySessionSync, Scenario::StuckSessionEntropy, Scenario::ForgetsBans] {
        is_caught(scenario, 1);
    }
    let lost = play(Scenario::LostRevocation.seed(1)).end().unwrap_err();
    assert!(lost.contains(Scenario::LostRevocation.fails_with().unwrap()), "{lost}");
}

/// One seed has one Byzantine node, the other two.
#[test]
fn false_contributions_cause_no_wrong_result() {
    for played in [0, 1].map(|number| play(Scenario::Spoilers.seed(number))) {
        let report = played.hash();
        assert!(report.contains(" evaluation="), "no contribution was checked: {report}");
    }
}

/// One seed has one Byzantine node, the other two.
#[test]
fn false_prf_values_cause_no_undecryptable_ciphertext() {
    for played in [0, 1].map(|number| play(Scenario::PostQuantum.seed(number))) {
        played.hash();
    }
}

#[test]
fn seats_move_and_no_node_has_two() {
    play(Scenario::Seats.seed(0)).hash();
    is_caught(Scenario::ForgetsSeats, 1);
}

#[test]
fn bugs_around_reply_keys_and_prf_keys_are_found() {
    for scenario in
        [Scenario::TrustsOnePrf, Scenario::NeverAsksEveryone, Scenario::LeaksReplyKey, Scenario::ExposesPrfKeys]
    {
        is_caught(scenario, 1);
    }
}

/// Runs several seeds in one process.
#[track_caller]
fn all_succeed(arguments: &[&str]) {
    let seeds = scale::pick("1", "3", "20");
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["--level", "b", "--seeds", seeds])
        .args(arguments)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains(&format!("{seeds} seeds of level b, 0 failed")), "{said}");
}

/// Two keys are revoked in a run: so many runs are twice as many rounds.
#[test]
fn many_revocations_hold() {
    all_succeed(&["--scenario", "barrier", "--from", "100"]);
}

/// A seed that fails is named with the command that plays it again.
#[test]
fn a_failing_seed_says_how_it_is_replayed() {
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["--level", "b", "--scenario", "slow-clocks", "--seeds", "1"])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(!output.status.success(), "{said}");
    assert!(said.contains(&replay(Scenario::SlowClocks.seed(0))), "{said}");
}

/// Each seed must fail, and for the reason that its scenario names.
#[track_caller]
fn is_caught(scenario: Scenario, seeds: u64) {
    for played in (0..seeds).map(|number| play(scenario.seed(number))).collect::<Vec<_>>() {
        let seed = played.seed;
        match played.end() {
            Err(why) => assert!(why.contains(scenario.fails_with().unwrap()), "{why}"),
            Ok(_) => panic!("{scenario} went unnoticed\n{}", replay(seed)),
        }
    }
}

/// A barrier waits for as long as clocks may differ, and no longer: with slower ones the simulation must see a signature.
#[test]
fn clocks_that_are_too_slow_are_found() {
    is_caught(Scenario::SlowClocks, scale::pick(1, 3, 3));
}

/// Of two seeds, one signs in one round and the other in two.
#[test]
fn faulty_hardware_breaks_the_share_invariants() {
    is_caught(Scenario::EarlySync, 2);
    is_caught(Scenario::EarlyOwnSync, 2);
    is_caught(Scenario::StuckEntropy, 1);
}

#[test]
fn shares_are_checked_on_every_way_out() {
    let report = play(Scenario::SlowDisks.seed(0)).hash();
    let counts: Vec<u64> = report.split_whitespace().filter_map(|word| word.split_once('=')?.1.parse().ok()).collect();
    assert!(counts.len() == 3 && !counts.contains(&0), "{report}");
}

#[test]
fn a_strict_cluster_relays_every_kind_of_statement() {
    succeeds(Scenario::StrictStory, 2);
}

#[test]
fn a_cluster_becomes_strict_while_a_node_is_down() {
    succeeds(Scenario::StrictSwitch, 3);
}

#[test]
fn an_attacker_who_breaks_the_curve_harms_only_a_cluster_that_is_not_strict() {
    succeeds(Scenario::BrokenCurve, 2);
    succeeds(Scenario::BrokenCurveControl, 2);
}

#[test]
fn an_attacker_who_breaks_the_curve_gets_no_rsa_signature_at_full_size() {
    play(Scenario::BrokenCurveRsa.seed(0)).hash();
}
