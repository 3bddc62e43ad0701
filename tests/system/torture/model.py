"""The entity types under test, and a Python model of those whose handlers only compute."""

import json
import pathlib
import zlib

ENTITIES = pathlib.Path(__file__).resolve().parent / "entities"
VIEWS = ENTITIES.parent / "views"
MODELLED = {"account": "bank.js", "journal": "journal.js", "wallet": "bank.js"}
MIGRATED = ("payer", "member")  # checked by invariants; their `reshape` grows during a run
TYPES = (*MODELLED, *MIGRATED)
EXPIRING = ("cart", "visit")  # only `features.lifetime` uses these
RETENTION = {"cart": 4}  # seconds

POOL = [f"account/x{i}" for i in range(6)] + [f"wallet/y{i}" for i in range(4)]  # for transfers
PAYERS = [f"payer/p{i}" for i in range(12)]
MEMBERS = [f"member/m{i}" for i in range(12)]
NOTES_MAX = 60


def guest(number):
    """A member that will be erased."""
    return f"member/g{number}"


def type_of(entity):
    return entity.split("/")[0]


def id_of(entity):
    return entity.split("/")[1]


def source(entity_type, build):
    """The module of a modelled type. Builds behave alike, but have different handler versions."""
    text = (ENTITIES / MODELLED[entity_type]).read_text()
    return text.replace("const BUILD = 0;", f"const BUILD = {build};")


def migrated_source(entity_type, level=0, spelling=0, build=0, indexing=0, edit=0, variant=0):
    """`level` is the length of `reshape`, each of whose functions adds 1 to a state's `level`.
    `spelling` changes only the text of `unique`, and `build` only that of the file. An odd
    `indexing` adds an index to `query`. `edit` changes what all migrations do to a state that has a
    secret. `variant` belongs to the views."""
    steps = "".join(f"  (state) => migrate(state, {n + 1} - {n}),\n" for n in range(level))
    names = (entity_type, "aiming", "transacting")
    text = "".join((ENTITIES / f"{name}.js").read_text() for name in names)
    return (
        f'// build {build}\nconst TYPE = "{entity_type}";\nconst LEVEL = {level};\n'
        f"const INDEXING = {indexing % 2};\n"
        "function migrate(state, step) {\n"
        f"  state.level += step;\n  if (state.secret) state.edit = {edit};\n}}\n"
        f"export const reshape = [\n{steps}];\n"
    ) + text.replace("/* SPELLING */", "?? null " * spelling)


def expiring_source(entity_type: str) -> str:
    period = RETENTION.get(entity_type)
    export = f'export const retention = {{ history: "{period}s" }};' if period else ""
    return (ENTITIES / "expiring.js").read_text() + export


def ticket_source(level: int, build: int, is_wrong: bool = False) -> str:
    """`level` is the length of `reshape`. The wrong `expires` would delete all open tickets."""
    steps = "".join(f"  (state) => rename(state, {n}),\n" for n in range(level))
    field = "created_at" if is_wrong else "until"
    return (
        f'// build {build}\nconst LEVEL = {level};\nconst EXPIRES_AT = "{field}";\n'
        f"export const reshape = [\n{steps}];\n"
    ) + (ENTITIES / "ticket.js").read_text()


def view_sources(variant: int = 0) -> dict[str, str]:
    """The files of the views. `variant` changes the keys of one."""
    change = ("const VARIANT = 0;", f"const VARIANT = {variant};")
    return {path.name: path.read_text().replace(*change) for path in VIEWS.iterdir()}


def mix(total, text):
    for byte in text.encode():
        total = (total * 31 + byte) % 1000000007
    return total


def run(state, command, request, command_id):
    """The new state, the response without its build, and whether it is a rejection."""
    old, new = state or {}, dict(state or {})
    if command == "notice":
        command, request = "open", request["body"]
    if command == "patch":
        merged = {**old, **request}
        return {name: value for name, value in merged.items() if value is not None}, {}, False
    if command == "note":
        if request["text"] == "no":
            return state, refusal("no", "not this one", count=old.get("count", 0)), True
        new["notes"] = (old.get("notes", []) + [{"id": command_id, "text": request["text"]}])[
            -NOTES_MAX:
        ]
        response = {"size": len(new["notes"])}
    else:
        sign = {"open": 1, "deposit": 1, "charge": -1, "touch": 0}[command]
        new["balance"] = old.get("balance", 0) + sign * (request or {}).get("amount", 0)
        if new["balance"] < 0:
            return (
                state,
                refusal("insufficient_funds", "balance too low", balance=old.get("balance")),
                True,
            )
        response = {"balance": new["balance"]}
    new["count"] = old.get("count", 0) + 1
    new["chain"] = mix(old.get("chain", 7), command_id)
    return new, {**response, "count": new["count"]}, False


def refusal(code, text, **details):
    return {"code": code, "details": details, "message": text}


def mark(document):
    """A checksum of a document, or None. It omits the fields that migrations set, because a read
    may return a newer schema version than the stored one."""
    if document is None:
        return None
    fields = {name: value for name, value in document.items() if name not in ("level", "edit")}
    return zlib.crc32(json.dumps(fields, sort_keys=True, separators=(",", ":")).encode())
