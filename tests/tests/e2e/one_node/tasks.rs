//! Users' tasks succeed beside a liar, through the command line and each API of the agent, and the honest nodes bear them out.

use symbolon_tests::liar::Conduct;
use symbolon_tests::{Background, PATIENCE, Random, Shell, wait_until, workspace};

use super::{LIAR, SLOW_REFUSAL, Scale, Scene, Seat, conducts};

/// Three scripts, in which `$N` is a new name. The first two ask the liar, which is honest during the first.
struct Task {
    before: &'static str,
    action: &'static str,
    /// Succeeds if the honest nodes show the effect.
    truth: &'static str,
}

const TASKS: &[Task] = &[
    Task {
        before: "symbolon key create $N; symbolon key show $N",
        action: "symbolon key revoke $N --reason lost",
        truth: "fails 5 symbolon sign $N - <<<message",
    },
    Task {
        before: "symbolon key create $N --payload sshsig --namespace git --rate 100",
        action: "symbolon key policy $N --refresh-every 7d",
        truth: "symbolon key show $N -o json | has sshsig; symbolon key show $N | has 'every 7'",
    },
    Task {
        before: "symbolon key create $N; symbolon key export-public $N >old; symbolon key rotate $N
                 honestly symbolon key revoke $N --version 1 --reason lost",
        action: "symbolon key export-public $N >new",
        truth: "symbolon key export-public $N | cmp - new; fails 1 cmp old new",
    },
    Task {
        before: "symbolon identity new --file $N; symbolon client add $N --public-key $N.pub --role auditor --key '*'",
        action: "symbolon client remove $N",
        truth: "SYMBOLON_IDENTITY=$N fails 3 symbolon key list",
    },
    Task {
        before: "symbolon key create $N --class master; echo $N >manifest",
        action: "fails 5 symbolon sign $N manifest --out $N.sig 2>$N.err; grep -oEm1 '[0-9a-f]{64}' $N.err >digest
                 symbolon --identity custodian approval approve $(<digest)",
        truth: "symbolon sign $N manifest --out $N.sig",
    },
    Task {
        before: "echo one | symbolon secret put $N; symbolon secret get $N",
        action: "echo two | symbolon secret put $N; symbolon secret get $N | has two",
        truth: "symbolon secret get $N | has two; symbolon secret get $N --version 2 | has two",
    },
    Task {
        before: r#"vault POST secret/data/$N '{"data":{"v":"one"}}'; vault GET secret/metadata/$N
                   echo '{"v":"two"}' | honestly symbolon secret put $N"#,
        action: r#"vault POST secret/data/$N '{"options":{"cas":2},"data":{"v":"three"}}'; vault GET secret/data/$N | has three
                   vault DELETE secret/data/$N"#,
        truth: "fails 22 vault GET secret/data/$N; vault GET secret/data/$N?version=2 | has two",
    },
    Task {
        before: r#"vault POST secret/data/$N '{"data":{"v":"one"}}'"#,
        action: "vault DELETE secret/metadata/$N",
        truth: "fails 22 vault GET secret/metadata/$N",
    },
    Task {
        before: "vault POST auth/token/create '{}' | value client_token >$N; vault_as $N GET auth/token/lookup-self",
        action: r#"vault POST auth/token/revoke '{"token":"'"$(<$N)"'"}'; fails 22 vault_as $N GET auth/token/lookup-self"#,
        truth: "fails 22 vault_as $N GET auth/token/lookup-self",
    },
    Task {
        before: "symbolon key create $N --payload sshsig --namespace git; vault GET transit/keys/$N",
        action: r#"vault POST transit/keys/$N/config '{"auto_rotate_period":"24h"}'"#,
        truth: "symbolon key show $N -o json | has sshsig; vault GET transit/keys/$N | has 86400",
    },
    Task {
        before: r#"vault POST pki/roles/$N '{"allowed_domains":"a.test,b.test","allow_bare_domains":true,"ttl":"1h","key_type":"ed25519"}'
                   vault POST pki/issue/$N '{"common_name":"b.test"}' | value serial_number >serial"#,
        action: r#"vault POST pki/revoke '{"serial_number":"'"$(<serial)"'"}'
                   vault POST pki/roles/$N '{"allowed_domains":"a.test","allow_bare_domains":true}'"#,
        truth: r#"vault LIST pki/certs/revoked | has "$(<serial)"; fails 22 vault POST pki/issue/$N '{"common_name":"b.test"}'"#,
    },
    Task {
        before: r#"vault POST ssh/roles/$N '{"key_type":"ca","allow_user_certificates":true,"allowed_users":"root"}'"#,
        action: "vault DELETE ssh/roles/$N",
        truth: "fails 22 vault GET ssh/roles/$N",
    },
    Task {
        before: r#"aws CreateKey '{}' | value KeyId >id; aws DescribeKey '{"KeyId":"'"$(<id)"'"}'"#,
        action: r#"aws DisableKey '{"KeyId":"'"$(<id)"'"}'"#,
        truth: r#"fails 22 aws Encrypt '{"KeyId":"'"$(<id)"'","Plaintext":"aGk="}'"#,
    },
    Task {
        before: r#"gcp POST "keyRings/r/cryptoKeys?cryptoKeyId=$N" '{"purpose":"ENCRYPT_DECRYPT"}'"#,
        action: r#"gcp PATCH "keyRings/r/cryptoKeys/$N/cryptoKeyVersions/1?updateMask=state" '{"state":"DISABLED"}'"#,
        truth: r#"fails 22 gcp POST keyRings/r/cryptoKeys/$N:encrypt '{"plaintext":"aGk="}'"#,
    },
];

/// Under [`Conduct::Replay`] the liar shows the folder as empty. A mount of KV version 1 would drop the secret's earlier values.
const MOUNT_OVER_A_SECRET: Task = Task {
    before: r#"vault POST sys/mounts/$N '{"type":"kv-v1"}'; vault DELETE sys/mounts/$N
               echo one | honestly symbolon secret put @$N/kept"#,
    action: r#"fails 22 vault POST sys/mounts/$N '{"type":"kv-v1"}' | has 'already in use'"#,
    truth: "symbolon secret get @$N/kept | has one",
};

const SET_UP: &str = r#"
    symbolon identity new --file custodian; symbolon client add custodian --public-key custodian.pub --role auditor --key '*'
    symbolon group add custodians custodian
    vault POST sys/mounts/pki '{"type":"pki"}'
    vault POST pki/root/generate/internal '{"common_name":"Root","key_type":"ed25519"}'
    vault POST sys/mounts/ssh '{"type":"ssh"}'
    vault POST ssh/config/ca '{"key_type":"ed25519"}'
    gcp POST 'keyRings?keyRingId=r' '{}'"#;

const FUNCTIONS: &str = r#"
    fails() { local status=0; "${@:2}" || status=$?; ((status == $1)) || { echo "$*: exit $status" >&2; return 1; }; }
    has() { local text; text=$(cat); [[ $text == *"$1"* ]] || { echo "no $1 in $text" >&2; return 1; }; }
    honestly() { SYMBOLON_ENDPOINTS=$HONEST "$@"; }"#;

/// An agent with its three HTTP APIs.
pub(super) struct Agent {
    /// The start of a script whose calls go to this agent, and whose commands to the same nodes.
    prelude: String,
    _process: Background,
}

impl Agent {
    /// `addresses` are three free ones. Its log goes to `NAME.log`.
    pub(super) fn start(sh: &Shell, name: &str, endpoints: &[String], [vault, aws, gcp]: [String; 3]) -> Self {
        let endpoints = format!("export SYMBOLON_ENDPOINTS={}", endpoints.join(","));
        let process = sh.spawn(&format!(
            "{endpoints}; exec symbolon-agent --vault {vault} --aws {aws} --gcp {gcp} --token-file kms/token \
             --aws-credentials kms/aws-credentials 2>{name}.log"
        ));
        let calls = workspace().join("tests/fixtures/released/agent.sh");
        let prelude = format!("{endpoints} VAULT={vault} AWS={aws} GCP={gcp}; . '{}'{FUNCTIONS}", calls.display());
        let agent = Self { prelude, _process: process };
        wait_until("the agent", PATIENCE, || sh.run(&agent.script("vault GET sys/health")).code == 0);
        agent
    }

    pub(super) fn script(&self, script: &str) -> String {
        format!("{}\n{script}", self.prelude)
    }
}

fn run(seat: Seat, cases: impl IntoIterator<Item = (&'static Task, Conduct)>) {
    let scene = Scene::start(seat);
    let sh = Shell::new(&scene.honest());
    sh.ok("symbolon-agent --init kms");
    let addresses = || [(); 3].map(|()| scene.cluster.free_address());
    let honest_endpoints = [1, 2].map(|node| scene.cluster.endpoint(node));
    // With other endpoints, the agent would soon prefer one of those.
    let fooled = Agent::start(&sh, "fooled", &[scene.cluster.endpoint(LIAR)], addresses());
    let honest = Agent::start(&sh, "honest", &honest_endpoints, addresses());
    sh.ok(&honest.script(SET_UP));
    let mut warnings = String::new();
    for (number, (task, conduct)) in cases.into_iter().enumerate() {
        let variables = format!("N=n{number} HONEST={}", honest_endpoints.join(","));
        let at_liar = |script| {
            fooled.script(&format!("{variables} SYMBOLON_ENDPOINTS={}\n{script}", scene.endpoints().join(",")))
        };
        scene.behave(Conduct::Honest);
        sh.ok(&at_liar(task.before));
        scene.behave(conduct);
        let told = scene.liar.told();
        let done = sh.run(&at_liar(task.action));
        assert_eq!(done.code, 0, "{conduct:?}: {done}");
        let is_read = task.action.contains("export-public");
        assert!(is_read || scene.liar.told() > told, "{conduct:?} told no lie about {}", task.action);
        warnings += &done.stderr;
        scene.behave(Conduct::Honest);
        let truth = sh.run(&honest.script(&format!("{variables}\n{}", task.truth)));
        assert_eq!(truth.code, 0, "{conduct:?}: {}\n{truth}", task.action);
    }
    for said in [warnings, sh.read("fooled.log")] {
        assert!(said.contains("node node3 ("), "{said}");
        assert!(!said.contains("node node1 (") && !said.contains("node node2 ("), "{said}");
    }
}

#[test]
fn tasks_succeed_beside_a_lying_leader() {
    let mut random = Random::new(91);
    let conducts = TASKS.iter().enumerate().map(|(number, task)| {
        let all = conducts(Scale::Seeded, &mut random);
        (task, all[number % all.len()])
    });
    run(
        Seat::Leader,
        Vec::from_iter(conducts.chain([(&TASKS[3], SLOW_REFUSAL), (&MOUNT_OVER_A_SECRET, Conduct::Replay)])),
    );
}

#[test]
#[ignore = "long"]
fn tasks_succeed_beside_a_liar_at_full_size() {
    let conducts = conducts(Scale::Full, &mut Random::new(0));
    for seat in [Seat::Follower, Seat::Leader] {
        run(seat, conducts.iter().flat_map(|conduct| TASKS.iter().map(|task| (task, *conduct))));
    }
}
