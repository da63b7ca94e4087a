//! Seals the seal key to a TPM 2.0, and optionally to the values of its PCRs; and has the TPM quote them.
//!
//! The commands are those of tpm2-tools, so that nodes without a TPM need none of its libraries. The seal key passes
//! through pipes, and crosses the TPM's bus in encrypted sessions.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use symbolon_files::escape::{excerpt, line};
use symbolon_protocol::attestation::Quote;
use symbolon_protocol::id::Digest;
use symbolon_protocol::internal::CollectMap as _;
use tempfile::TempDir;
use zeroize::Zeroizing;

use super::method::{Device, Hex};
use super::secret::Secret32;

/// The default TCTI: the kernel's resource manager.
pub(super) const DEFAULT_TCTI: &str = "device:/dev/tpmrm0";

const PCR_COUNT: u8 = 24;
/// The PCRs in a quote: firmware, boot loader and kernel. PCR 10 is left out, because IMA keeps extending it.
const QUOTED_PCRS: [u8; 14] = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 11, 12, 13, 14];
/// The timeout for one tpm2-tools command.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const OUTPUT_BYTES: u64 = 16 * 1024;

/// `TPM_RC_SESSION_HANDLES`, as tpm2-tools prints it.
const OUT_OF_SESSIONS: &str = "(0x905)";

/// The attributes of primary keys. They include `noda`, because these keys have no password to guess, and a power cut
/// must not count as a failed attempt.
const PRIMARY_ATTRIBUTES: &str = "fixedtpm|fixedparent|sensitivedataorigin|userwithauth|noda|restricted";
const SEALED_ATTRIBUTES: &str = "fixedtpm|fixedparent|noda";

/// A TPM: the `[tpm]` table of the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tpm {
    /// The TCTI string that selects the TPM.
    pub tcti: String,
    /// The SHA-256 PCRs to bind a new seal to. An existing seal records its own.
    #[serde(skip)]
    pub pcrs: BTreeSet<u8>,
}

impl Default for Tpm {
    fn default() -> Self {
        Self { tcti: DEFAULT_TCTI.to_owned(), pcrs: BTreeSet::new() }
    }
}

impl Tpm {
    /// The public half of the key that signs quotes, in DER.
    pub(crate) fn attestation_key(&self) -> Result<Vec<u8>, String> {
        Tools::new(self)?.create_attestation_key()
    }

    /// The selected PCRs that still have their initial value. The list is empty if the TPM cannot say.
    pub(super) fn unmeasured_pcrs(&self) -> Vec<u8> {
        let read = (!self.pcrs.is_empty()).then(|| Tools::new(self)?.read_pcrs(&self.pcrs));
        let values = read.and_then(Result::ok).unwrap_or_default();
        let is_initial = |value: &[u8; 32]| [[0; 32], [0xff; 32]].contains(value);
        self.pcrs.iter().zip(values.as_chunks().0).filter(|(_, value)| is_initial(value)).map(|(pcr, _)| *pcr).collect()
    }

    pub(crate) fn quote(&self, data: &Digest) -> Result<Quote, String> {
        let tools = Tools::new(self)?;
        let pcrs = QUOTED_PCRS.into();
        let key = tools.create_attestation_key()?;
        tools.run(&format!(
            "quote --key-context primary --pcr-list {} --qualification {data} --hash-algorithm sha256 --message statement \
             --signature signature --format plain",
            selection(&pcrs)
        ))?;
        let values = tools.read_pcrs(&pcrs)?;
        let values = pcrs.into_iter().zip(values.as_chunks().0.iter().copied().map(Digest::from_bytes));
        Ok(Quote::new(key, tools.read("statement")?, tools.read("signature")?, values.collect_map()))
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Wrapped {
    pcrs: BTreeSet<u8>,
    /// `TPM2B_PUBLIC` and `TPM2B_PRIVATE` of the sealed object.
    public: Hex,
    private: Hex,
}

impl Device for Tpm {
    type Wrapped = Wrapped;

    fn wrap(&self, root: &Secret32) -> Result<Wrapped, String> {
        let tools = Tools::new(self)?;
        let authorization = if self.pcrs.is_empty() {
            format!("--attributes {SEALED_ATTRIBUTES}|userwithauth")
        } else {
            // A TPM leaves PCRs that it lacks out of a policy, without an error.
            tools.read_pcrs(&self.pcrs)?;
            let policy = format!("policypcr --session session --pcr-list {} --policy policy", selection(&self.pcrs));
            tools.in_session("", || tools.run(&policy))?;
            format!("--attributes {SEALED_ATTRIBUTES} --policy policy")
        };
        tools.create_storage_key()?;
        let create = format!(
            "create --parent-context primary --parent-auth session:session --sealing-input - --public public --private private \
             {authorization}"
        );
        tools.in_session("--hmac-session --key-context primary", || tools.feed(&create, root.expose()))?;
        Ok(Wrapped {
            pcrs: self.pcrs.clone(),
            public: Hex(tools.read("public")?),
            private: Hex(tools.read("private")?),
        })
    }

    fn unwrap_key(&self, wrapped: &Wrapped, _: Option<&Path>) -> Result<Secret32, String> {
        let tools = Tools::new(self)?;
        tools.create_storage_key()?;
        tools.write("public", &wrapped.public.0)?;
        tools.write("private", &wrapped.private.0)?;
        let loaded = tools.run("load --parent-context primary --public public --private private --key-context object");
        loaded.map_err(|why| format!("this TPM did not seal the node, or it has been cleared since ({why})"))?;
        let unseal = || tools.run("unseal --object-context object --auth session:session");
        let root = if wrapped.pcrs.is_empty() {
            tools.in_session("--hmac-session --key-context primary", unseal)?
        } else {
            let pcrs = selection(&wrapped.pcrs);
            tools.in_session("--policy-session --key-context primary", || {
                tools.run(&format!("policypcr --session session --pcr-list {pcrs}"))?;
                unseal().map_err(|why| {
                    format!(
                        "the seal is bound to PCRs {pcrs}: boot the firmware and system that it was made under ({why})"
                    )
                })
            })?
        };
        Secret32::from_slice(&root).ok_or_else(|| "the TPM unsealed something other than a seal key".to_owned())
    }
}

/// Whether a TCTI names a TPM device, a resource manager or a simulator. Other TCTIs would have root run a command,
/// load a library or write to a file that the node's user chose.
fn is_supported(tcti: &str) -> bool {
    match tcti.split_once(':').unwrap_or((tcti, "")) {
        ("device", path) => {
            path.strip_prefix("/dev/tpm").is_some_and(|rest| rest.bytes().all(|byte| byte.is_ascii_alphanumeric()))
        }
        (kind, _) => ["tabrmd", "swtpm", "mssim"].contains(&kind),
    }
}

fn selection(pcrs: &BTreeSet<u8>) -> String {
    format!("sha256:{}", pcrs.iter().map(u8::to_string).collect::<Vec<_>>().join(","))
}

/// Runs tpm2-tools in a private directory, which holds only what the TPM has encrypted or made public, and session
/// state.
struct Tools<'a> {
    tcti: &'a str,
    directory: TempDir,
}

impl<'a> Tools<'a> {
    fn new(tpm: &'a Tpm) -> Result<Self, String> {
        if !is_supported(&tpm.tcti) {
            let tcti = excerpt(&tpm.tcti);
            return Err(format!("`{tcti}` is not a TCTI such as {DEFAULT_TCTI}, tabrmd or swtpm:host=HOST,port=PORT"));
        }
        let mut builder = tempfile::Builder::new();
        let directory = builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700)).tempdir();
        let directory = directory.map_err(|error| format!("cannot create a temporary directory: {error}"))?;
        let tools = Self { tcti: &tpm.tcti, directory };
        // Without a resource manager, what a killed process left behind fills the TPM's few slots.
        let flushed = tools.run("flushcontext --loaded-session");
        flushed.map_err(|why| format!("cannot use the TPM; is it there, and open to this user? ({why})"))?;
        Ok(tools)
    }

    /// Creates the storage primary key. The TPM derives the same key every time, until it is cleared.
    fn create_storage_key(&self) -> Result<(), String> {
        self.create_primary("owner", "ecc256:aes128cfb", "decrypt")
    }

    /// Creates the attestation key and returns its public half in DER. It stays the same even if the TPM is cleared.
    fn create_attestation_key(&self) -> Result<Vec<u8>, String> {
        self.create_primary("endorsement", "ecc256:ecdsa-sha256:null", "sign")?;
        self.run("readpublic --object-context primary --format der --output key")?;
        self.read("key")
    }

    fn create_primary(&self, hierarchy: &str, algorithm: &str, usage: &str) -> Result<(), String> {
        let created = self.run(&format!(
            "createprimary --hierarchy {hierarchy} --hash-algorithm sha256 --key-algorithm {algorithm} \
             --attributes {PRIMARY_ATTRIBUTES}|{usage} --key-context primary"
        ));
        created.map(drop).map_err(|why| match why.contains("authoriz") {
            true => format!("{why}; the TPM's {hierarchy} hierarchy must have no password"),
            false => why,
        })
    }

    fn read_pcrs(&self, pcrs: &BTreeSet<u8>) -> Result<Vec<u8>, String> {
        if pcrs.last().is_some_and(|last| *last >= PCR_COUNT) {
            return Err(format!("PCRs are numbered from 0 to {}", PCR_COUNT - 1));
        }
        self.run(&format!("pcrread {} --output pcrs", selection(pcrs)))?;
        Some(self.read("pcrs")?)
            .filter(|values| values.len() == 32 * pcrs.len())
            .ok_or_else(|| format!("the TPM lacks the PCRs {}", selection(pcrs)))
    }

    fn in_session<T>(&self, kind: &str, work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
        self.run(&format!("startauthsession --session session {kind}"))?;
        let result = work();
        let _ = self.run("flushcontext session");
        result
    }

    fn run(&self, command: &str) -> Result<Zeroizing<Vec<u8>>, String> {
        self.feed(command, &[])
    }

    /// Runs a command, which must contain no untrusted text, with `input` on its standard input, and unloads the
    /// objects that it used.
    fn feed(&self, command: &str, input: &[u8]) -> Result<Zeroizing<Vec<u8>>, String> {
        let mut result = self.execute(command, input);
        // A process that is stopped while it unseals leaves a saved session. Flushing also removes other programs'
        // sessions, so it is done only when the TPM has run out.
        if result.as_ref().is_err_and(|error| error.to_string().contains(OUT_OF_SESSIONS)) {
            result = self.execute("flushcontext --saved-session", &[]).and_then(|_| self.execute(command, input));
        }
        let result = result.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                "the program `tpm2` is not installed: install tpm2-tools 5.1 or newer".to_owned()
            }
            _ => format!("`tpm2 {}` failed: {error}", command.split(' ').next().unwrap_or_default()),
        });
        let _ = self.execute("flushcontext --transient-object", &[]);
        result
    }

    fn execute(&self, command: &str, input: &[u8]) -> io::Result<Zeroizing<Vec<u8>>> {
        let mut child = Command::new("tpm2")
            .args(command.split_whitespace())
            .current_dir(self.directory.path())
            // A trace would hold the seal key.
            .envs([("TPM2TOOLS_TCTI", self.tcti), ("TSS2_LOG", "all+none")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        // Input and output fit into their pipes. A command that has failed already says why below.
        let _ = child.stdin.take().map(|mut pipe| pipe.write_all(input));
        let started = Instant::now();
        let status = loop {
            if let Some(status) = child.try_wait()? {
                break status;
            }
            if started.elapsed() > TIMEOUT {
                child.kill().and_then(|()| child.wait())?;
                return Err(io::Error::other(format!("no answer within {} s", TIMEOUT.as_secs())));
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        let mut output = Zeroizing::new(Vec::with_capacity(1024));
        let mut errors = Vec::new();
        child.stdout.take().map(|pipe| pipe.take(OUTPUT_BYTES).read_to_end(&mut output)).transpose()?;
        child.stderr.take().map(|pipe| pipe.take(OUTPUT_BYTES).read_to_end(&mut errors)).transpose()?;
        if status.success() {
            return Ok(output);
        }
        let errors = String::from_utf8_lossy(&errors);
        let first = errors.lines().next().map(|first| line(first.trim_start_matches("ERROR: ")));
        Err(io::Error::other(first.unwrap_or_else(|| status.to_string())))
    }

    fn read(&self, name: &str) -> Result<Vec<u8>, String> {
        fs::read(self.directory.path().join(name)).map_err(|error| format!("tpm2-tools wrote no `{name}`: {error}"))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        fs::write(self.directory.path().join(name), bytes).map_err(|e| format!("cannot write a temporary file: {e}"))
    }
}
