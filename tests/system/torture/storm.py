"""Starts overlapping faults at random. Each fault is undone by the end of the storm."""

import asyncio
import random

import faults
import features
from failover import fail_over

OUTAGES = (*faults.OF_SERVER, *faults.OF_VITESS, fail_over)
OVERLAPPING_MAX = 4


class Storm:
    def __init__(self, cluster):
        self.cluster, self.history, self.database = (
            cluster,
            cluster.history,
            cluster.engine.database,
        )
        self.engine = cluster.engine
        self.trap_turn = asyncio.Lock()
        self.random = random.Random(f"{cluster.seed} storm")
        self.is_over = False
        self.database_turn = asyncio.Lock()  # one fault of the database's process at a time

    def kinds(self):
        """The faults of this storm, with their relative frequencies."""
        if not self.engine.port:
            return {**faults.OF_NODES, faults.lock_file: 4}
        groups = [faults.OF_NODES, faults.OF_RELAY]
        groups += [faults.OF_SERVER, faults.OF_SESSIONS] if self.database else [faults.OF_VITESS]
        kinds = {fault: weight for group in groups for fault, weight in group.items()}
        if self.cluster.size > 1:
            kinds[faults.partition_nodes] = 4
        if self.cluster.has_failovers:
            kinds[fail_over] = 8
        if self.random.random() < 0.5:  # one group dominates
            kinds |= {fault: 4 * weight for fault, weight in self.random.choice(groups).items()}
        return kinds

    def statements(self) -> list[str]:
        """Patterns of the statements at which a node may be frozen."""
        return features.collect("STATEMENTS")

    def certain(self):
        """The faults that every storm of this kind has, one after another."""
        if self.engine.name == "vitess":
            return [faults.kill_tablet, faults.kill_gate]
        return [fail_over] if self.cluster.has_failovers else []

    async def run(self):
        kinds, end = self.kinds(), self.history.now() + self.cluster.seconds
        # Dense faults overlap more; sparse ones meet more work in progress.
        gap = self.random.choice([0.4, 0.7, 1.2])
        await asyncio.sleep(1.5)
        in_flight = [asyncio.create_task(self.in_turn(self.certain()))]
        while self.history.now() < end:
            await asyncio.sleep(min(self.random.expovariate(1 / gap), 3 * gap))
            # A cluster that is down all the time does no work for faults to damage.
            is_down = self.database_turn.locked()
            possible = [fault for fault in kinds if not (is_down and fault in OUTAGES)]
            [fault] = self.random.choices(possible, [kinds[fault] for fault in possible])
            if sum(not task.done() for task in in_flight) < OVERLAPPING_MAX:
                in_flight.append(asyncio.create_task(self.one(fault)))
        await self.stop(in_flight)

    async def in_turn(self, kinds):
        for fault in kinds:
            await self.one(fault)

    async def fail_over_only(self, times):
        for _ in range(times):
            await asyncio.sleep(self.random.uniform(0.2, 2))
            await self.one(fail_over)
        await self.stop([])

    async def one(self, fault):
        entry = {"kind": fault.__name__, "began": self.history.now(), "ended": None, "node": None}
        self.history.faults.append(entry)
        entry.update(await fault(self) or {})
        entry["ended"] = self.history.now()

    async def sleep(self, least, most):
        """Sleeps for the duration of a fault, or until the storm ends."""
        end = self.history.now() + self.random.uniform(least, most)
        while self.history.now() < end and not self.is_over:
            await asyncio.sleep(0.02)

    async def stop(self, in_flight):
        """Waits for the faults in progress, and undoes what they left."""
        self.is_over = True
        await asyncio.wait_for(asyncio.gather(*in_flight), 90 * self.history.patience)
        if self.cluster.relay:
            for name in self.cluster.relay.names:
                await self.cluster.relay.order(name, heal=True, clear=True)
        if self.database:
            await self.database.primary.run("SET GLOBAL read_only = 0")
        while not all(node.is_running() for node in self.cluster.nodes):
            await asyncio.sleep(0.05)

    def any_node(self):
        return self.random.randrange(self.cluster.size)
