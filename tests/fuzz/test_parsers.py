"""The parsers reject bad input with their own errors, in linear time and bounded memory."""

from __future__ import annotations

import time
import tracemalloc
from random import Random

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.gateway.s3 import xml_documents
from filegrid.gateway.s3.errors import S3Error
from filegrid.http.messages import BytesBody, read_whole
from tests.fuzz.targets import TARGETS, stretched

MAX_CPU_SECONDS = 0.5
"""For 30,000 bytes. Linear parsing takes milliseconds, and quadratic parsing several seconds."""

SPECIAL = b' \t\r\n",;:=%/<>&-0a\x00\x01\xff'


def mutated(random, seeds):
    data = bytearray(random.choice(seeds))
    for _ in range(random.randint(1, 3)):
        donor, at = random.choice([SPECIAL, *seeds]), random.randrange(len(data) + 1)
        start = random.randrange(len(donor))
        data[at : at + random.choice([0, 1, 5])] = donor[start : start + random.choice([0, 1, 9])]
    return bytes(data)


def peak_bytes(work):
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


class Properties(SynchronousTestCase):
    def check(self, name, data):
        started_at = time.thread_time()
        try:
            TARGETS[name].check(data)
        except Exception as error:
            raise AssertionError(f"{name} failed on {data[:500]!r}") from error
        self.assertLess(time.thread_time() - started_at, MAX_CPU_SECONDS, (name, data[:500]))

    def test_mutations(self):
        random = Random(1)
        for name, target in TARGETS.items():
            for _ in range(1000):
                self.check(name, mutated(random, target.seeds))

    def test_repetitions(self):
        random = Random(2)
        for name, target in TARGETS.items():
            for _ in range(100):
                data = mutated(random, target.seeds)
                start, length = random.randrange(len(data)), random.choice([1, 1, 2, 5])
                self.check(name, stretched(data, start, length, 30_000))

    def test_backtracking(self):
        blanks = b" " * 30_000
        for field in (
            b"Connection: a" + blanks + b"b",
            b"X-Long:" + blanks + b"\x01",
            b"If-None-Match: a" + blanks + b'"',
            b"If-Match: " + b"a" * 30_000 + b'"',
            b"Range: bytes=" + blanks + b"x",
        ):
            self.check("headers", b"GET / HTTP/1.0\r\n" + field)

    def test_repeated_signed_header(self):
        head = TARGETS["signature"].seeds[0].replace(b"=date", b"=date" + b";a" * 7000)
        self.check("signature", head + b"\r\na:" + b"b" * 14_000)

    def test_body_in_single_bytes(self):
        """Reading a body does not retain the receive buffers that its pieces came in."""

        class Trickle(BytesBody):
            left = 2000

            async def next(self):
                self.left -= 1
                return memoryview(bytes(1000))[: min(1, self.left)]

        def read():
            body = self.successResultOf(Deferred.fromCoroutine(read_whole(Trickle(), 2000)))
            self.assertEqual(body, bytes(1999))

        self.assertLess(peak_bytes(read), 200_000)


class XmlLimits(SynchronousTestCase):
    def test_long_namespace(self):
        tags = b"".join(b"<t%d/>" % number for number in range(5000))
        data = b'<Delete xmlns="%s">%s</Delete>' % (b"n" * 15_000, tags)
        self.assertLess(peak_bytes(lambda: xml_documents.parse(data, "Delete")), 5_000_000)

    def test_rejected(self):
        attributes = b"".join(b' a%d=""' % number for number in range(10_000))
        for data in (
            b"<Delete>%s%s</Delete>"
            % (b"<a>" * xml_documents.MAX_DEPTH, b"</a>" * xml_documents.MAX_DEPTH),
            b"<Delete>%s</Delete>" % (b"<a/>" * xml_documents.MAX_NODES),
            b"<Delete><%s/></Delete>" % (b"a" * (xml_documents.MAX_NAME_LENGTH + 1)),
            b"<Delete%s/>" % attributes,
            b'<!DOCTYPE Delete [<!ENTITY a "b">]><Delete>&a;</Delete>',
            b'<?xml version="1.0" encoding="unknown"?><Delete/>',
            b"<Other/>",
            b"",
        ):
            error = self.assertRaises(S3Error, xml_documents.parse, data, "Delete")
            self.assertEqual(error.code, "MalformedXML", data[:60])

    def test_largest_upload(self):
        part = b"<Part><PartNumber>1</PartNumber><ETag>e</ETag><ChecksumCRC32/></Part>"
        root = xml_documents.parse(b"<Complete>%s</Complete>" % (part * 10_000), "Complete")
        self.assertEqual([xml_documents.text_of(one, "ETag") for one in root], ["e"] * 10_000)
