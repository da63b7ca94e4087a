//! Whether this node answers where the membership says that others reach it, for `doctor`.

use std::io;
use std::time::Duration;

use symbolon_protocol::genesis::Member;
use symbolon_protocol::state::view::{Check, Level};
use symbolon_rpc::serve::listens;

/// How long a connection to itself may take.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to both of its own addresses.
pub async fn ports(me: &Member) -> Check {
    let peer = &me.peer_address;
    let client = &me.client_address;
    let (peers, clients) = tokio::join!(listens(peer, me.key, TIMEOUT), listens(client, me.key, TIMEOUT));
    let silent: Vec<String> = [("peers", peer, peers), ("clients", client, clients)]
        .into_iter()
        .filter_map(|(who, address, answer)| Some(format!("{address} for {who}: {}", why(&answer.err()?))))
        .collect();
    if silent.is_empty() {
        return Check::ok("ports", format!("reachable at {peer} for peers and at {client} for clients"));
    }
    let advice = "compare peer_bind and client_bind with `symbolon member list`; open the port, or correct the address \
     with `symbolon member move`. If the network lacks hairpin routing, test from another host";
    Check::new("ports", Level::Warning, format!("not reachable at {}", silent.join("; ")), advice)
}

fn why(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::TimedOut => format!("no response within {} s", TIMEOUT.as_secs()),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => "a different service answered".to_owned(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests")]
mod tests {
    use symbolon_protocol::genesis::MemberRole;
    use symbolon_protocol::id::Name;
    use symbolon_protocol::identity::Identity;
    use symbolon_rpc::serve::{AcceptLimits, incoming};
    use symbolon_rpc::tls;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;
    use tokio_stream::StreamExt as _;

    use super::*;

    /// The listeners of a node, for peers and for clients, and their addresses.
    async fn listening(identity: &Identity) -> [String; 2] {
        let configurations =
            [tls::peer_server_config(identity, tls::only([])), tls::client_server_config(identity)].map(Result::unwrap);
        let mut addresses = Vec::new();
        for configuration in configurations {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(listener.local_addr().unwrap().to_string());
            let limits = AcceptLimits { max_connections: 4, max_per_ip: 4, handshake_timeout: TIMEOUT };
            let mut connections = incoming(listener, TlsAcceptor::from(configuration), limits);
            tokio::spawn(async move { while connections.next().await.is_some() {} });
        }
        addresses.try_into().unwrap()
    }

    fn member(identity: &Identity, [peer_address, client_address]: [String; 2]) -> Member {
        let name = Name::new("node1").unwrap();
        let key = identity.public();
        Member { name, key, peer_address, client_address, zone: String::new(), role: MemberRole::Voter }
    }

    #[tokio::test]
    async fn a_node_knows_whether_it_can_be_reached() {
        let me = Identity::from_seed(&[1; 32]);
        let other = Identity::from_seed(&[2; 32]);
        let mine = listening(&me).await;
        let theirs = listening(&other).await;
        assert_eq!(ports(&member(&me, mine.clone())).await.level, Level::Ok);

        // The port is free again as soon as the listener is dropped.
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
        let found = ports(&member(&me, [closed.clone(), mine[1].clone()])).await;
        assert_eq!(found.level, Level::Warning);
        assert!(
            found.detail.contains(&format!("{closed} for peers: ")) && !found.detail.contains("clients"),
            "{found:?}"
        );
        assert!(found.advice.contains("member move"), "{found:?}");

        let found = ports(&member(&me, [mine[0].clone(), theirs[1].clone()])).await;
        assert!(
            found.detail.ends_with(&format!("{} for clients: a different service answered", theirs[1])),
            "{found:?}"
        );
    }
}
