"""The database engines, behind one interface. One object serves all runs on its engine.

- `open(place)` provides an empty database, and `close(is_clean)` ends the run.
- `port` is where the relay forwards connections to, and `url(port)` is a node's storage URL.
- `watch()` is called once the tables exist, before the first command.
- `rows(statement)` queries the database directly and returns all values as strings.
- `view_rows(statement)` does the same on the server that stores the views.
- `transactions()` returns what was committed, in commit order.
- `remove()` ends whatever outlives a run.
"""

import asyncio
import contextlib
import os
import pathlib
import shutil
import sqlite3
import subprocess
import tempfile

import binlog
import databases
import ledger
import wire


class Engine:
    port = None
    database = None  # a `databases.Database`, if the engine has a primary and a replica
    TABLES = "SHOW TABLES"

    async def tables(self):
        return [name for [name] in await self.rows(self.TABLES)]

    async def table_rows(self, table: str) -> list[list[str | None]]:
        return await self.rows(f"SELECT * FROM `{table}`")

    async def view_rows(self, statement: str) -> list[list[str | None]]:
        return await self.rows(statement)

    async def watch(self):
        pass

    async def close(self, is_clean):
        pass

    def remove(self):
        pass


class SQLite(Engine):
    """SQLite has no binary log, so triggers copy each change into a table."""

    name = "sqlite"
    TABLES = "SELECT name FROM sqlite_schema WHERE type IN ('table', 'view')"
    CHANGES = "quokka_torture_changes"

    async def open(self, place):
        self.file = place / "quokka.sqlite"

    def url(self, port):
        return f"sqlite:{self.file}"

    def execute(self, *statements):
        with contextlib.closing(sqlite3.connect(self.file, timeout=60, isolation_level=None)) as db:
            return [db.execute(statement).fetchall() for statement in statements][-1]

    async def rows(self, statement):
        rows = await asyncio.to_thread(self.execute, statement)
        return [[None if value is None else str(value) for value in row] for row in rows]

    def trigger(self, table, action, values):
        columns = ", ".join(f"c{index}" for index in range(len(values)))
        return (
            f"CREATE TRIGGER torture_{table}_{action} AFTER {action} ON {table} BEGIN "
            f"INSERT INTO {self.CHANGES} (source, action, {columns}) "
            f"VALUES ('{table}', '{action}', {', '.join(values)}); END"
        )

    async def watch(self):
        columns = ", ".join(f"c{index}" for index in range(len(ledger.EVENT_COLUMNS)))
        event = [f"NEW.{name}" for name in ledger.EVENT_COLUMNS]
        old, new = ([f"{row}.{name}" for name in ledger.TASK_COLUMNS] for row in ("OLD", "NEW"))
        await asyncio.to_thread(
            self.execute,
            "BEGIN IMMEDIATE",
            f"CREATE TABLE {self.CHANGES} (source, action, {columns})",
            *(self.trigger(table, "INSERT", event) for table in ledger.EVENT_TABLES),
            self.trigger("quokka_tasks", "INSERT", new),
            self.trigger("quokka_tasks", "DELETE", old),
            self.trigger("quokka_tasks", "UPDATE", old + new),
            "COMMIT",
        )

    def transactions(self):
        """Triggers do not see commits. The events of one append share their `committed_at`, and
        task changes count as part of the append before them."""
        found, time_column = [], ledger.EVENT_COLUMNS.index("committed_at")
        for table, action, *row in self.execute(f"SELECT * FROM {self.CHANGES} ORDER BY rowid"):
            is_event = table in ledger.EVENT_TABLES
            if is_event and (not found or found[-1].micros != row[time_column]):
                found.append(binlog.Transaction(row[time_column], []))
            second = row[len(ledger.TASK_COLUMNS) :]
            images = {"INSERT": (None, row), "DELETE": (row, None), "UPDATE": (row, second)}
            found[-1].changes.append(binlog.Change(table, *images[action]))
        return found


class Replicated(Engine):
    """MariaDB or MySQL: a primary, and a replica that serves reads and can take over."""

    def __init__(self, name, place):
        self.name, self.template = name, databases.template(name, place)

    async def open(self, place):
        self.database = databases.Database(self.name, place, self.template, True)
        await self.database.replicate()

    async def close(self, is_clean):
        if self.database:
            await asyncio.to_thread(self.database.remove)

    @property
    def port(self):
        return self.database.primary.port

    def url(self, port):
        return f"mysql://{databases.USER}@127.0.0.1:{port}/{databases.SCHEMA}"

    async def rows(self, statement):
        return await self.database.primary.run(f"USE {databases.SCHEMA}", statement, timeout=60)

    def transactions(self, server=None):
        """A promoted replica has logged all that it replicated, so its log is complete."""
        files = binlog.files((server or self.database.primary).directory)
        return binlog.transactions(files, ledger.TABLES)


class Vitess(Engine):
    """Two shards behind a vtgate. Startup is slow, so it is reused after a clean run."""

    name = "vitess"
    SHARDS = ("-80", "80-")
    TWO_PHASE_TABLES = ("dt_state", "redo_state")
    # A killed vtgate leaves transactions open, which hold their locks until this timeout.
    TABLET_OPTIONS = "--queryserver-config-transaction-timeout=6s"

    def __init__(self):
        self.directory = None

    def tool(self, command, *arguments):
        ended = subprocess.run(
            [databases.TOOLS / "vitess", command, self.directory, *arguments],
            env={**os.environ, "TABLET_OPTIONS": self.TABLET_OPTIONS},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            start_new_session=True,
        )
        if ended.returncode:
            raise RuntimeError(f"vitess {command} failed: {ended.stderr[-2000:]}")

    async def open(self, place):
        if not self.directory:
            # Not below `place`: Vitess runs as another user, who cannot enter that.
            self.directory = pathlib.Path(tempfile.mkdtemp(prefix="torture-vitess-"))
            self.port = databases.free_port()
            await asyncio.to_thread(self.tool, "start", str(self.port), *self.SHARDS)
        self.first_files = {}
        for shard in self.SHARDS:
            for name, kind in await self.query(shard, "SHOW FULL TABLES"):
                await self.query(shard, f"DROP {kind.removeprefix('BASE ')} `{name}`")
            await self.query(shard, "FLUSH BINARY LOGS")
            self.first_files[shard] = len(binlog.files(self.directory / shard)) - 1

    async def close(self, is_clean):
        if not is_clean:
            await asyncio.to_thread(self.remove)

    def remove(self):
        if self.directory:
            self.tool("stop")
            shutil.rmtree(self.directory)
            self.directory = None

    def url(self, port):
        return f"mysql://root@127.0.0.1:{port}/quokka"

    async def query(self, shard, statement):
        async with asyncio.timeout(60):
            socket = str(self.directory / shard / "socket")
            with contextlib.closing(await wire.Connection.open(socket, "vt_quokka")) as connection:
                return await connection.run(statement)

    async def rows(self, statement):
        return [row for shard in self.SHARDS for row in await self.query(shard, statement)]

    async def view_rows(self, statement: str) -> list[list[str | None]]:
        return await self.query(self.SHARDS[0], statement)

    async def table_rows(self, table: str) -> list[list[str | None]]:
        """Any shard may lack a table that is not sharded, or whose creation was interrupted."""
        shards = [it for it in self.SHARDS if [table] in await self.query(it, self.TABLES)]
        return [row for it in shards for row in await self.query(it, f"SELECT * FROM `{table}`")]

    def transactions(self):
        """Merges the logs of the shards. Both halves of a two-phase commit change a row that has
        the transaction's id. It holds all its locks when the first half commits, so that time
        orders it correctly among the transactions that it conflicts with."""
        halves = []
        for shard in self.SHARDS:
            files = binlog.files(self.directory / shard)[self.first_files[shard] :]
            halves += binlog.transactions(files, ledger.TABLES + self.TWO_PHASE_TABLES)
        merged = {}
        for index, half in enumerate(sorted(halves, key=lambda half: half.micros)):
            changes = [change for change in half.changes if change.table in ledger.TABLES]
            ids = [
                (change.before or change.after)[0]
                for change in half.changes
                if change.table in self.TWO_PHASE_TABLES
            ]
            if changes:
                whole = binlog.Transaction(half.micros, [])
                merged.setdefault(ids[0] if ids else index, whole).changes.extend(changes)
        return list(merged.values())


def named(name, place):
    if name == "sqlite":
        return SQLite()
    return Vitess() if name == "vitess" else Replicated(name, place)
