"""The cluster behind the API: keys of the `symbolon` command, roles, policies and lost nodes."""

import pytest
from cryptography.hazmat.primitives.serialization import load_der_public_key, load_pem_public_key

from aws_client import ARN, connect, create, decrypt, describe, encrypt, refused


def test_a_name_is_a_key_id_and_an_alias(cluster, kms, key, name):
    cluster.cli("key", "create", f"{name}/orders", "--purpose", "encrypt")
    alias, arn = f"alias/{name}/orders", f"{ARN}key/{name}/orders"
    blob = encrypt(kms, f"{name}/orders")
    for given in alias, arn:
        assert kms.decrypt(CiphertextBlob=blob, KeyId=given)["KeyId"] == arn
    with refused("AlreadyExists"):
        kms.create_alias(AliasName=alias, TargetKeyId=key)
    cluster.cli("key", "suspend", f"{name}/orders")
    with refused("Disabled"):
        decrypt(kms, blob)


@pytest.mark.long
def test_signatures_verify_after_a_rotation_but_not_after_a_revocation(cluster, kms, name):
    cluster.cli("key", "create", name)
    request = {"KeyId": name, "Message": b"data", "SigningAlgorithm": "ED25519_SHA_512"}
    old = kms.sign(**request)["Signature"]
    cluster.cli("key", "rotate", name)
    new = kms.sign(**request)["Signature"]
    assert all(kms.verify(**request, Signature=signature)["SignatureValid"] for signature in (old, new))
    public = load_der_public_key(kms.get_public_key(KeyId=name)["PublicKey"])
    assert public == load_pem_public_key(cluster.cli("key", "export-public", name).encode())
    public.verify(new, b"data")

    cluster.cli("key", "revoke", name, "--version", "1", "--reason", "test")
    describe(kms, name)  # Verify asks no holder, and may otherwise rely on what the agent saw a second ago.
    with refused("KMSInvalidSignature"):
        kms.verify(**request, Signature=old)


def test_macs_are_those_of_the_command_and_outlive_a_rotation(cluster, kms, name, tmp_path):
    cluster.cli("key", "create", name, "--purpose", "derive")
    (tmp_path / "message").write_bytes(b"data")
    request = {"KeyId": name, "Message": b"data", "MacAlgorithm": "HMAC_SHA_256"}
    old = kms.generate_mac(**request)["Mac"]
    cluster.cli("key", "rotate", name)
    new = bytes.fromhex(cluster.cli("mac", name, tmp_path / "message").removeprefix("v2:"))
    assert old != new == kms.generate_mac(**request)["Mac"]
    assert all(kms.verify_mac(**request, Mac=mac)["MacValid"] for mac in (new, old))


def test_an_encrypter_only_encrypts_with_its_key(cluster, start_agent, kms, key, name):
    cluster.cli("key", "create", name, "--purpose", "encrypt")
    writer = connect(start_agent(cluster, cluster.identity(name, ("encrypter", name))))
    blob = encrypt(writer, f"alias/{name}")
    assert decrypt(kms, blob) == b"data"
    assert [entry["KeyId"] for entry in writer.list_keys()["Keys"]] == [name]
    assert writer.list_aliases()["Aliases"] == []
    for operation, request in [
        (writer.decrypt, {"CiphertextBlob": blob}),
        (writer.decrypt, {"CiphertextBlob": blob, "DryRun": True}),
        (writer.re_encrypt, {"CiphertextBlob": blob, "DestinationKeyId": name}),
        (writer.encrypt, {"KeyId": key, "Plaintext": b"data"}),
        (writer.describe_key, {"KeyId": key}),
        (writer.create_key, {}),
        (writer.create_alias, {"AliasName": f"alias/{name}-2", "TargetKeyId": name}),
        (writer.tag_resource, {"KeyId": name, "Tags": [{"TagKey": "a", "TagValue": "b"}]}),
        (writer.disable_key, {"KeyId": name}),
        (writer.rotate_key_on_demand, {"KeyId": name}),
        (writer.schedule_key_deletion, {"KeyId": name}),
    ]:
        with refused("AccessDenied"):
            operation(**request)
    assert describe(kms, name)["KeyState"] == "Enabled"


@pytest.mark.long
def test_an_alias_takes_no_right_but_that_to_its_key(cluster, start_agent, kms, key, other_key, name):
    user = connect(start_agent(cluster, cluster.identity(name, ("encrypter", f"aws/{key.split('/')[1]}"))))
    kms.create_alias(AliasName=f"alias/{name}", TargetKeyId=key)
    kms.create_alias(AliasName=f"alias/{name}-other", TargetKeyId=other_key)
    assert decrypt(kms, encrypt(user, f"alias/{name}")) == b"data"
    with refused("AccessDenied"):
        encrypt(user, f"alias/{name}-other")


def test_an_alias_never_names_two_keys(cluster, start_agent, kms, key, name):
    admin = connect(start_agent(cluster, cluster.identity(f"{name}-admin", ("key-admin", "aws/*"))))
    user = connect(start_agent(cluster, cluster.identity(f"{name}-user", ("encrypter", f"{name}/*"))))
    admin.create_alias(AliasName=f"alias/{name}/later", TargetKeyId=key)
    for own in "orders", "later":
        cluster.cli("key", "create", f"{name}/{own}", "--purpose", "encrypt")
    with refused("AlreadyExists"):
        admin.create_alias(AliasName=f"alias/{name}/orders", TargetKeyId=key)
    assert user.encrypt(KeyId=f"alias/{name}/orders", Plaintext=b"data")["KeyId"] == f"{ARN}key/{name}/orders"
    with refused("AccessDenied"):
        encrypt(user, f"alias/{name}/later")


@pytest.mark.long
def test_a_key_admin_manages_keys_and_cannot_use_them(cluster, start_agent, name):
    admin = connect(start_agent(cluster, cluster.identity(name, ("key-admin", "aws/*"))))
    key = create(admin, Tags=[{"TagKey": "a", "TagValue": "b"}])
    admin.create_alias(AliasName=f"alias/{name}", TargetKeyId=key)
    with refused("AccessDenied"):
        encrypt(admin, key)
    for change in "enable_key_rotation", "rotate_key_on_demand", "schedule_key_deletion", "cancel_key_deletion":
        getattr(admin, change)(KeyId=key)
    admin.enable_key(KeyId=key)
    assert describe(admin, f"alias/{name}")["KeyState"] == "Enabled"


@pytest.mark.long
def test_policies_see_the_encryption_context(own_cluster, start_agent, tmp_path):
    own_cluster.cli("key", "create", "orders", "--purpose", "encrypt")
    (tmp_path / "policy").write_text(
        'forbid (principal, action == Action::"encrypt", resource) '
        'unless { context.request.hasTag("tenant") && context.request.getTag("tenant") == "acme" };'
    )
    own_cluster.cli("policy", "put", "tenants", tmp_path / "policy")
    kms = connect(start_agent(own_cluster, own_cluster.identity("app", ("encrypter", "orders"))))
    assert encrypt(kms, "orders", EncryptionContext={"tenant": "acme"})
    with refused("AccessDenied"):
        encrypt(kms, "orders", EncryptionContext={"tenant": "other"})


@pytest.mark.long
def test_one_lost_node_is_invisible_and_two_give_an_error_that_boto3_retries(own_cluster, start_agent, tmp_path):
    (tmp_path / "agent.toml").write_text("timeout_seconds = 5")
    agent = start_agent(own_cluster, args=["--config", tmp_path / "agent.toml"])
    kms = connect(agent, attempts=2)
    blob = encrypt(kms, create(kms))
    own_cluster.kill(1)
    assert decrypt(kms, blob) == b"data"
    own_cluster.kill(2)
    with pytest.raises(kms.exceptions.DependencyTimeoutException) as caught:
        decrypt(kms, blob)
    assert caught.value.response["ResponseMetadata"]["RetryAttempts"] == 1
    own_cluster.start(1, 2)
    assert decrypt(connect(agent, attempts=5), blob) == b"data"
