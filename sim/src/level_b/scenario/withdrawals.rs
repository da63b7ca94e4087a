//! Access to data is withdrawn in every way while a minority is cut off that has enough shares to open it. The client keeps its
//! ciphertext and keeps asking. Nothing may open that was asked for after the withdrawal was reported as enforced.

use std::cell::Cell;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use symbolon_protocol::evaluate::{Ciphertext, EncryptionContext, Operation};
use symbolon_protocol::id::{KeyId, KeyVersion, NodeId};
use symbolon_protocol::internal::config::{AtomicChange, ConfigCommand, Configuration};
use symbolon_protocol::purpose::KeyPurpose;
use symbolon_protocol::request::{
    Action, Command, DataGrant, DataRole, KeyCommand, KeyPolicy, LoginCommand, LoginMethod, LoginRole, NewSession,
    SecretCommand, SessionCommand, SessionSelector, SignedRequest, VersionSelector,
};
use symbolon_protocol::state::login_roles::LoginRoleRecord;
use symbolon_protocol::state::secrets::DEFAULT_KEY;
use symbolon_protocol::state::secrets::view::SealedSecret;
use tokio::time::sleep;

use super::archive::{DataWorld, path};
use super::barrier::{Clocks, draw_minority, set_clocks};
use super::world::World;
use crate::level_b::client::Client;
use crate::level_b::cluster::{Shape, name};
use crate::level_b::evaluation::checks::WITHDRAWN;
use crate::level_b::evaluation::{Failure, Question, Route};

/// The minority is enough.
const THRESHOLD: usize = 2;
/// How long holders go on without a majority. It exceeds the default, so that a barrier which overlooks a key ends too early.
const STALENESS_MS: u32 = 3_000;
/// When a share of a secret or a session ends by itself: after the partition begins, and before the leases lapse.
const BRIEF_MS: u64 = 1_500;
const HOUR_MS: u64 = 3_600_000;
/// The key that sessions use.
const LOGINS_KEY: &str = "logins";
const PAUSE: Duration = Duration::from_millis(300);
/// How long the minority is asked after a withdrawal.
const AFTER_MS: u64 = 1_000;

/// How access ends.
enum End {
    By(SignedRequest),
    /// At this time, without a request.
    At(u64),
}

/// A client's access to one ciphertext.
struct Access<'a> {
    what: &'static str,
    client: &'a Client,
    ciphertext: Ciphertext,
    operation: Operation,
    end: End,
}

pub(super) async fn play(seed: u64, clocks: Clocks) -> Result<String, String> {
    let world = World::found(seed, Shape::WITH_LEARNER)?;
    let (minority, _) = draw_minority(&world, clocks)?;
    set_clocks(&world, &minority, clocks);
    let world = world.start_for_data(None).await?;
    let cluster = &world.cluster;
    cluster.network.lose(0);
    let decrypter = world.add_client("decrypter", &[DataRole::Decrypter], "*").await?;
    let removed = world.add_client("removed", &[DataRole::Decrypter], "*").await?;
    let reader = world.add_client("reader", &[DataRole::SecretReader], "own/*").await?;
    let mut accesses = to_ciphertexts(&world, &decrypter, &removed).await?;
    let [revoked, narrowed, unbrokered, child, brief] = [(); 5].map(|()| world.client.stranger());
    let logins = Logins::new(&world).await?;
    accesses.extend(logins.withdrawn([&revoked, &narrowed, &unbrokered, &child]).await?);
    let expiring = logins.add_role("expiring").await?;
    accesses.extend(to_secrets(&world, &reader).await?);
    logins.log_in(&expiring, &brief, Some(BRIEF_MS)).await?;
    accesses.push(logins.access("a session's expiry", &brief, End::At(cluster.now_ms() + BRIEF_MS)));
    cluster.settle().await?;

    withdraw_apart_from(&world, &minority, &accesses).await?;

    // It names the state that it replaces, so no other change can run beside it.
    let configured = world.add_client("configured", &[DataRole::Decrypter], LOGINS_KEY).await?;
    let change = End::By(atomic_withdrawal(&world, "configured").await?);
    withdraw_apart_from(&world, &minority, &[logins.access("an atomic change of access", &configured, change)]).await?;
    world.report(None).await
}

async fn withdraw_apart_from(world: &DataWorld, minority: &[NodeId], accesses: &[Access<'_>]) -> Result<(), String> {
    let cluster = &world.cluster;
    let majority = cluster.others(minority);
    cluster.network.part(minority, &majority);
    try_join_all(accesses.iter().map(|access| besiege(world, access, minority, &majority))).await?;
    cluster.network.heal();
    cluster.recover().await?;
    for access in accesses {
        for on in cluster.members() {
            if opens(world, access, on).await? {
                return Err(format!("{WITHDRAWN}: node {on} knows of {}, and opened the data", access.what));
            }
        }
    }
    Ok(())
}

/// Uploads a change that takes a client's roles for data in its first piece. Returns the request that makes it.
async fn atomic_withdrawal(world: &DataWorld, client: &str) -> Result<SignedRequest, String> {
    world.cluster.settle().await?;
    let Configuration { access: before, .. } = world.query(world.any_member()?, ConfigCommand::Show, &[]).await?;
    let mut after = before.clone();
    after.clients.get_mut(&name(client)?).ok_or("the client is not shown")?.access.data_grants.clear();
    let filler = format!("// {}\nforbid (principal == Client::\"nobody\", action, resource);", "x".repeat(3_000));
    for number in 0..8 {
        after.policies.insert(name(&format!("filler{number}"))?, filler.clone());
    }
    let (change, pieces) = AtomicChange::between(&before, &after).map_err(|refusal| refusal.to_string())?;
    if pieces.is_empty() {
        return Err("the change fits in one request, so no upload is tested".to_owned());
    }
    for piece in pieces {
        world.commit(ConfigCommand::Upload(piece), None).await?;
    }
    world.cluster.settle().await?;
    Ok(world.client.command(ConfigCommand::Apply(change).into()))
}

async fn create_key(world: &DataWorld, key: &str) -> Result<KeyId, String> {
    let policy = KeyPolicy { max_staleness_ms: STALENESS_MS, ..KeyPolicy::default() };
    world.create_data_key((key, KeyPurpose::Encrypt), THRESHOLD, (policy, None)).await
}

/// Each ciphertext is under a rotated version, which a withdrawal must cover too.
async fn to_ciphertexts<'a>(
    world: &DataWorld,
    decrypter: &'a Client,
    removed: &'a Client,
) -> Result<Vec<Access<'a>>, String> {
    let admin = world.admin();
    let second = KeyVersion::new(2).ok_or("there is no version 2")?;
    let access = async |what, key, client, end: &dyn Fn(KeyId) -> SignedRequest| -> Result<Access<'a>, String> {
        let key = create_key(world, key).await?;
        let ciphertext = admin.encrypt(key, &admin.plaintext(), &EncryptionContext::new(), 0).await?;
        world.rotate(key, THRESHOLD).await?;
        Ok(Access { what, client, ciphertext, operation: Operation::Decrypt, end: End::By(end(key)) })
    };
    let revoke = Action::RevokeKey { reason: "leaked".to_owned() };
    let remove = Action::RemoveClient { name: name("removed")? };
    let all = VersionSelector::All;
    let first = VersionSelector::Number(KeyVersion::FIRST);
    Ok(vec![
        access("a suspension", "suspended", decrypter, &|key| world.about(Action::SuspendKey, key, all)).await?,
        access("a revocation", "revoked", decrypter, &|key| world.about(revoke.clone(), key, first)).await?,
        access("a minimum version", "raised", decrypter, &|key| {
            world.about(KeyCommand::SetMinVersion(second), key, all)
        })
        .await?,
        access("a client's removal", "kept", removed, &|_| world.client.request(remove.clone(), None, &[])).await?,
    ])
}

async fn to_secrets<'a>(world: &DataWorld, reader: &'a Client) -> Result<Vec<Access<'a>>, String> {
    let admin = world.admin();
    let client = &world.client;
    create_key(world, DEFAULT_KEY).await?;
    let [deleted, replaced, unshared, lent] = ["own/deleted", "own/replaced", "unshared", "lent"].map(path);
    let deleted = deleted?;
    let replaced = replaced?;
    let unshared = unshared?;
    let lent = lent?;
    let mut stored = Vec::new();
    for path in [&deleted, &replaced, &unshared, &lent] {
        admin.put_secret(path, &admin.plaintext()).await?;
        world.cluster.settle().await?;
        stored.push(admin.fetch_secret(path).await?);
    }
    let (key, put) = admin.seal_secret(&replaced, &admin.plaintext(), 0).await?;
    let share = async |path, for_ms| -> Result<u64, String> {
        let until_ms = world.cluster.now_ms() + for_ms;
        let share = SecretCommand::Share { path, client: name("reader")?, until_ms };
        client.withdraw_by(world.any_member()?, &client.command(share.into())).await.map(|_| until_ms)
    };
    share(unshared.clone(), HOUR_MS).await?;
    let unshare = SecretCommand::Unshare { path: unshared, client: name("reader")? };
    let ends = [
        ("a deletion", End::By(client.command(SecretCommand::Delete { path: deleted, version: None }.into()))),
        ("a write without grace", End::By(world.about(put, key, VersionSelector::All))),
        ("the withdrawal of a share", End::By(client.command(unshare.into()))),
        ("the end of a share", End::At(share(lent, BRIEF_MS).await?)),
    ];
    let access = |((what, end), sealed): (_, SealedSecret)| {
        let operation = Operation::ReadSecret { secret: sealed.id, as_current: false };
        Access { what, client: reader, ciphertext: sealed.ciphertext, operation, end }
    };
    Ok(ends.into_iter().zip(stored).map(access).collect())
}

/// Opens sessions that may decrypt one ciphertext.
struct Logins<'w> {
    world: &'w DataWorld,
    ciphertext: Ciphertext,
}

/// A login role, and its broker of the same name.
type Brokered = (LoginRoleRecord, Client);

impl<'w> Logins<'w> {
    async fn new(world: &'w DataWorld) -> Result<Self, String> {
        let admin = world.admin();
        let key = create_key(world, LOGINS_KEY).await?;
        Ok(Self { world, ciphertext: admin.encrypt(key, &admin.plaintext(), &EncryptionContext::new(), 0).await? })
    }

    async fn add_role(&self, called: &str) -> Result<Brokered, String> {
        let world = self.world;
        let broker = self.world.client.stranger();
        let called = name(called)?;
        world.commit(LoginCommand::AddBroker { name: called.clone(), key: broker.public() }, None).await?;
        let mut role = LoginRole::new(called.clone(), LoginMethod::AppRole);
        role.brokers.insert(called.clone());
        role.data_grants.insert(DataGrant { role: DataRole::Decrypter, pattern: LOGINS_KEY.to_owned() });
        world.commit(LoginCommand::PutRole { role, replace: false }, None).await?;
        world.cluster.settle().await?;
        Ok((world.query(world.any_member()?, LoginCommand::ShowRole(called), &[]).await?, broker))
    }

    async fn log_in(&self, (record, broker): &Brokered, session: &Client, limit_ms: Option<u64>) -> Result<(), String> {
        let role = record.role.name.clone();
        let checked = record.requirements();
        let identity = session.session_key();
        let mut new = NewSession::new("job", identity);
        new.limit_ms = limit_ms;
        let open = SessionCommand::Open { role, checked, sessions: vec![new] };
        broker.change_by(self.world.any_member()?, "log in", || broker.command(open.clone().into())).await.map(drop)
    }

    fn access<'a>(&self, what: &'static str, client: &'a Client, end: End) -> Access<'a> {
        Access { what, client, ciphertext: self.ciphertext.clone(), operation: Operation::Decrypt, end }
    }

    /// Each session has a login role of its own, so that no withdrawal hides another.
    async fn withdrawn<'a>(&self, sessions: [&'a Client; 4]) -> Result<[Access<'a>; 4], String> {
        let world = self.world;
        let parent = self.world.client.stranger();
        let [revoked, narrowed, unbrokered, child] = sessions;
        let open = async |called, session| -> Result<LoginRole, String> {
            let brokered = self.add_role(called).await?;
            self.log_in(&brokered, session, None).await.map(|()| brokered.0.role)
        };
        open("revoking", revoked).await?;
        let mut role = open("narrowing", narrowed).await?;
        role.data_grants.clear();
        let broker = open("brokering", unbrokered).await?.name;
        open("parenting", &parent).await?;
        world.cluster.settle().await?;
        let open = SessionCommand::OpenChild { identity: child.session_key(), ttl_ms: HOUR_MS, max_ttl_ms: HOUR_MS };
        parent.change_by(world.any_member()?, "open a child", || parent.command(open.clone().into())).await?;
        let by_admin = |command: Command| End::By(world.client.command(command));
        let revoke = SessionCommand::Revoke(SessionSelector::One(revoked.public()));
        Ok([
            self.access("a session's revocation", revoked, by_admin(revoke.into())),
            self.access("a narrower role", narrowed, by_admin(LoginCommand::PutRole { role, replace: true }.into())),
            self.access("a broker's removal", unbrokered, by_admin(Action::RemoveClient { name: broker }.into())),
            self.access("a parent's logout", child, End::By(parent.command(SessionCommand::End.into()))),
        ])
    }
}

/// Ends an access through the majority, while its client keeps asking the minority.
async fn besiege(
    world: &DataWorld,
    access: &Access<'_>,
    minority: &[NodeId],
    majority: &[NodeId],
) -> Result<(), String> {
    let cluster = &world.cluster;
    let what = access.what;
    let ended_ms = Cell::new(None);
    let was_open = Cell::new(false);
    let ask = async || {
        let on = world.chance.pick(minority)?;
        let asked_ms = cluster.now_ms();
        let is_over = ended_ms.get().is_some_and(|ended_ms| asked_ms >= ended_ms);
        match opens(world, access, on).await? {
            true if is_over => return Err(format!("{WITHDRAWN}: the minority {minority:?} opened data after {what}")),
            true => was_open.set(true),
            false => {}
        }
        Ok(())
    };
    let end = async {
        match &access.end {
            End::By(request) => drop(world.client.withdraw_by(world.chance.pick(majority)?, request).await?),
            End::At(time_ms) => sleep(Duration::from_millis(time_ms.saturating_sub(cluster.now_ms()))).await,
        }
        ended_ms.set(Some(cluster.now_ms()));
        ask().await
    };
    let keep_asking = async {
        while ended_ms.get().is_none_or(|ended_ms| cluster.now_ms() < ended_ms + AFTER_MS) {
            ask().await?;
            sleep(PAUSE).await;
        }
        Ok(())
    };
    try_join(end, keep_asking).await?;
    if was_open.get() {
        Ok(())
    } else {
        Err(format!("the minority opened nothing before {what}, so nothing was tested"))
    }
}

async fn opens(world: &DataWorld, access: &Access<'_>, on: NodeId) -> Result<bool, String> {
    let question = Question::about(&access.ciphertext, access.operation.clone(), &EncryptionContext::new());
    match world.user(access.client).by(Route::Only(on)).open(&access.ciphertext, &question).await {
        Ok(_) => Ok(true),
        Err(Failure::Refused(_)) => Ok(false),
        Err(Failure::Fatal(why)) => Err(why),
    }
}
