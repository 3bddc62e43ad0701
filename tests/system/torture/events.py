"""An index of every event that was ever committed, and of the attempts that led to it.

An event exists forever, or until the failover that lost it. Responses about a lost event do not
constrain responses after that failover.
"""

import collections
import functools
import json
import math

import model
from history import Record

# Seconds in which a node must notice a loss, once it can reach the new server and no fault delays
# it. By design it takes at most two. `--patience` multiplies this.
NOTICE = 2.5
HARMLESS_FAULTS = ("fail_over", "reload_handlers", "partition_replica")


def key(entity, command_id):
    """Identifies a command by entity and id, or by id alone if the server names the entity."""
    return ("account/*" if command_id.startswith("new-") else entity, command_id)


class Failover:
    def __init__(self, entry, history):
        self.lost_at, self.back_at, self.heads, self.noticed = (
            entry.lost_at,
            entry.back_at,
            entry.heads,
            entry.noticed,
        )
        self.events = [Record(event, until=self.lost_at, failover=self) for event in entry.lost]
        delays = [
            (other.lost_at, other.back_at, None)
            for other in history.failovers
            if other is not entry
        ]
        delays += [
            (fault.began, fault.ended, fault.node)
            for fault in history.faults
            if fault.kind not in HARMLESS_FAULTS
        ]
        self.delays = sorted(delays, key=lambda delay: delay[:2])
        self.notice = NOTICE * history.patience
        self.known = {}

    def known_at(self, node=None):
        """The time by which this node, or else every node, must have noticed the loss."""
        if node not in self.known:
            start = self.back_at
            for began, ended, of in self.delays:
                if (
                    (node is None or of in (None, node))
                    and ended > start
                    and began < start + self.notice
                ):
                    start = ended
            self.known[node] = start + self.notice
        return self.known[node]

    def has_kept(self, event):
        """Whether an event of the final log was committed before this failover."""
        return event.event_id <= self.heads.get(partition(event), 0)


def could_be_read(event, began):
    """Whether a request that began at this time could have found the event in the database."""
    return not event.failover or began < event.failover.back_at


def partition(event):
    return f"{model.type_of(event.entity)} {event.shard}"


class Events:
    def __init__(self, history):
        self.last = [Record(event, until=math.inf) for event in history.log]
        self.failovers = [Failover(entry, history) for entry in history.failovers]
        self.lost = [event for failover in self.failovers for event in failover.events]
        self.by_command, self.by_place = (
            collections.defaultdict(list),
            collections.defaultdict(list),
        )
        self.by_entity, self.by_partition = (
            collections.defaultdict(list),
            collections.defaultdict(list),
        )
        for event in self.last + self.lost:
            self.by_command[key(event.entity, event.id)].append(event)
            self.by_place[event.entity, event.version].append(event)
        for event in sorted(self.last, key=lambda event: event.version):
            self.by_entity[event.entity].append(event)
            self.by_partition[partition(event)].append(event)
        self.closed = {event.entity for event in self.last if event.command == "ERASED"}
        self.ever_closed = self.closed | {
            event.entity for event in self.lost if event.command == "ERASED"
        }
        self.task_changes = history.task_changes
        self.attempts = gather(history, self)

    @functools.cached_property
    def commits(self):
        """The events and task changes of each commit of the final log, in commit order."""
        commits = collections.defaultdict(lambda: ([], []))
        for side, entries in enumerate((self.last, self.task_changes)):
            for entry in entries:
                commits[entry.commit][side].append(entry)
        return [commits[number] for number in sorted(commits)]

    @functools.cached_property
    def acknowledged(self):
        """When an event of the final log was first acknowledged, by entity and version."""
        acknowledged = {}
        for of_command in self.attempts.values():
            for attempt in of_command:
                if until(attempt) == math.inf:
                    place = (attempt.events[0].entity, attempt.events[0].version)
                    acknowledged[place] = min(acknowledged.get(place, math.inf), attempt.ended)
        return acknowledged

    def committed_by(self, sequence):
        """For events in commit order, by entity and version: the time by which each was certainly
        committed, because it or a later one was acknowledged."""
        times, time = {}, math.inf
        for event in reversed(sequence):
            place = (event.entity, event.version)
            times[place] = time = min(time, self.acknowledged.get(place, math.inf))
        return times

    def may_be_absent(self, entity, version):
        """Whether the entity did not exist at this version or a later one, in any log."""
        lost = [event for event in self.lost if event.entity == entity]
        return any(
            event.version >= version and event.mark is None
            for event in self.by_entity.get(entity, []) + lost
        )

    def was_lost(self, entity, command_id):
        return any(event.failover for event in self.by_command.get(key(entity, command_id), []))

    def recorded(self, command):
        """The event of a command in the final log."""
        return next(
            (event for event in self.by_command.get(command, []) if not event.failover), None
        )

    def matching(self, entity, command_id, response_text):
        """The events that match a response. There are several if a lost command was handled again
        with the same outcome."""
        said = json.loads("{" + response_text + "}")
        outcome = (
            said["version"],
            said.get("response", said.get("rejection")),
            "rejection" in said,
        )
        return [
            event
            for event in self.by_command.get(key(entity, command_id), [])
            if (event.version, event.response, event.is_rejected) == outcome
        ]

    def shown(self, entity, version, mark):
        """The events that left the entity at this version with this state."""
        return [event for event in self.by_place.get((entity, version), []) if event.mark == mark]


def is_system(event):
    """Whether quokka sent the command itself: for a task, a callee, a migration or an erasure."""
    return " " in event.id or event.command.isupper()


def gather(history, events):
    """All attempts of each command, also in bundles, each with the events that match it."""
    attempts = collections.defaultdict(list)
    for attempt in history.commands:
        attempts[key(attempt.entity, attempt.id)].append(Record(attempt))
    for bundle in history.bundles:
        for place, (entity, command, request, command_id) in enumerate(bundle.commands):
            attempt = Record(
                bundle, entity=entity, command=command, request=request, id=command_id, via="bundle"
            )
            attempt.response_text = bundle.responses and bundle.responses[place]
            attempts[key(entity, command_id)].append(attempt)
    for of_command in attempts.values():
        for attempt in of_command:
            attempt.events = (
                events.matching(attempt.entity, attempt.id, attempt.response_text)
                if attempt.kind == "yes"
                else []
            )
    return attempts


def until(attempt):
    """The time until which a response constrains later ones."""
    return min((event.until for event in attempt.events), default=-math.inf)
