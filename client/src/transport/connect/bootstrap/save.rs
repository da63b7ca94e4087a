//! Stores a genesis file beside an identity, as a profile or in a service's directory.
//!
//! Conflicts are found before the first write, each file appears whole, and those that exist are kept. So repeating a
//! call completes an interrupted one.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use rand_core::OsRng;
use symbolon_files::escape::shell;
use symbolon_files::input::read_text;
use symbolon_files::output::{Output, PUBLIC, create_new};
use symbolon_files::secret::{SecretFile, show_path};
use symbolon_protocol::error::ErrorCode;
use symbolon_protocol::identity::PublicKey;
use symbolon_protocol::internal::strict::{Pin, Strictness};

use super::Bootstrap;
use crate::base::directories::config_file;
use crate::base::error::Error;
use crate::base::keyfile;
use crate::transport::connect::config::load_genesis;
use crate::transport::connect::connection::Connection;
use crate::transport::connect::profiles::Profiles;

/// The file in a service's directory that holds the connection as environment variables, for systemd or a shell.
pub const ENVIRONMENT_FILE: &str = "connection.env";

const ENVIRONMENT_BYTES: usize = 64 << 10;
const REQUIRE_MAJORITY: &str = "SYMBOLON_REQUIRE_MAJORITY";
const STRICT_PIN: &str = "SYMBOLON_STRICT_PIN";

/// The files of a connection.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Saved {
    /// The genesis file.
    pub genesis: PathBuf,
    /// The identity's file.
    pub identity: PathBuf,
    /// The identity's public key.
    pub public_key: PublicKey,
    /// Whether this call created the identity.
    pub is_new: bool,
    /// The lines of the identity's public key file.
    pub(super) public_lines: Vec<String>,
}

/// A warning if `given` has options that [`Bootstrap::save_service`] does not use.
#[must_use]
pub fn unused_by_service(given: &Connection) -> Option<String> {
    let is_named = |path: &Option<PathBuf>| path.as_ref().is_some_and(|path| !path.as_os_str().is_empty());
    let options = [
        is_named(&given.identity).then_some("--identity"),
        is_named(&given.second_factor).then_some("--second-factor"),
        given.endpoints.iter().any(|endpoint| !endpoint.trim().is_empty()).then_some("--endpoints"),
    ];
    let unused = Vec::from_iter(options.into_iter().flatten()).join(", ");
    let warning = format!("the directory has its own identity and endpoints; ignored, as flag or variable: {unused}");
    (!unused.is_empty()).then_some(warning)
}

impl Bootstrap {
    /// Saves a profile with the identity, second factor and `require_majority` of `given`. If `given` names no
    /// identity, the profile uses the default one, which is created if it is missing.
    ///
    /// # Errors
    /// `already_exists` if the profile has another cluster or identity, and `local_file`.
    pub fn save_profile(&self, name: &str, given: &Connection) -> Result<Saved, Error> {
        let second_factor = named_file("--second-factor", given.second_factor.as_deref())?;
        let identity = named_file("--identity", given.identity.as_deref())?;
        let identity = identity.map_or_else(|| config_file("identity"), Ok)?;
        let profiles = Profiles::load()?;
        let genesis = match self.genesis_of_profile(&profiles, name, &identity)? {
            Some(genesis) => genesis,
            // Clusters may share a name, as a restored one does with its original.
            None => config_file(&format!("{:.16}.genesis", self.genesis.cluster_id().to_string()))?,
        };
        let pin = self.pin_of(given.pin().or_else(|| profiles.profiles.get(name)?.pin()))?;
        let saved = self.save_files(genesis, identity, pin)?;
        Profiles::update(|all| {
            self.genesis_of_profile(all, name, &saved.identity)?;
            // A default profile would hide the cluster of the default genesis file.
            if all.profiles.is_empty() && !config_file("genesis")?.exists() {
                all.default = Some(name.to_owned());
            }
            let profile = all.profiles.entry(name.to_owned()).or_insert_with(|| Connection {
                genesis: Some(saved.genesis.clone()),
                identity: Some(saved.identity.clone()),
                ..Connection::default()
            });
            profile.second_factor = second_factor.or(profile.second_factor.take());
            profile.require_majority |= given.require_majority;
            profile.strict_pin = pin.map(|pin| pin.to_string());
            for endpoint in &self.endpoints {
                if !profile.endpoints.contains(endpoint) {
                    profile.endpoints.push(endpoint.clone());
                }
            }
            Ok(())
        })?;
        Ok(saved)
    }

    /// Saves `genesis`, `identity` and the [`ENVIRONMENT_FILE`] in a directory.
    ///
    /// # Errors
    /// `already_exists` if the directory has the genesis file of another cluster, and `local_file`.
    pub fn save_in(&self, directory: &Path) -> Result<Saved, Error> {
        self.save_service(directory, &Connection::default())
    }

    /// Like [`Bootstrap::save_in`], and also saves `require_majority` if `given` sets it. Otherwise the environment
    /// file keeps its existing setting.
    ///
    /// # Errors
    /// As [`Bootstrap::save_in`].
    pub fn save_service(&self, directory: &Path, given: &Connection) -> Result<Saved, Error> {
        let directory = absolute(directory)?;
        let path = directory.join(ENVIRONMENT_FILE);
        let majority =
            if given.require_majority { format!("{REQUIRE_MAJORITY}=1\n") } else { lines_of(&path, REQUIRE_MAJORITY)? };
        let lines = lines_of(&path, STRICT_PIN)?;
        let saved_pin = lines.lines().rev().find_map(|line| line.strip_prefix(STRICT_PIN)?.strip_prefix('='));
        let pin = self.pin_of(given.pin().or(saved_pin.filter(|pin| !pin.is_empty())))?;
        // A pin in another spelling stays as it is.
        let pinned = pin.map_or_else(|| lines.clone(), |pin| format!("{STRICT_PIN}={pin}\n"));
        let saved = self.save_files(directory.join("genesis"), directory.join("identity"), pin)?;
        let mut text =
            format!("SYMBOLON_GENESIS={}\nSYMBOLON_IDENTITY={}\n", shell(&saved.genesis), shell(&saved.identity));
        if !self.endpoints.is_empty() {
            text += &format!("SYMBOLON_ENDPOINTS={}\n", shell(self.endpoints.join(",")));
        }
        text += &majority;
        text += &pinned;
        let written = Output::new(&path).and_then(|file| file.write(text.as_bytes()));
        written.map_err(|error| Error::file("write", &path, &error))?;
        Ok(saved)
    }

    /// The genesis file of a profile that exists. The profile must be for this cluster and this identity.
    fn genesis_of_profile(&self, all: &Profiles, name: &str, identity: &Path) -> Result<Option<PathBuf>, Error> {
        if !all.profiles.contains_key(name) {
            return Ok(None);
        }
        let profile = all.connection(Some(name))?;
        let genesis = profile.genesis_path()?;
        let (conflict, hint) = if !load_genesis(&genesis).is_ok_and(|found| found == self.genesis) {
            ("is not for this cluster", "choose another name with --save-as")
        } else if profile.identity_path()? != identity {
            (
                "has another identity",
                "give the profile's identity with --identity, or choose another name with --save-as",
            )
        } else {
            return Ok(Some(genesis));
        };
        let error = Error::new(ErrorCode::AlreadyExists, format!("profile `{name}` exists, and {conflict}"));
        Err(error.with_hint(hint))
    }

    /// The pin that a cluster which has switched needs, and that no other has.
    fn pin_of(&self, given: Option<&str>) -> Result<Option<Pin>, Error> {
        let invalid = |message: String| {
            let hint = "an administrator's `symbolon cluster strict status` shows the cluster's pin, if it has one";
            Error::new(ErrorCode::InvalidArgument, message).with_hint(hint)
        };
        match (given, Strictness::of(&self.genesis)) {
            (Some(pin), Strictness::Off) => {
                let pin = pin.parse().map_err(|error| invalid(format!("--strict-pin: {error}")))?;
                match self.claimed_pin {
                    Some(claimed) if claimed == pin => Ok(Some(pin)),
                    Some(_) => Err(invalid("this node shows a switch to strictness with another pin".to_owned())),
                    None => Err(invalid(
                        "this node shows no switch to strictness: check the pin, or connect through another node"
                            .to_owned(),
                    )),
                }
            }
            (Some(_), Strictness::Strict) => Err(invalid(format!(
                "this cluster was created strict, and has no pin: remove {STRICT_PIN} from the environment, the profile or {ENVIRONMENT_FILE}"
            ))),
            (None, Strictness::Off) if self.claimed_pin.is_some() => {
                Err(invalid("this cluster has switched to strictness: give its pin with --strict-pin".to_owned()))
            }
            (None, _) => Ok(None),
        }
    }

    fn save_files(&self, genesis: PathBuf, identity: PathBuf, pin: Option<Pin>) -> Result<Saved, Error> {
        let strictness = pin.map_or_else(|| Strictness::of(&self.genesis), |_| Strictness::Strict);
        let has_genesis = genesis.symlink_metadata().is_ok();
        if has_genesis && load_genesis(&genesis)? != self.genesis {
            let message = format!("{} is the genesis file of another cluster", show_path(&genesis));
            let hint = "choose another directory, or move that file away if its cluster is gone";
            return Err(Error::new(ErrorCode::AlreadyExists, message).with_hint(hint));
        }
        let is_new = identity.symlink_metadata().is_err();
        let own = if is_new {
            let new = strictness.generate(&mut OsRng);
            let hint = "check that you may write there, and remove a .pub file whose identity is gone";
            keyfile::create(&identity, &new).map_err(|error| error.with_hint(hint))?;
            new
        } else {
            let existing = keyfile::load(&identity)?;
            if strictness.is_strict() && !Strictness::of_identity(&existing).is_strict() {
                let message = format!("this cluster is strict, and {} commits to no ML-DSA key", show_path(&identity));
                let hint = "choose another directory, or move that file and its .pub file away";
                return Err(Error::new(ErrorCode::InvalidArgument, message).with_hint(hint));
            }
            existing
        };
        if !has_genesis {
            let directory = DirBuilder::new().recursive(true).mode(0o700).create(genesis.with_file_name(""));
            let written = directory.and_then(|()| create_new(&genesis, PUBLIC, self.genesis.to_file().as_bytes()));
            written.map_err(|error| Error::file("create", &genesis, &error))?;
        }
        Ok(Saved { genesis, identity, public_key: own.public(), is_new, public_lines: keyfile::public_lines(&own) })
    }
}

/// The lines of an environment file that mention a variable; none if there is no such file.
fn lines_of(path: &Path, variable: &str) -> Result<String, Error> {
    let text = match read_text(path, ENVIRONMENT_BYTES) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| Error::file("read", path, &error))?,
    };
    Ok(text.lines().filter(|line| line.contains(variable)).flat_map(|line| [line, "\n"]).collect())
}

/// The absolute path of the existing file that an option names. An empty variable names none.
fn named_file(option: &str, path: Option<&Path>) -> Result<Option<PathBuf>, Error> {
    let Some(path) = path.filter(|path| !path.as_os_str().is_empty()) else { return Ok(None) };
    let file = SecretFile::new(option, absolute(path)?);
    Ok(Some(file.existing()?.to_owned()))
}

fn absolute(path: &Path) -> Result<PathBuf, Error> {
    std::path::absolute(path).map_err(|error| Error::file("find", path, &error))
}
