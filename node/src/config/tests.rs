use super::*;

fn load(text: &str) -> Result<Config, ConfigError> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("symbolond.toml");
    std::fs::write(&path, text).unwrap();
    Config::load(&path)
}

const GOOD: &str = "genesis = \"genesis\"\nidentity = \"identity\"\ndata = \".\"\npeer_bind = \"127.0.0.1:1\"\n\
                    client_bind = \"127.0.0.1:2\"\nseal_key = \"seal.key\"\n";

#[test]
fn paths_are_relative_to_the_file() {
    let config = load(GOOD).unwrap();
    assert!(config.genesis.is_absolute() && config.genesis.ends_with("genesis"));
    assert_eq!(config.log_format, LogFormat::Text);
}

#[test]
fn unknown_keys_are_refused_by_name() {
    let error = load(&format!("{GOOD}speed = 3\n")).unwrap_err().to_string();
    assert!(error.contains("speed"), "{error}");
}

#[test]
fn the_round_trip_sets_the_election_timeout_within_limits() {
    let election = |line: &str| load(&format!("{GOOD}{line}\n")).map(|config| config.timing().election.as_millis());
    assert_eq!((election("").unwrap(), election("max_round_trip_ms = 600").unwrap()), (600, 900));
    for wrong in ["199", "601", "-1", "\"1s\""] {
        let error = election(&format!("max_round_trip_ms = {wrong}")).unwrap_err().to_string();
        assert!(error.contains("max_round_trip_ms") || error.contains("line 7"), "{error}");
    }
}

#[test]
fn worker_threads_have_a_default_and_limits() {
    let threads = |line: &str| load(&format!("{GOOD}{line}\n")).map(|config| config.worker_threads());
    assert_eq!(threads("worker_threads = 5").unwrap(), 5);
    assert!((1..=std::thread::available_parallelism().unwrap().get()).contains(&threads("").unwrap()));
    for wrong in ["0", "257"] {
        let error = threads(&format!("worker_threads = {wrong}")).unwrap_err().to_string();
        assert!(error.contains("worker_threads") && error.contains("from 1 to 256"), "{error}");
    }
}

#[test]
fn metrics_are_off_until_they_are_asked_for() {
    let config = load(GOOD).unwrap();
    assert_eq!(config.metrics, MetricsConfig { listen: None, key_series: 100 });
    assert!(!config.to_toml().contains("metrics"), "{}", config.to_toml());
    let config = load(&format!("{GOOD}[metrics]\nlisten = \"127.0.0.1:3\"\nkey_series = 5\n")).unwrap();
    assert_eq!(config.metrics, MetricsConfig { listen: Some("127.0.0.1:3".to_owned()), key_series: 5 });
    assert_eq!(toml::from_str::<Config>(&config.to_toml()).unwrap(), config);
    for (wrong, named) in
        [("listen = \"all\"", "all"), ("listen = \"127.0.0.1:2\"", "client_bind"), ("port = 3", "port")]
    {
        let error = load(&format!("{GOOD}[metrics]\n{wrong}\n")).unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
}

#[test]
fn the_fast_arithmetic_signs_unless_another_is_chosen() {
    let config = load(GOOD).unwrap();
    assert_eq!(Backend::from(config.signing.backend), Backend::Fast);
    assert!(!config.to_toml().contains("signing"), "{}", config.to_toml());
    let config = load(&format!("{GOOD}signing.backend = \"frost-core\"\n")).unwrap();
    assert_eq!(Backend::from(config.signing.backend), Backend::FrostCore);
    assert_eq!(toml::from_str::<Config>(&config.to_toml()).unwrap(), config);
    assert_eq!(load(&format!("{GOOD}[signing]\nbackend = \"fast\"\n")).unwrap().signing, SigningConfig::default());
    let error = load(&format!("{GOOD}[signing]\nbackend = \"quick\"\n")).unwrap_err().to_string();
    assert!(error.contains("quick") && error.contains("frost-core"), "{error}");
}

#[test]
fn peer_addresses_are_validated() {
    let with = |lines: &str| load(&format!("{GOOD}[peer_addresses]\n{lines}\n"));
    let config = with("node2 = \" kms2.test:7400\"\nnode3 = \"[::1]:7400\"").unwrap();
    assert_eq!(config.peer_addresses.get("node2").unwrap(), "kms2.test:7400");
    assert_eq!(toml::from_str::<Config>(&config.to_toml()).unwrap(), config);
    for (wrong, named) in [
        ("node2 = \"kms2.test\"", "peer_addresses.node2: `kms2.test` is not an address"),
        ("node2 = \"https://kms2.test:7400\"", "is a URL"),
        ("\"node 2\" = \"kms2.test:7400\"", "peer_addresses.node 2"),
        ("node2 = \"a:1\"\nnode3 = \"a:1\"", "node2 has the same address"),
    ] {
        let error = with(wrong).unwrap_err().to_string();
        assert!(error.contains(named), "{error}");
    }
}

#[test]
fn a_bad_address_is_refused_with_its_key() {
    let error = load(&GOOD.replace("127.0.0.1:2", "localhost")).unwrap_err().to_string();
    assert!(error.contains("client_bind") && error.contains("localhost"), "{error}");
    assert!(load(&GOOD.replace("seal_key = \"seal.key\"\n", "")).is_err());
}
