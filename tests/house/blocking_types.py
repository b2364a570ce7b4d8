"""What type checkers and editors are told of blocking faces, read off the classes behind them.

A face is made when the program runs, so its types are written down in a stub beside the module:
the same methods, without `async`, and with blocking clients, sessions and faces for those of
asyncio. `make api` writes the stubs; a test holds them to the code.
"""

import ast
import builtins
import importlib
import inspect
import subprocess
import sys
import typing
from collections.abc import Iterator, Mapping
from pathlib import Path

from coord.recipes import blocking as recipes
from coord.recipes.blocking_proxy import has_waits
from coord.workers import blocking as stores

ROOT = Path(__file__).resolve().parents[2]
BLOCKING = "coord.client.blocking"
FACE = "coord.recipes.blocking_proxy"
CLIENTS = {"Client", "KeyStore", "SessionStore", "JobClient"}
SESSIONS = {"KeptLease", "Session"}
ITERATORS = {"AsyncGenerator", "AsyncIterator"}
STUBS = {
    ROOT / "recipes" / "blocking.pyi": ("coord.recipes", recipes.RECIPES),
    ROOT / "workers" / "blocking.pyi": ("coord.workers", stores.STORES),
}
FUNCTIONS = {
    "coord.recipes": """
def face(recipe: type) -> Callable[..., BlockingProxy]: ...

def transact[T](
    client: Client,
    work: Callable[[Transaction], T],
    isolation: Isolation = ...,
    *,
    max_attempts: int | None = ...,
) -> T: ...

RECIPES: dict[str, str]
""",
    "coord.workers": "\nSTORES: dict[str, str]\n",
}


class Stub:
    """One stub: classes, and the imports they turn out to need."""

    def __init__(self, package: str, homes: Mapping[str, str]) -> None:
        self._package = package
        self._imports: dict[str, tuple[str, str]] = {}
        self._made = {getattr(importlib.import_module(f"{package}.{home}"), name)
                      for name, home in homes.items()}  # fmt: skip
        self._faces = sorted(self._made, key=lambda kind: str(kind.__name__))

    def text(self) -> str:
        """Return the stub as it is before it is formatted."""
        if self._package == "coord.recipes":
            for module, name in (
                ("collections.abc", "Callable"), (FACE, "BlockingProxy"),
                ("coord.recipes.balancer", "Balancer"),
                (BLOCKING, "Client"), ("coord.recipes.stm", "Isolation"),
            ):  # fmt: skip
                self.use(module, name)
            self.face_of(importlib.import_module("coord.recipes.stm").Transaction)
        # Grows while it is walked: what a method returns may have a face too.
        classes = [_ClassStub(self, kind, made=kind in self._made).text() for kind in self._faces]
        imports = [
            f"from {module} import {name} as {local}"
            if local in {"Balancer", "BlockingProxy", f"Async{name}"} or local != name
            else f"from {module} import {name}"
            for local, (module, name) in sorted(self._imports.items())
        ]
        functions = FUNCTIONS[self._package]
        head = '"""Made by `make api` from the classes behind the faces; not to be edited."""'
        return "\n\n".join(
            (head, "\n".join(("import builtins", *imports)), *sorted(classes), functions)
        )

    def use(self, module: str, name: str) -> str:
        """Import a name, and return what it is called here."""
        if name == "builtins":  # the stub imports it anyway
            return name
        local = name
        if name in {kind.__name__ for kind in self._faces}:
            local = f"Async{name}"
        elif self._imports.get(name, (module, name)) != (module, name):
            local = f"{module.split('.')[-2].title()}{name}"
        self._imports[local] = (module, name)
        return local

    def face_of(self, kind: type) -> str:
        """Return the name of a class's face, which is in this stub from now on."""
        if kind not in self._faces:
            assert kind.__name__ not in {each.__name__ for each in self._faces}, f"two {kind}"
            assert kind.__name__ not in self._imports, f"{kind} comes after what is called so"
            self._faces.append(kind)
        return kind.__name__


class _ClassStub:
    """The face of one class."""

    def __init__(self, stub: Stub, kind: type, *, made: bool) -> None:
        self._stub = stub
        self._kind = kind
        self._made = made  # by programs, not only returned to them
        self._own = set(dir(kind))

    def text(self) -> str:
        # The bases of a store only sort its source, so their members are shown as its own.
        is_store = self._made and self._kind.__module__.startswith("coord.workers.")
        parts = self._kind.__mro__[-2::-1] if is_store else (self._kind,)
        members: dict[str, str] = {}
        for part in parts:
            source = _Source(part.__module__)
            members.update(self._members(source, source.classes[part.__name__]))
        above = [
            self._stub.face_of(kind)
            for kind in self._kind.__bases__
            if kind.__module__.startswith("coord.") and kind not in parts
        ]
        head = f"class {self._kind.__name__}({', '.join(above)}):\n"
        return f'{head}    """{_summary(self._kind)}"""\n' + "\n".join(members.values())

    def _members(self, source: "_Source", node: ast.ClassDef) -> Iterator[tuple[str, str]]:
        for item in node.body:
            if isinstance(item, ast.FunctionDef | ast.AsyncFunctionDef):
                yield from self._method(source, item)
            elif isinstance(item, ast.AnnAssign) and isinstance(item.target, ast.Name):
                yield from self._attribute(source, item.target.id, item.annotation)

    def _method(
        self, source: "_Source", node: ast.FunctionDef | ast.AsyncFunctionDef
    ) -> Iterator[tuple[str, str]]:
        if node.name.startswith("_") and not node.name.endswith("__"):
            return  # what it returns needs no face
        returns = self._returned(source, node.returns)
        words = ast.get_docstring(node)
        body = f'"""{words.splitlines()[0]}"""' if words else "..."
        match node.name:
            case "__init__":
                if self._made:
                    yield "__init__", self._signature(source, node, "None", "...")
                for name, annotation in _assigned(node):
                    yield from self._attribute(source, name, annotation)
            case "__aenter__":
                yield "__enter__", f"    def __enter__(self) -> {returns}: ..."
                yield "__exit__", "    def __exit__(self, *error: object) -> None: ..."
            case "__anext__":
                self_type = self._stub.use("typing", "Self")
                yield "__iter__", f"    def __iter__(self) -> {self_type}: ..."
                yield "__next__", f"    def __next__(self) -> {returns}: ..."
            case name if not name.startswith("_"):
                is_property = any(ast.unparse(each) == "property" for each in node.decorator_list)
                head = "    @property\n" if is_property else ""
                yield name, head + self._signature(source, node, returns, body)

    def _attribute(
        self, source: "_Source", name: str, annotation: ast.expr
    ) -> Iterator[tuple[str, str]]:
        if not name.startswith("_"):
            kind = self._returned(source, annotation)
            yield name, f"    @property\n    def {name}(self) -> {kind}: ..."

    def _signature(
        self,
        source: "_Source",
        node: ast.FunctionDef | ast.AsyncFunctionDef,
        returns: str,
        body: str,
    ) -> str:
        given = node.args
        parts = []
        for position, each in enumerate((*given.posonlyargs, *given.args)):
            required = len(given.posonlyargs) + len(given.args) - len(given.defaults)
            kind = f": {self._taken(source, each.annotation)}" if each.annotation else ""
            parts.append(each.arg + kind + ("" if position < required else " = ..."))
            if node.name == "__init__" and position == 1:
                parts.append("/")  # the client; the rest goes to the class behind
        if given.vararg:
            parts.append(f"*{given.vararg.arg}: {self._taken(source, given.vararg.annotation)}")
        elif given.kwonlyargs:
            parts.append("*")
        for each, default in zip(given.kwonlyargs, given.kw_defaults, strict=True):
            end = "" if default is None else " = ..."
            parts.append(f"{each.arg}: {self._taken(source, each.annotation)}{end}")
        if given.kwarg:
            parts.append(f"**{given.kwarg.arg}: {self._taken(source, given.kwarg.annotation)}")
        variables = f"[{', '.join(map(ast.unparse, node.type_params))}]" if node.type_params else ""
        return f"    def {node.name}{variables}({', '.join(parts)}) -> {returns}:\n        {body}"

    def _taken(self, source: "_Source", annotation: ast.expr | None) -> str:
        """Return the type of an argument: faces are handed on as what they stand for."""
        assert annotation is not None, f"{self._kind}: an argument without a type"
        return ast.unparse(
            _Names(self._stub, source, self._own, faced=True, taken=True).visit(annotation)
        )

    def _returned(self, source: "_Source", annotation: ast.expr | None) -> str:
        """Return the type of what comes back: it has a face itself, but not what is in it."""
        if annotation is None:
            return "None"
        return ast.unparse(
            _Names(self._stub, source, self._own, faced=True, taken=False).visit(annotation)
        )


class _Names(ast.NodeTransformer):
    """Turns the names in an annotation into what they are called in the stub."""

    def __init__(
        self, stub: Stub, source: "_Source", own: set[str], *, faced: bool, taken: bool
    ) -> None:
        self._stub = stub
        self._source = source
        self._own = own
        self._faced = faced
        self._taken = taken

    def visit_Constant(self, node: ast.Constant) -> ast.expr:
        if isinstance(node.value, str):
            return typing.cast("ast.expr", self.visit(ast.parse(node.value, mode="eval").body))
        return node

    def visit_Subscript(self, node: ast.Subscript) -> ast.expr:
        name = ast.unparse(node.value)
        if name == "Literal":
            return ast.Subscript(self.visit(node.value), node.slice)
        if name in ITERATORS and not self._taken:
            first = node.slice.elts[0] if isinstance(node.slice, ast.Tuple) else node.slice
            inner = _Names(self._stub, self._source, self._own, faced=True, taken=False).visit(
                first
            )
            return ast.Subscript(_name(self._stub.use("collections.abc", "Iterator")), inner)
        inside = _Names(self._stub, self._source, self._own, faced=self._taken, taken=self._taken)
        return ast.Subscript(self.visit(node.value), inside.visit(node.slice))

    def visit_BinOp(self, node: ast.BinOp) -> ast.AST:
        # Only an asyncio store accepts a job space instead of a client.
        is_job_space = isinstance(node.right, ast.Name) and node.right.id == "JobSpace"
        return self.visit(node.left) if is_job_space else self.generic_visit(node)

    def visit_Name(self, node: ast.Name) -> ast.expr:
        if node.id in self._source.type_variables:
            return node
        if node.id not in self._source.origins:
            assert hasattr(builtins, node.id), f"{self._source.name}: whose is {node.id}?"
            # In a class that has a method `list` that is what `list` means.
            return _name(f"builtins.{node.id}") if node.id in self._own else node
        module, name = self._source.origins[node.id]
        if self._faced and name in CLIENTS:
            face = self._stub.use(FACE, "BlockingProxy")
            return _name(f"{self._stub.use(BLOCKING, 'Client')} | {face}" if self._taken else face)
        if self._faced and self._taken and name in SESSIONS:
            return _name(self._stub.use(BLOCKING, "Session"))
        kind = getattr(importlib.import_module(module), name, None)
        is_ours = module.startswith(("coord.recipes", "coord.workers"))
        if not (self._faced and is_ours and inspect.isclass(kind) and has_waits(kind)):
            return _name(self._stub.use(module, name))
        if not getattr(kind, "_is_protocol", False):
            return _name(self._stub.face_of(kind))
        if not self._taken:
            return _name(self._stub.use(FACE, "BlockingProxy"))
        # Of the gates that a recipe takes there are several, and they have no class in common.
        is_recipes_port = module == "coord.recipes.parts.interfaces"
        return _name("object" if is_recipes_port else self._stub.use(module, name))


class _Source:
    """A module's text: its classes, and where each name in it comes from."""

    def __init__(self, name: str) -> None:
        self.name = name
        module = importlib.import_module(name)
        tree = ast.parse(inspect.getsource(module))
        self.classes = {node.name: node for node in tree.body if isinstance(node, ast.ClassDef)}
        self.type_variables = {
            each.name for each in ast.walk(tree) if isinstance(each, ast.TypeVar)
        }
        own = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name)}
        self.origins = {each: (name, each) for each in (own & set(vars(module))) | {*self.classes}}
        for node in ast.walk(tree):
            if isinstance(node, ast.ImportFrom) and node.module:
                for alias in node.names:
                    self.origins[alias.asname or alias.name] = (node.module, alias.name)


def _assigned(node: ast.FunctionDef | ast.AsyncFunctionDef) -> Iterator[tuple[str, ast.expr]]:
    """Yield the public attributes an object is made with, and their types."""
    types = {each.arg: each.annotation for each in (*node.args.args, *node.args.kwonlyargs)}
    for item in ast.walk(node):
        targets = item.targets if isinstance(item, ast.Assign) else []
        if isinstance(item, ast.AnnAssign):
            targets = [item.target]
        for target in targets:
            if not isinstance(target, ast.Attribute) or target.attr.startswith("_"):
                continue
            given = item.annotation if isinstance(item, ast.AnnAssign) else None
            if given is None and isinstance(item, ast.Assign):
                match item.value:
                    case ast.Name(id=name):
                        given = types.get(name)
                    case ast.Constant(value=value):
                        given = _name(type(value).__name__)
            assert given is not None, f"write down the type of self.{target.attr}"
            yield target.attr, given


def _name(text: str) -> ast.expr:
    return ast.parse(text, mode="eval").body


def _summary(kind: type) -> str:
    return (inspect.getdoc(kind) or "").splitlines()[0]


def stub(path: Path) -> str:
    """Return what a stub has to be."""
    return tidied(Stub(*STUBS[path]).text(), path)


def tidied(text: str, path: Path) -> str:
    """Return the text of a stub as the linter wants it."""
    for words in (("check", "--fix", "--quiet", "--select", "I,F401"), ("format",)):
        command = [sys.executable, "-m", "ruff", *words, "--stdin-filename", str(path), "-"]
        done = subprocess.run(command, input=text, capture_output=True, text=True, check=True)
        text = done.stdout
    return text


def write_stubs() -> None:
    """Write every stub anew."""
    for path in STUBS:
        path.write_text(stub(path))
