"""Ready-made roles follow releases, and keep what people have changed."""

import json
import shlex
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from coord.auth import records
from coord.auth.records import Permission, Role, RoleRecipe
from coord.client.auth import RoleInfo, permission
from coord.workers import roles
from coord.workers.roles.renewal import RoleComparison, job_spaces, renewal

GOLDEN = Path(__file__).parents[2] / "golden"
RELEASED = json.loads((GOLDEN / "roles-0.4.json").read_text())
READY_MADE = sorted(RELEASED.keys() - {"reduced", "config"})
SPACE = b"coord/"
ENQUEUER = RoleRecipe("enqueuer", SPACE, version="0.5.0")
OWN = permission("read", "inventory/", prefix=True)


def released(name: str) -> RoleInfo:
    return info(records.roles.decode(bytes.fromhex(RELEASED[name]["stored"])))


def info(role: Role) -> RoleInfo:
    return RoleInfo("r", role.granted, role.recipe)


def write(prefix: str) -> Permission:
    return permission("write", SPACE + prefix.encode(), prefix=True)


SPACES = job_spaces(map(released, RELEASED))


@pytest.mark.parametrize("name", READY_MADE)
def test_a_role_of_0_4_gets_the_recipe_that_made_it_and_loses_nothing(name: str) -> None:
    found = renewal(released(name), SPACES)
    assert found.after.recipe is not None
    words = shlex.split(RELEASED[name]["commands"][0])[3:]
    words[2:2] = [] if "--space" in words else ["--space", "coord/"]
    words += ["--no-isolated"] if name == "enqueuer-mail" else []  # the default of that release
    assert shlex.split(found.after.recipe.options) == words
    assert found.removed == []
    newer = (b"declared/", b"acknowledged/", b"schedule/action/", b"schedule/misses/")
    newer += (b"group/@partition/", b"build/", b"unique/@standby.")
    assert all(each.key.partition(b"/")[2].startswith(newer) for each in found.added)
    assert len(found.after.recipe.granted) == (name == "extended")
    assert renewal(found.after, SPACES).comparison is RoleComparison.CURRENT


@pytest.mark.parametrize("name", ["reduced", "config"])
def test_no_role_is_widened_on_a_guess(name: str) -> None:
    found = renewal(released(name), SPACES)
    assert (found.comparison, found.after) == (RoleComparison.CUSTOM, released(name))
    assert ("--like enqueuer" in found.hint) is (name == "reduced")


def test_a_renewal_follows_the_recipe_and_keeps_grants_and_revocations() -> None:
    new, dropped, revoked = write("outbox/"), write("former/"), write("pipeline/")
    earlier = Role.of([*set(roles.enqueuer(SPACE)) - {new}, dropped], ENQUEUER)
    edited = earlier.edited(OWN.place, OWN).edited(revoked.place)
    found = renewal(info(edited), SPACES)
    assert (found.comparison, found.added, found.removed) == (
        RoleComparison.OUTDATED,
        [new],
        [dropped],
    )
    assert set(found.after.permissions) == {*roles.enqueuer(SPACE), OWN} - {revoked}
    assert edited.edited(OWN.place).edited(revoked.place, revoked) == earlier


def test_a_new_permission_does_not_undo_a_revocation() -> None:
    new, wide = write("declared/limit/"), write("declared/")
    earlier = Role.of([*set(roles.enqueuer(SPACE)) - {new}, wide], ENQUEUER)
    found = renewal(info(earlier.edited(wide.place)), SPACES)
    assert (found.added, found.withheld) == ([], (new,))


@pytest.mark.parametrize("change", [{"version": "10.0.0"}, {"kind": "auditor"}])
def test_a_role_of_a_later_version_or_another_package_stays(change: dict[str, str]) -> None:
    role = RoleInfo("r", (OWN,), replace(ENQUEUER, **change))
    assert renewal(role, SPACES).after == role


@pytest.mark.parametrize("revoked", [0, 1])
def test_another_recipe_takes_away_what_the_old_one_gave(revoked: int) -> None:
    role = RoleInfo("r", (*released("enqueuer-mail").permissions[revoked:], OWN))
    found = renewal(role, SPACES, RoleRecipe("enqueuer", SPACE, ("mail",), isolated=True))
    assert set(found.after.permissions) == {*roles.enqueuer(SPACE, ["mail"], isolated=True), OWN}


def test_a_stored_recipe_opens_and_0_4_reads_its_role() -> None:
    class ReleasedRole(msgspec.Struct, array_like=True):
        permissions: tuple[Permission, ...] = ()
        patterned: tuple[Permission, ...] = ()

    recipe = RoleRecipe("enqueuer", b"s/", ("q",), ("n",), True, "0.5.0", (OWN,), (write("a/"),))
    stored = bytes.fromhex((GOLDEN / "role-recipe-1.txt").read_text())
    assert records.roles.decode(stored) == Role.of([OWN], recipe)
    written = records.roles.encode(Role.of([OWN], recipe))
    assert msgspec.msgpack.decode(written, type=ReleasedRole).permissions == (OWN,)
