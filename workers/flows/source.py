"""Where in the code of an application a call is made."""

import dis
import functools
import hashlib
import os
import sys
import sysconfig
from collections.abc import Iterator
from types import CodeType, FrameType

from coord import workers
from coord.workers.child_protocol import sendable

OURS = (os.path.dirname(workers.__file__) + os.sep, os.path.dirname(__file__) + os.sep)
LIBRARIES = (*{sysconfig.get_path(name) + os.sep for name in ("stdlib", "purelib")}, *OURS)


def calling_frame() -> FrameType:
    """Return the innermost frame of the application."""
    frame = sys._getframe(1)
    while frame.f_back is not None and frame.f_code.co_filename.startswith(OURS):
        frame = frame.f_back
    return frame


def calling_line() -> str:
    """Return the innermost line of the application, as FILE:LINE."""
    frame = calling_frame()
    return line_text(frame.f_code.co_filename, frame.f_lineno)


@functools.lru_cache(maxsize=4096)
def line_text(path: str, number: int) -> str:
    """Return a line as FILE:LINE."""
    return sendable(f"{os.path.basename(path)[-100:]}:{number}")


def callers(frame: FrameType | None) -> Iterator[FrameType]:
    """Yield a frame of the application and its callers, up to the function or its task."""
    while frame is not None and not frame.f_code.co_filename.startswith(OURS):
        yield frame
        frame = frame.f_back


def is_library(frame: FrameType, module: str) -> bool:
    """Tell whether a frame is of a library, for a job function that is defined in `module`."""
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    if package == "coord":
        return str(frame.f_globals["__name__"]) != module
    return package != module.partition(".")[0] and frame.f_code.co_filename.startswith(LIBRARIES)


def short_hash(data: bytes) -> bytes:
    """Return eight bytes that stand for some data."""
    return hashlib.blake2b(data, digest_size=8).digest()


def call_site(frame: FrameType) -> bytes:
    """Return a hash of the way to a call, which survives changes of constants and line numbers."""
    return short_hash(b"".join(b"%b%d" % (_outline(f.f_code), f.f_lasti) for f in callers(frame)))


@functools.lru_cache(maxsize=1024)
def code_version(code: CodeType) -> bytes:
    """Return a hash that changes with the code of a function, but not with its line numbers."""
    return short_hash(code.co_code + ascii((code.co_names, _constants(code))).encode())


def constants_of(frame: FrameType) -> bytes:
    """Return a hash of the constants on the way to a call, and then one of how they are used."""
    codes = [each.f_code for each in callers(frame)]
    unordered = short_hash(b"".join(map(_unordered_constants, codes)))
    return unordered + short_hash(b"".join(map(code_version, codes)))


def are_swapped(before: bytes, now: bytes) -> bool:
    """Tell from two results of `constants_of` whether the same constants have changed places."""
    return before != now and before[:8] == now[:8]


@functools.lru_cache(maxsize=1024)
def _unordered_constants(code: CodeType) -> bytes:
    # From Python 3.14 on, small integers are part of their instruction.
    small = [each.arg for each in dis.get_instructions(code) if each.opname == "LOAD_SMALL_INT"]
    return short_hash("".join(sorted(set(map(ascii, (*_constants(code), *small))))).encode())


def _constants(code: CodeType) -> list[object]:
    return [each for each in code.co_consts if not isinstance(each, CodeType | frozenset)]


def mentions(code: CodeType, text: str, identifier: str | None) -> bool:
    """Tell whether a function, or one inside it, has a string constant or uses an identifier."""
    names = (*code.co_names, *code.co_freevars, *code.co_varnames)
    inner = (each for each in code.co_consts if isinstance(each, CodeType))
    is_here = text in code.co_consts or identifier in names
    return is_here or any(mentions(each, text, identifier) for each in inner)


def names_in_line(code: CodeType, number: int) -> frozenset[str]:
    """Return the identifiers in a line of a function, including texts that look like one."""
    return _names_by_line(code).get(number, frozenset())


@functools.lru_cache(maxsize=1024)
def _names_by_line(code: CodeType) -> dict[int | None, frozenset[str]]:
    found: dict[int | None, frozenset[str]] = {}
    for each in dis.get_instructions(code):
        is_pair = isinstance(each.argval, tuple) and each.opcode in dis.haslocal
        for name in each.argval if is_pair else (each.argval,):
            if each.positions and isinstance(name, str) and name.isidentifier():
                line = each.positions.lineno
                found[line] = found.get(line, frozenset()) | {name}
    return found


@functools.lru_cache(maxsize=1024)
def _outline(code: CodeType) -> bytes:
    return short_hash(code.co_code[::2] + ascii(code.co_names).encode())


def qualified_name(defined: object) -> str:
    """Return MODULE:NAME for a function or a class."""
    name = getattr(defined, "__qualname__", None) or getattr(defined, "__name__", "")
    return f"{getattr(defined, '__module__', None) or 'builtins'}:{name}"


def find_loaded(name: str) -> object:
    """Return what has a qualified name, or None; for a local name, its code. Imports nothing."""
    module, _, path = name.partition(":")
    outer, _, local = path.partition(".<locals>.")
    found: object = sys.modules.get(module)
    for part in outer.split("."):
        found = getattr(found, part, None)
    if not local or found is None:
        return found
    while inner := getattr(found, "__wrapped__", None) or getattr(found, "function", None):
        found = inner
    found = getattr(found, "__code__", None)
    for part in local.replace(".<locals>", "").split("."):
        constants = getattr(found, "co_consts", ())
        found = next((each for each in constants if getattr(each, "co_name", "") == part), None)
    return found
