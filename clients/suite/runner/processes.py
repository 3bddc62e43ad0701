"""Programs that are started, and stopped with all their children whatever happens."""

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

# Seconds. Only there to end what hangs: no machine that works at all comes near it.
PATIENCE = 600
LINE_BYTES_MAX = 64 << 20


@dataclass
class Program:
    process: Process
    log: IO[bytes]

    def output(self) -> str:
        """The end of what it has printed."""
        size = os.fstat(self.log.fileno()).st_size
        return os.pread(self.log.fileno(), 8000, max(0, size - 8000)).decode(errors="replace")


@asynccontextmanager
async def started(
    arguments: Sequence[str | Path],
    folder: Path,
    settings: Mapping[str, str] | None = None,
    *,
    converses: bool = False,
) -> AsyncIterator[Program]:
    """Runs a program until the block ends. One that converses has pipes for input and output."""
    # quokka takes all variables that begin so for its settings.
    environment = {
        name: value for name, value in os.environ.items() if not name.startswith("QUOKKA_")
    }
    with tempfile.TemporaryFile() as log:
        try:
            process = await asyncio.create_subprocess_exec(
                *arguments,
                cwd=folder,
                env={**environment, **(settings or {})},
                stdin=PIPE if converses else DEVNULL,
                stdout=PIPE if converses else log,
                stderr=log,
                limit=LINE_BYTES_MAX,
                start_new_session=True,
            )
        except OSError as error:
            raise Failure(f"{arguments[0]} cannot be started: {error.strerror}") from None
        try:
            yield Program(process, log)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()


async def run(
    arguments: Sequence[str | Path], folder: Path, settings: Mapping[str, str] | None = None
) -> str:
    """Runs a program that has to succeed, and gives what it printed."""
    async with started(arguments, folder, settings) as program:
        try:
            async with asyncio.timeout(PATIENCE):
                code = await program.process.wait()
            if code == 0:
                return program.output()
            ending = f"ended with {code}"
        except TimeoutError:
            ending = f"has not ended after {PATIENCE} s"
        raise Failure(f"{shlex.join(map(str, arguments))} {ending}:\n{program.output()}")
