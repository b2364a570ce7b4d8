"""What a search finds, and that its quick test on stored jobs loses nothing."""

import json
import random

import pytest

from coord.protocol.model import KeyValue
from coord.workers import Job, State
from coord.workers.console.match import JobFilter, Match
from coord.workers.formatting.job_rows import format_args
from coord.workers.formatting.redaction import redacted
from coord.workers.jobs.job import Attempt, JobId, decode_job, encode_job
from coord.workers.jobs.queries.status import JobStatus

ITEM = "5000000000000012a0000"


def stored(name, args, error=""):
    value = encode_job(Job(name, args, history=(Attempt(1, error),) if error else ()))
    kv = KeyValue(f"queue/mail/ready/{ITEM}".encode(), value, 1, 1, 1)
    return JobStatus(JobId("mail", ITEM), State.READY, kv, decode_job(value))


def defaults(function):
    return {"region": "eu"} if function in ("plain", "american") else {}


JOBS = [
    stored("plain", {"customer": 42}),
    stored("american", {"customer": 43, "region": "us"}, "OSError: disk full"),
    stored("nested", {"order": {"customer": 420, "city": "New York"}, "note": "customer=42"}),
    stored("bounced", {}, "SMTPError: failed with status=421, try  later\nin a minute"),
    stored("secret", {"password": "hunter2", "db": "pg://ann:swordfish@host"}, "Bad: token=abc9"),
]


@pytest.mark.parametrize(
    ("search", "names"),
    [
        ("customer=42", "plain"),
        (" Customer = 42 ", "plain"),
        ("customer=42*", "plain nested"),
        ("customer=43 disk full", ""),
        ('customer="43" disk full', "american"),
        ("customer=43* disk full", "american"),
        ("disk full customer=43", "american"),
        ("customer=42 disk full", ""),
        ("customer=42, region=eu", "plain"),
        ("customer=43,region='us',", "american"),
        ('region="us" disk', "american"),
        ("region=eu", "plain"),
        ("city=New York customer=420", "nested"),
        ('city="New York" nested', "nested"),
        ("city=New", ""),
        ("SMTPError: failed with status=421, try later in a minute", "bounced"),
        ("failed with status=421, tr…", "bounced"),
        ("status=421", "bounced"),
        ("status=42", ""),
        ('"customer=42"', "nested"),
        ("Bad: token=(hidden)", "secret"),
        ("pg://ann", "secret"),
        *[(text, "") for text in ("hunt", "fish", "abc9", "token=abc9", "hidden", " ", ";")],
        *[(text, "") for text in ("password=h*", "password=(*", "db=pg://ann:s*")],
    ],
)
def test_a_search_finds_what_people_type_and_no_hidden_value(search, names):
    wanted = JobFilter(Match(search=search), defaults)
    assert [job.name for job in JOBS if wanted.may_match(job.kv) and wanted(job)] == names.split()


@pytest.mark.parametrize(
    ("search", "names"),
    [
        ("\u201cdisk full\u201d", "straight"),
        ("\u201edisk full\u201c", "straight"),
        ("city=\u201cNew York\u201d disk", "straight"),
        ("city=\u2018New York\u2019", "straight"),
        ("KeyError: \u2018total\u2019", "curly"),
        ("no \u201cSale\u201d today", "curly"),
        *[(f"{name}O{mark}Brien", "straight curly") for name in ("", "to=") for mark in "'\u2019"],
    ],
)
def test_curly_and_straight_quotes_find_each_other(search, names):
    jobs = [
        stored("straight", {"to": "O'Brien", "city": "New York"}, "OSError: disk full"),
        stored(
            "curly",
            {"to": "O\u2019Brien", "text": "No \u201cSale\u201d today"},
            "KeyError: 'total'",
        ),
    ]
    wanted = JobFilter(Match(search=search))
    assert [job.name for job in jobs if wanted.may_match(job.kv) and wanted(job)] == names.split()


def test_a_value_with_spaces_has_one_reading():
    jobs = [stored("export", {"name": name}) for name in ("ACME Export", "Acme")]
    wanted = JobFilter(Match(search="name=ACME Export"))
    assert [*map(wanted.find_matched_values, jobs)] == [["name=ACME Export"], []]
    assert wanted.reading.startswith("Matches if the argument name is “acme export”, or an error")


@pytest.mark.parametrize(
    "value",
    ['The "Best" Shop', "C:\\temp\\x", "two\nlines", "Sale x=5 today", "5*", 4321, 2.5, None],
)
def test_text_that_is_copied_from_the_page_of_a_job_finds_it(value):
    args = {"order": {"customer": value, "items": [1, 2]}, "to": "ann"}
    job = stored("send", args)
    other = stored("send", args | {"order": {"customer": f"{value}0", "items": [1, 2]}})
    page = json.dumps(args, indent=2)
    lines = page.splitlines()
    member = lines[2].strip()
    parts = [value if isinstance(value, str) else json.dumps(value), json.dumps(value)]
    for search in (*parts, member, member.rstrip(","), " ".join(lines[1:-1]), page):
        wanted = JobFilter(Match(search=search))
        assert wanted.may_match(job.kv), search
        assert wanted(job), search
    assert not JobFilter(Match(search=member))(other)


@pytest.mark.parametrize(
    "args",
    [
        {"order": {"customer": 42, "city": "New York"}, "to": "ann"},
        {"to": "ann", "items": [42, {"sku": "a=b c"}], "password": "hunter2"},
        {"customer": 42, "order": {"note": "very long " * 20}},
        {"customer": 42, "text": "very long " * 20},
        {"customer": 42, "text": "x" * 78, "cut_in_its_name": 1},
    ],
)
def test_the_text_of_a_row_finds_its_job(args):
    job = stored("send", args)
    other = stored("send", json.loads(json.dumps(args).replace("42", "420")))
    wanted = JobFilter(Match(search=format_args(args)))
    assert wanted.may_match(job.kv)
    assert (wanted(job), wanted(other)) == (True, False)


def test_one_nested_argument_of_a_row_is_found_but_no_hidden_value():
    job = stored("send", {"to": "ann", "login": {"password": "hunter2"}, "items": [1, 2]})
    searches = ("items=[1,2]", "items=[1]", "tems=[1,2]", 'login={"password":"hun…')
    assert [JobFilter(Match(search=text))(job) for text in searches] == [True, False, False, False]


def test_a_filter_is_trimmed_but_a_blank_one_does_not_match_everything():
    assert Match(name="plain ") == Match(name="plain")
    for blank in (Match(tag=" "), Match(name=" "), Match(worker=" ")):
        assert not any(map(JobFilter(blank), JOBS))


def test_the_quick_test_rejects_other_values_of_an_argument():
    jobs = [stored("order", {"customer": n, "items": [{"count": 2}]}) for n in range(100, 200)]
    for match in (Match(search="customer=2"), Match(argument=("customer=2",))):
        assert not any(JobFilter(match).may_match(job.kv) for job in jobs)


def test_the_quick_test_never_rejects_a_match():
    draw = random.Random(170)
    names = ["a", "ab", "B", "a.b", "Größe", "token", "x y", 'q"', "region", "name"]
    words = [
        *[
            "2",
            "20",
            "2.50",
            "a",
            "Ab",
            "ß",
            "İ",
            "é",
            "\\",
            '"',
            "'",
            ",",
            ":",
            "{",
            "}",
            "[",
            "*",
            "=",
            "\n",
            "\t",
        ],
        *"\u2019\u201c",
        " ",
        "u://a:b@c",
        "eu",
    ]

    def text():
        return "".join(draw.choices(words, k=draw.randrange(4)))

    def value(depth):
        kind = draw.randrange(6 if depth else 4)
        if kind == 4:
            return [value(depth - 1) for _ in range(draw.randrange(3))]
        if kind == 5:
            return {draw.choice(names): value(depth - 1) for _ in range(2)}
        return text() if kind < 2 else draw.choice([2, 20, 2.5, 2.0, -0.0, 1e20, True, None])

    def conditions(found, name=""):
        if isinstance(found, dict):
            return [each for key in found for each in conditions(found[key], key)]
        if isinstance(found, list):
            return [each for element in found for each in conditions(element, name)]
        shown = str(found).replace("None", "null")
        return [f"{name}={shown}{end}" for end in ("", "0", ".0")] + [f"{name}={shown[:2]}*"]

    matches = 0
    for _ in range(300):
        args = {draw.choice(names): value(2) for _ in range(3)}
        error = f"Error: {text()} a={text()} {text()}"
        job = stored(draw.choice(["plain", "other"]), args, error)
        for condition in draw.sample(["region=eu"] * 3 + conditions(redacted(args)), 3):
            part = error[draw.randrange(8) : draw.randrange(8, 20)]
            for match in (
                Match(argument=(condition,)),
                Match(text=draw.choice([part, text(), condition.replace("=", '":')])),
                Match(search=draw.choice([part, condition, f"{condition} {part}"])),
            ):
                wanted = JobFilter(match, defaults)
                if wanted(job):
                    matches += 1
                    assert wanted.may_match(job.kv), (match, job.kv.value)
    assert matches > 700
