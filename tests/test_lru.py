"""Tests for the LRU cache."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.lru import LruCache

OPERATIONS = st.tuples(
    st.sampled_from(["put", "put", "put", "get", "peek", "pop", "clear"]),
    st.integers(0, 4),
    st.text("x", max_size=7),
)


class Eviction(SynchronousTestCase):
    def test_counts_entries_by_default(self):
        cache = LruCache(2)
        cache.put("a", None)
        cache.put("b", None)
        cache.get("a")
        cache.put("c", None)
        self.assertEqual((list(cache), len(cache), "b" in cache), (["a", "c"], 2, False))

    @given(st.lists(OPERATIONS, max_size=30))
    def test_matches_a_list(self, operations):
        """A weighted cache behaves like a list that is kept in order of use."""
        evicted, model, expected = [], [], []
        cache = LruCache(6, weigh=len, on_evict=lambda *entry: evicted.append(entry))
        for operation, key, value in operations:
            found = [entry for entry in model if entry[0] == key]
            others = [entry for entry in model if entry[0] != key]
            if operation == "put":
                cache.put(key, value)
                model = [*others, (key, value)]
                while sum(len(text) for _, text in model) > 6:
                    expected.append(model.pop(0))
            elif operation == "clear":
                cache.clear()
                model = []
            else:
                self.assertEqual(getattr(cache, operation)(key), dict(found).get(key))
                model = {"get": others + found, "peek": model, "pop": others}[operation]
            self.assertEqual(list(zip(cache, cache.values(), strict=True)), model)
            self.assertEqual(evicted, expected)
