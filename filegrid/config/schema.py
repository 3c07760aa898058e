"""Declare settings as frozen dataclasses, and parse, validate and write them.

A *form* is a dataclass of sections. Each section is a dataclass whose fields are created by
:func:`setting`. Command-line flags, validation and error messages are all derived from the form.
"""

from __future__ import annotations

import dataclasses
import difflib
import json
import math
import os
import re
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeAlias, TypeVar, get_type_hints

from filegrid.config.text_file import decode_text
from filegrid.errors import InvalidRequest, NoSuchPath, NotPermitted
from filegrid.model import Address, Peer

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

F = TypeVar("F")
V = TypeVar("V")

Toml: TypeAlias = str | int | float | list[str]
Addresses: TypeAlias = tuple[Address, ...]
Peers: TypeAlias = tuple[Peer, ...]
Paths: TypeAlias = tuple[Path, ...]

_LISTS: dict[Any, tuple[Any, str]] = {
    Addresses: (Address, "HOST:PORT"),
    Peers: (Peer, "NAME=HOST:PORT"),
    Paths: (Path, "FOLDER"),
}
"""The element type of each list type, and the syntax of an element."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SettingRule:
    """The help text and constraints of a setting."""

    help: str
    minimum: float = -math.inf
    maximum: float = math.inf
    multiple_of: int = 1
    pattern: str = ""
    allowed: str = ""
    """A description of the pattern, for error messages."""
    alias: str = ""
    """Another ``section.key`` under which the setting is accepted."""
    roles: tuple[str, ...] = ()
    """The services that use the setting. Empty means all."""


def setting(help: str, *, default: object = dataclasses.MISSING, **rule: Any) -> Any:
    """Declare a setting as a dataclass field. A setting without a default is required."""
    made: Any = dataclasses.field(
        default=default, metadata={"rule": SettingRule(help=help, **rule)}
    )
    return made


@dataclass(frozen=True, slots=True, kw_only=True)
class SettingKey:
    """The declaration of one setting: its section, name, type, default and constraints."""

    section: str
    name: str
    kind: Any
    default: object
    rule: SettingRule

    @property
    def dotted(self) -> str:
        return f"{self.section}.{self.name}"

    @property
    def flag(self) -> str:
        """The command-line flag: ``grid-chunk-bytes`` for ``grid.chunk_bytes``."""
        return flag_name(self.dotted)

    @property
    def required(self) -> bool:
        return self.default is dataclasses.MISSING

    @property
    def allowed(self) -> str:
        """A description of the valid values, for help and error messages."""
        rule = self.rule
        if self.kind is Path:
            return "a path"
        if self.kind is Address:
            return "HOST:PORT"
        if self.kind in _LISTS:
            return f"a list of {_LISTS[self.kind][1]}"
        if self.kind is str:
            return rule.allowed or "a string"
        text = "an integer" if self.kind is int else "a number"
        if rule.multiple_of != 1:
            text = f"a multiple of {rule.multiple_of}"
        if rule.maximum < math.inf:
            return f"{text} from {_number(rule.minimum)} to {_number(rule.maximum)}"
        return text if rule.minimum == -math.inf else f"{text} of at least {_number(rule.minimum)}"


def flag_name(dotted: str) -> str:
    """Return the command-line flag for a ``section.key`` name."""
    return dotted.replace(".", "-").replace("_", "-")


def keys(form: type[Any], role: str = "") -> Iterator[SettingKey]:
    """Yield, in order, the settings in the dataclass `form` that the service `role` uses."""
    for section, kind in get_type_hints(form).items():
        hints = get_type_hints(kind)
        for field in dataclasses.fields(kind):
            rule: SettingRule = field.metadata["rule"]
            if not role or not rule.roles or role in rule.roles:
                yield SettingKey(
                    section=section,
                    name=field.name,
                    kind=hints[field.name],
                    default=field.default,
                    rule=rule,
                )


def resolve_aliases(form: type[Any], values: Mapping[str, V], source: str) -> dict[str, V]:
    """Return `values`, which are keyed by ``section.key``, with aliases replaced by their settings.

    :raises InvalidRequest: if a setting is given under both of its names.
    """
    names = {key.rule.alias: key.dotted for key in keys(form) if key.rule.alias}
    for alias, dotted in names.items():
        if alias in values and dotted in values:
            raise InvalidRequest(
                f"this is an alias of {dotted}, which is also set",
                f"{source}: {alias}",
                advice="remove one of them",
            )
    return {names.get(dotted, dotted): value for dotted, value in values.items()}


def read_toml(path: Path) -> dict[str, dict[str, object]]:
    """Read a TOML file and return its sections.

    :raises NoSuchPath: if the file does not exist.
    :raises NotPermitted: if the file cannot be read.
    :raises InvalidRequest: if the file is not valid TOML or has a key outside any section.
    """
    try:
        document = tomllib.loads(decode_text(path.read_bytes(), path))
    except InvalidRequest:
        raise
    except FileNotFoundError:
        raise NoSuchPath("no such configuration file", str(path)) from None
    except OSError as error:
        raise NotPermitted(f"cannot read the file ({error.strerror})", str(path)) from None
    except ValueError as error:  # TOMLDecodeError
        raise InvalidRequest(f"invalid TOML: {error}", str(path)) from None
    for name, table in document.items():
        if not isinstance(table, dict):
            raise InvalidRequest(
                "this key is not in a section",
                f"{path}: {name}",
                advice="put it below a [section] header",
            )
    return document


def write_toml(sections: Mapping[str, Mapping[str, Toml]]) -> str:
    """Format sections as TOML. Section and key names are not quoted, so they must be bare keys."""
    parts = []
    for section, table in sections.items():
        lines = [f"{name} = {literal(value)}" for name, value in table.items()]
        parts.append("\n".join([f"[{section}]", *lines, ""]))
    return "\n".join(parts)


def fill(
    form: type[F],
    document: Mapping[str, Mapping[str, object]],
    *,
    source: str,
    base: Path,
    overrides: Mapping[str, str] | None = None,
    overrides_source: str = "command line",
    role: str = "",
) -> F:
    """Build the settings dataclass `form` from a TOML document and command-line overrides.

    :param document: the file's sections.
    :param source: the name of the file in error messages.
    :param base: the folder against which relative paths in the document are resolved. Paths in the
        overrides are relative to the working directory.
    :param overrides: unparsed values by ``section.key``. They take precedence over the document.
    :raises InvalidRequest: with the source, the setting, its value and the valid values.
    """
    known = {key.dotted: key for key in keys(form, role)}
    everywhere = {key.dotted for key in keys(form)}
    overrides = resolve_aliases(form, overrides or {}, overrides_source)
    values: dict[str, dict[str, object]] = {section: {} for section in get_type_hints(form)}
    for section, table in document.items():
        if section not in values and not table:
            raise InvalidRequest("unknown section", f"{source}: {section}")
        given = {f"{section}.{name}": value for name, value in table.items()}
        for dotted, value in resolve_aliases(form, given, source).items():
            subject = f"{source}: {dotted}"
            key = _look_up(dotted, known, everywhere, subject, role)
            values[key.section][key.name] = convert(key, value, subject, base)
    for dotted, text in overrides.items():
        subject = f"{overrides_source}: {dotted}"
        key = _look_up(dotted, known, everywhere, subject, role)
        values[key.section][key.name] = convert(key, parse_text(key, text), subject, Path.cwd())
    for key in keys(form):
        if key.required and key.name not in values[key.section]:
            if key.dotted in known:
                raise InvalidRequest(
                    "this setting is required", f"{source}: {key.dotted}", advice=_expected(key)
                )
            values[key.section][key.name] = None  # not used by this role
    kinds = get_type_hints(form)
    return form(**{section: kinds[section](**given) for section, given in values.items()})


def parse_text(key: SettingKey, text: str) -> Toml:
    """Parse a command-line value. Text that is not a valid number is returned unchanged."""
    if key.kind in _LISTS:
        return [part.strip() for part in text.split(",") if part.strip()]
    for number in (int, float):
        if key.kind in (int, float):
            try:
                return number(text)
            except ValueError:
                continue
    return text


def expand_home(path: str | Path) -> Path:
    """Expand a leading ``~`` to the user's home folder.

    :raises InvalidRequest: if the home folder is unknown, as in a container with an unnamed user.
    """
    found = os.path.expanduser(path)  # noqa: PTH111  # Path's own raises RuntimeError
    if str(found).startswith("~"):
        raise InvalidRequest(
            "cannot determine the user's home folder",
            str(path),
            advice="set HOME, or give the full path",
        )
    return Path(found)


def _path(text: str, base: Path) -> Path:
    return Path(os.path.normpath(base.absolute() / expand_home(text)))


def convert(key: SettingKey, value: object, subject: str, base: Path) -> object:
    """Convert a value from TOML or :func:`parse_text` to the setting's type.

    :raises InvalidRequest: if the value has the wrong type or violates a constraint.
    """
    invalid = InvalidRequest(f"invalid value {_abbreviate(value)}", subject, advice=_expected(key))
    if key.kind in (int, float):
        return _converted_number(key, value, invalid)
    if key.kind in _LISTS:
        if not isinstance(value, list) or not all(isinstance(item, str) for item in value):
            raise invalid
        if key.kind == Paths:
            return tuple(_path(item, base) for item in value)
        return tuple(_parsed(_LISTS[key.kind][0], item, invalid) for item in value)
    if not isinstance(value, str) or (not value and key.required):
        raise invalid
    if key.kind is Address:
        return _parsed(Address, value, invalid)
    if key.kind is Path:
        return _path(value, base)
    if key.rule.pattern and not re.fullmatch(key.rule.pattern, value):
        raise invalid
    return value


def _converted_number(key: SettingKey, value: object, invalid: InvalidRequest) -> int | float:
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not math.isfinite(value):
        raise invalid
    if key.kind is int and not isinstance(value, int):
        raise invalid
    rule = key.rule
    if not rule.minimum <= value <= rule.maximum:
        raise invalid
    if key.kind is int and value % rule.multiple_of:
        raise invalid
    return float(value) if key.kind is float else value


def _parsed(kind: Any, text: str, invalid: InvalidRequest) -> object:
    try:
        made: object = kind.parse(text)
        return made
    except InvalidRequest as error:
        advice = error.advice or invalid.advice
        raise InvalidRequest(invalid.what, invalid.subject, advice=advice) from None


def _look_up(
    dotted: str, known: Mapping[str, SettingKey], everywhere: set[str], subject: str, role: str
) -> SettingKey:
    if dotted in known:
        return known[dotted]
    if dotted in everywhere:
        raise InvalidRequest(
            f"this setting does not apply to a {role} node", subject, advice="remove it"
        )
    name = dotted.rpartition(".")[2]
    elsewhere = [key.dotted for key in known.values() if key.name == name]
    near = elsewhere or difflib.get_close_matches(dotted, known, n=1)
    advice = f"did you mean {near[0]}?" if near else "remove it"
    raise InvalidRequest("unknown setting", subject, advice=advice)


def _expected(key: SettingKey) -> str:
    return f"expected {key.allowed}"


def _number(value: float) -> str:
    return str(int(value)) if value == int(value) else str(value)


def _abbreviate(value: object) -> str:
    text = json.dumps(value, ensure_ascii=False, default=str)
    return text if len(text) <= 60 else text[:57] + "..."


def literal(value: Toml) -> str:
    """Format a value as a TOML literal."""
    # A JSON string is a valid TOML basic string, except that TOML requires DEL to be escaped.
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
