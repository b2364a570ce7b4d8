"""The versions that a build keeps, and the one to which a rollback returns. No I/O.

A build keeps its newest version and four earlier ones, and up to four more while servers use them.
Withdrawn versions and repeated content do not count towards that limit. If several versions have
the same content, coord may keep only the latest of their numbers.

If a rollback has skipped the check of a version's data, and that data is lost, servers without a
local copy try the other kept versions.
"""

from collections.abc import Container

from attrs import frozen

from coord.errors import ErrorCode, Refused
from coord.recipes.builds.publications import Content, Publication
from coord.recipes.builds.status import Rollback
from coord.recipes.errors import Contended

EARLIER_MAX = 4
"""How many earlier versions are kept. As many more are kept while servers use them."""


@frozen
class History:
    """The kept versions of a build at one revision.

    A rollback publishes earlier content again under the next version number. It can "withdraw" the
    versions that it replaces, which marks their content as bad.

    Attributes:
        newest: the published version; None if there is none.
        earlier: the versions before it, newest first.
        rollback: the last rollback, if any.
    """

    newest: Publication | None = None
    earlier: tuple[Publication, ...] = ()
    rollback: Rollback | None = None

    @property
    def versions(self) -> tuple[Publication, ...]:
        """All of them, newest first."""
        return (self.newest, *self.earlier) if self.newest else ()

    @property
    def alternatives(self) -> list[Publication]:
        """The earlier versions that are not withdrawn and differ from the newest, newest first."""
        return [
            version
            for version in self.earlier
            if self.newest
            and not (version.is_withdrawn or version.content.is_like(self.newest.content))
        ]

    def kept_after(
        self, new: Content, withdrawn: Container[str], in_use: Container[int]
    ) -> list[int]:
        """Return the numbers of the versions that stay when `new` is published.

        Withdrawn versions and repeated content do not displace a version that a rollback may need.
        """
        versions = self.versions
        if self.alternatives and versions[0].content.is_like(new):
            versions = versions[1:]
        # The newest version number of each content that is not withdrawn.
        distinct: dict[tuple[str, bool], int] = {}
        for version in versions:
            content = version.content
            if content.digest not in withdrawn:
                distinct.setdefault((content.digest, content.is_folder), version.version)
        numbers = list(distinct.values())
        used = [number for number in numbers[EARLIER_MAX:] if number in in_use]
        return numbers[:EARLIER_MAX] + used[:EARLIER_MAX]

    def rollback_target(self, to: int, expected_newest: int | None = None) -> Publication | None:
        """Return the version to publish again, or None if this rollback has already happened.

        Raises:
            Refused: the version `to` cannot be restored.
            Contended: `expected_newest` is given, and is not the number of the newest version.
        """
        newest = self.newest
        if newest is None or not self.earlier:
            raise Refused("this build has no previous version", ErrorCode.KEY_NOT_FOUND)
        # Detect a repeated call: the newest version is already the result of this rollback.
        if self.rollback and (self.rollback.version, self.rollback.to) == (newest.version, to):
            return None
        if expected_newest not in (None, newest.version):
            detail = f"the newest version is {newest.version}, not {expected_newest}"
            raise Contended(f"{detail}; nothing was rolled back")
        for alternative in self.alternatives:
            if alternative.version == to:
                return alternative
        possible = ", ".join(str(kept.version) for kept in self.alternatives) or "none"
        detail = f"cannot roll back to version {to}: {self._why_not(to)}; possible versions: "
        raise Refused(detail + possible, ErrorCode.KEY_NOT_FOUND)

    def _why_not(self, number: int) -> str:
        for version in self.versions:
            if version.version == number:
                return "it was withdrawn" if version.is_withdrawn else "its content is current"
        if self.rollback and number in self.rollback.withdrawn:
            return "it was withdrawn"
        return "it is not kept"
