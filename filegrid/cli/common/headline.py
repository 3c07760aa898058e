"""Summarize the grid's health in plain sentences, in the same words as the web page."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from filegrid.cli.common.output import counted

MAX_NAMED = 3
"""The number of down nodes above which the headline gives a count instead of their names."""


def headline(status: dict[str, Any]) -> str:
    """Return a line that says which nodes are down and whether any data is affected.

    :param status: the result of :meth:`filegrid.Grid.status`.
    """
    if status["leader"] is None:
        return "The grid has no leader and cannot accept changes."
    down = _down_nodes(status)
    return {
        "green": "The grid is healthy.",
        "yellow": f"{down or 'The grid is degraded.'} No data is lost.",
        "red": f"{down} Some files cannot be read.".lstrip(),
    }.get(status["condition"], "The grid's health is not known yet.")


def details(status: dict[str, Any]) -> Iterator[str]:
    """Yield the sentences that follow the headline: the chunks at risk, and what to do."""
    if status["leader"] is None:
        yield "The heads elect a leader as soon as a majority of them is running."
        return
    if status["condition"] not in ("yellow", "red"):
        return
    groups = status["chunks"]["short"]
    for group in groups:
        # Files differ in their replication, so the target is not named.
        chunks = f"{counted(group['chunks'], 'chunk')} {'has' if group['chunks'] == 1 else 'have'}"
        left = f"only {counted(group['replicas'], 'replica')}"
        yield f"{chunks} {left if group['replicas'] else 'no replica'}."
    dead = [server["name"] for server in status["chunk_servers"] if server["state"] == "dead"]
    live = sum(server["state"] == "live" for server in status["chunk_servers"])
    if dead and groups and all(group["replicas"] >= live for group in groups):
        names = dead[0] if len(dead) == 1 else "the servers that are down"
        yield f"Start {names} or add a server so that the missing replicas can be restored."


def _down_nodes(status: dict[str, Any]) -> str:
    """Return the sentence that names the nodes that are down, or "" if there are none."""
    names = [node["name"] for node in status["heads"] + status["health"] if node["role"] == "down"]
    names += [server["name"] for server in status["chunk_servers"] if server["state"] == "dead"]
    if len(names) > MAX_NAMED:
        return f"{len(names)} nodes are down."
    if len(names) > 1:
        return f"{', '.join(names[:-1])} and {names[-1]} are down."
    return f"{names[0]} is down." if names else ""
