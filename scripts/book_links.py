"""An mdBook preprocessor for links that work in the repository, but would not on the site.

A link to a file outside the manual becomes that file's path, because the repository has no public
address. A link to a README.md leads to index.html, which is what mdBook names that page.
"""

import json
import posixpath
import re
import sys

LINK = re.compile(r"\[([^\[\]]+)\]\((?!\w+:)([^)#\s]+)(#[^)\s]*)?\)")


def rewrite(link: re.Match[str], folder: str) -> str:
    text, target, anchor = link.groups(default="")
    path = posixpath.normpath(posixpath.join("docs", folder, target))
    if path.startswith("docs/"):
        return f"[{text}]({re.sub(r'README[.]md$', 'index.md', target)}{anchor})"
    return f"`{path}`" if path.endswith(text.strip("`")) else f"{text} (`{path}`)"


def visit(items: list) -> None:
    for item in items:
        if isinstance(item, dict) and (chapter := item.get("Chapter")):
            folder = posixpath.dirname(chapter["path"])
            chapter["content"] = LINK.sub(
                lambda link, folder=folder: rewrite(link, folder), chapter["content"]
            )
            visit(chapter["sub_items"])


# mdBook first asks with `supports RENDERER`, which exit code 0 confirms.
if __name__ == "__main__" and len(sys.argv) == 1:
    _context, book = json.load(sys.stdin)
    visit(book["items"])
    json.dump(book, sys.stdout)
