"""One word, however it is typed; and what SQLite makes of it."""

import sqlite3
import sys
from collections import Counter
from contextlib import closing

import pytest

from coord.demo.words import phrases_of, words_of


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("Straße STRASSE", "strasse strasse"),
        ("caf\u00e9 cafe\u0301 CAFE", "cafe cafe cafe"),
        ("ΑΘΗΝΑΣ Ἀθήνας", "αθηνασ αθηνασ"),
        ("Ёлка елка", "елка елка"),
        ("Łódź København ŒUVRE IĞDIR Iğdır", "lodz kobenhavn oeuvre igdir igdir"),
        ("Ｔｏｋｙｏ ﾃﾞｰﾀ データ", "tokyo デ ー タ デ ー タ"),
        ("明月光abc", "明 月 光 abc"),
        ("데이터를", "데 이 터 를"),
        ("हिन्दी की", "हिन्दी की"),
        ("ที่", "ท ี ่"),
        ("שָׁלוֹם مُحَمَّد محمـــد", "שלום محمد محمد"),
        ("١٢ 12", "12 12"),
        ("snake_case foo(bar) don’t soft\u00adhyphen", "snake_case foo bar don t softhyphen"),
        ("* - ❤️ \ufffd", ""),
    ],
)
def test_text_is_split_into_the_expected_words(typed: str, meant: str) -> None:
    assert words_of(typed) == meant


def test_a_long_text_has_the_words_of_its_lines() -> None:
    line = "床前 Mond\n"
    assert words_of(line * 20_000) == " ".join(["床 前 mond"] * 20_000)


def test_quotes_of_any_kind_hold_words_together() -> None:
    assert phrases_of('“event loop” close "a b') == ["event loop", "close", "a", "b"]
    assert phrases_of("e-mail foo* AND (bar ^col:x") == ["e mail", "foo", "and", "bar", "col x"]
    assert phrases_of('"" * -') == []


@pytest.mark.campaign
def test_for_every_character_the_index_holds_the_words_that_are_counted() -> None:
    counted: Counter[str] = Counter()
    with closing(sqlite3.connect(":memory:")) as index:
        index.execute(
            "CREATE VIRTUAL TABLE t USING fts5 (b, content='', tokenize=\"ascii tokenchars '_'\")"
        )
        index.execute("CREATE VIRTUAL TABLE v USING fts5vocab (t, 'row')")
        for code in range(sys.maxunicode + 1):
            words = words_of(f"a{chr(code)}b")
            assert words_of(words) == words
            counted.update(words.split())
            index.execute("INSERT INTO t (rowid, b) VALUES (?, ?)", (code + 1, words))
        assert dict(index.execute("SELECT term, cnt FROM v")) == counted
