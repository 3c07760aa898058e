"""Tests for the blocking API's reactor thread, each in a separate process."""

from __future__ import annotations

import subprocess
import sys
import textwrap

from twisted.trial.unittest import SynchronousTestCase

from tests.functional.warm import warm_python

START = """
    import signal
    from twisted.internet.defer import CancelledError
    from twisted.internet.task import deferLater
    from filegrid.client.core.runner import ReactorThread

    runner = ReactorThread()
"""


class ReactorThreadTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.python = warm_python()

    def printed(self, program: str) -> str:
        """Run a program with a timeout, assert that it succeeds, and return its output."""
        text = textwrap.dedent(START) + textwrap.dedent(program)
        done = subprocess.run(
            [self.python, "-c", text], capture_output=True, text=True, timeout=30, check=False
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return done.stdout

    def test_results(self) -> None:
        """Coroutine results and errors reach the caller, and the process exits normally."""
        printed = self.printed("""
            async def work(failing):
                await deferLater(runner.reactor, 0.01)
                if failing:
                    raise FileNotFoundError("gone")
                return 5

            print(runner.run(lambda: work(False)))
            try:
                runner.run(lambda: work(True))
            except FileNotFoundError as error:
                print(error)
            try:
                runner.run(lambda: work(typo=True))
            except TypeError as error:
                print("typo" in str(error))
        """)
        self.assertEqual(printed, "5\ngone\nTrue\n")

    def test_one_reactor(self) -> None:
        """Threads that connect concurrently share one reactor."""
        printed = self.printed("""
            from concurrent.futures import ThreadPoolExecutor

            ReactorThread._latest = None  # as in the beginning
            with ThreadPoolExecutor(16) as threads:
                found = {one._loop for one in threads.map(lambda _: ReactorThread(), range(16))}
            print(len(found))
        """)
        self.assertEqual(printed, "1\n")

    def test_warnings_as_errors(self) -> None:
        """The reactor thread works when warnings are treated as errors."""
        printed = self.printed("""
            import warnings

            async def work():
                await deferLater(runner.reactor, 0.01)
                return 5

            with warnings.catch_warnings():
                warnings.simplefilter("error")
                print(runner.run(work))
        """)
        self.assertEqual(printed, "5\n")

    def test_process_exit(self) -> None:
        """Calls from surviving threads and atexit handlers work until the reactor stops.

        After that, pending and new calls fail instead of hanging. Idle worker threads do not delay
        the exit.
        """
        self.python = sys.executable  # this test needs a real interpreter exit
        printed = self.printed("""
            import atexit
            import threading
            from filegrid.net.reactor import ReactorThreads

            async def use_threads():
                threads = ReactorThreads(runner.reactor, 2)
                runner.reactor.addSystemEventTrigger("during", "shutdown", threads.stop)
                await threads.run(abs, 1)
                await threads.lane("lane").run(abs, 1)

            runner.run(use_threads)

            def ask(seconds):
                try:
                    runner.run(lambda: deferLater(runner.reactor, seconds))
                    print("done")
                except OSError as error:
                    print(error)

            def clean_up():
                ask(0.01)
                runner._loop._stop()
                waiting.join()
                ask(60)

            atexit.register(clean_up)
            waiting = threading.Thread(target=ask, args=[60], daemon=True)
            waiting.start()
            threading.Thread(target=ask, args=[0.3]).start()
        """)
        self.assertEqual(printed, "done\n" * 2 + "the process is exiting\n" * 2)

    def test_forked(self) -> None:
        """A runner inherited across a fork raises an error; a new one and the parent's both
        work.
        """
        printed = self.printed("""
            import os

            async def work():
                return 5

            if os.fork():
                os.wait()
                print(runner.run(work))
            else:
                runner.post(work)
                try:
                    runner.run(work)
                except OSError as error:
                    print(error, flush=True)
                print(ReactorThread().run(work), flush=True)
                os._exit(0)
        """)
        self.assertIn("after a fork", printed)
        self.assertEqual(printed.splitlines()[1:], ["5", "5"])

    def test_call_from_reactor_thread(self) -> None:
        """A blocking call from the reactor thread raises an error instead of deadlocking."""
        printed = self.printed("""
            async def work():
                return runner.run(work)

            try:
                runner.run(work)
            except ValueError as error:
                print(error)
        """)
        self.assertIn("would deadlock", printed)

    def test_interrupt(self) -> None:
        """An exception from a signal handler, such as Ctrl-C, cancels the call, waits, and
        propagates.
        """
        printed = self.printed("""
            async def work():
                try:
                    await deferLater(runner.reactor, 60)
                except CancelledError:
                    await deferLater(runner.reactor, 0.01)
                    print("cancelled")
                    raise

            def too_late(*_):
                raise TimeoutError

            for handler in (signal.default_int_handler, too_late):
                signal.signal(signal.SIGALRM, handler)
                signal.setitimer(signal.ITIMER_REAL, 0.2)
                try:
                    runner.run(work)
                except (KeyboardInterrupt, TimeoutError):
                    print("interrupted")
        """)
        self.assertEqual(printed, "cancelled\ninterrupted\n" * 2)

    def test_stderr_stays_clean(self) -> None:
        """Background failures and Twisted's log stay off stderr; the program's warnings still
        appear.
        """
        printed = self.printed("""
            import sys
            import warnings
            from twisted.logger import Logger

            async def work():
                Logger().error("not for everybody's eyes")
                raise KeyError

            async def wait():
                await deferLater(runner.reactor, 0.01)

            runner.post(work)
            runner.run(wait)
            sys.stderr = sys.stdout
            warnings.warn("look", stacklevel=1)
        """)
        self.assertRegex(printed, r"\A<string>:\d+: UserWarning: look\n\Z")
