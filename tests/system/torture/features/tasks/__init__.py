"""The features that run commands later: timers, outgoing calls and jobs."""
