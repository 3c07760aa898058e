"""Match the listings of a source folder and a target folder by name."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from dataclasses import replace

from filegrid.client.sync.file_system import FileSystem, folded
from filegrid.client.sync.file_tree import FolderPair, ListingPage, Pair, S, T


async def paired(
    folder: FolderPair,
    sources: AsyncIterator[ListingPage[S]],
    list_targets: Callable[[Sequence[S] | None], AsyncIterator[ListingPage[T]]],
) -> AsyncIterator[list[Pair[S, T]]]:
    """Merge a source and a target listing by name, and yield lists of paired entries.

    At most one page of each listing is held in memory.

    :param list_targets: called with all of the source's entries if they fit into one page.
    """
    page = await anext(sources)
    unreadable = {*page.unreadable}
    source, source_end = page.entries, page.last
    targets = list_targets(source if source_end is None else None)
    target_page: ListingPage[T] = ListingPage(()) if folder.is_new else await anext(targets)
    target, target_end = target_page.entries, target_page.last
    while True:
        end = min((one for one in (source_end, target_end) if one is not None), default=None)
        by_name = {one.name: one for one in target if end is None or one.name <= end}
        ready = [one for one in source if end is None or one.name <= end]
        source, target = source[len(ready) :], target[len(by_name) :]
        pairs = [pair_of(folder, one, by_name.pop(one.name, None)) for one in ready]
        pairs += [
            pair_of(folder, None, one) for one in by_name.values() if one.name not in unreadable
        ]
        yield pairs
        if end is None:
            break
        if source_end == end:
            page = await anext(sources)
            unreadable |= page.unreadable
            source, source_end = page.entries, page.last
        if target_end == end:
            target_page = await anext(targets)
            target, target_end = target_page.entries, target_page.last


def pair_of(folder: FolderPair, source: S | None, target: T | None) -> Pair[S, T]:
    """Pair the source and target entries that have the same name in a synced folder. One of them
    may be None.
    """
    entry = source or target
    assert entry is not None
    source_info = None if source is None else source.entry_info
    target_info = None if target is None else target.entry_info
    return Pair(folder, entry.name, source, target, source_info, target_info)


def as_stored(pair: Pair[S, T], file_system: FileSystem) -> Pair[S, T]:
    """Return the pair with the source's modification time rounded to the precision of the target's
    file system.
    """
    entry_info = pair.source_info
    if entry_info is None:
        return pair
    stored = entry_info._replace(modified_ns=file_system.kept(entry_info.modified_ns))
    return replace(pair, source_info=stored)


def fold_case(
    pairs: Iterable[Pair[S, T]],
) -> tuple[list[Pair[S, T]], list[tuple[Pair[S, T], str]]]:
    """Merge the pairs whose names a case-insensitive target treats as one.

    :returns: the merged pairs, and each source entry that clashes, with the name that it clashes
        with.
    """
    found: dict[str, Pair[S, T]] = {}
    clashes = []
    for pair in sorted(pairs, key=lambda pair: (pair.source is None, pair.target is None)):
        other = found.setdefault(folded(pair.name), pair)
        if other is pair:
            continue
        if pair.source is not None:
            clashes.append((pair, other.name))
        elif other.target is None:
            found[folded(pair.name)] = pair_of(other.folder, other.source, pair.target)
    return [*found.values()], clashes
