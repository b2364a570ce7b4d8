"""Logging in: a client's core and a real node, which hear each other when the test says so."""

import itertools
from collections import Counter
from random import Random

import pytest

from coord.auth import scram
from coord.auth.places import STAMP, password_key, user_key
from coord.auth.records import Access, Permission, verifiers
from coord.auth.tokens import Token, parse
from coord.client.config.credentials import Credentials
from coord.errors import ErrorCode, MaybeDone, Misuse, Refused, Unavailable
from coord.protocol.frames import Hello, LoggedIn, LogInProof, ReadFrame, WatchCreate, WriteFrame
from coord.protocol.requests import DeleteRange, Put, PutReply, Range, RangeReply, TxnReply
from simulation.cluster.actors.users import user_ops, users_off, users_on
from simulation.cluster.harness.client_script import Answer, Bench, puts
from simulation.cluster.harness.lone_node import LoneNode

A = "tcp://a:1"
ANN = Credentials("ann", "anns")
ALL = Permission(Access.READWRITE, b"\0", b"\0")


class Talk:
    """One client, connected to one node; `hear` lets all that was said arrive."""

    def __init__(self, credentials: Credentials | None = None, *, users: bool = True) -> None:
        self.node = LoneNode()
        self.node.clients.identities[b"route"] = "root"
        self.bench = Bench(A, credentials=credentials)
        self.links = 0
        self.is_impostor = False
        """Whether the node lets everybody in without knowing any password."""
        self.sent: list[object] = []
        self.hashed: list[tuple[bytes, int]] = []
        if users:
            self.change(users_on(0, *user_ops("ann", "anns", ALL)))
        self.link()

    def link(self) -> None:
        """Connect, or do so anew."""
        if self.links:
            self.bench.unlink(A)
        self.links += 1
        self.bench.link(A)

    @property
    def route(self) -> bytes:
        """What the node calls the connection."""
        return b"client %d" % self.links

    def change(self, txn) -> None:
        """Change users, by another connection, whose certificate says root."""
        (reply,) = self.node.write(txn)
        assert isinstance(reply, TxnReply)
        assert reply.succeeded

    @property
    def stamp(self) -> int:
        return self.node.node.store.mod_revision(STAMP)

    def converse(self) -> None:
        """Let both say and hear everything."""
        self._take(self.node.clients.take(self.route))
        while frames := self.bench.wire.take():
            for _, frame in frames:
                self.sent.append(frame)
                self._take(self.node.ask_from(self.route, frame))

    def hear(self) -> None:
        """Converse, and let the password be hashed."""
        self.converse()
        if salts := self.bench.wire.salts:
            self.bench.wire.salts = []
            for salt, iterations in salts:
                self.hashed.append((salt, iterations))
                credentials = self.bench.settings.credentials
                if credentials.token:
                    salted = credentials.token.secret
                else:
                    salted = scram.salted(credentials.password, salt, min(iterations, 5000))
                self.bench.core.hashed(salt, iterations, salted, self.bench.now_ms)
            self.hear()

    def _take(self, frames) -> None:
        for frame in frames:
            is_forged = self.is_impostor and type(frame) is LoggedIn
            self.bench.receive(A, LoggedIn("ann", bytes(32)) if is_forged else frame)

    def pass_ms(self, by_ms: int) -> None:
        """Let time pass, and both go on talking."""
        for _ in range(by_ms // 20):
            self.bench.pass_ms(20)
            self.hear()

    def count(self, kind: type) -> int:
        """Return how many frames of a kind the client has sent."""
        return sum(type(frame) is kind for frame in self.sent)


def test_a_client_logs_in_before_its_first_request() -> None:
    talk = Talk(ANN)
    (answer,) = talk.bench.write(Put(b"k"))
    talk.hear()
    assert isinstance(answer.reply, PutReply)
    kinds = [type(frame) for frame in talk.sent]
    assert kinds.index(LogInProof) < kinds.index(WriteFrame)
    assert talk.bench.core.routes.user == "ann"


def test_explicit_user_overrides_the_certificate_user() -> None:
    talk = Talk(ANN)
    talk.node.clients.identities[b"client 2"] = "root"
    talk.link()
    talk.hear()
    assert talk.bench.core.routes.user == "ann"
    assert talk.count(LogInProof) == 1


def test_without_users_nobody_logs_in() -> None:
    talk = Talk(ANN, users=False)
    (answer,) = talk.bench.write(Put(b"k"))
    talk.hear()
    assert isinstance(answer.reply, PutReply)
    assert [type(frame) for frame in talk.sent] == [Hello, WriteFrame, WriteFrame]
    assert talk.bench.core.routes.user == ""


def test_a_password_is_hashed_once_for_all_connections() -> None:
    talk = Talk(ANN)
    talk.hear()
    for _ in range(3):
        talk.link()
        talk.hear()
    assert talk.count(LogInProof) == 4
    assert len(talk.hashed) == 1


def test_users_switched_on_while_requests_are_under_way_lose_and_repeat_nothing() -> None:
    talk = Talk(ANN, users=False)
    sink = talk.bench.watch(WatchCreate(0, b"k", b"l"))
    talk.bench.write(Put(b"first"))
    talk.hear()
    answers: list[Answer] = []
    for turn in range(6):
        answers += talk.bench.write(*puts(5, first=5 * turn))
        answers += talk.bench.read(Range(b"first"))
        if turn == 2:
            talk.change(users_on(0, *user_ops("ann", "anns", ALL)))
        talk.pass_ms(20)
    talk.pass_ms(1000)
    assert all(isinstance(each.reply, PutReply | RangeReply) for each in answers)
    assert [event.kv.key for event in sink.events] == [b"k%d" % at for at in range(30)]
    assert {event.kv.version for event in sink.events} == {1}
    assert sink.error is None
    assert talk.count(LogInProof) == 1


@pytest.mark.parametrize(
    ("credentials", "code", "said"),
    [
        (Credentials(), ErrorCode.LOG_IN_NEEDED, "COORD_USER"),
        (Credentials("ann"), ErrorCode.LOG_IN_NEEDED, "--password-file"),
        (Credentials("", "anns"), ErrorCode.LOG_IN_NEEDED, "--user"),
        (Credentials("ann", "Anns"), ErrorCode.LOG_IN_FAILED, "'ann'"),
        (Credentials("eve", "anns"), ErrorCode.LOG_IN_FAILED, "'eve'"),
    ],
)
def test_failed_login_fails_requests_promptly_with_advice(credentials, code, said) -> None:
    talk = Talk(credentials)
    sink = talk.bench.watch(WatchCreate(0, b"k"))
    answers = [*talk.bench.write(Put(b"k")), *talk.bench.read(Range(b"k"))]
    answers += talk.bench.read(Range(b"k"), pinned=A)
    talk.pass_ms(1100)
    for error in (*(answer.error for answer in answers), sink.error):
        assert isinstance(error, Refused)
        assert error.code is code
        assert said in str(error)
    assert talk.count(LogInProof) <= 1, "the same password is not tried again"
    assert talk.bench.core.next_wake_ms(talk.bench.now_ms) > 1e9, "and nothing is asked for ever"


def test_a_request_whose_time_ends_during_the_log_in_is_not_refused() -> None:
    talk = Talk(ANN, users=False)
    talk.hear()
    talk.change(users_on(0, *user_ops("ann", "anns", ALL)))
    talk.node.clients.take(talk.route)  # the new greeting is late
    (answer,) = talk.bench.read(Range(b"k"), pinned=A, timeout_ms=100)
    for _, frame in talk.bench.wire.take():
        talk._take(talk.node.ask_from(talk.route, frame))
    talk.bench.pass_ms(200)
    assert isinstance(answer.error, Unavailable)
    assert "login has not finished" in str(answer.error)


def test_a_user_made_a_moment_later_gets_in_and_nothing_was_refused() -> None:
    talk = Talk(Credentials("bob", "bobs"))
    (answer,) = talk.bench.write(Put(b"k"))
    talk.pass_ms(500)
    assert not answer.done()
    talk.change(users_on(talk.stamp, *user_ops("bob", "bobs", ALL)))
    talk.pass_ms(100)
    assert isinstance(answer.reply, PutReply)


def test_rejected_user_logs_in_once_the_password_matches() -> None:
    talk = Talk(Credentials("ann", "new"))
    talk.pass_ms(2000)
    talk.change(users_on(talk.stamp, *user_ops("ann", "new", ALL, edition=2, salt=b"s" * 16)))
    talk.hear()
    (answer,) = talk.bench.write(Put(b"k"))
    talk.hear()
    assert isinstance(answer.reply, PutReply)


def test_a_user_who_is_removed_is_refused_soon_and_watches_end() -> None:
    talk = Talk(ANN)
    sink = talk.bench.watch(WatchCreate(0, b"k"))
    talk.hear()
    talk.change(users_on(talk.stamp, DeleteRange(user_key("ann"))))
    (answer,) = talk.bench.write(Put(b"k"))
    talk.pass_ms(3500)
    for error in (answer.error, sink.error):
        assert isinstance(error, Refused)
        assert error.code is ErrorCode.LOG_IN_FAILED


def test_write_possibly_applied_before_a_rejection_is_maybe_done() -> None:
    talk = Talk(ANN)
    talk.bench.write(Put(b"first"))
    talk.hear()
    (answer,) = talk.bench.write(Put(b"k"))
    talk.bench.wire.take()  # lost, or not: the client cannot know
    talk.change(users_on(talk.stamp, DeleteRange(user_key("ann"))))
    talk.link()
    talk.pass_ms(3500)
    assert isinstance(answer.error, MaybeDone)


def test_disabling_authentication_does_not_affect_logged_in_clients() -> None:
    talk = Talk(ANN)
    talk.hear()
    talk.change(users_off(talk.stamp))
    (answer,) = talk.bench.write(Put(b"k"))
    talk.hear()
    assert isinstance(answer.reply, PutReply)


def test_permission_error_is_final_and_keeps_the_nodes_message() -> None:
    talk = Talk(Credentials("bob", "bobs"))
    talk.change(users_on(talk.stamp, *user_ops("bob", "bobs")))
    sink = talk.bench.watch(WatchCreate(0, b"k"))
    answers = [*talk.bench.write(Put(b"k")), *talk.bench.read(Range(b"k"))]
    talk.hear()
    errors = [answers[0].error, answers[1].error, sink.error]
    assert {getattr(error, "code", None) for error in errors} == {ErrorCode.PERMISSION_DENIED}
    assert "bob needs write access to 'k'" in str(errors[0])


def test_a_node_that_does_not_know_the_password_itself_gets_no_requests() -> None:
    talk = Talk(ANN)
    (answer,) = talk.bench.write(Put(b"k"))
    talk.is_impostor = True
    talk.pass_ms(1500)
    assert isinstance(answer.error, Refused)
    assert "right cluster" in str(answer.error)
    assert talk.count(WriteFrame) == talk.count(ReadFrame) == 0


def test_a_password_hashed_too_few_times_is_not_proved() -> None:
    """Whoever plays a node could guess it from the proof."""
    talk = Talk(ANN, users=False)
    weak = scram.verifier(scram.salted("anns", b"salt", 1), b"salt", 1)
    ann = user_ops("ann", "anns", ALL)[0]
    talk.change(users_on(0, ann, Put(password_key("ann"), verifiers.encode(weak))))
    (answer,) = talk.bench.write(Put(b"k"))
    talk.pass_ms(1500)
    assert isinstance(answer.error, Refused)
    assert talk.count(LogInProof) == 0


@pytest.mark.parametrize("seed", range(12))
def test_each_write_is_done_once_whatever_happens_to_users_and_connections(seed) -> None:
    luck = Random(seed)
    talk = Talk(ANN, users=False)
    sink = talk.bench.watch(WatchCreate(0, b"k", b"l"))
    talk.hear()
    answers: list[Answer] = []

    def change_users() -> None:
        edition = luck.randrange(1, 1000)
        ann = user_ops("ann", "anns", ALL, edition=edition, salt=luck.randbytes(16))
        is_off = talk.stamp and luck.random() < 0.3
        talk.change(users_off(talk.stamp) if is_off else users_on(talk.stamp, *ann))

    def write() -> None:
        answers.extend(talk.bench.write(*puts(luck.randrange(1, 4), first=len(answers))))

    def lose_answers() -> None:
        for _, frame in talk.bench.wire.take():
            talk.node.ask_from(talk.route, frame)
        talk.link()

    acts = [write, write, write, talk.hear, talk.hear, change_users, lose_answers, talk.link]
    for _ in range(60):
        luck.choice(acts)()
        talk.bench.pass_ms(luck.choice((0, 5, 40, 300)))
    talk.pass_ms(4000)
    assert {type(answer.reply) for answer in answers} == {PutReply}
    assert Counter(event.kv.key for event in sink.events) == {
        b"k%d" % at: 1 for at in range(len(answers))
    }


@pytest.mark.parametrize("is_refused_first", [False, True])
def test_a_slow_hash_of_a_new_password_is_waited_for(is_refused_first: bool) -> None:
    talk = Talk(ANN)
    bench, salt = talk.bench, b"s" * 16
    talk.hear()
    talk.change(users_on(talk.stamp, *user_ops("ann", "new", ALL, edition=2, salt=salt)))
    (answer,) = bench.write(Put(b"k"))
    talk.converse()
    (asked,) = bench.wire.salts
    bench.wire.salts = []
    bench.core.hashed(*asked, scram.salted("anns", *asked), bench.now_ms)
    if is_refused_first:
        talk.converse()
    bench.core.authenticator.retry(bench.now_ms)  # the file has changed
    for _ in range(200):  # longer than a refusal takes to become final
        talk.converse()
        bench.pass_ms(20)
    assert answer.error is None
    bench.core.hashed(*asked, scram.salted("new", *asked), bench.now_ms)
    talk.converse()
    assert isinstance(answer.reply, PutReply)


# --- tokens -------------------------------------------------------------------------------------


_LINKS = itertools.count(100, 100)


def _with_token(talk: Talk, token: Token) -> Talk:
    """Return another client of the same node, which has only the token."""
    other = Talk(Credentials(token.user, token=token), users=False)
    other.node = talk.node
    other.links = next(_LINKS)  # connections of its own
    other.link()
    return other


def test_a_token_logs_its_user_in_until_it_expires() -> None:
    talk = Talk(ANN)
    talk.hear()
    token = talk.bench.core.authenticator.token(10_000, talk.bench.now_ms)
    assert parse(token.text) == token
    other = _with_token(talk, token)
    (answer,) = other.bench.write(Put(b"k"))
    other.hear()
    assert isinstance(answer.reply, PutReply)
    assert other.bench.core.routes.user == "ann"
    with pytest.raises(Misuse, match="password"):
        other.bench.core.authenticator.token(10_000, other.bench.now_ms)

    talk.node.pass_ms(10_500)
    late = _with_token(talk, token)
    (answer,) = late.bench.write(Put(b"k"))
    late.pass_ms(1100)
    assert isinstance(answer.error, Refused)
    assert answer.error.code is ErrorCode.LOG_IN_FAILED
    assert "expired" in str(answer.error)


def test_a_new_password_ends_the_tokens_of_the_old_one() -> None:
    talk = Talk(ANN)
    talk.hear()
    token = talk.bench.core.authenticator.token(10_000, talk.bench.now_ms)
    other = _with_token(talk, token)
    other.hear()
    talk.change(users_on(talk.stamp, *user_ops("ann", "new", ALL, edition=2, salt=b"s" * 16)))
    (answer,) = other.bench.write(Put(b"k"))
    other.pass_ms(3500)
    assert isinstance(answer.error, Refused)
    assert answer.error.code is ErrorCode.LOG_IN_FAILED


def test_tokens_are_the_same_for_a_while() -> None:
    talk = Talk(ANN)
    talk.hear()
    authenticator, now_ms = talk.bench.core.authenticator, talk.bench.now_ms
    assert authenticator.token(100_000, now_ms) == authenticator.token(100_000, now_ms + 10)
    assert authenticator.token(100_000, now_ms) != authenticator.token(100_000, now_ms + 6_000)
