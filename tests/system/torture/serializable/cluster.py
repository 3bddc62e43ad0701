"""The nodes, the code and the faults of a run."""

import argparse
import pathlib
from collections.abc import Callable
from typing import Any

import databases
import faults
from cluster import Cluster, Node
from engines import Engine
from failover import fail_over
from features import archive, releases
from history import History
from storm import Storm

ENTITIES = pathlib.Path(__file__).resolve().parent / "entities"
MODULES = {"red": "list", "blue": "list", "desk": "desk", "tag": "tag", "lib/steps": "lib/steps"}
TOPOLOGY = "QUOKKA_CLUSTER__TOPOLOGY"
GUARD = "'UNCHANGED'"  # the command name of the row that guards an entity which is only read
GAP_GUARD = "UNION ALL SELECT 1 FROM DUAL WHERE"  # precedes the locking read of the other guards
# Pattern, probability and longest delay. They widen the time between a read and what rests on it.
DELAYS = [(f"{GUARD}|{GAP_GUARD}", 0.4, 0.2), (faults.APPEND, 0.2, 0.03), ("", 0.03, 0.03)]


def sources(shape: int) -> dict[str, str]:
    """The modules by name, with this many migrations."""
    migrations = "".join(f"  m{n}: (state) => {{ state.shape += 1; }},\n" for n in range(shape))
    files = {name: (ENTITIES / f"{file}.js").read_text() for name, file in MODULES.items()}
    generated = f"export const SHAPE = {shape};\nexport const reshape = {{\n{migrations}}};\n"
    return {**files, "lib/shape": generated}


class ListCluster(Cluster):
    """Three nodes, even on SQLite. One of them begins as the owner of every shard, so that
    entities have two writers."""

    types = ("red", "blue", "desk", "tag")
    has_views = False

    def __init__(
        self, options: argparse.Namespace, engine: Engine, place: pathlib.Path, seed: int
    ) -> None:
        self.is_without_guards = options.without_guards
        super().__init__(options, engine, place, seed)
        self.history = History(["setup", "operations", "creations", "logs"])
        self.history.patience = options.patience
        self.history.setup.append(
            {
                "has_two_phase_commit": engine.name == "vitess",
                "is_without_guards": self.is_without_guards,
            }
        )
        self.shape = 1

    def choose(self) -> None:
        super().choose()
        self.size, self.topology = 3, "elected"
        self.has_short_timeouts = self.has_small_limits = False
        if self.is_without_guards:
            self.has_failovers, self.failovers = False, 0
        # With few shards, most races end at the key of the log. With many, they reach the guards.
        self.shards = 64 if self.is_without_guards else self.random.choice([4, 64])

    async def feature_settings(self) -> dict[str, str]:
        return await archive.configure(self) | await releases.configure(self)

    def set_up_node(self, node: Node, number: int) -> None:
        node.environment[TOPOLOGY] = "single" if number == 2 else "elected"
        (node.directory / "entities" / "lib").mkdir()
        for name, text in sources(self.shape).items():
            node.write_module(name, text)

    async def prepare_database(self) -> None:
        for name in self.relay.to_database:
            await self.relay.order(name, delays=DELAYS)
        if self.is_without_guards:
            disabled = "FROM DUAL WHERE 0 AND".ljust(len(GAP_GUARD))
            for name in self.relay.to_database:
                await self.relay.order(name, rewrite=[GAP_GUARD, disabled])
            await self.engine.database.primary.run(
                f"USE {databases.SCHEMA}", *map(disable_guards, ("red", "blue")), timeout=120
            )


def disable_guards(table: str) -> str:
    """A trigger that moves each guard to a version with which no writer conflicts."""
    return (
        f"CREATE TRIGGER disable_guards_{table} BEFORE INSERT ON {table} FOR EACH ROW SET "
        f"NEW.version = IF(NEW.command_name = {GUARD}, 1000000 + CONNECTION_ID(), NEW.version)"
    )


async def kill_and_reconfigure(storm: Storm) -> dict[str, Any]:
    """The node may come back as the owner of every shard."""
    for node in storm.cluster.nodes:
        node.environment[TOPOLOGY] = storm.random.choice(["elected", "single"])
    return await faults.kill_node(storm)


class ListStorm(Storm):
    """Has few outages of the database, because anomalies need concurrent commits."""

    def kinds(self) -> dict[Callable[..., Any], int]:
        kinds = {kill_and_reconfigure: 5, faults.freeze_node: 8, faults.partition_nodes: 3}
        if not self.engine.port:
            return kinds | {faults.lock_file: 2}
        kinds |= {faults.disrupt_writes: 12, faults.cut: 4, faults.freeze_at_statement: 4}
        if not self.database:
            return kinds | {faults.kill_tablet: 4, faults.kill_gate: 2}
        kinds |= {faults.kill_connections: 2, faults.kill_queries: 2, faults.kill_database: 1}
        return kinds | ({fail_over: 4} if self.cluster.has_failovers else {})

    def statements(self) -> list[str]:
        return [GUARD, faults.APPEND, "INSERT INTO `?quokka_unique", *releases.STATEMENTS]
