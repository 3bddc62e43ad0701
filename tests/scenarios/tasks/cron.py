"""Prints the runs of cron patterns in 2023 and 2024, found by testing every quarter of an hour."""

import json
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

STEP = timedelta(minutes=15)
START, END = datetime(2023, 1, 1, tzinfo=UTC), datetime(2025, 1, 1, tzinfo=UTC)
# Their changes are at 02:00, at midnight, by half an hour, before midnight, and for Ramadan.
ZONES = """Europe/Berlin America/New_York America/Santiago Australia/Lord_Howe America/Nuuk
    Africa/Casablanca""".split()
PATTERNS = {
    "0 0 1 * *": lambda it: (it.day, it.hour, it.minute) == (1, 0, 0),
    "0 0 * * *": lambda it: (it.hour, it.minute) == (0, 0),
    "15 1,2 * * *": lambda it: it.hour in (1, 2) and it.minute == 15,
    "30 23 * * 6L": lambda it: (
        (it.weekday(), it.hour, it.minute) == (5, 23, 30) and (it + timedelta(7)).month != it.month
    ),
    "30 2 * * 0#2": lambda it: (it.weekday(), it.hour, it.minute) == (6, 2, 30) and 7 < it.day < 15,
    "*/30 * * * 0,6": lambda it: it.weekday() >= 5 and it.minute % 30 == 0,
}

cases = []
for name in ZONES:
    zone, runs = ZoneInfo(name), {pattern: [] for pattern in PATTERNS}
    latest = START.astimezone(zone).replace(tzinfo=None)
    for step in range(1, (END - START) // STEP):
        now = START + step * STEP
        wall = now.astimezone(zone).replace(tzinfo=None)
        # The wall-clock times that are reached or passed for the first time.
        new = [latest + (count + 1) * STEP for count in range((wall - latest) // STEP)]
        latest = max(latest, wall)
        for pattern, matches in PATTERNS.items():
            if any(map(matches, [wall] if pattern.startswith("*") else new)):
                runs[pattern].append(int(now.timestamp()) * 1000)
    cases += [[name, pattern, times] for pattern, times in runs.items()]
print(json.dumps(cases))
