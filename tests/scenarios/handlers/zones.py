"""Prints cases for quokka:time as JSON, with the results of zoneinfo. Each is [function, arguments,
result]. The years are in the past, so the release of the system's database does not matter."""

import calendar
import json
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

# Among them are a change at midnight, one of 30 minutes, and a skipped day.
ZONES = [
    "Europe/Berlin",
    "America/New_York",
    "America/Sao_Paulo",
    "Australia/Lord_Howe",
    "Africa/Casablanca",
    "Pacific/Apia",
]
HOUR = 3600


def changes(zone):
    """The full hours, in seconds since 1970, that follow a clock change."""
    start = int(datetime(2011, 1, 1, tzinfo=UTC).timestamp())
    hours = range(start, start + 2 * 365 * 24 * HOUR, HOUR)
    offsets = [datetime.fromtimestamp(hour, zone).utcoffset() for hour in hours]
    return [hours[at] for at in range(1, len(hours)) if offsets[at] != offsets[at - 1]]


def ms(clock, zone):
    """With fold=0, a skipped time moves forward and a repeated one is the first."""
    return int(clock.replace(tzinfo=zone, fold=0).timestamp()) * 1000


def add_months(clock, months):
    year, month = divmod(clock.year * 12 + clock.month - 1 + months, 12)
    day = min(clock.day, calendar.monthrange(year, month + 1)[1])
    return clock.replace(year=year, month=month + 1, day=day)


def cases_around(change, zone):
    before = datetime.fromtimestamp(change - 2 * HOUR, zone).replace(tzinfo=None)
    for step in range(0, 4 * HOUR, HOUR // 2):
        for second in (change - 2 * HOUR + step - 1, change - 2 * HOUR + step):
            shown = datetime.fromtimestamp(second, zone)
            text, weekday = shown.isoformat(), shown.isoweekday()
            local = {"date": text[:10], "time": text[11:19], "offset": text[19:]}
            yield "local", [second * 1000 + 999], {**local, "weekday": weekday}
        clock = before + timedelta(seconds=step)
        yield "instant", [clock.isoformat()], ms(clock, zone)
        for sign, prefix in ((1, ""), (-1, "-")):
            start = datetime.fromtimestamp(ms(clock - timedelta(days=sign), zone) / 1000, zone)
            end = start + timedelta(days=sign)
            yield "add", [ms(start, zone), f"{prefix}1 day"], ms(end, zone)
            start = datetime.fromtimestamp(ms(add_months(clock, -sign), zone) / 1000, zone)
            end = ms(add_months(start, sign), zone) + sign * 2 * HOUR * 1000
            yield "add", [ms(start, zone), f"{prefix}1 month 2 hours"], end


cases = []
for name in ZONES:
    zone = ZoneInfo(name)
    assert len(changes(zone)) >= 4, name
    for change in changes(zone):
        for function, arguments, result in cases_around(change, zone):
            cases.append([function, [*arguments, name], result])
print(json.dumps(cases))
