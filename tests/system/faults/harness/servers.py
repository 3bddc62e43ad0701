"""Database servers, shared by the scenarios of one engine, and copies of their schemas."""
import os
import pathlib
import re
import shutil
import subprocess
import threading

import databases
import wire

from . import ROOT
from .waiting import LOOP, on_loop

TOOLS = ROOT / "tests" / "tools"
OPTIONS = {
    "mariadb": ["--max-connections=500"],
    "mysql9": ["--max-connections=500", "--performance-schema=OFF",
               "--innodb-redo-log-capacity=32M", "--plugin-load-add=semisync_source.so"],
}


def is_installed(engine):
    path = os.environ["PATH"] + ":/usr/sbin:/usr/local/sbin"
    if engine == "mariadb":
        return bool(shutil.which("mariadbd", path=path))
    if engine == "vitess":
        return subprocess.run([TOOLS / "vitess", "is-installed"]).returncode == 0
    home = pathlib.Path(os.environ.get("MYSQL9_HOME") or pathlib.Path.home() / ".cache/mysql9")
    return (home / "root/usr/sbin/mysqld").exists() or bool(mysql_program("mysqld", path))


def mysql_program(name, path=None):
    """Finds a MySQL executable. MariaDB installs its own under the same names."""
    for directory in (path or os.environ["PATH"]).split(":"):
        if program := shutil.which(name, path=directory):
            version = subprocess.run([program, "--version"], capture_output=True, text=True).stdout
            # Some MariaDB tools print only their own version number, such as 3.5.
            if re.search(r"Ver ([89]|\d\d)\.", version) and "MariaDB" not in version:
                return program
    return None


class Session:
    """A connection as root to the server whose files are in `directory`."""

    def __init__(self, directory, schema=""):
        self.connection = on_loop(wire.Connection.open(str(directory / "socket"), schema))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        LOOP.call_soon_threadsafe(self.connection.close)

    def run(self, *statements):
        """Returns the rows of the last statement, with all values as strings."""
        return [on_loop(self.connection.run(statement)) for statement in statements][-1]


def sql(directory, *statements, schema=""):
    with Session(directory, schema) as session:
        return session.run(*statements)


def dump(directory, schema):
    """Returns statements that recreate a schema as it is at this moment."""
    with Session(directory, schema) as session:
        session.run("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        objects = session.run("SHOW FULL TABLES")
        tables = [name for name, kind in objects if kind != "VIEW"]
        statements = [session.run(f"SHOW CREATE TABLE `{table}`")[0][1] for table in tables]
        for table in tables:
            statements += dump_rows(session, table)
        statements += [session.run(f"SHOW CREATE VIEW `{name}`")[0][1]
                       for name, kind in objects if kind == "VIEW"]
        for _, name, *_ in session.run(f"SHOW PROCEDURE STATUS WHERE Db = '{schema}'"):
            statements.append(session.run(f"SHOW CREATE PROCEDURE `{name}`")[0][2])
        return statements


def dump_rows(session, table):
    columns = [f"`{name}`" for name, *_ in session.run(f"SHOW COLUMNS FROM `{table}`")]
    encoded = ", ".join(f"HEX(CAST({column} AS BINARY))" for column in columns)
    rows = [", ".join("NULL" if value is None else f"UNHEX('{value}')" for value in row)
            for row in session.run(f"SELECT {encoded} FROM `{table}`")]
    return [f"INSERT INTO `{table}` VALUES ({'), ('.join(rows)})"] if rows else []


class Servers:
    """The MariaDB or MySQL servers of a run. Each starts when it is first needed.

    They have a synced binary log, GTIDs and distinct server ids, as replicating servers do.
    """

    def __init__(self, engine, directory):
        self.engine, self.directory = engine, directory
        self.template, self.by_role, self.lock = None, {}, threading.Lock()

    def get(self, role):
        with self.lock:
            if role not in self.by_role:
                self.template = self.template or databases.template(self.engine, self.directory)
                options = databases.REPLICATED[self.engine] + OPTIONS[self.engine]
                server = databases.Server(self.engine, self.directory, options)
                shutil.copytree(self.template / "data", server.directory / "data")
                self.by_role[role] = server
                server.start()
            return self.by_role[role]

    def close(self):
        with self.lock:
            for server in self.by_role.values():
                server.remove()


class Vitess:
    """A keyspace in the shards -80 and 80-."""

    def __init__(self, directory):
        self.directory, self.port = directory / "vitess", databases.free_port()
        self.url = f"mysql://root@127.0.0.1:{self.port}/quokka"

    def run(self, command, *arguments):
        """Runs a command of tests/tools/vitess."""
        subprocess.run([TOOLS / "vitess", command, self.directory, *arguments],
                       check=True, stdin=subprocess.DEVNULL, capture_output=True, text=True)

    def sql(self, shard, *statements):
        """Runs statements on the MySQL server of a shard, bypassing Vitess."""
        return sql(self.directory / shard, *statements)
