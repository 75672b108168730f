"""MkDocs hooks for links between the manual and the rest of the repository. A warning fails the build."""

import logging
import pathlib
import re
import subprocess

DOCS = pathlib.Path(__file__).resolve().parent
LOG = logging.getLogger("mkdocs.hooks")


def on_page_markdown(markdown, page, **_):
    """The site contains only docs/, so a link to another file becomes its path."""

    def replace(link):
        target = (pathlib.Path(page.file.abs_src_path).parent / link[2]).resolve()
        if target.is_relative_to(DOCS):
            return link[0]
        if not target.exists():
            LOG.warning("%s links to the missing file %s", page.file.src_uri, link[2])
        path = str(target.relative_to(DOCS.parent))
        return f"`{path}`" if path.endswith(link[1]) else f"{link[1]} (`{path}`)"

    # Python-Markdown accepts only one word after a code fence.
    markdown = markdown.replace("```sh aws\n", "```sh\n")
    return re.sub(r"\[([^\[\]]+)\]\((\.\./[^)#]+)[^)]*\)", replace, markdown)


def on_post_build(config):
    """Checks the pages and anchors that code, messages and README files cite."""
    pattern = r"docs/[a-z0-9/.-]+\.md(#[a-z0-9-]+)?"
    command = ["git", "grep", "-oE", pattern, "--", ":!CHANGELOG.md", ":!crates/runbook/tests/runbooks"]
    citations = subprocess.run(command, cwd=DOCS.parent, capture_output=True, text=True, check=False).stdout
    for citation in citations.splitlines():
        page, _, anchor = citation.split(":docs/")[1].partition("#")
        built = pathlib.Path(config.site_dir, page).with_suffix(".html")
        if not built.exists() or (anchor and f'id="{anchor}"' not in built.read_text()):
            LOG.warning("%s does not exist", citation)
