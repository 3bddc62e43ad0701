"""The arguments, and the order of the parts."""

import argparse
import asyncio
import signal
import tempfile
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import docs, scenarios
from .language import LANGUAGES, Language, Modules, modules_of_docs
from .measure import measure
from .node import Node, serving
from .report import Failure, Report
from .truth import run_fault_test
from .wire import refusing

PARTS = ["check", "scenarios", "docs", "truth"]


@dataclass
class Options:
    binary: Path
    languages: list[str]
    parts: list[str]
    scenarios: list[dict[str, Any]]
    measures: bool


def read_options() -> Options:
    parser = argparse.ArgumentParser(description="Tests the clients that quokka generates.")
    parser.add_argument("languages", nargs="*", metavar="LANGUAGE", help=", ".join(LANGUAGES))
    parser.add_argument("--binary", required=True, type=Path, help="the quokka binary to test")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--only", default="", help="filter parts and scenarios by name")
    choice.add_argument("--measure", action="store_true", help="measure each client's overhead")
    given = parser.parse_args()
    for name in given.languages:
        if name not in LANGUAGES:
            parser.error(f"unknown language {name}; choose from {', '.join(LANGUAGES)}")
    if not given.binary.is_file():
        parser.error(f"{given.binary} not found")
    parts = [part for part in PARTS if given.only in part]
    chosen = [one for one in scenarios.load() if "scenarios" in parts or given.only in one["name"]]
    if not parts and not chosen:
        parser.error(f"no part or scenario has {given.only!r} in its name")
    if given.measure:
        parts, chosen = [], []
    languages = [name for name in LANGUAGES if name in given.languages or not given.languages]
    return Options(given.binary.absolute(), languages, parts, chosen, given.measure)


class Run:
    """The test run for one language."""

    def __init__(self, language: Language, options: Options, report: Report) -> None:
        self.language = language
        self.options = options
        self.report = report
        self.is_built = False
        self.server_of_docs: Node | None = None

    async def test(self, of_docs: Modules) -> None:
        name = self.language.name
        async with AsyncExitStack() as stack:
            await self.report.test(f"{name} build", self.build(of_docs, stack))
            if not self.is_built:
                return
            async with asyncio.TaskGroup() as group:
                group.create_task(self.check_and_docs())
                if chosen := self.options.scenarios:
                    group.create_task(scenarios.play_all(self.language, chosen, self.report))
                if "truth" in self.options.parts:
                    test = run_fault_test(self.language)
                    group.create_task(self.report.test(f"{name} truth", test))

    async def build(self, of_docs: Modules, stack: AsyncExitStack) -> str:
        language = self.language
        if "docs" in self.options.parts:
            database = language.work.parent / f"docs-{language.name}.sqlite"
            server = serving(language.binary, database, of_docs)
            self.server_of_docs = await stack.enter_async_context(server)
            docs.write_blocks(language, self.server_of_docs.address)
        else:
            docs.write_blocks(language, stack.enter_context(refusing()))
        await language.generate_clients(of_docs)
        await language.plug("build")
        self.is_built = True
        return "done"

    async def check_and_docs(self) -> None:
        name = self.language.name
        if "check" in self.options.parts or self.server_of_docs:
            await self.report.test(f"{name} check", self.check())
        if node := self.server_of_docs:
            await self.report.test(f"{name} docs", docs.run_blocks(self.language, node))

    async def check(self) -> str:
        await self.language.plug("check")
        return "clean"


async def test_all(options: Options, place: Path, report: Report) -> None:
    whole = asyncio.current_task()
    assert whole

    def interrupt() -> None:
        # A second signal must not interrupt the cleanup.
        if not whole.cancelling():
            whole.cancel()

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, interrupt)
    of_docs = modules_of_docs(place)
    runs = []
    async with asyncio.TaskGroup() as group:
        for name in options.languages:
            (place / name).mkdir()
            language = Language(name, options.binary, place / name, options.measures)
            try:
                missing = (await language.plug("missing")).strip()
            except Failure as failure:
                report.fail(f"{name} toolchain", str(failure))
                continue
            if missing:
                print(f"skipped: the client for {name}: {missing}", flush=True)
                continue
            runs.append(Run(language, options, report))
            group.create_task(runs[-1].test(of_docs))
    # Measure sequentially, after all builds have finished.
    for run in runs:
        if options.measures and run.is_built:
            await report.test(run.language.name, measure(run.language))


def main() -> int:
    options = read_options()
    report = Report()
    with tempfile.TemporaryDirectory(prefix="quokka-suite-") as place:
        try:
            asyncio.run(test_all(options, Path(place), report))
        except asyncio.CancelledError:
            print("clients: interrupted")
            return 130
    print(f"clients: {report.passed} passed, {report.failed} failed")
    return 1 if report.failed else 0
