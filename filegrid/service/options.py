"""The command line of a service: a configuration file, and a flag for each setting."""

from __future__ import annotations

from pathlib import Path
from typing import ClassVar

from twisted.python import usage

from filegrid.config.settings import Settings, flags, load
from filegrid.errors import GridError
from filegrid.service import pid_file


class ServiceOptions(usage.Options):
    """``--config FILE`` and a flag for each setting of :attr:`role`. Flags override the file.

    A subclass sets its role, and may add its own ``optFlags`` and ``optParameters``.
    """

    role: ClassVar[str] = ""

    optParameters = [["config", "c", None, "TOML file with this node's settings."]]

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        own = list(cls.__dict__.get("optParameters", []))
        for dotted, flag, default, text in flags(cls.role):
            shown = f" [default: {default}]" if default not in (None, "") else ""
            own.append([flag, None, None, f"{dotted}: {text}{shown}"])
        cls.optParameters = own

    def postOptions(self) -> None:
        if self.parent is not None:  # twistd's options; None for a .tac file
            pid_file.prepare(self.parent, self._name())

    def _name(self) -> str:
        """Return the node's name, or the service's name if the settings are invalid. That error is
        reported later, when the service is built.
        """
        try:
            return self.settings().node.name
        except GridError:
            return f"filegrid-{self.role}"

    def settings(self) -> Settings:
        """Load the settings from the file and the flags.

        :raises filegrid.errors.InvalidRequest: with the source, the setting and its valid values.
        :raises filegrid.errors.NoSuchPath: if the file does not exist.
        """
        path = Path(self["config"]) if self["config"] else None
        given = {dotted: self[flag] for dotted, flag, _, _ in flags(self.role)}
        overrides = {dotted: text for dotted, text in given.items() if text is not None}
        return load(path, self.role, overrides)
