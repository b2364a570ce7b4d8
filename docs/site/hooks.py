"""Makes a site of the repository's Markdown files, which stay readable without it.

The site has the layout of the repository, so that the same links work in both. The navigation is
made from the tables of docs/README.md and of the READMEs that it lists. A link to another file or
to a folder leads to a page that shows it.
"""

import gc
import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page
from mkdocs.utils import get_relative_url

from docs.site.commands import commands_on, help_sections
from docs.site.reference import reference_pages

ROOT = Path(__file__).resolve().parents[2]
CONTENTS = "docs/README.md"
GUIDE = "docs/guide/README.md"
API = "docs/api/README.md"
COMMANDS = "docs/commands"
MERMAID = ROOT / "build/mermaid/node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js"
_ROW = re.compile(r"^\| \[([^\]]+)\]\(([^)#]+\.md)(#[\w-]+)?\)", re.MULTILINE)
_LINK = re.compile(r"(?<=\]\()(?!\w+:)[^)#\s]+")

# The syntax trees of all modules stay in memory, where the collector would scan them very often.
gc.set_threshold(200_000, 20, 20)

Navigation = list["str | dict[str, str | Navigation]"]


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add all pages with what they link to, and set the navigation."""
    pages = {path: (ROOT / path).read_text() for path in ("README.md", CONTENTS)}
    reference: Navigation = []
    for title, name, markdown in reference_pages(config):
        path = _resolve(API, name)
        pages[path] = markdown
        reference.append({title: path})

    def entries(index: str, table: str, within: str = "") -> Navigation:
        found: Navigation = []
        for title, target, section in _ROW.findall(table):
            path = _resolve(index, target)
            if path not in pages and path.startswith(within):
                pages[path] = (ROOT / path).read_text()
                below = reference if path == API else []
                if path.endswith("/README.md") and not below:
                    below = entries(path, pages[path], posixpath.dirname(path))
                # A page that several rows share is listed by its own heading.
                found.append(path if section else {title: [path, *below] if below else path})
        return found

    config.nav = [{"Home": ["README.md", {"All pages": CONTENTS}]}]
    for section in pages[CONTENTS].split("\n## ")[1:]:
        config.nav.append({section.partition("\n")[0]: entries(CONTENTS, section)})
    for each in ROOT.glob("docs/**/*.md"):
        if each.relative_to(ROOT).as_posix() not in pages:
            raise PluginError(f"{each} needs a row in its folder's README.md, or in {CONTENTS}")

    for path, markdown in pages.items():
        _add_page(files, config, path, markdown)
    files.append(File.generated(config, "mermaid.js", abs_src_path=str(MERMAID)))
    chapters = (_resolve(GUIDE, target) for _, target, _ in _ROW.findall(pages[GUIDE]))
    guide = "\n".join(_with_site_links(files, path) for path in (GUIDE, *chapters))
    files.append(File.generated(config, "llms.txt", content=guide))
    return files


def on_page_content(html: str, page: Page, **_: object) -> str:
    """Unescape bars in tables as GitHub does, and load our Mermaid before the theme fetches one."""
    html = re.sub(r"<td>.*", lambda cell: cell[0].replace("\\|", "|"), html)
    if 'class="mermaid"' not in html:
        return html
    return f'{html}<script src="{get_relative_url("mermaid.js", page.url)}"></script>'


def _with_site_links(files: Files, path: str) -> str:
    """Return the Markdown of a page, with links that work from the root of the site."""
    markdown = files.src_uris[path].content_string
    return _LINK.sub(lambda link: files.src_uris[_resolve(path, link[0])].url, markdown)


def _resolve(page: str, target: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), target))


def _add_page(files: Files, config: MkDocsConfig, path: str, markdown: str) -> None:
    if path in files.src_uris:
        return
    file = File.generated(config, path, content="")
    files.append(file)

    def follow(link: re.Match[str]) -> str:
        added = _add_target(files, config, _resolve(path, link[0]))
        return posixpath.relpath(added, posixpath.dirname(path) or ".") if added else link[0]

    names = commands_on(markdown) if posixpath.dirname(path) == COMMANDS else []
    file.content_string = _LINK.sub(follow, markdown) + "".join(map(help_sections, names))


def _add_target(files: Files, config: MkDocsConfig, path: str) -> str | None:
    """Add what a link leads to, and return its path in the site. MkDocs reports a missing one."""
    source = ROOT / path
    if not source.exists():
        return None
    if source.suffix == ".png":
        if path not in files.src_uris:
            files.append(File.generated(config, path, abs_src_path=str(source)))
        return path
    if (source / "README.md").exists():
        return _add_target(files, config, f"{path}/README.md")
    head = f"---\nsearch: {{exclude: true}}\n---\n# `{path}`\n\n"
    if source.suffix == ".md":
        markdown = source.read_text()
    elif source.is_dir():
        names = sorted(each.name for each in source.glob("[!._]*"))
        path, markdown = f"{path}/README.md", head + "".join(f"- [{n}]({n})\n" for n in names)
    else:
        path, markdown = f"{path}.md", f"{head}````{source.suffix[1:]}\n{source.read_text()}\n````"
    _add_page(files, config, path, markdown)
    return path
