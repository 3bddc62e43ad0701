"""Configures, starts and stops the nodes of a run and the relay in front of them."""

import asyncio
import contextlib
import itertools
import json
import math
import os
import pathlib
import random
import signal
import subprocess
import sys

import client
import databases
import features
import history
import model

HERE = pathlib.Path(__file__).resolve().parent
# A busy machine must not make handlers fail.
ALWAYS = {"HANDLERS__PROCESSES": "1", "HANDLERS__TIME_LIMIT": "5s"}
# Short timeouts: more outcomes are unknown, and more callers give up.
SHORT_TIMEOUTS = {
    "COMMANDS__TIMEOUT": "3s",
    "COMMANDS__BUNDLE_TIMEOUT": "3s",
    "STORAGE__STATEMENT_TIMEOUT": "1500ms",
    "STORAGE__RETRY_FOR": "1s",
}
# Small limits: queues fill, batches split, and caches evict.
SMALL_LIMITS = {
    "COMMANDS__QUEUE_MAX": "40",
    "COMMANDS__BATCH_ROWS_MAX": "3",
    "COMMANDS__CACHE_MAX": "64 KiB",
    "STORAGE__POOL": "3",
    "FEED__MEMORY_MAX": "20 KiB",
}


class Node:
    """A quokka server that is restarted whenever it exits, as by a service manager."""

    def __init__(self, binary, directory, port, config, environment):
        self.binary, self.directory, self.port = binary, directory, port
        self.environment = {**os.environ, **environment}
        self.process = None
        self.is_wanted = True
        self.starts = 0
        self.turn = asyncio.Lock()  # one fault of a node's process at a time
        self.build = 0
        (directory / "entities").mkdir(parents=True)
        (directory / "views").mkdir()
        (directory / "quokka.toml").write_text(config)

    def write_module(self, entity_type, text):
        (self.directory / "new").write_text(text)
        (self.directory / "new").rename(self.directory / "entities" / f"{entity_type}.js")

    def write_views(self, variant: int = 0) -> None:
        for name, text in model.view_sources(variant).items():
            (self.directory / "new").write_text(text)
            (self.directory / "new").rename(self.directory / "views" / name)

    def write_handlers(self, fault=""):
        """Writes a new build of the modelled types."""
        self.build += 10
        for entity_type in model.MODELLED:
            self.write_module(entity_type, model.source(entity_type, self.build) + fault)

    async def run(self, *arguments):
        """Runs a subcommand with this node's settings. Returns its exit code and its output."""
        ended = await asyncio.to_thread(
            subprocess.run,
            [self.binary, *arguments, "--config", "quokka.toml"],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=600,
        )
        return ended.returncode, ended.stdout + ended.stderr

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def send(self, number):
        """Signals the server and its handler processes."""
        if self.is_running():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, number)

    async def keep_running(self):
        while True:
            if self.is_wanted and not self.is_running():
                with open(self.directory / "log", "ab") as log:
                    self.process = subprocess.Popen(
                        [self.binary, "serve", "--config", "quokka.toml"],
                        cwd=self.directory,
                        env=self.environment,
                        stdin=subprocess.DEVNULL,
                        stdout=log,
                        stderr=log,
                        start_new_session=True,
                    )
                self.starts += 1
            await asyncio.sleep(0.1)

    async def kill(self):
        self.send(signal.SIGKILL)
        await asyncio.to_thread(self.process.wait)


class Cluster:
    """One run. A calm run has no faults; planted faults are applied to its history."""

    types = model.TYPES
    has_views = True

    def __init__(self, options, engine, place, seed, calm_seconds=0):
        self.binary, self.engine, self.place, self.seed = (
            options.binary.resolve(),
            engine,
            place,
            seed,
        )
        self.seconds, self.failovers = (
            (calm_seconds, 0) if calm_seconds else (options.seconds, options.failovers)
        )
        self.is_calm = calm_seconds > 0
        self.is_without_validation = options.without_validation and not self.is_calm
        self.random = random.Random(f"{engine.name} {seed}")
        self.history = history.History(features.collect("LISTS"))
        self.history.patience = options.patience
        # For recovery after the faults. An overdue task may wait a minute for another node.
        self.time_limit = 70 + 10 * options.patience
        self.deadline = math.inf  # for all of the recovery, so that a stuck run waits only once
        self.relay = None
        self.nodes, self.tasks, self.former_primaries = [], [], []
        self.is_stopping = False  # clients send no new commands
        self.ending = asyncio.Event()  # the log is complete, and followers read it to its end
        self.load_held = asyncio.Lock()  # clients and operators wait while this is locked
        self.used = []  # commands that may be sent again
        self.state = history.Record()  # state that features keep during the run
        self.environment = {}  # for all nodes, in addition to their settings
        self.ticket = {"level": 0, "build": 0}  # the code of `features.mistakes`
        self.phases = {"start": 0}  # the start time of each phase
        self.nonces = itertools.count(1)
        self.choose()

    def choose(self):
        is_varied = not self.is_calm and not self.failovers
        chance = self.random.random
        self.size = 1 if self.engine.name == "sqlite" or (is_varied and chance() < 0.2) else 3
        self.topology = (
            "single"
            if self.size == 1
            else self.random.choice(["elected", "elected", "static", "split"])
        )
        self.has_short_timeouts = is_varied and chance() < 0.4
        self.has_small_limits = is_varied and chance() < 0.3
        self.shards = self.random.choice([2, 3, 6])
        can_fail_over = self.engine.name in databases.REPLICATED
        self.has_failovers = can_fail_over and (self.failovers > 0 or self.seed % 2 == 0)

    @property
    def is_ending(self):
        return self.ending.is_set()

    @property
    def is_overdue(self):
        return self.history.now() > self.deadline

    async def until_load_resumes(self):
        async with self.load_held:
            pass

    async def until_ending(self, work):
        """Runs `work`, and cancels it once the log is complete."""
        tasks = [asyncio.create_task(work), asyncio.create_task(self.ending.wait())]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            for task in tasks:
                task.cancel()

    def enter(self, phase):
        self.phases[phase] = self.history.now()

    def durations(self):
        ends = [*self.phases.values(), self.history.now()][1:]
        spans = zip(self.phases.items(), ends)
        return ", ".join(f"{phase} {end - began:.0f} s" for (phase, began), end in spans)

    def spawn(self, work):
        """Runs `work` in the background, at most until the cluster stops."""
        self.tasks.append(asyncio.create_task(work))
        return self.tasks[-1]

    async def start(self):
        await self.engine.open(self.place)
        own, to_database, to_peer = (
            [databases.free_port() for _ in range(self.size)] for _ in range(3)
        )
        self.database_port = to_database[0]  # of the first node
        settings = {
            **ALWAYS,
            **(SHORT_TIMEOUTS if self.has_short_timeouts else {}),
            **(SMALL_LIMITS if self.has_small_limits else {}),
        }
        settings["STORAGE__SHARDS"] = str(self.shards)
        routes = {}
        if self.engine.port:
            routes |= {f"db{i}": [to_database[i], self.engine.port] for i in range(self.size)}
        if self.engine.database:
            routes["replica"] = [databases.free_port(), self.engine.database.replica.port]
            settings["STORAGE__REPLICA_URL"] = self.engine.url(routes["replica"][0])
        if self.size > 1:
            routes |= {f"peer{i}": [to_peer[i], own[i]] for i in range(self.size)}
        if routes:
            self.relay = await Relay.start(routes)
        settings |= await self.feature_settings()
        for i in range(self.size):
            self.nodes.append(self.make_node(i, own[i], to_database[i], to_peer, settings))
            self.spawn(self.nodes[i].keep_running())
        await self.ready(self.time_limit)
        await self.prepare_database()

    async def feature_settings(self) -> dict[str, str]:
        settings = {}
        for configure in features.hooks("configure"):
            settings |= await configure(self)
        return settings

    async def prepare_database(self) -> None:
        """Runs once the tables exist, before the first command."""
        await self.engine.watch()
        for name in self.relay.to_database if self.is_without_validation else []:
            # The statement then finds the cached version, and no later one.
            await self.relay.order(name, rewrite=["(version >= ", "(version  = "])

    def make_node(self, number, port, database_port, peers, settings):
        directory = self.place / f"node{number}"
        config = (
            f'listen = "127.0.0.1:{port}"\n[storage]\nurl = "{self.engine.url(database_port)}"\n'
        )
        config += f'[entities]\npath = "{directory}/entities"\n'
        if self.has_views:
            config += f'[views]\npath = "{directory}/views"\n'
        if self.size > 1:
            config += f'[cluster]\nnode = "n{number}"\n'
        if self.topology in ("elected", "static"):
            config += f'advertise = "http://127.0.0.1:{peers[number]}"\n'
            config += f'topology = "{self.topology}"\n'
        if self.topology == "static":
            members = [
                f'{{ id = "n{i}", url = "http://127.0.0.1:{peer}" }}'
                for i, peer in enumerate(peers)
            ]
            config += f"nodes = [{', '.join(members)}]\n"
        node = Node(
            self.binary,
            directory,
            port,
            config,
            {f"QUOKKA_{name}": value for name, value in settings.items()} | self.environment,
        )
        self.set_up_node(node, number)
        return node

    def set_up_node(self, node: Node, number: int) -> None:
        node.build = number
        node.write_handlers()
        node.write_views()
        for entity_type in model.MIGRATED:
            node.write_module(entity_type, model.migrated_source(entity_type))
        for entity_type in model.EXPIRING:
            node.write_module(entity_type, model.expiring_source(entity_type))
        node.write_module("ticket", model.ticket_source(**self.ticket))

    async def ready(self, seconds):
        me, end = client.Client(self, "ready"), self.history.now() + seconds
        for number, node in enumerate(self.nodes):
            while (await me.request(number, "GET", "/health/ready", timeout=2))[0] != 200:
                if self.history.now() > end:
                    log = (node.directory / "log").read_text()[-1000:]
                    raise RuntimeError(f"node {number} did not become ready: {log}")
                await asyncio.sleep(0.1)

    async def stop(self):
        for task in self.tasks:
            task.cancel()
        for node in self.nodes:
            if node.process:
                await node.kill()
        if self.relay:
            await self.relay.stop()

    def describe(self):
        traits = ["short timeouts"] * self.has_short_timeouts
        traits += ["small limits"] * self.has_small_limits
        return ", ".join([f"{self.size} {self.topology}", f"{self.shards} shards", *traits])


class Relay:
    """Controls the process of relay.py."""

    @classmethod
    async def start(cls, routes):
        self = cls()
        self.process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-B",
            HERE / "relay.py",
            json.dumps(routes),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        await self.process.stdout.readline()
        self.names, self.waiting, self.trapped = list(routes), [], asyncio.Queue()
        self.to_database = [name for name in routes if name.startswith("db")]
        self.reading = asyncio.create_task(self.read_messages())
        return self

    async def read_messages(self):
        while line := await self.process.stdout.readline():
            message = json.loads(line)
            if "trapped" in message:
                self.trapped.put_nowait(self.to_database.index(message["trapped"]))
            elif not (done := self.waiting.pop(0)).cancelled():
                done.set_result(None)
        for done in self.waiting:
            done.set_exception(RuntimeError("the relay exited"))

    async def order(self, name, **what):
        """Returns once the relay has applied the order."""
        done = asyncio.get_running_loop().create_future()
        self.waiting.append(done)
        self.process.stdin.write(json.dumps({"name": name, **what}).encode() + b"\n")
        await done

    async def trap(self, pattern, wait):
        """Holds the next matching statement until `release`. Returns the number of the node that
        sent it, or None if `wait()` ends first."""
        self.trapped = asyncio.Queue()
        for name in self.to_database:
            await self.order(name, trap=pattern)
        caught, waited = asyncio.create_task(self.trapped.get()), asyncio.create_task(wait())
        await asyncio.wait([caught, waited], return_when=asyncio.FIRST_COMPLETED)
        number = caught.result() if caught.done() else None
        caught.cancel()
        waited.cancel()
        return number

    async def release(self):
        for name in self.to_database:
            await self.order(name, trap=None, release=True)

    async def stop(self):
        self.reading.cancel()
        if self.process.returncode is None:
            self.process.kill()
        await self.process.wait()
