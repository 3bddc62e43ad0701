"""Assertions, waiting for conditions, and work in the background."""
import asyncio
import concurrent.futures
import threading
import time

# The maximum time to wait for anything, in seconds. Only a failing scenario waits this long.
timeout = 90.0
interrupted = threading.Event()

LOOP = asyncio.new_event_loop()
threading.Thread(target=LOOP.run_forever, daemon=True).start()


class Failed(Exception):
    """A guarantee was broken, or the scenario did not reach the state that it tests."""


class Skipped(Exception):
    """A program that the scenario needs is not installed."""


def expect(what, actual, *allowed):
    if actual not in allowed:
        raise Failed(f"{what}: expected {' or '.join(map(repr, allowed))}, got {actual!r}")


def poll(condition, seconds):
    """Returns whether the condition became true in time.

    Scenarios call this directly only to make a fault more likely to show. Their verdict never
    depends on the result.
    """
    deadline, pause = time.monotonic() + seconds, 0.02
    while not condition():
        if time.monotonic() > deadline:
            return False
        if interrupted.wait(pause):
            raise Failed("the run was interrupted")
        pause = min(pause * 1.5, 0.25)
    return True


def until(what, condition):
    if not poll(condition, timeout):
        raise Failed(f"timed out waiting until {what}")


def eventually(what, read, expected):
    """Waits until `read` returns the expected value, and reports the last value otherwise."""
    if not poll(lambda: read() == expected, timeout):
        expect(f"{what}, after {timeout:.0f} s", read(), expected)


def background(function, *arguments):
    """Returns a future. The thread does not keep the process alive."""
    future = concurrent.futures.Future()

    def run():
        try:
            future.set_result(function(*arguments))
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def on_loop(coroutine):
    """Runs a coroutine on the thread that owns all database sockets, and returns its result."""
    return asyncio.run_coroutine_threadsafe(coroutine, LOOP).result(timeout)
