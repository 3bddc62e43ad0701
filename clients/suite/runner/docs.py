"""Runs the code in a client's reference page against a real server."""

import re
import textwrap

from . import REPOSITORY
from .language import Language
from .node import Node
from .report import Failure

# The code fence tags of each language, with their file extensions.
BLOCKS = {
    "typescript": {"ts": "ts"},
    "python": {"python": "py"},
    "go": {"go": "go"},
    "rust": {"rust": "rs"},
    "java": {"java": "java", "kotlin": "kt"},
}
ADDRESS_IN_DOCS = "http://127.0.0.1:9865"
FENCED = re.compile(r"^ *```([^\n]*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


def blocks_of(language: Language) -> list[tuple[str, str]]:
    """The file extension and the code of each block."""
    page = REPOSITORY / f"docs/reference/clients/{language.name}.md"
    blocks = []
    for marks, code in FENCED.findall(page.read_text(encoding="utf-8") if page.exists() else ""):
        words = marks.split()
        if words and words[0] in BLOCKS[language.name] and "skip" not in words:
            blocks.append((BLOCKS[language.name][words[0]], textwrap.dedent(code)))
    return blocks


def write_blocks(language: Language, address: str) -> None:
    directory = language.work / "docs"
    directory.mkdir()
    for number, (extension, code) in enumerate(blocks_of(language), start=1):
        file = directory / f"{number:02}.{extension}"
        file.write_text(code.replace(ADDRESS_IN_DOCS, address), encoding="utf-8")


async def run_blocks(language: Language, node: Node) -> str:
    blocks = len(blocks_of(language))
    if not blocks:
        raise Failure(f"docs/reference/clients/{language.name}.md is missing, or has no code to run")
    output = await language.plug("docs")
    events = (await node.get("/v1/feed?limit=1000"))["events"]
    if not events:
        raise Failure(f"the code ran, but no command reached the server:\n{output}")
    return f"{blocks} blocks produced {len(events)} events"
