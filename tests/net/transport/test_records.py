"""The fallback to pyOpenSSL's public API, and when it is chosen."""

from __future__ import annotations

import inspect
import re
import sys
from unittest.mock import Mock, patch

from OpenSSL import SSL
from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import NotPermitted
from filegrid.net.transport import native_records, socket_tls
from filegrid.net.transport.records import Records
from tests.net.memory_transports import pump
from tests.net.transport import test_handshake, test_socket_tls

choose = socket_tls.records_class.__wrapped__


class ChoiceTests(SynchronousTestCase):
    def test_native(self) -> None:
        """The fast path fits the current libraries. If this fails, port native_records."""
        self.assertIs(choose(), native_records.NativeRecords)
        self.assertEqual(SSL._lib.ERR_peek_error(), 0)

    def test_import_fails(self) -> None:
        with patch.dict(sys.modules, {native_records.__name__: None}), capturedLogs() as events:
            self.assertIs(choose(), Records)
        self.assertIsInstance(events[0]["error"], ImportError)

    def test_function_missing(self) -> None:
        """The self-test notices the loss of each OpenSSL binding that the module uses."""
        for name in set(re.findall(r"\b_lib\.(\w+)", inspect.getsource(native_records))):
            lib = Mock(wraps=SSL._lib, SSL_ERROR_WANT_READ=SSL._lib.SSL_ERROR_WANT_READ)
            with patch.object(native_records, "_lib", lib):
                self.assertIs(choose(), native_records.NativeRecords)
                delattr(lib, name)
                self.assertIs(choose(), Records, name)
            SSL._lib.ERR_clear_error()


class Fallback:
    """Runs the tests of another class with the public API."""

    def setUp(self) -> None:
        self.patch(socket_tls, "records_class", lambda: Records)
        super().setUp()


class BytesTests(Fallback, test_socket_tls.BytesTests):
    pass


class EndTests(Fallback, test_socket_tls.EndTests):
    pass


class HandshakeTests(Fallback, test_socket_tls.HandshakeTests):
    pass


class RefusalTests(Fallback, test_handshake.Case):
    def test_bad_server(self) -> None:
        for name in ("stranger", "old"):
            self.server = self.serve(name)
            self.failureResultOf(self.call("alice")[0].up, NotPermitted)
        self.assertEqual(self.built, [])

    def test_bad_client(self) -> None:
        self.call("old")
        self.assertEqual(self.built, [])

    papers = test_handshake.ResumedTests.papers

    def test_expired_since_last_session(self) -> None:
        """OpenSSL does not check the dates of a certificate when it resumes a session."""
        self.years_later = set()
        alice = self.papers("alice")
        self.server = self.serve(self.papers("head-1"))
        side, *wires = self.call(alice)
        self.successResultOf(side.up).tls.loseConnection()
        pump(*wires)
        self.years_later.add("head-1")
        self.call(alice)
        self.assertEqual(len(self.built), 1)
