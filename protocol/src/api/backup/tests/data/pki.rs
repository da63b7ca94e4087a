//! The further keys and the stored certificates of PKI mounts.

use super::engines::{OTHER, enable};
use super::*;
use crate::base::limits;
use crate::base::wire::Bytes;
use crate::command::request::pki::{IssuedCertificate, PkiCommand, PkiOperation};
use crate::command::request::{Engine, MountCommand, Role};
use crate::state::mounts;

fn at(mount: &str, operation: PkiOperation) -> PkiCommand {
    PkiCommand { mount: name(mount), operation }
}

fn certificate(number: u32, expiry_s: u64) -> IssuedCertificate {
    IssuedCertificate { serial: number.to_be_bytes().to_vec().into(), expiry_s, der: vec![0; 100].into() }
}

impl Cluster {
    fn with_pki(mounts: &[&str]) -> Self {
        let (mut cluster, _) = Self::with_session();
        for mount in mounts {
            cluster.ask(enable(mount, Engine::Pki, None)).unwrap();
        }
        cluster
    }

    fn keep(&mut self, mount: &str, certificates: Vec<IssuedCertificate>) -> Result<(), ErrorCode> {
        self.ask(at(mount, PkiOperation::Store(certificates))).map(drop).map_err(|refusal| refusal.code)
    }

    fn serials(&mut self, mount: &str) -> Vec<Bytes> {
        decode(&self.query(ROOT, at(mount, PkiOperation::List { after: Vec::new().into() })).unwrap()).unwrap()
    }
}

#[test]
fn a_further_key_takes_both_rights_on_it_unless_the_mount_has_it() {
    let add = || at("pki", PkiOperation::AddKey(name("release")));
    for (roles, is_permitted) in
        [(&[Role::KeyAdmin][..], false), (&[Role::Signer], false), (&[Role::KeyAdmin, Role::Signer], true)]
    {
        let mut cluster = Cluster::with_pki(&["pki"]);
        cluster.grant(Role::KeyAdmin, "pki/*");
        roles.iter().for_each(|role| cluster.grant(*role, "release"));
        assert_eq!(cluster.ask_about(OTHER, None, add()).is_ok(), is_permitted, "{roles:?}");
    }
    let mut cluster = Cluster::with_pki(&[]);
    assert_eq!(code(cluster.ask(add())), ErrorCode::NotFound);
    cluster.ask(enable("pki", Engine::Pki, Some("release"))).unwrap();
    assert_eq!(code(cluster.ask(at("pki", PkiOperation::AddKey(name("later"))))), ErrorCode::NotFound);
    cluster.grant(Role::KeyAdmin, "pki/*");
    cluster.ask_about(OTHER, None, add()).unwrap();
}

#[test]
fn further_keys_are_authorities_until_their_mount_is_removed() {
    let mut cluster = Cluster::with_pki(&["pki"]);
    cluster.ask(at("pki", PkiOperation::AddKey(name("release")))).unwrap();
    assert_eq!(mounts::authorities(&cluster.world.tables).unwrap(), [name("release")].into());
    cluster.ask(MountCommand::Remove(name("pki"), Engine::Pki)).unwrap();
    cluster.ask(enable("pki", Engine::Pki, None)).unwrap();
    assert!(mounts::authorities(&cluster.world.tables).unwrap().is_empty());
}

#[test]
fn a_right_to_a_role_stores_and_removes_no_certificate() {
    let mut cluster = Cluster::with_pki(&["pki"]);
    let store = || at("pki", PkiOperation::Store(vec![certificate(1, 1)]));
    cluster.grant(Role::Signer, "pki/roles/*");
    assert_eq!(code(cluster.ask_about(OTHER, None, store())), ErrorCode::PermissionDenied);
    cluster.grant(Role::Signer, "pki/certs");
    cluster.ask_about(OTHER, None, store()).unwrap();
    let forget = at("pki", PkiOperation::Forget { before_s: u64::MAX });
    assert_eq!(code(cluster.ask_about(OTHER, None, forget)), ErrorCode::PermissionDenied);
}

#[test]
fn a_serial_number_keeps_its_first_certificate_and_removal_leaves_no_row() {
    let mut cluster = Cluster::with_pki(&["pki", "pki2"]);
    cluster.keep("pki2", vec![certificate(9, 5)]).unwrap();
    cluster
        .keep("pki", vec![certificate(1, 5), certificate(1, 7), certificate(2, 6), certificate(3, u64::MAX)])
        .unwrap();
    let shown = cluster.query(ROOT, at("pki", PkiOperation::Show(certificate(1, 5).serial))).unwrap();
    assert_eq!(decode(&shown), Ok(Some(certificate(1, 5))));
    cluster.ask(at("pki", PkiOperation::Forget { before_s: 6 })).unwrap();
    assert_eq!([cluster.serials("pki").len(), cluster.serials("pki2").len()], [2, 1]);
    for mount in ["pki", "pki2"] {
        cluster.ask(MountCommand::Remove(name(mount), Engine::Pki)).unwrap();
        assert_eq!(cluster.keep(mount, vec![certificate(4, 5)]), Err(ErrorCode::NotFound));
        cluster.ask(at(mount, PkiOperation::Forget { before_s: u64::MAX })).unwrap();
    }
    for table in [schema::CERTIFICATES, schema::CERTIFICATE_EXPIRIES, schema::CERTIFICATES_SIZES] {
        assert!(cluster.rows(table).is_empty());
    }
}

#[test]
fn a_full_quota_drops_expired_certificates_and_binds_only_its_first_segment() {
    let mut cluster = Cluster::with_pki(&["team/a", "team/b", "team2", "other"]);
    cluster.time_ms += 2_000;
    cluster.keep("team/a", vec![certificate(2, u64::MAX)]).unwrap();
    for mount in ["team/b", "team2"] {
        cluster.keep(mount, vec![certificate(1, 1)]).unwrap();
    }
    cluster.world.tables.insert(schema::certificates_size("team"), encode(&limits::CERTIFICATES_BYTES_OF_TENANT));
    let lasting = |number| vec![certificate(number, u64::MAX)];
    assert_eq!(
        [cluster.keep("team/a", lasting(3)), cluster.keep("team/a", lasting(4))],
        [Ok(()), Err(ErrorCode::TooLarge)]
    );
    assert_eq!(cluster.serials("team/a"), [2, 3].map(|number| certificate(number, 0).serial));
    cluster.keep("other", lasting(1)).unwrap();
    cluster.world.tables.insert(schema::certificates_size(""), encode(&limits::CERTIFICATES_BYTES));
    assert_eq!(
        [cluster.keep("other", lasting(2)), cluster.keep("other", lasting(3))],
        [Ok(()), Err(ErrorCode::TooLarge)]
    );
    assert!(cluster.serials("team2").is_empty());
}
