"""Recognises secrets by their names, and in URLs."""

import re

HIDDEN = "(hidden)"
_SECRET = re.compile(
    r"pass(word|wd|phrase|code)|secret|token|credential|authorization|cookie"
    r"|(api|private|access)[-_ ]?key|[-_](pass|pwd)\b",
    re.IGNORECASE,
)
_URL_PASSWORD = re.compile(r'(://[^\s/:"]*:)(?:(?!",)[^\s/])+@')  # not across texts of JSON
_QUERY_SECRET = re.compile(
    rf"""([?&][\w.-]{{0,40}}(?:{_SECRET.pattern})=)[^\s&#'"]+""", re.IGNORECASE
)
_QUANTITY = re.compile(
    r"tokens|usage|length|limit|budget|expir|(\b|_)(count|max|min|ttl|ms|seconds|days)(\b|_)",
    re.IGNORECASE,
)


def mentions_secret(text: str) -> bool:
    """Whether a text contains a word such as "password"."""
    return _SECRET.search(text) is not None


def is_quantity(name: str) -> bool:
    """Whether a number of this name only measures something, as "max_tokens" does."""
    return _QUANTITY.search(name) is not None


def hide_url_secrets(text: str) -> str:
    """Return a text whose URLs have no passwords, and no values for parameters like `api_key`."""
    return _QUERY_SECRET.sub(rf"\1{HIDDEN}", _URL_PASSWORD.sub(rf"\1{HIDDEN}@", text))
