"""The reactor's thread behind the blocking face, in a process of its own."""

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
        """What a program prints that ends well, within a bounded time."""
        text = textwrap.dedent(START) + textwrap.dedent(program)
        done = subprocess.run(
            [self.python, "-c", text], capture_output=True, text=True, timeout=30, check=False
        )
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        return done.stdout

    def test_results(self) -> None:
        """Results and errors of coroutines reach the caller, and the process ends by itself."""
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
        """Threads that connect at the same time share it."""
        printed = self.printed("""
            from concurrent.futures import ThreadPoolExecutor

            ReactorThread._latest = None  # as in the beginning
            with ThreadPoolExecutor(16) as threads:
                found = {one._loop for one in threads.map(lambda _: ReactorThread(), range(16))}
            print(len(found))
        """)
        self.assertEqual(printed, "1\n")

    def test_strict(self) -> None:
        """Also where every warning is an error, as some test suites have it."""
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

    def test_ending(self) -> None:
        """Threads that outlive the main thread do their work, and so does who cleans up at the end;
        who waits yet after that is told, and waits for nothing. Nobody waits for threads of ours
        that have nothing to do."""
        self.python = sys.executable  # this is about how a process ends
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
        """What was made before a process was forked says so in it, instead of waiting; what is made
        there works, and so does the parent's."""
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

    def test_own_thread(self) -> None:
        """Whoever blocks the reactor's thread is told so, instead of waiting for himself."""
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
        """Ctrl-C cancels what is under way, waits for it to end, and is raised; so does whatever
        else the handler of a signal raises, as to bound the time that something takes."""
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

    def test_quiet(self) -> None:
        """What nobody waits for fails in silence, and Twisted's log stays off standard error;
        warnings of the program itself are shown as ever."""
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
