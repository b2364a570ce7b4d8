"""Manages the data folder of a member, from its first start on.

The order of the steps makes a crash between them harmless: the member number is durable before it
is sent to others, the cluster before the log is created, and the log before the folder records that
it exists. coord.node.serve and the simulator perform these steps.
"""

from collections.abc import Callable, Mapping

import attrs
from msgspec.structs import replace as replace_fields

from coord.config import member_id
from coord.node.data_folder.restore import begin_log, forget_seed
from coord.node.data_folder.startup import identity_of, take_folder
from coord.node.settings import NodeSettings
from coord.protocol.ids import ClusterId, NodeId
from coord.raft.messages import Membership
from coord.wal.disk import Disk
from coord.wal.identity import Identity
from coord.wal.log import LogSettings
from coord.wal.origin import Origin, write_origin


class Folder:
    """The data folder of one member, locked."""

    def __init__(
        self,
        disk: Disk,
        name: str,
        token: str,
        derived: Identity | None = None,
        first_members: Mapping[str, str] | None = None,
    ) -> None:
        """Lock and read the folder; see coord.node.data_folder.startup.take_folder."""
        self._disk = disk
        self.origin = take_folder(disk, name, token, derived, first_members or {})
        """The stored identity of the member."""

    @property
    def belongs(self) -> bool:
        """Whether its member belongs to a cluster; otherwise it must join first."""
        return self.origin.cluster != 0

    def join(self, origin: Origin) -> None:
        """Store the cluster of the member, from coord.node.membership.bootstrap."""
        self._save_origin(origin)

    def open[S](
        self, open_storage: Callable[[Identity], S], settings: LogSettings | None = None
    ) -> S:
        """Open the log; create it at the first start.

        Args:
            open_storage: opens the log on this folder's disk under the given identity.
            settings: the file sizes that it uses, if not the defaults.

        Raises:
            Corruption: the folder is damaged; also what `open_storage` raises.
            OSError: the disk failed.
        """
        assert self.belongs
        is_new = not self.origin.is_ready
        if is_new:
            begin_log(self._disk, self.origin, settings)
        storage = open_storage(identity_of(self.origin))
        if is_new:
            self._save_origin(replace_fields(self.origin, is_ready=True))
        forget_seed(self._disk)
        return storage

    @property
    def first_list(self) -> Membership:
        """The initial voters, as far as this member knows them."""
        origin = self.origin
        if origin.is_derived:
            return Membership(tuple(sorted(self._members())))
        if not origin.is_founder:
            return Membership(())
        voters = tuple(sorted(member.node for member in origin.members if member.node))
        return Membership(voters, directory=origin.members)

    def identify(self, settings: NodeSettings) -> NodeSettings:
        """Add the node id, cluster and members to a node's settings."""
        origin = self.origin
        members = self._members()
        members.setdefault(origin.node, (settings.name, settings.peer_address))
        return attrs.evolve(
            settings,
            cluster=ClusterId(origin.cluster),
            lineage=origin.lineage,
            start_revision=origin.start_revision,
            node=NodeId(origin.node),
            members=members,
            first_list=self.first_list,
            founders=() if origin.is_derived or not origin.is_founder else origin.members,
        )

    def _members(self) -> dict[int, tuple[str, str]]:
        """Names and addresses of the members at the time when this one joined."""
        members = self.origin.members
        if self.origin.is_derived:
            token = self.origin.token
            return {int(member_id(m.name, token)): (m.name, m.address) for m in members}
        return {m.node: (m.name, m.address) for m in members if m.node}

    def end(self, reason: str) -> None:
        """Mark the folder as unusable for its member, with the reason for later starts."""
        self._save_origin(replace_fields(self.origin, ended=reason))

    def _save_origin(self, origin: Origin) -> None:
        write_origin(self._disk, origin)
        self.origin = origin
