"""PKI mounts with several issuers, and their stored certificates."""

import ipaddress
import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import pytest
import requests
from cryptography import x509

from delegated_tokens import proposal_of
from engine_support import Api, open_site
from harness import Agent, run, wait_for
from owners import Owner
from pki_support import WEB, issue, minutes_left, new_root, serials
from relay import Relay
from x509_support import WWW, OutsideRoot, extensions_of, parse, request

ED25519 = {"key_type": "ed25519"}


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with open_site(tmp_path_factory) as site:
        yield site


@pytest.fixture
def ca(site, name):
    """Its default issuer is `first`."""
    return new_root(site.admin, name, issuer_name="first")


def rotate(ca, common_name="Next", **more):
    return ca.write("root/rotate/internal", common_name=common_name, ttl="8760h", **ED25519, **more)


def read(api, path, method="GET"):
    return api.ok(method, path).json()["data"]


def listed(api, issuer):
    return {entry.serial_number for entry in x509.load_der_x509_crl(api.ok("GET", f"issuer/{issuer}/crl/der").content)}


def number(certificate):
    return parse(certificate).serial_number


def issuer_of(certificate):
    return parse(certificate).issuer.rfc4514_string()


def test_a_root_is_rotated_with_no_failed_issuance_and_no_lost_revocation(site, ca, name, start_agent, verify):
    other = start_agent(site.cluster, site.cluster.identity(name, ("signer", f"{name}/*")))
    done, issued = threading.Event(), {}

    def keep_issuing(api):
        while not done.is_set():
            reply = api.write("issue/web", common_name=WWW)
            issued.setdefault((api.url, issuer_of(reply["certificate"])), []).append(reply)

    early = issue(ca)
    ca.write("revoke", certificate=early)
    with ThreadPoolExecutor() as pool:
        workers = [pool.submit(keep_issuing, api) for api in (ca, Api(other.vault, other.token, name))]
        try:
            wait_for("both agents", lambda: len(issued) == 2 or any(worker.done() for worker in workers))
            new = rotate(ca)["certificate"]
            csr = ca.write("intermediate/cross-sign", key_ref=read(ca, "issuer/next")["key_id"], common_name="Next")
            cross = ca.write("issuer/first/sign-intermediate", csr=csr["csr"], ttl="4000h")["certificate"]
            ca.write("intermediate/set-signed", certificate=cross)
            assert parse(ca.ok("GET", "ca/pem").text) == parse(ca.root)
            ca.write("root/replace")
            wait_for("the new root", lambda: len(issued) == 4 or any(worker.done() for worker in workers))
        finally:
            done.set()
        assert [worker.result() for worker in workers] == [None, None]

    before, after = (issued[other.vault, subject][-1] for subject in ("CN=Root", "CN=Next"))
    assert after["ca_chain"] == [cross, ca.root]
    assert [verify(root, after["certificate"], after["ca_chain"]) for root in (ca.root, new)] == ["OK"] * 2
    for reply in (before, after):
        assert not ca.warnings("revoke", serial_number=reply["serial_number"])
    assert listed(ca, "first") == {number(early), number(before["certificate"])}
    assert listed(ca, "next") == serials(ca) == {number(after["certificate"])}
    old_list = ca.ok("GET", "issuer/first/crl/pem").text
    assert verify(ca.root, before["certificate"], crl=old_list) == "certificate revoked"
    stored = set(read(ca, "certs", "LIST")["keys"])
    assert stored >= {reply["serial_number"] for replies in issued.values() for reply in replies}


def test_a_role_reaches_only_its_own_issuer(site, ca, name):
    key = rotate(ca)["key_id"]
    ca.write("roles/web", **WEB, issuer_ref="next")
    app = site.log_in(name, f"signer={name}/roles/web").at(name)
    assert (
        issuer_of(issue(app)) == issuer_of(app.write("issuer/next/sign/web", csr=request())["certificate"]) == "CN=Next"
    )
    for path in ("issuer/first/issue/web", "issuer/default/sign/web"):
        app.refuses(403, "denied", path, common_name=WWW, csr=request())
    app.refuses(400, "not the issuer of the role", "issue/web", common_name=WWW, issuer_ref="first")
    assert issuer_of(ca.write("issuer/first/issue/web", common_name=WWW)["certificate"]) == "CN=Root"
    assert "no issuer" in ca.warnings("roles/later", issuer_ref="third")
    ca.refuses(400, "in use by issuer `next`", f"key/{key}", "DELETE")


def test_an_issuer_signs_only_with_a_key_that_the_cluster_has_given_the_mount(site, ca, name, tmp_path):
    """The agent's own identity may sign with the keys of both mounts."""
    other = new_root(site.admin, f"{name}-other")
    keeper = site.log_in(name, f"key-admin={other.mount}/*", f"signer={other.mount}/*").at(other.mount)
    keeper.refuses(403, "denied", "issuers/import/cert", pem_bundle=ca.root, key_ref=ca.key)
    # A cluster's file gives this mount another key. The issuer's record still names the first.
    file = tmp_path / "cluster.toml"
    site.cluster.cli("config", "show", "--out", file)
    file.write_text(file.read_text().replace(f'key = "{ca.key}"', f'key = "{other.key}"'))
    site.cluster.cli("config", "apply", file, "--loosen")
    wait_for("the change", lambda: not read(ca, "issuer/first")["key_id"])
    ca.refuses(400, "no key for issuer `first`", "issuer/first/issue/web", common_name=WWW)


def test_an_issuers_restrictions_hold_and_outlast_a_renewal(ca):
    ca.ok("PATCH", "issuer/first", usage="crl-signing")
    calls = {"issue/web": {"common_name": WWW}, "sign-verbatim": {"csr": request()}}
    for path, body in (calls | {"root/sign-intermediate": {"csr": request()}}).items():
        ca.refuses(400, "lacks issuing-certificates", path, **body)
    ca.write("root/generate/existing", key_ref=ca.key, common_name="Root")
    assert read(ca, "issuer/default")["issuer_id"] != read(ca, "issuer/first")["issuer_id"]
    ca.refuses(400, "lacks issuing-certificates", "issue/web", common_name=WWW)
    ca.ok("PATCH", "issuer/default", usage="issuing-certificates")
    assert issue(ca)
    ca.refuses(400, "lacks crl-signing", "crl", "GET")
    # A role that names an issuer follows that name to its renewal.
    ca.write("root/generate/existing", key_ref=ca.key, common_name="Root", issuer_name="first")
    ca.refuses(400, "lacks issuing-certificates", "issuer/first/issue/web", common_name=WWW)


def test_a_revoked_issuer_is_listed_by_its_parent_and_issues_nothing(ca):
    csr = ca.write("intermediate/generate/internal", common_name="Issuing", **ED25519)["csr"]
    signed = ca.write("root/sign-intermediate", csr=csr, ttl="100h")["certificate"]
    [below] = ca.write("intermediate/set-signed", certificate=signed)["imported_issuers"]
    assert ca.write(f"issuer/{below}/issue/web", common_name=WWW)["ca_chain"] == [signed, ca.root]
    assert ca.write(f"issuer/{below}/revoke")["revoked"] and listed(ca, "first") == {number(signed)}
    ca.write(f"issuer/{below}", issuer_name="reset")
    ca.refuses(400, "is revoked", "issuer/reset/issue/web", common_name=WWW)


def intermediate(ca):
    """Adds an issuer below the default, and returns its id and certificate."""
    csr = ca.write("intermediate/generate/internal", common_name="Issuing", **ED25519)["csr"]
    signed = ca.write("root/sign-intermediate", csr=csr, ttl="100h")["certificate"]
    reply = ca.ok("POST", "intermediate/set-signed", certificate=signed).json()
    assert "issuer `first` stays the default" in reply["warnings"][0]
    return reply["data"]["imported_issuers"][0], signed


def test_no_way_of_revoking_leaves_an_issuer_at_work(ca):
    (listed_one, certificate), (below, _) = intermediate(ca), intermediate(ca)
    ca.write("revoke", certificate=certificate)
    ca.refuses(400, "is revoked", f"issuer/{listed_one}/issue/web", common_name=WWW)
    assert read(ca, f"issuer/{listed_one}")["revoked"]
    ca.write(f"issuer/{below}/issue/web", common_name=WWW)
    assert "on no revocation list" in ca.warnings("issuer/first/revoke")
    ca.refuses(400, "`first` is revoked", f"issuer/{below}/issue/web", common_name=WWW)
    ca.ok("DELETE", "issuer/first")
    ca.refuses(400, "is revoked", f"issuer/{below}/issue/web", common_name=WWW)
    ca.write("issuers/import/cert", pem_bundle=ca.root)
    ca.refuses(400, "is revoked", "issue/web", common_name=WWW)
    assert "same key and is revoked" in ca.warnings("root/generate/existing", key_ref=ca.key, common_name="Root")
    ca.write("root/generate/existing", key_ref=ca.key, common_name="Root")
    assert "same name and key, and is not revoked" in ca.warnings("issuer/default/revoke")


@pytest.mark.parametrize("removed", [["issuer/first"], ["issuer/ID", "issuer/first"], ["root"]])
def test_an_issuer_on_its_parents_list_issues_nothing_whatever_its_record_says(site, ca, name, start_agent, removed):
    """So a restore leaves it, or a caller that may only revoke. The agent that removes cannot see the list itself."""
    identity = site.cluster.identity(f"{name}-agent", ("signer", "unrelated"))
    blind = start_agent(site.cluster, identity, ["--config", site.cluster.directory / "agent.toml"])
    issuer, certificate = intermediate(ca)
    revoker = site.log_in(name, f"key-admin={name}/revoked/*").at(name)
    assert "does not show as revoked" in revoker.warnings("revoke", certificate=certificate)
    ca.refuses(400, "is revoked", f"issuer/{issuer}/issue/web", common_name=WWW)
    key = read(ca, f"issuer/{issuer}")["key_id"]
    for path in removed:
        Api(blind.vault, site.admin.token, name).ok("DELETE", path.replace("ID", issuer))
    ca.write("issuers/import/cert", pem_bundle=certificate, key_ref=key)
    ca.refuses(400, "is revoked", f"issuer/{issuer}/issue/web", common_name=WWW)


def test_a_caller_that_cannot_see_the_list_removes_no_parent(site, ca, name):
    issuer, certificate = intermediate(ca)
    site.log_in(name, f"key-admin={name}/revoked/*").at(name).write("revoke", certificate=certificate)
    rotate(ca)
    ca.write("root/replace")
    remover = site.log_in(f"{name}-remover", f"key-admin={name}/issuer", f"key-admin={name}/mount").at(name)
    for path in ("issuer/first", "root"):
        remover.refuses(403, "revoked/", path, "DELETE")
    unbinder = site.log_in(f"{name}-unbinder", f"signer={name}/*", f"key-admin={name}/mount").at(name)
    unbinder.refuses(403, f"{name}/issuer", "root", "DELETE")
    assert ca.write("issuer/first/issue/web", common_name=WWW) and issue(ca)
    ca.refuses(400, "is revoked", f"issuer/{issuer}/issue/web", common_name=WWW)


@pytest.mark.parametrize("entries", [["issuer"], ["mount"], ["mount", "issuer"]], ids="+".join)
def test_deleting_all_issuers_waits_for_approvals(site, ca, name, tmp_path, entries):
    cluster = site.cluster
    rotate(ca)
    approver = cluster.identity(f"{name}-lead", ("auditor", "*"))
    cluster.cli("group", "add", name, f"{name}-lead")
    actions = {"issuer": "set key policy", "mount": "change authority mount"}
    rule = '@approval("1 of {0}") forbid (principal, action == Action::"{1}", resource == Key::"{0}/{2}");'
    rules = "\n".join(rule.format(name, actions[entry], entry) for entry in entries)
    (tmp_path / "policy").write_text(rules)
    cluster.cli("policy", "put", name, tmp_path / "policy")
    proposals = []
    while not (reply := ca.call("DELETE", "root")).ok:
        assert len(read(ca, "issuers", "LIST")["keys"]) == 2 and proposal_of(reply) not in proposals
        proposals.append(proposal_of(reply))
        cluster.cli("approval", "approve", proposals[-1], identity=approver)
    assert len(proposals) >= len(entries)
    assert [ca.call("LIST", path).status_code for path in ("issuers", "keys")] == [404, 404]
    assert not ca.call("POST", "issue/web", common_name=WWW).ok


def cross_sign(ca, common_name):
    """Has `first` certify the key of `next`, in a certificate that starts later than both."""
    csr = ca.write("intermediate/cross-sign", key_ref=read(ca, "issuer/next")["key_id"], common_name=common_name)["csr"]
    return ca.write("issuer/first/sign-intermediate", csr=csr, ttl="4000h", not_before_duration="1s")["certificate"]


def test_a_successor_of_the_same_name_outlives_the_root_that_cross_signed_it(site, ca, name, verify):
    new = rotate(ca, "Root")["certificate"]
    cross = cross_sign(ca, "Root")
    ca.write("intermediate/set-signed", certificate=cross)
    ca.write("root/replace")
    csr = ca.write("intermediate/generate/internal", common_name="Issuing", **ED25519)["csr"]
    signed = ca.write("root/sign-intermediate", csr=csr, ttl="100h")["certificate"]
    [below] = ca.write("intermediate/set-signed", certificate=signed)["imported_issuers"]
    issued = ca.write(f"issuer/{below}/issue/web", common_name=WWW, remove_roots_from_chain=True)
    assert issued["ca_chain"] == [signed, cross]
    assert [verify(root, issued["certificate"], issued["ca_chain"]) for root in (ca.root, new)] == ["OK"] * 2
    other = site.admin.enable("pki", f"{name}-other")
    csr = other.write("intermediate/generate/internal", common_name="Other", **ED25519)["csr"]
    chain = ca.write("root/sign-intermediate", csr=csr, ttl="100h")["ca_chain"]
    other.write("intermediate/set-signed", certificate="\n".join(chain))
    assert read(other, "issuer/default")["ca_chain"][-1] in (ca.root, new)
    ca.write("issuer/first/revoke")
    ca.ok("DELETE", "issuer/first")
    assert ca.write(f"issuer/{below}/issue/web", common_name=WWW)["ca_chain"] == [signed, new]


def test_importing_a_certificate_again_does_not_move_the_default(ca):
    new = rotate(ca)["issuer_id"]
    cross = cross_sign(ca, "Next")
    assert not ca.warnings("intermediate/set-signed", certificate=cross).count("stays the default")
    ca.write("root/replace")
    for follows in (False, True):
        ca.write("config/issuers", default_follows_latest_issuer=follows)
        assert "issuer `next` stays the default" in ca.warnings("intermediate/set-signed", certificate=cross)
        ca.write("issuers/import/cert", pem_bundle=ca.root)
    assert read(ca, "config/issuers")["default"] == new
    assert rotate(ca, "Third")["issuer_id"] == read(ca, "config/issuers")["default"]


def test_a_choice_of_the_default_ends_a_move_that_failed(site, ca, name):
    new = rotate(ca)["certificate"]
    ca.write("config/issuers", default_follows_latest_issuer=True)
    site.log_in(name, f"key-admin={name}/*").at(name).refuses(403, "signer", "config/issuers", default="next")
    ca.write("config/issuers", default="first")
    ca.write("issuers/import/cert", pem_bundle=new)
    assert issuer_of(issue(ca)) == "CN=Root"


def test_each_certificate_of_a_bundle_is_taken_once_with_its_key_or_the_bundle_is_refused(site, ca, name):
    site.cluster.cli("key", "rotate", ca.key)
    renewed = ca.write("root/generate/existing", key_ref=ca.key, common_name="Root")["certificate"]
    other = site.admin.enable("pki", f"{name}-other")
    other.refuses(400, "cut short", "config/ca", key_ref=ca.key, pem_bundle=f"{renewed}\n{ca.root[:200]}")
    reply = other.write("config/ca", key_ref=ca.key, pem_bundle=f"{ca.root}\n{renewed}\n{ca.root}")
    assert (list(reply["mapping"].values()), reply["existing_issuers"]) == ([ca.key] * 2, None)


@pytest.mark.parametrize("lists", [[], ["http://ca.test/own"]])
def test_a_renewal_that_was_imported_before_lifts_no_restriction(site, name, lists):
    ca, root = site.admin.enable("pki", name), OutsideRoot()
    root.install(ca)
    ca.ok("PATCH", "issuer/default", usage="crl-signing")
    renewed = root.certify(ca.write("intermediate/generate/existing", common_name="Issuing")["csr"])
    [issuer] = ca.write("issuers/import/cert", pem_bundle=renewed)["imported_issuers"]
    ca.ok("PATCH", f"issuer/{issuer}", crl_distribution_points=lists)
    ca.write("intermediate/set-signed", certificate=renewed)
    shown = [read(ca, "issuer/default")[field] for field in ("issuer_id", "usage", "crl_distribution_points")]
    assert shown == [issuer, "crl-signing,read-only", lists]


def test_a_chain_gives_a_mount_no_key_of_its_parents(site, ca, name):
    below = site.admin.enable("pki", f"{name}-below")
    below.write("intermediate/generate/existing", key_ref=ca.key, common_name="Known")
    assert below.write("issuers/import/cert", pem_bundle=ca.root)["mapping"].popitem()[1] == ""
    own = below.write("intermediate/generate/internal", common_name="Issuing", **ED25519)
    bundle = ca.write("root/sign-intermediate", csr=own["csr"], format="pem_bundle")["certificate"]
    assert sorted(below.write("intermediate/set-signed", certificate=bundle)["mapping"].values()) == ["", own["key_id"]]


def test_the_chain_that_was_installed_last_bounds_the_names(site, name):
    ca, root = site.admin.enable("pki", name), OutsideRoot()
    root.install(ca)
    ca.write("roles/web", **WEB)
    only = x509.NameConstraints([x509.DNSName("a.test")], None)
    unlimited = root.pem

    def install(pem):
        root.pem = pem
        root.install(ca, key_ref="default")
        assert parse(read(ca, "issuer/default")["ca_chain"][1]) == parse(pem)

    install(root.certify(request("Outside Root", key=root.key), only))
    ca.refuses(400, "do not permit", "issue/web", common_name=WWW)
    install(unlimited)


def test_what_outlasts_the_issuer_is_refused_cut_or_permitted(ca):
    ca.write("roles/web", **WEB | {"max_ttl": 0})
    ca.refuses(400, "beyond the expiration", "issue/web", common_name=WWW, ttl="9000h")
    ca.write("root/generate/existing", key_ref=ca.key, common_name="Root", ttl="10h")
    for behaviour, hours in (("truncate", 10), ("permit", 20)):
        ca.ok("PATCH", "issuer/default", leaf_not_after_behavior=behaviour)
        leaf = parse(ca.write("issue/web", common_name=WWW, ttl="20h")["certificate"])
        assert round(minutes_left(leaf) / 60) == hours


def test_a_generated_intermediate_keeps_its_constraints_and_signs_a_third_tier(site, ca, name, verify):
    limits = {
        "permitted_dns_domains": "example.org",
        "excluded_dns_domains": "hr.example.org",
        "permitted_ip_ranges": "10.0.0.0/8,2001:db8::/32",
        "excluded_email_addresses": "example.org",
        "permitted_uri_domains": ".example.org",
    }
    above = ca
    for tier, more in (("second", limits), ("third", {})):
        below = site.admin.enable("pki", f"{name}-{tier}")
        csr = below.write("intermediate/generate/internal", common_name=tier, **ED25519, **more)["csr"]
        if more:
            assert "use_csr_values=true" in above.warnings("root/sign-intermediate", csr=csr)
            other = {"use_csr_values": True, "permitted_dns_domains": "a.test"}
            above.refuses(400, "different name constraints", "root/sign-intermediate", csr=csr, **other)
        signed = above.ok("POST", "root/sign-intermediate", csr=csr, format="pem_bundle", **more).json()
        assert not signed["warnings"]
        below.write("intermediate/set-signed", certificate=signed["data"]["certificate"])
        above = below
    below.write("roles/web", allow_any_name=True, allowed_uri_sans="*", key_type="ec", ttl="1h")
    issued = below.write("issue/web", common_name=WWW, ip_sans="10.1.1.1", uri_sans="spiffe://a.example.org/web")
    assert verify(ca.root, issued["certificate"], issued["ca_chain"]) == "OK"
    constraints = extensions_of(parse(issued["ca_chain"][1]))[x509.NameConstraints]
    assert x509.IPAddress(ipaddress.ip_network("2001:db8::/32")) in constraints.permitted_subtrees
    assert constraints.excluded_subtrees == [x509.DNSName("hr.example.org"), x509.RFC822Name("example.org")]
    # A chain that is set by hand hides no constraint.
    below.ok("PATCH", "issuer/default", manual_chain="self")
    for body in ({"alt_names": "a.hr.example.org"}, {"alt_names": "a.test"}, {"ip_sans": "192.0.2.1"}):
        below.refuses(400, "do not permit", "issue/web", common_name=WWW, **body)


def test_each_issuers_certificates_name_its_own_list(ca):
    def list_of(certificate):
        return extensions_of(parse(certificate))[x509.CRLDistributionPoints][0].full_name[0].value

    first, second = read(ca, "issuer/first")["issuer_id"], rotate(ca)["issuer_id"]
    ca.write("config/urls", crl_distribution_points="http://ca.test/crl")
    assert f"issuer/{first}/crl/der" in ca.warnings("root/replace")
    ca.write("config/urls", crl_distribution_points="{{cluster_path}}/{{issuer_id}}", enable_templating=True)
    ca.refuses(400, "config/cluster", "issue/web", common_name=WWW)
    ca.write("config/cluster", path="http://ca.test")
    assert list_of(issue(ca)) == f"http://ca.test/{second}"
    ca.ok("PATCH", "issuer/first", crl_distribution_points="http://old.test/crl")
    assert not ca.warnings("config/issuers", default="first")
    assert list_of(issue(ca)) == "http://old.test/crl"


def test_certificates_are_stored_unless_the_role_says_otherwise(site, ca, name):
    public = site.public.at(name)
    ca.write("roles/unstored", **WEB, no_store=True)
    brief, kept = (ca.write("issue/web", common_name=WWW, ttl=ttl) for ttl in (1, "1h"))
    unstored = ca.write("issue/unstored", common_name=WWW)
    stored = set(read(ca, "certs", "LIST")["keys"])
    assert len(stored) == 3 and {brief["serial_number"], kept["serial_number"]} < stored
    assert public.call("GET", f"cert/{unstored['serial_number']}").status_code == 404
    public.refuses(403, "", "certs", "LIST")
    at_s = ca.write("revoke", serial_number=kept["serial_number"])["revocation_time"]
    shown = read(public, f"cert/{kept['serial_number'].replace(':', '-')}")
    assert (shown["certificate"], shown["revocation_time"]) == (kept["certificate"], at_s)

    rotate(ca)
    assert "no stored certificate" in ca.warnings("revoke", serial_number=unstored["serial_number"])
    assert listed(ca, "first") - listed(ca, "next") == {number(kept["certificate"])}
    assert listed(ca, "next") == {number(unstored["certificate"])}
    tidy = {"tidy_cert_store": True, "safety_buffer": 1}
    assert wait_for("the expiry", lambda: ca.write("tidy", **tidy)["cert_store_deleted_count"], 0.3) == 1
    assert read(ca, "tidy-status")["state"] == "Finished"
    assert stored - set(read(ca, "certs", "LIST")["keys"]) == {brief["serial_number"]}


def test_an_agent_that_may_not_store_issues_and_warns(site, ca, name, start_agent):
    rights = [("signer", pattern) for pattern in (ca.key, f"{name}/issuer", f"{name}/roles/*")]
    agent = start_agent(site.cluster, site.cluster.identity(name, *rights))
    assert "`certs` will not list it" in Api(agent.vault, agent.token, name).warnings("issue/web", common_name=WWW)


def test_a_deleted_issuer_stops_and_gets_its_revocations_back(ca):
    revoked = issue(ca)
    ca.write("revoke", certificate=revoked)
    rotate(ca)
    assert "this was the default issuer" in ca.ok("DELETE", "issuer/first").text
    ca.refuses(400, "no default issuer", "issue/web", common_name=WWW)
    ca.refuses(400, "unable to find PKI issuer", "issuer/first", "GET")
    ca.write("root/replace")
    [again] = ca.write("issuers/import/cert", pem_bundle=ca.root)["imported_issuers"]
    assert (listed(ca, again), serials(ca)) == ({number(revoked)}, set())
    assert ca.ok("DELETE", "root").text.count("stays in the cluster") == 2
    assert ca.call("LIST", "issuers").status_code == ca.call("LIST", "keys").status_code == 404


def test_a_revoked_key_stops_only_its_own_issuer_and_can_be_replaced(site, ca):
    site.cluster.cli("key", "revoke", ca.key, "--reason", "tested")
    rotate(ca)
    ca.write("root/replace")
    ca.write("revoke", certificate=issue(ca))
    assert "issuer `first` could not be signed" in ca.warnings("revoke", serial_number="a7" * 8)


def test_a_mount_that_is_enabled_again_is_empty(site, ca, name):
    issue(ca)
    rotate(ca)
    ca.ok("DELETE", "roles/web")
    assert not ca.ok("DELETE", f"/sys/mounts/{name}").content
    site.admin.enable("pki", name)
    assert {ca.call("LIST", path).status_code for path in ("issuers", "keys", "certs")} == {404}


@pytest.mark.long
def test_renewals_never_fill_a_mount_and_foreign_issuers_do(ca):
    warnings = [ca.warnings("root/generate/existing", key_ref=ca.key, common_name="Root") for _ in range(40)]
    assert "deleted to make room" in warnings[-1] and read(ca, "issuer/first")
    replies = (ca.call("POST", "issuers/import/cert", pem_bundle=OutsideRoot().pem) for _ in range(50))
    assert "at most 24 KiB" in next(reply for reply in replies if not reply.ok).text
    assert issue(ca)


@pytest.mark.long
def test_a_full_mount_keeps_the_issuers_that_urls_name_and_can_revoke_them(ca):
    ca.write("config/urls", crl_distribution_points="http://ca.test/{{issuer_id}}", enable_templating=True)
    renew = {"key_ref": ca.key, "common_name": "Root"}
    replies = (ca.call("POST", "root/generate/existing", **renew) for _ in range(50))
    assert "at most 24 KiB" in next(reply for reply in replies if not reply.ok or "to make room" in reply.text).text
    for issuer in read(ca, "issuers", "LIST")["keys"]:
        assert ca.write(f"issuer/{issuer}/revoke")["revoked"]


def test_neither_settings_nor_a_longer_chain_keep_a_full_mount_from_revoking(ca):
    def set_urls(length):
        return ca.call("POST", "config/urls", issuing_certificates=f"http://ca.test/{'a' * length}")

    rotate(ca)
    ca.write("intermediate/set-signed", certificate=cross_sign(ca, "Next"))
    csr = ca.write("intermediate/generate/internal", common_name="Issuing", **ED25519)["csr"]
    signed = ca.write("issuer/next/sign-intermediate", csr=csr, ttl="100h")["certificate"]
    ca.write("config/issuers", default=ca.write("intermediate/set-signed", certificate=signed)["imported_issuers"][0])
    foreign = []
    while (reply := ca.call("POST", "issuers/import/cert", pem_bundle=OutsideRoot().pem)).ok:
        foreign += reply.json()["data"]["imported_issuers"]
    replies = map(set_urls, range(0, 4000, 50))
    assert "settings of a mount take at most" in next(reply for reply in replies if not reply.ok).text
    for issuer in (*foreign, "next"):
        assert ca.write(f"issuer/{issuer}/revoke")["revoked"]
    assert len(ca.write("issue/web", common_name=WWW)["ca_chain"]) == 3
    ca.write("tidy", tidy_expired_issuers=True)
    ca.ok("DELETE", f"issuer/{foreign[0]}")


@pytest.mark.long
def test_a_mount_with_many_keys_can_delete_its_default_and_then_revoke(ca):
    rotate(ca)
    ca.write("config/urls", issuing_certificates="http://ca.test")
    # With a second label for each key, the entry would be exactly full.
    keys = [ca.write("keys/generate/internal", **ED25519)["key_id"] for _ in range(61)]
    ca.ok("DELETE", "issuer/default")
    assert ca.write("issuer/next/revoke")["revoked"]
    assert not ca.warnings("issuer/next", issuer_name="next")
    assert "issues nothing" in ca.warnings("issuer/next", usage="issuing-certificates")
    ca.ok("DELETE", f"key/{keys[0]}")
    assert len(read(ca, "keys", "LIST")["keys"]) == 62


@pytest.mark.long
def test_a_change_of_issuers_can_be_cut_off_anywhere_and_repeated(site, name, tmp_path):
    ca = site.admin.enable("pki", name)
    ca.write("roles/web", **WEB)

    def issuers():
        reply = ca.call("LIST", "issuers")
        return {one["issuer_name"]: one for one in reply.json()["data"]["key_info"].values()} if reply.ok else {}

    def check():
        if any(one["is_default"] for one in issuers().values()):
            assert issue(ca)
        if revoked and "first" in issuers():
            assert listed(ca, "first") == {number(revoked)}

    def repeat(method, path, is_done, **body):
        """Cuts the call off before its first request to a node, then before its second, and so on."""
        with closing(Relay(site.cluster)) as relay:
            for count in itertools.count(1):
                with Agent(site.cluster, tmp_path, args=["--endpoints", relay.endpoints]) as agent:
                    relay.kill_before(count, agent.kill)
                    reply = None
                    with suppress(requests.ConnectionError):
                        reply = Api(agent.vault, agent.token, name).ok(method, path, **body)
                    relay.kill_before(0, None)
                # A change through an agent empties its caches.
                ca.write("roles/web", **WEB, ou=f"{path} {count}")
                check()
                if "pem_bundle" in body:
                    # Another change of issuers must not make the mount forget the move.
                    ca.ok("PATCH", "issuer/next", issuing_certificates=f"http://ca.test/{count}")
                if is_done():
                    assert count > 1
                    return
                assert reply is None, f"{path} succeeded at attempt {count} without its effect: {reply.text}"

    def has(issuer, field):
        return lambda: issuers().get(issuer, {}).get(field)

    revoked = None
    repeat("POST", "root/generate/internal", has("first", "key_id"), common_name="Root", issuer_name="first", **ED25519)
    revoked = issue(ca)
    ca.write("revoke", certificate=revoked)
    repeat("POST", "root/rotate/internal", has("next", "key_id"), common_name="Next", **ED25519)
    repeat("POST", "root/replace", has("next", "is_default"))
    repeat("DELETE", "issuer/first", lambda: "first" not in issuers())
    assert issuer_of(issue(ca)) == "CN=Next"

    ca.write("config/issuers", default_follows_latest_issuer=True)
    made = ca.write("intermediate/generate/internal", common_name="Issuing", **ED25519)
    signed = ca.write("root/sign-intermediate", csr=made["csr"], ttl="100h")["certificate"]
    bundle = {"pem_bundle": signed, "key_ref": made["key_id"]}
    repeat("POST", "issuers/import/cert", lambda: read(ca, "issuer/default")["key_id"] == made["key_id"], **bundle)
    ca.write("issuers/import/cert", pem_bundle=read(ca, "issuer/next")["certificate"])
    assert issuer_of(issue(ca)) == "CN=Issuing"


def test_simultaneous_roots_all_arrive(site, name):
    ca = site.admin.enable("pki", name)
    with ThreadPoolExecutor() as pool:
        made = list(pool.map(lambda label: rotate(ca, label, issuer_name=label)["issuer_id"], "abc"))
    assert sorted(made) == read(site.public.at(name), "issuers", "LIST")["keys"]
    assert read(ca, "config/issuers")["default"] in made
    ca.refuses(400, "already in use", "root/rotate/internal", common_name="d", issuer_name="a", **ED25519)
    assert len(read(ca, "keys", "LIST")["keys"]) == 3


def test_a_policy_for_any_key_binds_the_ids_with_slashes(site, name, tmp_path):
    owner = Owner(site.cluster, name)
    with owner.agent(tmp_path) as agent:
        ca = new_root(Api(agent.vault, owner.token), name)
        rules = f'path "{name}/*" {{ capabilities = ["read"] }}\npath "{name}/key/+" {{ capabilities = ["deny"] }}'
        ca.write("/sys/policies/acl/reader", policy=rules)
        token = ca.ok("POST", "/auth/token/create", policies=["reader"]).json()["auth"]["client_token"]
        reader = Api(agent.vault, token, name)
        assert read(ca, f"key/{ca.key}")["key_type"] == "ed25519" and read(reader, "config/issuers")
        reader.refuses(403, "denied", f"key/{ca.key}", "GET")


def test_a_policy_lets_a_token_revoke_only_with_the_key(site, name, tmp_path):
    owner = Owner(site.cluster, name)
    with owner.agent(tmp_path) as agent:
        ca = new_root(Api(agent.vault, owner.token), name)
        ca.write("/sys/policies/acl/own", policy=f'path "{name}/revoke-with-key" {{ capabilities = ["update"] }}')
        token = ca.ok("POST", "/auth/token/create", policies=["own"]).json()["auth"]["client_token"]
        service, issued = Api(agent.vault, token, name), ca.write("issue/web", common_name=WWW)
        service.refuses(403, "denied", "revoke", certificate=issued["certificate"])
        service.write("revoke-with-key", serial_number=issued["serial_number"], private_key=issued["private_key"])
        assert serials(ca) == {number(issued["certificate"])}


def test_the_vault_command_issues_and_checks(site, ca, name, tool):
    def vault(*args, check=True):
        return run(tool("vault"), *args, env=site.shell_env(tool), check=check)

    below = site.admin.enable("pki", f"{name}-below").mount
    limit = "permitted_dns_domains=example.org"
    vault(
        "pki", "issue", "-issuer_name=second", f"{name}/issuer/first", below, "common_name=B", "key_type=ed25519", limit
    )
    second = read(ca.at(below), "issuer/second")
    assert len(second["ca_chain"]) == 2 and x509.NameConstraints in extensions_of(parse(second["certificate"]))
    matches = vault("pki", "verify-sign", "-format=json", f"{name}/issuer/first", f"{below}/issuer/second").stdout
    assert set(json.loads(matches).values()) == {True}

    def verdicts(mount=name):
        report = vault("pki", "health-check", "-format=json", mount, check=False)
        assert report.stdout, report.stderr
        return {check: {one["status"] for one in found or []} for check, found in json.loads(report.stdout).items()}

    assert verdicts(below)["crl_validity_period"] == {"ok"}
    assert verdicts()["tidy_last_run"] == {"critical"}
    ca.write("tidy", tidy_cert_store=True)
    issue(ca)
    found = verdicts()
    assert [found[check] for check in ("crl_validity_period", "tidy_last_run", "too_many_certs")] == [{"ok"}] * 3
    assert found["root_issued_leaves"] == {"warning"}
    assert not {"invalid_version", "insufficient_permissions"} & set().union(*found.values())
