"""Serves the files of the pages, which browsers cache.

File URLs contain a hash of all files, so a page never mixes two versions. The response for a page
has a Link header with all files that the page will request. So the browser can request
them in parallel, instead of finding one after the other.
"""

import hashlib
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from coord.workers.console.responses import error_response

FOLDER = Path(__file__).with_name("pages")
TYPES = {".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}
CACHE_FOREVER = "max-age=31536000, immutable"
_IMPORT = re.compile(rb'^import [^;]* from "\./(\w+\.js)";$', re.MULTILINE)


def file_routes() -> list[Route]:
    """Return the routes of the files and, last, the route of all pages, which share index.html."""
    files = {path.name: path.read_bytes() for path in sorted(FOLDER.iterdir()) if path.is_file()}
    version = hashlib.sha256(b"".join(files.values())).hexdigest()[:16]
    index = files.pop("index.html").replace(b"/pages/", f"/pages/{version}/".encode())

    def build_link_header(request: Request) -> str:
        """Return the Link header for a page."""
        base = request.scope["root_path"]
        group, _, name = request.path_params["path"].strip("/").partition("/")
        group = group or "overview"
        module = f"{group.removesuffix('s') if name else group}.js"  # as main.js finds it
        scripts = dict.fromkeys([*_walk_imports(files, "main.js"), *_walk_imports(files, module)])
        links = [f"<{base}/pages/{version}/{script}>; rel=modulepreload" for script in scripts]
        if module in files:
            links.append(f"<{base}/api/session>; rel=preload; as=fetch; crossorigin")
        return ", ".join(links)

    async def serve_file(request: Request) -> Response:
        name = request.path_params["name"]
        if name not in files or request.path_params["version"] != version:
            return error_response("this file does not exist; reload the page", 404)
        headers = {"cache-control": CACHE_FOREVER}
        return Response(files[name], headers=headers, media_type=TYPES[Path(name).suffix])

    async def serve_page(request: Request) -> Response:
        headers = {"cache-control": "no-cache", "link": build_link_header(request)}
        html = index.replace(b'="/', b'="%s/' % request.scope["root_path"].encode())
        return Response(html, headers=headers, media_type="text/html")

    return [
        Route("/pages/{version}/{name}", serve_file, methods=["GET"]),
        Route("/{path:path}", serve_page, methods=["GET"]),
    ]


def _walk_imports(files: Mapping[str, bytes], script: str) -> Iterator[str]:
    """Yield a script and everything that it imports; nothing if it does not exist."""
    if script in files:
        yield script
        for imported_name in _IMPORT.findall(files[script]):
            yield from _walk_imports(files, imported_name.decode())
