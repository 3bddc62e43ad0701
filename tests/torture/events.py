"""An index of every event that was ever committed, and of the attempts that led to it.

An event exists until a time: for ever, or until the failover that lost it. What was said
about it before that time binds no later response.
"""

import collections
import functools
import json
import math

import model
from history import Record

# Seconds in which a node must notice a loss, once it can reach the new server and no fault holds
# it up. By design it takes at most two. `patience` multiplies this.
NOTICE = 2.5
HARMLESS_FAULTS = ("fail_over", "reload_handlers", "part_replica")


def key(entity, command_id):
    """What names a command: its entity and its id. Where the server makes the entity, the id alone."""
    return ("account/*" if command_id.startswith("new-") else entity, command_id)


class Failover:
    def __init__(self, entry, history):
        self.lost_at, self.back_at, self.heads, self.noticed = entry.lost_at, entry.back_at, entry.heads, entry.noticed
        self.events = [Record(event, until=self.lost_at, failover=self) for event in entry.lost]
        hindrances = [(other.lost_at, other.back_at, None) for other in history.failovers if other is not entry]
        hindrances += [(fault.began, fault.ended, fault.node) for fault in history.faults
                       if fault.kind not in HARMLESS_FAULTS]
        self.hindrances = sorted(hindrances, key=lambda hindrance: hindrance[:2])
        self.notice = NOTICE * history.patience
        self.known = {}

    def known_at(self, node=None):
        """From when on a node has to know what is lost; without one, from when on all have to."""
        if node not in self.known:
            start = self.back_at
            for began, ended, of in self.hindrances:
                if (node is None or of in (None, node)) and ended > start and began < start + self.notice:
                    start = ended
            self.known[node] = start + self.notice
        return self.known[node]

    def has_kept(self, event):
        """Whether an event of the last log was there already when this happened."""
        return event.event_id <= self.heads.get(partition(event), 0)


def could_be_read(event, began):
    """Whether somebody who asked then may have met the event in the database."""
    return not event.failover or began < event.failover.back_at


def partition(event):
    return f"{model.type_of(event.entity)} {event.shard}"


class Events:
    def __init__(self, history):
        self.last = [Record(event, until=math.inf) for event in history.log]
        self.failovers = [Failover(entry, history) for entry in history.failovers]
        self.lost = [event for failover in self.failovers for event in failover.events]
        self.by_command, self.by_place = collections.defaultdict(list), collections.defaultdict(list)
        self.by_entity, self.by_partition = collections.defaultdict(list), collections.defaultdict(list)
        for event in self.last + self.lost:
            self.by_command[key(event.entity, event.id)].append(event)
            self.by_place[event.entity, event.version].append(event)
        for event in sorted(self.last, key=lambda event: event.version):
            self.by_entity[event.entity].append(event)
            self.by_partition[partition(event)].append(event)
        self.closed = {event.entity for event in self.last if event.command == "ERASED"}
        self.ever_closed = self.closed | {event.entity for event in self.lost if event.command == "ERASED"}
        self.task_changes = history.task_changes
        self.tries = gather(history, self)

    @functools.cached_property
    def commits(self):
        """The events and task changes of each commit of the final log, in commit order."""
        commits = collections.defaultdict(lambda: ([], []))
        for side, entries in enumerate((self.last, self.task_changes)):
            for entry in entries:
                commits[entry.commit][side].append(entry)
        return [commits[number] for number in sorted(commits)]

    @functools.cached_property
    def answered(self):
        """When an event of the final log was first acknowledged, by entity and version."""
        answered = {}
        for of_command in self.tries.values():
            for told in of_command:
                if until(told) == math.inf:
                    place = (told.events[0].entity, told.events[0].version)
                    answered[place] = min(answered.get(place, math.inf), told.ended)
        return answered

    def committed_by(self, sequence):
        """For events in commit order, by entity and version: the time by which each was certainly
        committed, because it or a later one was acknowledged."""
        times, time = {}, math.inf
        for event in reversed(sequence):
            place = (event.entity, event.version)
            times[place] = time = min(time, self.answered.get(place, math.inf))
        return times

    def may_be_absent(self, entity, version):
        """Whether the entity did not exist at this version or a later one, in any log."""
        lost = [event for event in self.lost if event.entity == entity]
        return any(event.version >= version and event.mark is None for event in self.by_entity.get(entity, []) + lost)

    def was_lost(self, entity, command_id):
        return any(event.failover for event in self.by_command.get(key(entity, command_id), []))

    def recorded(self, command):
        """The event of a command in the last log."""
        return next((event for event in self.by_command.get(command, []) if not event.failover), None)

    def told(self, entity, command_id, answer):
        """What an answer may speak of: several events where a lost command was handled anew with the same outcome."""
        said = json.loads("{" + answer + "}")
        outcome = (said["version"], said.get("response", said.get("rejection")), "rejection" in said)
        return [event for event in self.by_command.get(key(entity, command_id), [])
                if (event.version, event.response, event.is_rejected) == outcome]

    def shown(self, entity, version, mark):
        """The events after which an entity was so."""
        return [event for event in self.by_place.get((entity, version), []) if event.mark == mark]


def is_system(event):
    """Whether quokka sent the command itself: for a task, a migration or an erasure."""
    return " " in event.id or event.command.isupper()


def gather(history, events):
    """All tries of each command, those in bundles too. `events` of a try: what its answer may speak of."""
    tries = collections.defaultdict(list)
    for told in history.commands:
        tries[key(told.entity, told.id)].append(Record(told))
    for bundle in history.bundles:
        for place, (entity, command, request, command_id) in enumerate(bundle.commands):
            told = Record(bundle, entity=entity, command=command, request=request, id=command_id, via="bundle")
            told.answer = bundle.answers and bundle.answers[place]
            tries[key(entity, command_id)].append(told)
    for of_command in tries.values():
        for told in of_command:
            told.events = events.told(told.entity, told.id, told.answer) if told.kind == "yes" else []
    return tries


def until(told):
    """Up to when an answer binds those who answer later."""
    return min((event.until for event in told.events), default=-math.inf)
