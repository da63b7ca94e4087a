"""The CBOM against CycloneDX's own schema."""

import json

from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator


def test_the_cbom_passes_the_schema_and_its_references_resolve(cluster, name, tmp_path):
    kinds = [("--suite", suite) for suite in ("ed25519", "bip340", "ed25519-mldsa65")]
    kinds += [("--purpose", purpose) for purpose in ("encrypt", "derive", "agree")]
    for option, value in kinds:
        cluster.cli("key", "create", f"{name}-{value}", option, value, "--max-age", "90d")
    cluster.cli("key", "rotate", f"{name}-ed25519")
    cluster.cli("key", "revoke", f"{name}-bip340", "--reason", "test")
    cluster.cli("report", "algorithms", "--cbom", tmp_path / "cbom.json")

    text, validator = (tmp_path / "cbom.json").read_text(), JsonStrictValidator(SchemaVersion.V1_6)
    assert validator.validate_str(text) is None
    assert validator.validate_str(text.replace('"deactivated"', '"revoked"')) is not None
    components = json.loads(text)["components"]
    names = {component["bom-ref"]: component["name"] for component in components}
    assert len(names) == len(components)
    found = [
        (names[key["algorithmRef"]], key["state"])
        for component in components
        if component["name"].startswith(name)
        for key in [component["cryptoProperties"]["relatedCryptoMaterialProperties"]]
    ]
    assert len(found) == len(kinds) + 1
    assert {("Ed25519", "deactivated"), ("BIP-340", "deactivated"), ("Ed25519+ML-DSA-65", "active")} <= set(found)
