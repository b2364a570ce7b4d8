"""Schedules from and to spreadsheets, and edits of many."""

import csv
import importlib.util
import io
import re
import runpy
from datetime import date
from decimal import Decimal
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.errors import Misuse
from coord.workers import App, Calendar, Cron, Encryption, Every, Kit, Once, Pipeline, Stage, listed
from coord.workers.errors import ScheduleChanged
from coord.workers.schedules.sheets import cells
from coord.workers.schedules.sheets.csv_file import cell_text, text_cell, write_table
from coord.workers.timetable.times import parse_time

EXAMPLE = Path(__file__).parents[4] / "examples" / "push_service"
START = "2027-03-01T00:00:00Z"
HEAD = "name,job,days,time,args.text\n"


@pytest.fixture
def kit():
    app, sent = App(), []

    @app.job(name="push")
    def push(
        text: str,
        price: Decimal | None = None,
        share: float = 0,
        loud: bool = False,
        link: str | None = "",
        api_key: str = "",
        extra: dict[str, object] | None = None,
    ) -> None:
        sent.append(text)

    with Kit(app, start=START) as entered:
        vars(entered).update(sent=sent, push=push, application=app)
        yield entered


def imported(kit, text, encoding="utf-8", **options):
    named = "" if encoding.startswith("utf") else encoding
    plan = kit.schedules.plan_import(text.encode(encoding), encoding=named, **options)
    return kit.schedules.apply_plan(plan)


def stored(kit, name):
    return kit.schedules.find(name).schedule


@pytest.mark.parametrize(("outage_minutes", "sent"), [(4, 3), (11, 0)])
def test_the_example_retries_a_push_for_ten_minutes(outage_minutes, sent):
    is_down = True

    def provider(message):
        if is_down:
            raise OSError("503")

    # Not with runpy: Python 3.15 warns when it formats a traceback of a module without a loader.
    spec = importlib.util.spec_from_file_location("pushes", EXAMPLE / "pushes.py")
    example = importlib.util.module_from_spec(spec)
    example.print = provider
    spec.loader.exec_module(example)
    with Kit(example.app, start=START) as kit:
        imported(kit, HEAD + "a,push,daily,00:01,hello")
        kit.advance(minutes=1 + outage_minutes)
        is_down = False
        kit.advance(hours=1)
        (run,) = kit.schedules.day().due_times
        assert (run.progress.done, run.progress.failed) == (sent, 3 - sent)


def test_the_example_sends_what_its_spreadsheet_says():
    with Kit(runpy.run_path(str(EXAMPLE / "pushes.py"))["app"], start=START) as kit:
        kit.schedules.apply_plan(kit.schedules.plan_import((EXAMPLE / "pushes.csv").read_bytes()))
        planned = [each.text for each in kit.schedules.day().due_times]
        kit.advance(days=1)
        done = kit.schedules.day("yesterday", outcomes=["done"]).due_times
    assert [each.name for each in done] == [
        "morning-in", "breakfast", "welcome-de", "evening-cn", "lunch",
    ]  # fmt: skip
    assert [each.text for each in done] == planned
    assert "今晚下单" in planned[3]


@pytest.mark.parametrize(
    ("encoding", "text", "message"),
    [
        ("utf-8-sig", 'Name,Job,Date,Time,args.text,args.price,args.loud\r\n'
         'a,push,3/24/2027,6:30 PM,"{}","1,299.50",TRUE\r\n', "Café, £5 — it\u2019s on"),
        ("cp1252", 'name,job,date,time,args.text,args.price,args.loud\r\n'
         'a,push,24/03/2027,18:30,"{}",1299.50,yes\r\n', "Café, £5 — it\u2019s on"),
        ("cp1252", "sep=;\r\nFrühling;;\r\n\r\n"
         "name;job;date;time;args.text;args.price;args.loud;;\r\n"
         'a;push;24.03.27;18:30:00;"{}";1.299,50;WAHR;;\r\n;;;;\r\n', "Größe „XL“; 5 €\nfür dich"),
        ("gbk", "name,job,date,time,args.text,args.price,args.loud\r\n"
         "a,push,2027/3/24,下午6:30,{},1299.50,是\r\n", "今晚下单。立减十元"),
        ("utf-16", "name\tjob\tdate\ttime\targs.text\targs.price\targs.loud\r\n"
         "a\tpush\t2027年3月24日\t18:30\t{}\t1299.50\ttrue", "新年快乐 🎉"),
    ],
)  # fmt: skip
def test_a_file_means_the_same_however_a_spreadsheet_has_saved_it(kit, encoding, text, message):
    imported(kit, text.format(message), encoding, zone="Europe/Berlin")
    assert stored(kit, "a").rule == Once(parse_time("2027-03-24T17:30Z"), "Europe/Berlin")
    assert stored(kit, "a").job.args == {"text": message, "price": "1299.50", "loud": True}


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"PK\x03\x04", "workbook"),
        (b"title,job\n", "heading 'name'"),
        (b"name,text\n", "no function is chosen"),
        (b"name,titlle\n", "write title, or args.titlle for an argument"),
        (b"name,time,Time\n", "twice"),
        (b'name,title\na,"open\nb,c\n', "row 2: its quotation marks"),
        pytest.param(
            b"name,title\na," + b"x" * 140_000, "row 2: a cell has over 131,072", id="cell"
        ),
        pytest.param(b"name" + b",x" * 100_000, "row 1 has over 256 columns", id="columns"),
        ("name,title\na,Привет мир\n".encode("cp1251"), "choose its encoding"),
        ("name,title\na,Grüße für dich\n".encode("mac_roman"), "choose its encoding"),
        ("name,title\na,歡迎光臨本店優惠活動\n".encode("big5"), "choose its encoding"),
        ("name,title\na,schön\n".encode() + "b,schön\n".encode("cp1252"), "line 3"),
    ],
)
def test_a_file_that_cannot_be_read_names_the_cause(kit, data, cause):
    with pytest.raises(Misuse, match=cause):
        kit.schedules.plan_import(data)


@pytest.mark.parametrize(
    ("text", "encoding"),
    [(text, "windows-1252") for text in ("Größe", "£5 off", "it\u2019s", "1,50 €")]
    + [(text, "gb18030") for text in ("茶", "早餐", "满100减20", "VIP专享")],
)
def test_a_legacy_encoding_is_read_only_if_it_is_named(kit, text, encoding):
    data = f'{HEAD}a,push,daily,9:00,"{text}"\n'.encode(encoding)
    with pytest.raises(Misuse, match=r"line 2: not in UTF-8.*choose its encoding"):
        kit.schedules.plan_import(data)
    plan = kit.schedules.plan_import(data, encoding=encoding)
    assert (plan.changes[0].text, plan.encoding) == (text, encoding)


@pytest.mark.parametrize("encoding", ["western", "hex", "\0"])
def test_an_unknown_encoding_is_rejected(kit, encoding):
    with pytest.raises(Misuse, match="unknown; choose one such as windows-1252"):
        kit.schedules.plan_import(HEAD.encode(), encoding=encoding)


def test_each_bad_row_is_named_and_nothing_is_changed(kit):
    plan = kit.schedules.plan_import(
        b"name,job,date,days,time,args.text,args.share\n"
        b"good,push,,daily,9:00,Hi\n"
        b"good,push,,daily,9:00,Hi\n"
        b"a,push,,daily,25:00,Hi\n"
        b"\n"
        b"b,push,,,9:00,Hi\n"
        b"c,push,4/5/2027,,9:00,Hi\n"
        b"d,push,2020-01-01,,9:00,Hi\n"
        b"e,push,,daily,9:00,\n"
        b"f,push,,daily,9:00,#NAME?\n"
        b'g,push,,daily,9:00,Hi,"1,234"\n'
        b"h,push,,daily,9:00,Hi,1,2\n"
        b"i j,push,,daily,9:00,Hi\n"
        b"k,pusch,,daily,9:00,Hi\n"
        b"l,push,,daily,9:00,Hi,NaN\n"
    )
    causes = {
        3: "row 2 has the same name", 4: "column time", 6: "no days", 7: "day and month",
        9: "text", 10: "failed formula", 11: "two ways", 12: "without a heading",
        13: "letters", 14: "pusch", 15: "not a finite number",
    }  # fmt: skip
    assert [each.row for each in plan.bad_rows] == [*causes]
    assert [each for each in plan.bad_rows if causes[each.row] not in each.error] == []
    with pytest.raises(Misuse, match=r"row 3 \(good\).*10 more"):
        kit.schedules.apply_plan(plan)
    assert kit.schedules.list() == ()
    assert plan.warnings == ("row 8 (d): it has no future runs, and is skipped",)


@pytest.mark.parametrize("separator", [",", ";"])
def test_an_export_changes_nothing_and_gives_the_same_again(kit, separator):
    app, call = kit.application, kit.push.call
    texts = ["=1+1", "007", " -20% ", "", "a;=b,'@c\n+d", "null", "'", "'=x", "1/2", "TRUE"]
    for number, text in enumerate(texts):
        app.schedule(f"t{number}", "0 9 * * 1-5", call(text), title=text.split("\n")[0])
    rich = call("x", Decimal("9.90"), 0.125, True, None, extra={"a": [1, -2]})
    app.schedule("rich", "*/5 9 1 * *", rich, zone="Asia/Kolkata", jitter="90s", tags=["a", "b"])
    app.schedule(
        "every",
        Every(interval_ms=90_000, anchor_unix_ms=1_000),
        call("x"),
        overlap="queue",
        max_attempts=2,
    )
    app.schedule("fold", Once(parse_time("2027-10-31T01:30Z"), "Europe/Berlin"), call("x"))
    days = Calendar(last_day=date(2027, 5, 1), exclude=(date(2027, 4, 1),), working_days=True)
    app.schedule("days", Cron("0 9 * * *", calendar=days), call("x"), paused=True)
    app.schedule("secret", "@daily", call("x", api_key="hunter2"))
    app.schedule("stages", "@daily", Pipeline("p", (Stage("s", listed(call("x"))),)))
    kit.schedules.skip("t0")
    data = kit.schedules.export_csv(separator=separator)
    assert b"hunter2" not in data
    plan = kit.schedules.plan_import(data)
    assert (plan.changes, plan.bad_rows, plan.warnings, plan.unchanged) == ((), (), (), 16)

    kit.schedules.unskip("t0")
    before = {each.schedule.name: each.schedule for each in kit.schedules.list()}
    for name in before:
        kit.schedules.forget(name)
    anew = kit.schedules.plan_import(data.replace(b"revision", b"x-revision"))
    assert [each.name for each in anew.bad_rows] == ["secret", "stages"]
    for each in anew.planned:
        old, new = before[each.name], each.after
        if each.name.startswith("t"):
            assert new.rule.line == "0 9 * * MON-FRI"
            assert (new.job.args["text"], new.title) == (
                old.job.args["text"].rstrip(),
                old.title.rstrip(),
            )
        else:
            assert new.says_the_same(old)


def test_an_export_that_a_german_spreadsheet_has_saved_again_changes_nothing(kit):
    kit.application.schedule("a", "0 9 * * 1-5", kit.push.call("x", share=0.5), paused=True)
    kit.application.schedule("b", Once(parse_time("2027-03-02T08:00")), kit.push.call("y"))
    kit.advance(days=2)
    text = kit.schedules.export_csv(separator=";").decode("utf-8-sig")
    saved = (
        text.replace("2027-03-02", "02.03.2027").replace(";09:00", ";9:00").replace("true", "WAHR")
    )
    assert ";0,5" in saved
    assert kit.schedules.plan_import(saved.encode()).unchanged == 2


@given(st.text("=+-@'\",;\t\n 1a"))
def test_no_text_becomes_a_formula_with_any_separator_and_each_comes_back(text):
    assert cell_text(text_cell(text)) == text
    written = write_table(["name", "title"], [{"name": "a", "title": text_cell(text)}], ",")
    for separator in ",;\t":
        rows = csv.reader(io.StringIO(written.decode(), newline=""), delimiter=separator)
        assert not [cell for row in rows for cell in row if re.match("[=+@-]", cell)]


def test_an_import_shows_its_changes_keeps_the_rest_and_ends_no_pause(kit):
    call = kit.push.call("9.99", link="/old", api_key="hunter2")
    kit.application.schedule("a", "0 9 * * *", call, title="Offer", jitter="5s", paused=True)
    reports = []
    plan = kit.schedules.plan_import(
        b"name,time,paused,jitter,args.text,args.link,args.api_key,x-remark\n"
        b"a,10:00,false,,7.99,,(hidden),ask Ann\n"
    )
    (change,) = plan.changes
    assert [(it.column, it.before, it.after) for it in change.cells] == [
        ("time", "09:00", "10:00"),
        ("args.link", "/old", ""),
        ("args.text", "9.99", "7.99"),
        ("jitter", "5s", ""),
    ]
    assert "stays paused" in change.warnings[0]
    result = kit.schedules.apply_plan(plan, progress=lambda *each: reports.append(each))
    after = stored(kit, "a")
    assert (after.paused, after.title, after.rule.line, reports) == (
        True,
        "Offer",
        "0 10 * * *",
        [(1, 1)],
    )
    assert after.job.args == {"text": "7.99", "api_key": "hunter2"}
    kit.schedules.undo_action(result.id)
    assert stored(kit, "a").job.args["text"] == "9.99"


def test_encrypted_arguments_are_stored_so_and_never_shown():
    app, sent = App(codecs=[Encryption({1: bytes(32)})]), []
    app.job(name="push")(lambda text, audience: sent.append((text, audience)))
    file = "name,job,days,time,args.text,args.audience\na,push,daily,9:00,private,members\n"
    with Kit(app, start=START) as kit:
        imported(kit, file)
        assert "private" not in repr((stored(kit, "a"), kit.schedules.export_csv()))
        for again in (file.encode(), kit.schedules.export_csv()):
            assert kit.schedules.plan_import(again).unchanged == 1
        plan = kit.schedules.plan_edit(["a"], {"args.text": "other"})
        assert [each.column for each in plan.changes[0].cells] == ["args.text"]
        kit.schedules.apply_plan(plan)
        kit.advance(days=1)
    assert sent == [("other", "members")]


def test_a_plan_is_refused_if_one_of_its_schedules_has_changed(kit):
    imported(kit, HEAD + "a,push,daily,9:00,old\nb,push,daily,9:00,old\n")
    plan = kit.schedules.plan_edit(["a", "b"], replace=("old", "new"))
    kit.schedules.edit("b", title="by a colleague")
    with pytest.raises(ScheduleChanged):
        kit.schedules.apply_plan(plan)
    assert stored(kit, "a").job.args == {"text": "old"}
    assert (
        kit.schedules.plan_edit(["a", "b"], replace=("old", "new")).fingerprint != plan.fingerprint
    )


def test_a_new_time_keeps_the_days_and_makes_no_other_rule_daily(kit):
    rows = ("a,push,,Mo bis Fr,9:00,,x", "b,push,2027-04-01,,9:00,,x", "c,push,,,,0 9 1 * *,x")
    imported(kit, "\n".join(("name,job,date,days,time,cron,args.text", *rows)))
    plan = kit.schedules.plan_edit(["a", "b", "c", "d"], {"time": "10:30", "zone": "Asia/Tokyo"})
    assert [each.after.rule for each in plan.planned] == [
        Cron("30 10 * * MON-FRI", "Asia/Tokyo"),
        Once(parse_time("2027-04-01T10:30+09:00"), "Asia/Tokyo"),
    ]
    assert [each.name for each in plan.bad_rows] == ["c", "d"]


def test_a_move_within_the_day_warns_and_can_leave_out_the_second_run(kit):
    imported(kit, HEAD + "a,push,daily,9:00,Hi\n")
    kit.advance(hours=10)
    (change,) = kit.schedules.plan_edit(["a"], {"time": "18:00"}, next_period=False).changes
    assert change.repeats
    assert "runs again" in change.warnings[0]
    kit.schedules.apply_plan(kit.schedules.plan_edit(["a"], {"time": "18:00"}, next_period=True))
    kit.advance(hours=13)
    assert kit.sent == ["Hi"]


@pytest.mark.parametrize(
    ("read", "cell", "meaning"),
    [
        (cells.read_time, "12:15 AM", "00:15"),
        (cells.read_time, "12 pm", "12:00"),
        (cells.read_time, "9时30分", "09:30"),
        (cells.read_days, "周一至周五", "Mon-Fri"),
        (cells.read_days, "saturday, Sunday", "Sat Sun"),
        (lambda it: cells.read_date(it, "mdy"), "4/5/27", "2027-04-05"),
        (lambda it: cells.read_date(it, "dmy"), "4/5/27", "2027-05-04"),
        (lambda it: cells.read_date(it, "mdy"), "4.5.2027", "2027-05-04"),
        (lambda it: cells.read_date(it, ""), "4-Mai-27", "2027-05-04"),
        (lambda it: cells.read_date(it, ""), "March 4, 2027", "2027-03-04"),
        (lambda it: cells.read_number(it, ","), "1,234", "1.234"),
        (lambda it: cells.read_number(it, "."), "1.234", "1.234"),
        (lambda it: cells.read_number(it, "."), "1 234,5", "1234.5"),
    ],
)
def test_a_cell_has_its_meaning(read, cell, meaning):
    assert read(cell) == meaning


def test_a_row_of_a_removed_schedule_warns_and_ends_no_stop(kit):
    text = HEAD + "".join(f"{name},push,daily,09:00,{name}\n" for name in "abc")
    kit.schedules.undo_action(imported(kit, text).id)
    assert imported(kit, text).warnings == ()
    kit.schedules.pause("a")
    kit.schedules.skip("b")
    kit.schedules.act_on_many("remove", [*"abc"], by="bob", why="sold out")
    plan = kit.schedules.plan_import(text.encode(), overwrite=True)
    back = "bob has removed it (sold out); this brings it back"
    assert [each.warnings for each in plan.changes] == [
        (back, "it stays paused until it is resumed"), (back,), (back,),
    ]  # fmt: skip
    action = kit.schedules.apply_plan(plan)
    kit.advance(days=1)
    assert kit.sent == ["c"]
    assert kit.schedules.undo_action(action.id).done == ("a", "b", "c")


@pytest.mark.parametrize(
    ("old", "text", "wanted", "is_left"),
    [
        ("3.90", "Pizza 13.90, tea 3.90.", "Pizza 13.90, tea X.", True),
        ("3,90 €", "13,90 € oder 3,90 €", "13,90 € oder X", True),
        ("5", "15, 5.50, 0,5, 50 or 5, or 5", "15, 5.50, 0,5, 50 or X, or X", True),
        ("9.9", "拿铁9.9元", "拿铁X元", False),
        ("tea", "2tea3 teas", "2X3 Xs", False),
    ],
)
def test_a_number_is_replaced_only_as_a_whole(kit, old, text, wanted, is_left):
    imported(kit, f'{HEAD}a,push,daily,09:00,"{text}"\n')
    plan = kit.schedules.plan_edit(["a"], replace=(old, "X"))
    kit.schedules.apply_plan(plan)
    assert stored(kit, "a").job.args["text"] == wanted
    assert plan.warnings == (f"a: {old!r} stays where it is part of a longer number",) * is_left


@pytest.mark.parametrize("action", ["pause", "remove"])
def test_an_undo_warns_only_of_the_single_pushes_that_it_comes_too_late_for(kit, caplog, action):
    rows = "sent,push,2027-03-01,09:00,x\nlost,push,2027-03-02,09:00,y\n"
    imported(kit, HEAD.replace("days", "date") + rows)
    kit.advance(days=1)
    done = kit.schedules.act_on_many(action, ["sent", "lost"])
    kit.advance(days=1)
    kit.schedules.undo_action(done.id)
    assert caplog.messages == ["schedule lost: its rule has no future due times"]


def test_the_example_sends_a_corrected_text_only_to_the_rest(capsys):
    app = runpy.run_path(str(EXAMPLE / "pushes.py"))["app"]
    with Kit(app, start=START) as kit:
        app.schedule("tea", "1 0 * * *", app.job_type("push").call("old"))
        kit.fail_next("send", ConnectionError(), times=2)
        kit.advance(seconds=60.5)
        app.schedules.stop_runs("tea")
        app.schedules.edit("tea", args={"text": "new"})
        app.schedules.correct_run("tea")
        kit.advance(minutes=1)
    sent = sorted(line.split()[1:3] for line in capsys.readouterr().out.splitlines())
    assert sent == [["everyone-0:", "new"], ["everyone-1:", "new"], ["everyone-2:", "old"]]


def test_the_example_merges_no_pushes_outside_a_schedule(capsys):
    app = runpy.run_path(str(EXAMPLE / "pushes.py"))["app"]
    with Kit(app, start=START) as kit:
        kit.fail_next("send", ConnectionError(), times=3)
        for text in ("one", "two"):
            app.job_type("push").enqueue(text)
        kit.advance(minutes=1)
    assert len(capsys.readouterr().out.splitlines()) == 6
