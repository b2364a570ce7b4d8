"""What a node lets whom do: every request there is, and what follows when that changes."""

from typing import Any, get_args

import pytest

from coord.auth import scram
from coord.auth.changes import change
from coord.auth.places import PASSWORDS, STAMP, SYSTEM, USERS, password_key, role_key, user_key
from coord.auth.records import (
    Access,
    Permission,
    Role,
    Stamp,
    User,
    roles,
    users,
    verifiers,
)
from coord.auth.rules import RULES
from coord.errors import ErrorCode
from coord.node.peers import Forward, JoinReply, JoinRequest
from coord.protocol.codec import client_frames
from coord.protocol.frames import (
    Challenge,
    ClientFrame,
    Hello,
    HelloReply,
    LoggedIn,
    LogIn,
    LogInProof,
    LogInRefused,
    ReadFrame,
    ReadRejected,
    ReadReply,
    WatchCanceled,
    WatchCreate,
    WatchCreated,
    WatchEvents,
    WriteFrame,
    WriteRejected,
    WriteReply,
)
from coord.protocol.levels import FEATURE_LEVEL
from coord.protocol.requests import (
    ChangeMembers,
    Claim,
    CloseWriter,
    Compact,
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    ErrorReply,
    GiveBack,
    HashSlice,
    HashState,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseList,
    LeaseRevoke,
    LeaseTimeToLive,
    ListMembers,
    MemberAct,
    OpenWriter,
    Put,
    PutReply,
    Range,
    RangeReply,
    ReadLog,
    ReadOp,
    SnapshotNext,
    Status,
    TransferLeader,
    Txn,
    TxnReply,
    WriteOp,
)
from simulation.cluster.harness.lone_node import WRITER, LoneNode
from tests.coord.node.one_of_three import RecordingPeers

_ITERATIONS = 4096
_SALT = bytes(16)
_NONCE = "0123456789abcdef"
_DENIED = int(ErrorCode.PERMISSION_DENIED)


class GuardedNode(LoneNode):
    """A node with users: root, "ann" who has what a test gives her, "bob" who has no role."""

    def __init__(self, *permissions: Permission, **settings: Any) -> None:
        super().__init__(**settings)
        self.ann(*permissions, is_on=False)
        self.change(Put(password_key("bob"), _verifier("bob")), Put(user_key("bob"), _user()))
        self.change(
            Put(password_key("root"), _verifier("root")), Put(user_key("root"), _user("root")),
            is_on=True,
        )  # fmt: skip
        self.log_in("root")

    def ann(self, *permissions: Permission, is_on: bool = True) -> None:
        """Give ann a role with these permissions, and no other."""
        self.change(
            Put(role_key("hers"), roles.encode(Role(permissions))),
            Put(user_key("ann"), _user("hers")),
            Put(password_key("ann"), _verifier("ann")),
            is_on=is_on,
        )

    def change(self, *ops: Put | DeleteRange, is_on: bool = False) -> None:
        """Change users and roles as a client does."""
        seen = self.node.store.mod_revision(STAMP)
        (reply,) = self.write(change(seen, Stamp(is_on), *ops))
        assert isinstance(reply, TxnReply), reply
        assert reply.succeeded

    def log_in(self, name: str) -> Any:
        """Log in on the usual connection, with the right password."""
        return self.log_in_from(b"route", name)

    def log_in_from(self, route: bytes, name: str, password: str = "") -> Any:
        """Log in, by default with the right password, and return the last answer."""
        answers = self.ask_from(route, LogIn(name, _NONCE))
        challenge = next(each for each in answers if isinstance(each, Challenge))
        salted = scram.salted(password or name, challenge.salt, min(challenge.iterations, 5000))
        said = scram.dialogue(name, _NONCE, challenge.nonce, challenge.salt, challenge.iterations)
        return self.ask_from(route, LogInProof(scram.proof(salted, said)))[0]

    def send_together(self, *frames: tuple[bytes, ClientFrame]) -> None:
        """Let frames of several connections arrive in one turn."""
        self.clients.arrived += [(route, client_frames.encode(frame)) for route, frame in frames]
        self.settle()

    def read(self, *ops: ReadOp) -> Any:
        """Read, and return the frame that answers."""
        replies = self.ask(ReadFrame(1, False, ops))
        return next(reply for reply in replies if isinstance(reply, ReadReply | ReadRejected))


def _user(*names: str) -> bytes:
    return users.encode(User(names, 7))


def _verifier(password: str) -> bytes:
    salted = scram.salted(password, _SALT, _ITERATIONS)
    return verifiers.encode(scram.verifier(salted, _SALT, _ITERATIONS))


_EXAMPLES: dict[type, Any] = {
    Put: Put(b"k", b"v"),
    DeleteRange: DeleteRange(b"k"),
    Txn: Txn((), (Put(b"k"),)),
    Claim: Claim(b"k/", b"c/", 1),
    GiveBack: GiveBack(b"c/1", 3),
    Compact: Compact(2),
    LeaseGrant: LeaseGrant(1000),
    LeaseRevoke: LeaseRevoke(1),
    LeaseKeepAlive: LeaseKeepAlive(1),
    OpenWriter: OpenWriter(),
    CloseWriter: CloseWriter(),
    Range: Range(b"k"),
    LeaseTimeToLive: LeaseTimeToLive(1),
    LeaseList: LeaseList(),
    Status: Status(),
    HashState: HashState(),
    HashSlice: HashSlice(0, None, 100),
    TransferLeader: TransferLeader(),
    SnapshotNext: SnapshotNext(),
    ReadLog: ReadLog(1),
    ChangeMembers: ChangeMembers(MemberAct.REMOVE, "n1"),
    ListMembers: ListMembers(),
}
_BY_NODES_ONLY = {"Invalid", "SetAlarm"}
_OF_NO_KEY = {"OpenWriter", "CloseWriter"}  # what a client sends around its writes
_WRITES = [kind for kind in get_args(WriteOp) if kind.__name__ not in _BY_NODES_ONLY | _OF_NO_KEY]


@pytest.fixture(scope="module")
def without_role() -> GuardedNode:
    node = GuardedNode()
    assert isinstance(node.log_in("bob"), LoggedIn)
    return node


def test_every_request_there_is_has_a_rule():
    assert {*get_args(WriteOp), *get_args(ReadOp), WatchCreate, Compare} <= set(RULES)


@pytest.mark.parametrize("kind", _WRITES, ids=lambda kind: kind.__name__)
def test_every_write_is_refused_to_a_user_without_a_role(without_role, kind):
    before = without_role.node.store.revision
    (reply,) = without_role.write(_EXAMPLES[kind])
    assert isinstance(reply, ErrorReply)
    assert reply.code == _DENIED
    assert without_role.node.store.revision == before


@pytest.mark.parametrize("kind", get_args(ReadOp), ids=lambda kind: kind.__name__)
def test_every_read_is_refused_to_a_user_without_a_role(without_role, kind):
    op = Txn((), (Range(b"k"),)) if kind is Txn else _EXAMPLES[kind]
    (reply,) = without_role.read(op).replies
    assert isinstance(reply, ErrorReply)
    assert reply.code == _DENIED


def test_nobody_does_anything_without_a_log_in():
    node = GuardedNode()
    node.clients.identities.clear()
    node.node.turn()
    stranger = b"stranger"
    frames = (
        WriteFrame(99, 0, 0, (OpenWriter(),)), ReadFrame(1, True, (Status(),)),
        ReadFrame(2, False, (Range(b"k"),)), WatchCreate(1, b"k"), Hello(1),
    )  # fmt: skip
    answers = [answer for frame in frames for answer in node.ask_from(stranger, frame)]
    codes = {type(answer).__name__: getattr(answer, "code", None) for answer in answers}
    wanted = int(ErrorCode.LOG_IN_NEEDED)
    assert codes == {
        "WriteRejected": wanted, "ReadRejected": wanted, "WatchCanceled": wanted,
        "HelloReply": None,
    }  # fmt: skip
    greeting = answers[-1]
    assert isinstance(greeting, HelloReply)
    assert greeting.wants_log_in


_READ_A = Permission(Access.READ, b"a/", b"a0")
_WRITE_A = Permission(Access.WRITE, b"a/", b"a0")
_BOTH_Q = Permission(Access.READWRITE, b"q/", b"q0")


@pytest.mark.parametrize(
    ("op", "lacking"),
    [
        (Put(b"a/1", b"v"), ""),
        (Put(b"b", b"v"), "write access to 'b'"),
        (Put(b"a/1", b"v", prev_kv=True), "read access to 'a/1'"),
        (Put(b"a/", sequence=True), ""),
        (Put(b"a", sequence=True), "write access to the range from 'a0' to 'ag'"),
        (DeleteRange(b"a/", b"a0"), ""),
        (DeleteRange(b"a/", b"\0"), "write access to the range from 'a/'"),
        (DeleteRange(b"a/1", prev_kv=True), "read access to 'a/1'"),
        (Txn((), (Txn((), (), (Put(b"b"),)),)), "write access to 'b'"),
        (Txn((), (Put(b"a/1"), Put(b"a/2", prev_kv=True))), "read access to 'a/2'"),
        (
            Txn((Compare(b"a/1", CompareTarget.MOD, CompareResult.EQUAL, 0),), (Put(b"a/1"),)),
            "read access to 'a/1'",
        ),
        (Txn((), (DeleteRange(b"a/1"), Range(b"a/1"))), "read access to 'a/1'"),
        (Claim(b"a/", b"q/", 5), "read access to the prefix 'a/'"),
        (Claim(b"q/", b"b/", 5), "write access to the prefix 'b/'"),
        (Claim(b"\xff", b"q/", 5), "a longer prefix"),
        (Compact(1), "the role root"),
    ],
)  # fmt: skip
def test_write_needs_permission_for_every_key_it_touches(op, lacking):
    node = GuardedNode(_WRITE_A, _BOTH_Q)
    node.log_in("ann")
    (reply,) = node.write(op)
    if lacking:
        assert isinstance(reply, ErrorReply)
        assert reply.detail.startswith(f"ann needs {lacking}")
    else:
        assert not isinstance(reply, ErrorReply)


def test_a_lease_takes_only_keys_that_its_user_may_write():
    node = GuardedNode(_WRITE_A)
    node.write(LeaseGrant(60_000, 5), Put(b"roots", b"", 5))
    node.log_in("ann")
    refused = node.write(Put(b"a/1", b"", 5), Put(b"a/1", b"", 5), LeaseRevoke(5))
    assert [getattr(reply, "code", 0) for reply in refused] == [_DENIED] * 3
    (told,) = node.read(LeaseTimeToLive(5, keys=True)).replies
    assert told.code == _DENIED
    for reply in (*refused, told):
        assert "all keys of the lease" in str(reply)
        assert "roots" not in str(reply)


def test_all_keys_means_all_but_the_clusters_own():
    node = GuardedNode()
    (all_keys,) = node.read(Range(b"\0", b"\0")).replies
    assert isinstance(all_keys, RangeReply)
    assert not [kv.key for kv in all_keys.kvs if kv.key.startswith(SYSTEM)]
    node.write(DeleteRange(b"\0", b"\0"))
    assert node.node.store.mod_revision(user_key("ann"))


def test_password_hashes_cannot_be_read():
    node = GuardedNode()
    reads = (
        Range(password_key("ann")), Range(SYSTEM, b"\0"), Range(STAMP, USERS), Range(PASSWORDS),
        Txn((), (Range(password_key("ann")),)),
    )  # fmt: skip
    assert [reply.code for reply in node.read(*reads).replies] == [_DENIED] * len(reads)
    (listed,) = node.read(Range(USERS, USERS[:-1] + b"0")).replies
    assert [kv.key for kv in listed.kvs] == [user_key(name) for name in ("ann", "bob", "root")]


def test_users_are_changed_only_together_with_the_stamp():
    node = GuardedNode()
    for op in (
        Put(user_key("eve"), b""), Txn((), (Put(user_key("eve"), b""),)), DeleteRange(STAMP),
        Txn((), (), (Put(user_key("eve")), Put(STAMP))),
    ):  # fmt: skip
        (reply,) = node.write(op)
        assert isinstance(reply, ErrorReply)
        assert reply.code == ErrorCode.INVALID_OPTION


def _audit_lines(node: GuardedNode) -> list[tuple[str, Any]]:
    lines: list[tuple[str, Any]] = []
    frontend = node.node._frontend
    for part in (frontend.proposer._audit, frontend._intake, node.node._group.members):
        part._report = lambda event, fields: lines.append((event, dict(fields)))
    return lines


def test_changes_of_users_and_members_are_logged_with_user_and_address():
    node = GuardedNode()
    lines, root = _audit_lines(node), {"user": "root", "address": "route"}
    node.change(Put(user_key("eve"), _user()), DeleteRange(password_key("ann")), is_on=True)
    node.pass_ms(2_000)  # until the leader knows how its members are
    node.read(ChangeMembers(MemberAct.ADD, "n2", "tcp://h:9"))
    node.change(is_on=False)
    assert lines == [
        ("users change", {**root, "changed": "user eve, password of ann"}),
        ("members change", {**root, "act": "ADD", "member": "n2"}),
        ("users change", {**root, "changed": "whether authentication is enabled"}),
    ]


def test_a_forwarded_change_is_logged_once_with_the_address_of_its_client():
    node = GuardedNode()
    lines = _audit_lines(node)
    made = change(node.node.store.mod_revision(STAMP), Stamp(True), DeleteRange(user_key("bob")))
    frame = client_frames.encode(WriteFrame(WRITER, 1, node.next_seq, (made,)))
    for number in (1, 2):
        forward = Forward(0, 1, 2, 1, (frame,), number, (("root", 7),), ("far",))
        node.node._frontend.on_peer_frame(forward)
        node.settle()
    assert lines == [("users change", {"user": "root", "address": "far", "changed": "user bob"})]


def test_request_that_changes_no_user_is_not_logged():
    node = GuardedNode(_WRITE_A)
    node.change(Put(user_key("bob"), _user("hers")), is_on=True)
    lines = _audit_lines(node)
    node.write(change(1, Stamp(False), DeleteRange(user_key("ann"))), LeaseGrant(60_000, 5))
    writers = {b"ann": 77, b"bob": 78}
    for route, writer in writers.items():
        node.log_in_from(route, route.decode())
        node.ask_from(route, WriteFrame(writer, 0, 0, (OpenWriter(),)))
    # The second user of a lease waits for the first, as for a change of users.
    put = Put(b"a/1", SYSTEM, 5)
    node.send_together(*((at, WriteFrame(each, 1, 1, (put,))) for at, each in writers.items()))
    assert node.read(Range(b"a/1")).replies[0].kvs[0].version == 2
    assert lines == []


@pytest.mark.parametrize(("typed", "logged"), [("ann", "ann"), ("root:sesame", "(unknown)")])
def test_a_refused_log_in_is_logged_with_its_address_and_only_a_known_name(typed, logged):
    node = GuardedNode()
    lines = _audit_lines(node)
    node.log_in_from(b"far", typed, "guess")
    ((event, fields),) = lines
    assert (event, fields["user"], fields["address"]) == ("log-in refused", logged, "far")


def _joins(node: GuardedNode, address: str) -> bool:
    members, peers = node.node._group.members, RecordingPeers()
    members._peers = peers
    members.on_peer_frame(
        JoinRequest(0, 0, 99, 0, "n2", address, "", level=FEATURE_LEVEL), node.clock.now_ms()
    )
    (reply,) = peers.sent
    assert isinstance(reply, JoinReply)
    is_member = 99 in node.node.core.membership.learners
    assert is_member or f"`coord member add n2 {address}`" in reply.detail
    return is_member


def test_a_new_member_waits_until_root_has_added_its_name_and_address():
    node = GuardedNode(joins_need_approval=True)
    node.pass_ms(2_000)
    assert not _joins(node, "tcp://h:9")
    node.read(ChangeMembers(MemberAct.ADD, "n2", "tcp://h:9"))
    assert not _joins(node, "tcp://elsewhere:9")
    assert _joins(node, "tcp://h:9")


@pytest.mark.parametrize("is_on", [True, False])
def test_a_new_member_needs_no_approval_with_certificates_or_without_log_ins(is_on):
    node = GuardedNode(joins_need_approval=not is_on)
    node.change(is_on=is_on)
    assert _joins(node, "tcp://h:9")


def test_a_revoked_permission_ends_watches_before_the_next_event():
    node = GuardedNode(_READ_A)
    node.log_in_from(b"ann", "ann")
    assert isinstance(node.ask_from(b"ann", WatchCreate(1, b"a/", b"a0"))[0], WatchCreated)
    node.write(Put(b"a/1"))
    seen = node.node.store.mod_revision(STAMP)
    shut = change(seen, Stamp(True), Put(role_key("hers"), roles.encode(Role())), Put(b"a/2"))
    node.write(shut, Put(b"a/3"))
    told = node.clients.take(b"ann")
    events = [event for frame in told if isinstance(frame, WatchEvents) for event in frame.events]
    assert [event.kv.key for event in events] == [b"a/1"]
    assert [frame.code for frame in told if isinstance(frame, WatchCanceled)] == [_DENIED]


def test_a_watch_of_everything_never_sees_users_change():
    node = LoneNode()
    node.ask(WatchCreate(1, b"\0", b"\0"))
    made = change(0, Stamp(), Put(user_key("ann"), _user()))
    frames = node.ask(WriteFrame(WRITER, 1, 1, (made, Put(b"k"))))
    told = [frame for frame in frames if isinstance(frame, WatchEvents)]
    assert [event.kv.key for frame in told for event in frame.events] == [b"k"]


def test_permission_change_applies_to_later_requests_in_the_same_turn():
    node = GuardedNode(_WRITE_A)
    node.log_in("ann")
    assert isinstance(node.write(Put(b"a/1"))[0], PutReply)
    seen = node.node.store.mod_revision(STAMP)
    shut = change(seen, Stamp(True), Put(role_key("hers"), roles.encode(Role())))
    root, ann = b"root's", b"route"
    node.log_in_from(root, "root")
    node.ask_from(root, WriteFrame(77, 0, 0, (OpenWriter(),)))
    number = node.next_seq
    node.send_together(
        (root, WriteFrame(77, 1, 1, (shut,))), (ann, WriteFrame(WRITER, 1, number, (Put(b"a/2"),)))
    )
    assert node.node.store.mod_revision(b"a/2") == 0


def test_a_wrong_password_logs_nobody_in_and_is_asked_for_five_times():
    node = GuardedNode()
    answers = [node.log_in_from(b"eve", "ann", "guess") for _ in range(5)]
    assert {answer.code for answer in answers} == {int(ErrorCode.LOG_IN_FAILED)}
    (refused,) = node.ask_from(b"eve", LogIn("ann", _NONCE))
    assert isinstance(refused, LogInRefused)
    assert refused.code == ErrorCode.TOO_MANY_REQUESTS
    assert isinstance(node.log_in_from(b"other", "ann"), LoggedIn)


def test_a_log_in_ends_with_its_user_and_with_its_password():
    node = GuardedNode(_READ_A)
    node.log_in_from(b"ann", "ann")
    node.change(Put(user_key("ann"), users.encode(User(("hers",), 8))), is_on=True)
    greeting, answer = node.ask_from(b"ann", ReadFrame(1, True, (Range(b"a/1"),)))
    assert isinstance(greeting, HelloReply)
    assert greeting.wants_log_in
    assert isinstance(answer, ReadRejected)
    assert answer.code == ErrorCode.LOG_IN_NEEDED


def test_a_certificate_is_as_good_as_a_log_in():
    node = GuardedNode(_READ_A)
    node.clients.identities[b"ann"] = "ann"
    node.clients.identities[b"eve"] = "eve"
    (answer,) = node.ask_from(b"ann", ReadFrame(1, True, (Range(b"a/1"),)))
    assert isinstance(answer, ReadReply)
    (refused,) = node.ask_from(b"eve", ReadFrame(1, True, (Range(b"a/1"),)))
    assert isinstance(refused, ReadRejected)


def test_all_keys_are_accessible_when_authentication_is_disabled():
    node = LoneNode()
    node.write(Put(b"\xff" * 20, b"v"))
    (frame,) = node.ask(ReadFrame(1, False, (Range(b"\0", b"\0"),)))
    assert isinstance(frame, ReadReply)
    assert isinstance(frame.replies[0], RangeReply)
    assert frame.replies[0].count == 1
    assert isinstance(node.ask(LogIn("ann", _NONCE))[0], LogInRefused)


def test_a_frame_that_was_not_proposed_for_want_of_a_log_in_left_nothing():
    node = GuardedNode()
    (answer,) = node.ask_from(b"eve", WriteFrame(88, 0, 0, (OpenWriter(),)))
    assert isinstance(answer, WriteRejected)
    assert answer.code == ErrorCode.LOG_IN_NEEDED


def test_a_thousand_log_ins_at_once_leave_others_served(monkeypatch):
    """What takes long is computed by the clients."""
    node = GuardedNode()
    routes = [b"client %d" % number for number in range(1000)]
    node.send_together(*((route, LogIn("bob", _NONCE)) for route in routes))
    salted, proofs = scram.salted("bob", _SALT, _ITERATIONS), []
    for route in routes:
        (challenge,) = node.clients.take(route)
        assert isinstance(challenge, Challenge)
        said = scram.dialogue("bob", _NONCE, challenge.nonce, _SALT, _ITERATIONS)
        proofs.append((route, LogInProof(scram.proof(salted, said))))
    put = WriteFrame(WRITER, 1, node.next_seq, (Put(b"k"),))
    monkeypatch.setattr(scram, "salted", None)
    node.send_together(*proofs, (b"route", put))
    assert {type(answer) for route in routes for answer in node.clients.take(route)} == {LoggedIn}
    assert any(isinstance(answer, WriteReply) for answer in node.clients.take(b"route"))
