"""The names of builds: a job function, and the arguments that select one of its builds. No I/O.

A name is `FUNCTION`, or `FUNCTION:PARAMETER=VALUE,...` with sorted parameters and percent-encoded
values. It is one segment of a key, and needs no quoting in a shell. Names are stored, so the name
of a call must never change.

The invariant: a name converts back to the arguments that it was made from. Different arguments
therefore never share a build, and commands can request a rebuild by its name alone.
"""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Self
from urllib.parse import quote, unquote

from attrs import frozen

from coord.workers.errors import BadArguments
from coord.workers.functions.arguments import Signature
from coord.workers.functions.call import without_defaults
from coord.workers.jobs.calls.options import BUILD_UNIQUE

NAME_CHARS_MAX = 2_000  # half of a key; a character of a value takes up to 12
_FILE_NAME_HEAD_CHARS = 80


@frozen
class BuildName:
    """A job function, and its arguments as sorted pairs of a parameter and a text."""

    function: str
    arguments: tuple[tuple[str, str], ...] = ()

    @classmethod
    def of_call(
        cls,
        function: str,
        signature: Signature,
        args: Sequence[object],
        kwargs: Mapping[str, object],
    ) -> Self:
        """Return the build that a call selects. Arguments that equal their defaults are omitted.

        Raises:
            BadArguments: they do not match the function, or cannot be part of a name.
        """
        plain = without_defaults(BUILD_UNIQUE, signature.bind(args, kwargs), signature.defaults)
        texts = {parameter: _to_text(value) for parameter, value in plain.items()}
        for parameter, value in plain.items():
            if not _converts_back(signature, parameter, texts[parameter], value):
                raise BadArguments(
                    f"{function}: argument {parameter!r} cannot be part of a build's name; give"
                    " the parameter one type, such as str, int, bool, UUID, date or an Enum"
                )
        try:
            name = cls(function, tuple(sorted(texts.items())))
            length = len(str(name))
        except UnicodeEncodeError:
            raise BadArguments(f"{function}: an argument is not valid Unicode") from None
        if length > NAME_CHARS_MAX:
            raise BadArguments(
                f"{function}: these arguments make a build name of {length} characters, and the"
                f" maximum is {NAME_CHARS_MAX}; pass an ID instead"
            )
        return name

    @classmethod
    def parse(cls, name: str) -> Self:
        """Split a name. Values may also be typed unencoded, except for commas and percent signs."""
        function, has_arguments, arguments = name.partition(":")
        pairs = (pair.partition("=") for pair in arguments.split(",") if has_arguments)
        return cls(function, tuple(sorted((unquote(key), unquote(text)) for key, _, text in pairs)))

    def __str__(self) -> str:
        pairs = (f"{quote(key)}={quote(text, safe='@')}" for key, text in self.arguments)
        return f"{self.function}:{','.join(pairs)}" if self.arguments else self.function

    @property
    def file_name(self) -> str:
        """A short name for local copies. Its hash keeps it unique where file names ignore case."""
        name = str(self)
        digest = hashlib.sha256(name.encode()).hexdigest()[:32]
        return f"{name.replace(':', '-')[:_FILE_NAME_HEAD_CHARS]}-{digest}"


def _to_text(plain: object) -> str:
    return str(plain).lower() if isinstance(plain, bool) else str(plain)


def _converts_back(signature: Signature, parameter: str, text: str, plain: object) -> bool:
    if not isinstance(plain, str | int):
        return False
    try:
        restored = signature.bind_some(signature.read({parameter: text}))[parameter]
    except BadArguments:
        return False
    return type(restored) is type(plain) and restored == plain
