"""What was sent and answered, when, and by which node. The checker gets nothing else.

An answer is one of three things, and all rules stand on that: `yes` (200, or 422 rejected: recorded), `no` (any other
refusal: this try did nothing) and `unknown` (504, or no whole answer: it may have happened).
"""
import json
import time


# These errors mean "not now", and say nothing about earlier attempts.
UNAVAILABLE = ("overloaded", "shutting-down", "storage-unavailable", "bundle-timeout")
LISTS = ["commands", "bundles", "faults", "failovers", "actions", "log", "task_changes", "problems"]


class Record(dict):
    """What one list of a history holds, with its members as attributes. One that is missing is None."""
    __getattr__ = dict.get
    __setattr__ = dict.__setitem__


def load(text):
    return json.loads(text, object_hook=Record)


def verdict(status, code):
    if status == 200 or (status == 422 and code == "rejected"):
        return "yes"
    return "unknown" if status in (0, 504) else "no"


def essence(text):
    """What the answers to a command have in common, alone, in a line of bulk and in a bundle, byte for byte."""
    is_rejected = '"status":422' in text[:120]
    start = text.find('"code":"rejected"' if is_rejected else '"entity_type"')
    return text[start:text.index('"', text.rindex('"token":"') + 9) + 1]


class History:
    def __init__(self, more_lists):
        self.lists = {name: [] for name in (*LISTS, *more_lists)}
        for name, entries in self.lists.items():
            setattr(self, name, entries)
        self.began, self.epoch = time.monotonic(), time.time()
        self.patience = 1  # how many times longer than usual things may take
        self.newest = {}  # by entity: the highest version that was answered

    def text(self):
        return json.dumps({**self.lists, "patience": self.patience, "epoch": self.epoch})

    def problem(self, rule, text):
        """Records a violation that is evident while the run goes on."""
        self.problems.append([rule, text])

    def now(self):
        return time.monotonic() - self.began

    def command(
            self, node, entity, command, request, command_id, began, status, text="", via="one", headers=None, **more):
        """Records one try of one command, which ends now; gives the record."""
        told = {}
        try:
            told = json.loads(text) if status else {}
        except ValueError:
            status = 0
        if via == "bulk":
            status = told.get("status", status)
        code, version = told.get("code"), told.get("version")
        kind = verdict(status, code)
        entry = Record(
            entity=entity, command=command, request=request, id=command_id, node=node, via=via,
            began=began, ended=self.now(), kind=kind, code=code, version=version, **more)
        if kind == "yes":
            entry.answer = essence(text)
            self.newest[entity] = max(self.newest.get(entity, 0), version)
            if headers:
                entry.handled_by = headers.get("quokka-handled-by")
                entry.is_replay = "idempotency-replayed" in headers
                entry.is_mismatch = "idempotency-mismatch" in headers
            if via == "bulk":
                entry.is_mismatch = '"mismatch":true' in text[-40:]
        self.commands.append(entry)
        return entry

    def bundle(self, node, commands, began, status, text):
        """Records one attempt of a bundle, with those of its commands that write."""
        told = json.loads(text) if status else {}
        code = told.get("code")
        entry = Record(
            commands=[command[:4] for command in commands if command[3]],
 entities=[command[0] for command in commands], node=node, began=began, ended=self.now(), kind=verdict(status, code), code=code,
            inner=told.get("problem", {}).get("code"))
        if status == 200:
            entry.answers = split_results(text)
        self.bundles.append(entry)
        return entry


def split_results(text):
    """The answers of a bundle's commands, as they are written."""
    answers, place, decoder = [], len('{"results":['), json.JSONDecoder()
    while text[place - 1] != "]":
        result, end = decoder.raw_decode(text, place)
        if "version" in result:  # a condition has none
            answers.append(essence(text[place:end]))
        place = end + 1
    return answers
