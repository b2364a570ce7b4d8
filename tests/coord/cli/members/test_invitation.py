"""An invitation opens its parcel and nothing else, once, and only for its time."""

import json
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

import coord
from coord.auth import tokens
from coord.cli.members import invitation
from coord.cli.members.invitation import Invitation, JoinBundle, deposit, opened, parse
from coord.errors import Misuse, Refused
from coord.testing.local_cluster import started_cluster
from simulation.cluster.actors.users import ROOT_PASSWORD, apply_change, users_on

SAMPLE = Invitation(("tls://10.0.0.1:7412",), bytes(range(32)), "token")
GOLDEN = Path(__file__).resolve().parents[3] / "golden/invitation-1.json"
WHOLE = replace(SAMPLE, certificate=b"a certificate")
PARCEL = JoinBundle(
    name="n2",
    peer="tls://10.0.0.2:7411",
    join=("tls://10.0.0.1:7411",),
    others=SAMPLE.addresses,
    settings={"cert-file": "etc/coord/tls/member.crt", "learner": False},
    files={"etc/coord/tls/member.crt": b"a certificate"},
    authority=(b"its certificate", b"its key"),
    passwords={"root": "a password"},
    space="shop/",
    brings_data=True,
)


def test_a_machine_with_a_later_version_opens_what_the_first_has_made(monkeypatch) -> None:
    golden = json.loads(GOLDEN.read_text())
    assert parse(golden["short"]) == Invitation(SAMPLE.addresses, SAMPLE.key)
    assert parse(golden["whole"]) == WHOLE
    stored = {golden["key"]: bytes.fromhex(golden["parcel"])}
    client = SimpleNamespace(
        get=lambda key: SimpleNamespace(kvs=[SimpleNamespace(value=stored[key])]), delete=stored.pop
    )
    monkeypatch.setattr(invitation, "connect", lambda *_, **__: nullcontext(client))
    with opened(WHOLE, 1_000) as (found, _):
        assert found == PARCEL


def test_invitation_is_parsed_inside_a_command_and_across_lines() -> None:
    text = SAMPLE.text
    assert parse(f"coord member join {text[:40]}\r\n  {text[40:]}\n") == SAMPLE
    assert "token" not in repr(SAMPLE)


@pytest.mark.parametrize(
    "text", ["", "n2", "coord-invitation-é", SAMPLE.text[:-3], SAMPLE.text.replace("B", "C")]
)
def test_incomplete_invitation_is_rejected_without_being_echoed(text: str) -> None:
    with pytest.raises(Misuse, match=r"^an invitation from `coord member invite` [a-z -]+$"):
        parse(text)


@pytest.mark.integration
def test_invitation_opens_only_its_own_parcel_once_before_expiry(tmp_path: Path) -> None:
    with started_cluster(tmp_path, nodes=1) as cluster:

        def log_in(user: str, password: str) -> coord.Client:
            return coord.connect(cluster.endpoints, timeout=60, user=user, password=password)

        def is_spent(made: Invitation) -> bool:
            with (
                pytest.raises(Refused, match="has expired, was already used"),
                opened(made, 60_000),
            ):
                pass
            return True

        with log_in("root", ROOT_PASSWORD) as root:
            apply_change(root, users_on(0))
            parcel = JoinBundle(
                name="n2", peer="", join=(), others=(cluster.endpoints,), settings={"a": "secret"}
            )
            earlier = deposit(root, parcel, 600_000, log_in)
            brief = deposit(root, replace(parcel, name="n3"), 300_000, log_in)
            made = deposit(root, parcel, 600_000, log_in)
            assert is_spent(earlier)
            assert b"secret" not in root.get(made.name).kvs[0].value
            lease = root.get(brief.name).kvs[0].lease
            assert root.time_to_live(lease).granted_ms == 300_000
            assert tokens.parse(brief.token).expires_ms < root.status().cluster_time_ms + 330_000
            root.revoke(lease)  # as its end does
            assert is_spent(brief)
            assert is_spent(replace(made, key=brief.key))
            invitation.sweep(root)
            assert {each.name for each in root.auth.users()} == {"root", made.name}
            with pytest.raises(OSError, match="a failed join"), opened(made, 60_000):
                raise OSError("a failed join")
            with opened(made, 60_000) as (found, guest):
                assert found == parcel
                with pytest.raises(Refused, match="needs read"):
                    guest.get("other")
            assert is_spent(made)
            withdrawn, other = (
                deposit(root, replace(parcel, name=name), 600_000, log_in) for name in ("n4", "n5")
            )
            root.put(f"{invitation.PREFIX}of-0.6.0", "", lease=root.grant(ttl=600).lease)
            invitation.withdraw(root, "n4")
            assert is_spent(withdrawn)
            left = root.get(invitation.PREFIX, prefix=True).kvs
            assert [kv.key.decode() for kv in left] == [other.name]
