"""Questions as people type them, to an index of texts as people save them."""

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from coord.demo.full_text import build_index
from coord.demo.keys import Root
from coord.demo.partials import Parsed, ParsedFile, parse_file, write_partial
from coord.demo.search import NoIndex, newest_index, search
from coord.demo.texts import TEXTS

Indexed = Callable[[dict[str, bytes]], Path]


@pytest.fixture
def indexed(tmp_path: Path) -> Indexed:
    """Make an index of some files."""

    def make(files: dict[str, bytes]) -> Path:
        for name, content in files.items():
            (tmp_path / name).write_bytes(content)
        found = [parse_file(Root(str(tmp_path), "*"), name) for name in files]
        parsed = Parsed([one for one in found if isinstance(one, ParsedFile)])
        write_partial(tmp_path / "0.partial", parsed)
        build_index(tmp_path / "index-1.db", [tmp_path / "0.partial"], lambda done: None)
        return tmp_path / "index-1.db"

    return make


@pytest.mark.parametrize(
    ("query", "path", "line", "text"),
    [
        ("明月", "li-bai.txt", 1, "床前明月光，"),
        ("故鄉 黃河", "", 0, ""),
        ("黃河", "wang-zhihuan.txt", 2, "黃河入海流。"),
        ("水の音", "matsuo-basho.txt", 1, "古池や蛙飛びこむ水の音"),
        ("진달래", "kim-sowol.txt", 6, "진달래꽃"),
        ("ΜΟΥΣΑ", "homer.txt", 1, "Ἄνδρα μοι ἔννεπε, Μοῦσα, πολύτροπον, ὃς μάλα πολλὰ"),
        ("красоты", "pushkin.txt", 4, "Как гений чистой красоты."),
        ("ПАРУС", "lermontov.txt", 1, "Белеет парус одинокой"),
        ("vogelein", "goethe.txt", 6, "Die Vögelein schweigen im Walde."),
        ("COEUR", "verlaine.txt", 4, "Blessent mon cœur"),
        ("tęsknię", "mickiewicz.txt", 4, "Widzę i opisuję, bo tęsknię po tobie."),
        ("الليل", "", 0, ""),
        ("والليل", "mutanabbi.txt", 1, "الخيل والليل والبيداء تعرفني"),
        ("कोय", "kabir.txt", 1, "बुरा जो देखन मैं चला, बुरा न मिलिया कोय।"),
        ("ｔｙｇｅｒ", "blake.txt", 1, "Tyger Tyger, burning bright,"),
    ],
)
def test_a_word_is_found_in_any_script_and_encoding(
    indexed: Indexed, query: str, path: str, line: int, text: str
) -> None:
    hits = search(indexed({text.name: text.content for text in TEXTS}), query)
    assert [(hit.path, hit.line, hit.text) for hit in hits] == (
        [(path, line, text)] if path else []
    )


def test_phrase_matches_rank_first_and_quotes_require_them(indexed: Indexed) -> None:
    index = indexed(
        {"a": b"loop of an event", "b": b"the event\nloop " + b"x " * 50, "c": b"event"}
    )
    assert [hit.path for hit in search(index, "event loop")] == ["b", "a"]
    assert [hit.path for hit in search(index, '"event loop"')] == ["b"]
    assert [hit.path for hit in search(index, "event", limit=2)] == ["c", "a"]


@pytest.mark.parametrize(
    "query",
    ['lion"', "lion AND", "lion OR", "NOT lion", "lion -tiger", "NEAR(lion", "lion*", "^lion",
     "a:b", "{", "'; DROP TABLE files", "lion + tiger", "\0", "\udce9", "lion " * 5000],
)  # fmt: skip
def test_a_query_is_words_and_never_syntax(indexed: Indexed, query: str) -> None:
    index = indexed({"a": b"lion and tiger or not near lion a b drop table files lion tiger"})
    assert [hit.path for hit in search(index, query)] == (["a"] if query.strip("{\0\udce9") else [])


def test_of_a_long_line_the_part_that_matches_is_shown(indexed: Indexed) -> None:
    (hit,) = search(
        indexed({"a": b"x\n" + b"filler " * 500 + b"needle" + b" filler" * 500}), "needle"
    )
    assert (hit.line, "needle" in hit.text, len(hit.text) <= 160) == (2, True, True)


def test_the_newest_index_of_a_folder_is_asked(tmp_path: Path) -> None:
    for name in ("index-1.db", "index-2.db", "other.db"):
        (tmp_path / name).touch()
    assert newest_index(tmp_path).name == "index-2.db"
    assert newest_index(tmp_path / "index-1.db").name == "index-1.db"


def test_missing_index_error_gives_the_cause(tmp_path: Path) -> None:
    with pytest.raises(NoIndex, match="no such folder"):
        newest_index(tmp_path / "nowhere")
    with pytest.raises(NoIndex, match="contains no index"):
        newest_index(tmp_path)
    (tmp_path / "index-1.db").write_bytes(b"no database" * 100)
    with pytest.raises(NoIndex, match="is not an index, or is damaged"):
        search(tmp_path / "index-1.db", "a")


def test_an_index_made_before_texts_were_kept_still_answers(tmp_path: Path) -> None:
    path = tmp_path / "index-1.db"
    with closing(sqlite3.connect(path)) as index, index:
        index.executescript("""
            CREATE TABLE files (id INTEGER PRIMARY KEY, path TEXT, occurrences INT);
            CREATE VIRTUAL TABLE terms
            USING fts5 (body, content='', tokenize="ascii tokenchars '_'");
            INSERT INTO files VALUES (1, 'zoo.py', 2);
            INSERT INTO terms (rowid, body) VALUES (1, 'lion tiger');
        """)
    (hit,) = search(path, "lion")
    assert (hit.path, hit.line, hit.text) == ("zoo.py", 0, "")
