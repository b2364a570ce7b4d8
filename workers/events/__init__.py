"""Handlers of lifecycle events; `coord.workers.jobs.lifecycle.events` defines and logs the events.

subscription    which events a handler gets, and how that is stored
chore           the steward turns each logged event into one job per handler
webhook         a built-in handler that posts events to a URL
"""
