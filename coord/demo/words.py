"""Defines words for the index and for queries, independent of how they are typed.

Case, accents, full-width forms and different compositions of a letter are ignored. In scripts
without spaces between words, each character is a word, so any part of a sentence is found as a
phrase. SQLite's own Unicode tokenizer only knows accents of Latin letters and splits Indic words at
their vowels. The index therefore gets prepared words that only need to be split at spaces.

A word is otherwise a sequence of letters, digits and underscores. Korean is split into characters
too. Simplified and traditional Chinese characters do not match each other.
"""

import re
import unicodedata
from collections.abc import Iterator

# The first word of a character's Unicode name.
_UNSPACED = re.compile(
    "(CJK|IDEOGRAPHIC|BOPOMOFO|HIRAGANA|KATAKANA|KATAKANA-HIRAGANA|HANGUL|YI|TANGUT"
    "|THAI|LAO|KHMER|MYANMAR|JAVANESE|BALINESE|TIBETAN) "
)
_LIKE = {"æ": "ae", "œ": "oe", "ı": "i", "\u0640": ""}  # the last one only stretches Arabic words
_CHANGED_LATIN = re.compile(r"(LATIN SMALL LETTER [A-Z]) WITH ")
_QUOTES = str.maketrans(dict.fromkeys("“”„‟«»＂", '"'))
_PIECE_CHARS = 65_536  # limits the additional memory for long texts
_ASKED = re.compile(r'"([^"]*)"|(\S+)')


def words_of(text: str) -> str:
    """Return the words of a text in order, separated by single spaces."""
    pieces = (unicodedata.normalize("NFKC", piece).translate(_FOLDED) for piece in _pieces(text))
    return " ".join(words for piece in pieces if (words := " ".join(piece.split())))


def phrases_of(query: str) -> list[str]:
    """Return the phrases of a query: single words, and adjacent words in quotes."""
    pieces = _ASKED.findall(query.translate(_QUOTES))
    return [words for quoted, word in pieces if (words := words_of(quoted or word))]


def _pieces(text: str) -> Iterator[str]:
    """Yield a text in pieces of whole lines."""
    start = 0
    while start < len(text):
        end = text.find("\n", start + _PIECE_CHARS) + 1 or len(text)
        yield text[start:end]
        start = end


class _Folded(dict[int, str]):
    """The replacement of each character, computed on first use."""

    def __missing__(self, code: int) -> str:
        folded = self[code] = _fold(chr(code))
        return folded


_FOLDED = _Folded()


def _fold(char: str) -> str:
    kind = unicodedata.category(char)
    name = unicodedata.name(char, "")
    if kind[0] in "LN" or char == "_":
        folded = _letters(char)
    elif kind[0] == "M":
        folded = "" if _is_accent(char) else char  # otherwise a vowel, which is part of the word
    else:
        return "" if kind == "Cf" and char != "\u200b" else " "
    return f" {folded} " if _UNSPACED.match(name) else folded


def _letters(char: str) -> str:
    if unicodedata.category(char) == "Nd":
        return str(unicodedata.decimal(char))
    parts = unicodedata.normalize("NFKD", char)
    plain = "".join(part for part in parts if not _is_accent(part)).casefold()
    changed = _CHANGED_LATIN.match(unicodedata.name(plain, "")) if len(plain) == 1 else None
    if changed:  # as in Łódź, because Unicode does not treat a stroke as an accent
        plain = unicodedata.lookup(changed[1])
    return _LIKE.get(plain, unicodedata.normalize("NFKC", plain))


def _is_accent(char: str) -> bool:
    """Whether a mark is optional in writing, by its Unicode combining class.

    Classes 10 to 36 are the points of Hebrew, Arabic and Syriac; those from 200 are placed around
    any letter.
    """
    if unicodedata.category(char)[0] != "M":
        return False
    place = unicodedata.combining(char)
    is_general = "\u0300" <= char <= "\u036f" or "VARIATION SELECTOR" in unicodedata.name(char, "")
    return 10 <= place <= 36 or place >= 200 or is_general or unicodedata.category(char) == "Me"
