"""Zip archives can be read from their directory and as a stream, and have times in UTC."""

from __future__ import annotations

import io
import os
import struct
import zipfile
import zlib
from random import Random

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.gateway.zip_format import Entry, ZipStream

FILE = 0o100644


def read_as_stream(data):
    """Read entries by their local headers alone, under the rules of Java's ZipInputStream."""
    found = {}
    while data.startswith(b"PK\3\4"):
        flags, method, crc, _, size, name_length, extra = struct.unpack_from("<6xHH4x3LHH", data)
        name, data = data[30 : 30 + name_length].decode(), data[30 + name_length + extra :]
        if flags & 8:
            assert method == zipfile.ZIP_DEFLATED, "the end of a stored entry cannot be found"
            inflater = zlib.decompressobj(-15)
            found[name] = inflater.decompress(data)
            crc, framed_size, size = struct.unpack_from("<4x3L", inflater.unused_data)
            assert framed_size == len(data) - len(inflater.unused_data)
            data = inflater.unused_data[16:]
        else:
            found[name], data = data[:size], data[size:]
        assert (crc, size) == (zlib.crc32(found[name]), len(found[name]))
    return found


class Archives(SynchronousTestCase):
    def streamed(self, archive, name, data):
        async def pieces():
            for at in range(0, len(data), 50_000):
                yield data[at : at + 50_000]

        async def written():
            stream = archive.streamed(Entry(name, FILE, 0), len(data), pieces())
            return b"".join([piece async for piece in stream])

        return self.successResultOf(Deferred.fromCoroutine(written()))

    def test_both_readers(self):
        archive = ZipStream()
        small = {"ä/": b"", "ä/empty": b"", "ä/short": b"text"}
        large = {str(size): Random(size).randbytes(size) for size in (1, 65535, 65536, 3 * 65535)}
        parts = [archive.whole(Entry(name, FILE, 0), data) for name, data in small.items()]
        parts += [self.streamed(archive, name, data) for name, data in large.items()]
        written = b"".join([*parts, *archive.end()])
        self.assertEqual(read_as_stream(written), small | large)
        with zipfile.ZipFile(io.BytesIO(written)) as read:
            self.assertEqual({name: read.read(name) for name in read.namelist()}, small | large)

    def extra(self, seconds):
        archive = ZipStream()
        local = archive.whole(Entry("a", FILE, seconds), b"")
        with zipfile.ZipFile(io.BytesIO(b"".join([local, *archive.end()]))) as read:
            extra = read.getinfo("a").extra
        self.assertTrue(local.endswith(extra))
        return extra

    def test_utc_time(self):
        self.assertEqual(self.extra(1_700_000_001), b"UT\5\0\1" + struct.pack("<L", 1_700_000_001))
        for seconds in (-86_400, 1 << 31, 1 << 33):
            (ticks,) = struct.unpack("<Q", self.extra(seconds)[-24:-16])
            self.assertEqual(ticks // 10**7 - 11_644_473_600, seconds)

    def test_beyond_4_gib(self):
        """An entry that starts beyond 4 GiB is found through the zip64 records."""
        archive, path = ZipStream(), self.mktemp()
        archive._offset = 5 << 30
        with open(path, "wb") as sparse:
            sparse.seek(5 << 30)
            sparse.writelines([archive.whole(Entry("a", FILE, 0), b"text"), *archive.end()])
        self.addCleanup(os.remove, path)
        with zipfile.ZipFile(path) as read:
            self.assertEqual((read.getinfo("a").header_offset, read.read("a")), (5 << 30, b"text"))
