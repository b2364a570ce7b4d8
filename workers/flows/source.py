"""Finds the application's source line that made a call."""

import ast
import functools
import hashlib
import linecache
import os
import sys
import sysconfig
from collections.abc import Iterator
from itertools import islice
from types import CodeType, FrameType, FunctionType

from coord.process.installed_files import is_installed_file
from coord.workers import child_protocol
from coord.workers.child_protocol import sendable

OURS = (os.path.dirname(child_protocol.__file__) + os.sep, os.path.dirname(__file__) + os.sep)
LIBRARIES = (*{sysconfig.get_path(name) + os.sep for name in ("stdlib", "purelib")}, *OURS)


def calling_frame() -> FrameType:
    """Return the innermost frame of the application."""
    frame = sys._getframe(1)
    while frame.f_code.co_filename.startswith(OURS) and (outer := frame.f_back) is not None:
        frame = outer
    return frame


def calling_line() -> str:
    """Return the innermost line of the application, as FILE:LINE."""
    frame = calling_frame()
    return line_text(frame.f_code.co_filename, frame.f_lineno)


@functools.lru_cache(maxsize=4096)
def line_text(path: str, number: int) -> str:
    """Return a line as FILE:LINE."""
    return sendable(f"{os.path.basename(path)[-100:]}:{number}")


@functools.lru_cache(maxsize=256)
def is_result_dropped(code: CodeType, offset: int) -> bool:
    """Return whether the source shows that a call's result is discarded; False if unsure."""
    _, end_line, _, end_column = next(islice(code.co_positions(), offset // 2, None))
    try:
        tree = ast.parse("".join(linecache.getlines(code.co_filename)))
    except SyntaxError:  # the file has changed since it was imported
        return False
    statements = (node.value for node in ast.walk(tree) if isinstance(node, ast.Expr))
    values = (node.value if isinstance(node, ast.Await) else node for node in statements)
    ends = {(node.end_lineno, node.end_col_offset) for node in values if isinstance(node, ast.Call)}
    return (end_line, end_column) in ends


def callers(frame: FrameType | None) -> Iterator[FrameType]:
    """Yield a frame of the application and its callers, up to the function or its task."""
    while frame is not None and not frame.f_code.co_filename.startswith(OURS):
        yield frame
        frame = frame.f_back


def is_library(frame: FrameType, module: str) -> bool:
    """Tell whether a frame is of a library, for a job function that is defined in `module`.

    This knows only Python's own folders. It decides which calls are recorded, so stored journals
    depend on it. Use `is_installed` for everything else.
    """
    return _is_library_code(str(frame.f_globals.get("__name__")), frame.f_code.co_filename, module)


def is_installed(frame: FrameType, module: str) -> bool:
    """Tell whether a frame is of a library, wherever an installer has put that."""
    defined_in = str(frame.f_globals.get("__name__"))
    return _is_installed_code(defined_in, frame.f_code.co_filename, module)


def is_installed_function(function: FunctionType, module: str) -> bool:
    """Like `is_installed`, for a function."""
    return _is_installed_code(str(function.__module__), function.__code__.co_filename, module)


def is_installed_class(cls: type, module: str) -> bool:
    """Like `is_installed`, for a class. One without a source file counts as a library's."""
    file = getattr(sys.modules.get(cls.__module__), "__file__", None) or LIBRARIES[0]
    return _is_installed_code(cls.__module__, file, module)


def _is_installed_code(defined_in: str, file: str, module: str) -> bool:
    is_own_package = defined_in.partition(".")[0] == module.partition(".")[0]
    return _is_library_code(defined_in, file, module) or (
        not is_own_package and is_installed_file(file)
    )


def _is_library_code(defined_in: str, file: str, module: str) -> bool:
    package = defined_in.partition(".")[0]
    if package == "coord":
        return defined_in != module
    return package != module.partition(".")[0] and file.startswith(LIBRARIES)


def short_hash(data: bytes) -> bytes:
    """Return an eight-byte BLAKE2 hash of `data`."""
    return hashlib.blake2b(data, digest_size=8).digest()
