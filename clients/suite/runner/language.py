"""A language's temporary directory and plugin."""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from . import REPOSITORY, SUITE
from .processes import run

LANGUAGES = ["typescript", "python", "go", "rust", "java"]


@dataclass(frozen=True)
class Modules:
    """The module directories that a server serves or a client is generated from."""

    entities: Path
    views: Path | None = None

    @staticmethod
    def of(project: Path) -> "Modules":
        views = project / "views"
        return Modules(project / "entities", views if views.is_dir() else None)

    def arguments(self) -> list[str | Path]:
        views: list[str | Path] = ["--views", self.views] if self.views else []
        return ["--entities", self.entities, *views]


def modules_of_docs(place: Path) -> Modules:
    """The bank example with its view and the suite's collection, copied to `place`."""
    entities = place / "entities-of-docs"
    shutil.copytree(REPOSITORY / "examples/bank/entities", entities)
    shutil.copy(SUITE / "entities/product.js", entities)
    views = place / "views-of-docs"
    views.mkdir()
    shutil.copy(REPOSITORY / "benches/views/account_by_owner.js", views)
    return Modules(entities, views)


@dataclass(frozen=True)
class Language:
    name: str
    binary: Path
    work: Path
    is_measured: bool

    @property
    def program(self) -> Path:
        return SUITE / self.name / "plug"

    def settings(self) -> dict[str, str]:
        cache = Path(os.environ.get("QUOKKA_SUITE_CACHE") or Path.home() / ".cache/quokka-suite")
        cache.mkdir(parents=True, exist_ok=True)
        measure = {"QUOKKA_SUITE_MEASURE": "1"} if self.is_measured else {}
        # A private TMPDIR, so that a killed compiler leaves nothing behind.
        temporary = self.work.parent / "temporary"
        temporary.mkdir(exist_ok=True)
        return {"QUOKKA_SUITE_CACHE": str(cache.resolve()), "TMPDIR": str(temporary), **measure}

    async def plug(self, call: str) -> str:
        return await run([self.program, call], self.work, self.settings())

    async def generate_clients(self, of_docs: Modules) -> None:
        projects = {
            "suite": Modules.of(SUITE),
            "awkward": Modules.of(SUITE / "awkward"),
            "docs": of_docs,
        }
        for entities in sorted(REPOSITORY.glob("examples/*/entities")):
            projects[entities.parent.name] = Modules.of(entities.parent)
        for name, modules in projects.items():
            directory = self.work / "clients" / name
            arguments = ["client", self.name, "--to", str(directory), *modules.arguments()]
            package = ["--package", f"clients.{name}"] if self.name == "java" else []
            await run([self.binary, *arguments, *package], self.work)
