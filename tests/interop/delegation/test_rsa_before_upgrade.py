"""What a call for an RSA key gets below state version 5."""

from engine_support import Api

UPGRADE = "cluster upgrade --to 5"


def test_a_default_ca_gets_a_curve_with_a_warning_and_rsa_is_refused(cluster_of_version_3, start_agent):
    agent = start_agent(cluster_of_version_3)
    vault = Api(agent.vault, agent.token)
    vault.refuses(400, "state version 5", "/transit/keys/new-rsa", type="rsa-2048")
    ca = vault.enable("ssh", "new-ssh")
    ca.refuses(400, UPGRADE, "config/ca", key_type="ssh-rsa")
    reply = ca.ok("POST", "config/ca").json()
    assert reply["data"]["public_key"].startswith("ssh-ed25519 ")
    assert "not RSA" in reply["warnings"][0] and UPGRADE in reply["warnings"][0]
