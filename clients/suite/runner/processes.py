"""Starts processes, and always stops them together with their children."""

import asyncio
import os
import shlex
import signal
import tempfile
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from .report import Failure

# In seconds. It only ends hung processes: no working machine comes close to it.
TIMEOUT = 600
LINE_BYTES_MAX = 64 << 20


@dataclass
class Program:
    process: Process
    log: IO[bytes]

    def output_bytes(self) -> int:
        return os.fstat(self.log.fileno()).st_size

    def output(self, start: int = 0) -> str:
        """The tail of the process's output, without its first `start` bytes."""
        start = max(start, self.output_bytes() - 8000)
        return os.pread(self.log.fileno(), 8000, start).decode(errors="replace")


@asynccontextmanager
async def started(
    arguments: Sequence[str | Path],
    directory: Path,
    settings: Mapping[str, str] | None = None,
    *,
    interactive: bool = False,
) -> AsyncIterator[Program]:
    """Runs a process until the block ends. If `interactive`, stdin and stdout are pipes."""
    # quokka reads every variable with this prefix as a setting.
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith("QUOKKA_")
    }
    with tempfile.TemporaryFile() as log:
        try:
            process = await asyncio.create_subprocess_exec(
                *arguments,
                cwd=directory,
                env={**environment, **(settings or {})},
                stdin=PIPE if interactive else DEVNULL,
                stdout=PIPE if interactive else log,
                stderr=log,
                limit=LINE_BYTES_MAX,
                start_new_session=True,
            )
        except OSError as error:
            raise Failure(f"cannot start {arguments[0]}: {error.strerror}") from None
        try:
            yield Program(process, log)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()


async def run(
    arguments: Sequence[str | Path], directory: Path, settings: Mapping[str, str] | None = None
) -> str:
    """Runs a process that must succeed, and returns its output."""
    async with started(arguments, directory, settings) as program:
        try:
            async with asyncio.timeout(TIMEOUT):
                code = await program.process.wait()
            if code == 0:
                return program.output()
            ending = f"exited with {code}"
        except TimeoutError:
            ending = f"did not exit within {TIMEOUT} s"
        raise Failure(f"{shlex.join(map(str, arguments))} {ending}:\n{program.output()}")
