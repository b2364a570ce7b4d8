"""Which keys the roles of a user reach together."""

from coord.auth.permission_set import PermissionSet, permissions_of_roles
from coord.auth.places import SYSTEM
from coord.auth.records import Access, Permission, Role


def _read(key: bytes, end: bytes = b"") -> Permission:
    return Permission(Access.READ, key, end)


def test_neighbouring_permissions_join():
    permissions = PermissionSet([_read(b"a", b"c"), _read(b"c", b"f"), _read(b"x")])
    assert permissions.may_read(b"b", b"e")
    assert not permissions.may_read(b"b", b"g")
    assert permissions.may_read(b"x", b"x\0")
    assert not permissions.may_read(b"x", b"x\0\0")
    assert not permissions.may_write(b"b", b"e")


def test_a_permission_inside_another_hides_nothing_of_it():
    permissions = PermissionSet([_read(b"a", b"z"), _read(b"b", b"c")])
    assert permissions.may_read(b"d", b"y")


def test_from_key_permission_excludes_internal_keys():
    permissions = PermissionSet([Permission(Access.READWRITE, b"", b"\0")])
    assert permissions.may_write(b"", SYSTEM)
    assert not permissions.may_read(SYSTEM, SYSTEM + b"\0")


def test_roles_add_up_and_one_that_is_gone_allows_nothing():
    known = {"one": Role((_read(b"a"),)), "two": Role((_read(b"b"),))}
    permissions = permissions_of_roles(("one", "gone"), known)
    assert permissions.may_read(b"a", b"a\0")
    assert not permissions.may_read(b"b", b"b\0")
    assert not permissions_of_roles(("gone",), known).is_any
    assert permissions_of_roles(("root",), known).is_root


def test_a_declaration_needs_the_same_access_as_its_recipe():
    permissions = PermissionSet(
        [_read(b"config/a/", b"config/a0"), Permission(Access.WRITE, b"q/", b"q0")]
    )

    def access(prefix: bytes) -> tuple[bool, bool]:
        span = (b"coord.recipes/" + prefix + b"\0", b"coord.recipes/" + prefix + b"\1")
        return permissions.may_read(*span), permissions.may_write(*span)

    assert access(b"config/a/") == (True, False)
    assert access(b"q/mail/") == (False, True)
    assert access(b"config/b/") == access(b"config/") == (False, False)
    assert not PermissionSet([_read(b"coord.recipes/", b"coord.recipes0")]).may_read(b"q/", b"q/\0")
