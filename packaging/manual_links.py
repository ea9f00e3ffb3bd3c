#!/usr/bin/env python3
"""Rewrites the links that lead out of the manual's site, and fails if a link within it is broken: manual_links.py SITE

The site contains only docs/. A link to another file of the repository becomes text that names the file, except that
src/lib.rs stands for the Rust library's documentation. Links within that documentation are not checked.
"""

import functools
import html
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

DOCS = Path(__file__).resolve().parent.parent / "docs"
LIBRARY = "rust/balsa/index.html"
RELATIVE_LINK = re.compile(r'<a href="(\.\./[^"#]*)[^>]*>(.*?)</a>', re.DOTALL)
# Examples cannot match, since their `<` is escaped.
ADDRESS = re.compile(r'<\w+\b[^<>]*? (?:href|src)="([^"]*)"')


def rewrite(site: Path, page: Path) -> None:
    def replacement(link: re.Match[str]) -> str:
        target = Path(os.path.normpath(DOCS / page.parent.relative_to(site) / link[1]))
        # mdBook has changed the extension of every link to a page.
        if target.suffix == ".html" and not target.exists():
            target = target.with_suffix(".md")
        if target.is_relative_to(DOCS) or not target.is_relative_to(DOCS.parent) or not target.exists():
            return link[0]
        path = str(target.relative_to(DOCS.parent))
        if path == "src/lib.rs" and (site / LIBRARY).exists():
            return f'<a href="{os.path.relpath(site / LIBRARY, page.parent)}">{link[2]}</a>'
        place = "" if path in link[2] else f"<code>{path}</code> "
        return f"{link[2]} ({place}in the source code)"

    page.write_text(RELATIVE_LINK.sub(replacement, page.read_text(encoding="utf-8")), encoding="utf-8")


@functools.cache
def anchors(page: Path) -> set[str]:
    return set(re.findall(r' id="([^"]*)"', page.read_text(encoding="utf-8")))


def broken_links(site: Path, page: Path) -> Iterator[str]:
    for address in ADDRESS.findall(page.read_text(encoding="utf-8")):
        link = urlsplit(html.unescape(address))
        if link.scheme:
            continue
        target = (page.parent / unquote(link.path)).resolve() if link.path else page
        exists = target.is_relative_to(site) and target.is_file()
        if not exists or (link.fragment and unquote(link.fragment) not in anchors(target)):
            yield f"{page.relative_to(site)}: broken link to {address}"


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    site = Path(sys.argv[1]).resolve()
    pages = sorted(page for page in site.rglob("*.html") if not page.is_relative_to(site / "rust"))
    for page in pages:
        rewrite(site, page)
    if broken := [line for page in pages for line in broken_links(site, page)]:
        sys.exit("\n".join(broken))


if __name__ == "__main__":
    main()
