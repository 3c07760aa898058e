"""A bounded cache that evicts the least recently used entry."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from threading import Lock
from typing import Generic, TypeVar

K = TypeVar("K")
V = TypeVar("V")


class LruCache(Generic[K, V]):
    """A mapping of bounded size. :meth:`get` and :meth:`put` count as uses; nothing else does.

    Threads may share a cache, as a chunk server's disk threads do, provided that none iterates.

    :param capacity: the maximum total weight of the entries.
    :param weigh: returns the weight of a value, which must not change. By default each weighs 1.
    :param on_evict: called with each entry that was removed to stay within the capacity. It is not
        called for entries that are replaced, popped or cleared.
    """

    __slots__ = ("_entries", "_lock", "_on_evict", "_weigh", "_weight", "capacity")

    def __init__(
        self,
        capacity: int,
        *,
        weigh: Callable[[V], int] = lambda _: 1,
        on_evict: Callable[[K, V], object] = lambda key, value: None,
    ) -> None:
        self.capacity = capacity
        self._weigh = weigh
        self._on_evict = on_evict
        self._weight = 0
        self._lock = Lock()
        # A plain dict gets slower at finding its first key as entries are added and removed.
        self._entries: OrderedDict[K, V] = OrderedDict()

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, key: object) -> bool:
        return key in self._entries

    def __iter__(self) -> Iterator[K]:
        """Iterate over the keys, least recently used first."""
        return iter(self._entries)

    def values(self) -> Iterable[V]:
        """Return the values, least recently used first."""
        return self._entries.values()

    def get(self, key: K) -> V | None:
        """Return the value of `key`, or None, and mark the entry as the most recently used."""
        with self._lock:
            if key not in self._entries:
                return None
            self._entries.move_to_end(key)
            return self._entries[key]

    def peek(self, key: K) -> V | None:
        """Return the value of `key`, or None, without changing the order of eviction."""
        return self._entries.get(key)

    def put(self, key: K, value: V) -> None:
        """Add or replace an entry, then evict entries until the rest fit."""
        entries, evicted = self._entries, []
        with self._lock:
            if key in entries:
                self._weight -= self._weigh(entries[key])
                entries.move_to_end(key)
            entries[key] = value
            self._weight += self._weigh(value)
            while self._weight > self.capacity:
                evicted.append(entries.popitem(last=False))
                self._weight -= self._weigh(evicted[-1][1])
        for entry in evicted:
            self._on_evict(*entry)

    def pop(self, key: K) -> V | None:
        """Remove `key` and return its value, or None if it is not cached."""
        with self._lock:
            if key not in self._entries:
                return None
            value = self._entries.pop(key)
            self._weight -= self._weigh(value)
            return value

    def clear(self) -> None:
        """Remove all entries."""
        with self._lock:
            self._entries.clear()
            self._weight = 0
