"""Turns the commands and options that a node's messages advise into Python calls and arguments.

A node does not know who is asking, so its hints name commands: "run `embergrid job score payments --binding fraud`".
Every error and warning of this package passes through `in_python`, which makes that
"run `grid.map("payments").score("fraud")`". `tests/test_advice.py` finds the commands in the Rust source, and checks
that each becomes a call that exists.

An option of the failed call itself has a neutral form, "the option `force=true`", which becomes "`force=True`".
"""

import json
import re
import shlex
import tomllib
import warnings
from dataclasses import dataclass
from functools import lru_cache

#: The Python call for each command. A word in capitals stands for an argument, and stays if the message gives none.
#: Further options become keyword arguments.
CALLS = {
    "apply": "grid.apply(SPECS)",
    "export DIRECTORY": "grid.export(DIRECTORY)",
    "get KIND": "grid.resources(KIND)",
    "get KIND NAME": "grid.get(KIND, NAME)",
    "delete KIND NAME": "grid.delete(KIND, NAME)",
    "sql STATEMENT": "grid.sql(STATEMENT)",
    "map archive MAP": "grid.map(MAP).flush_archive()",
    "map archive MAP --continue": "grid.map(MAP).flush_archive(take_over=True)",
    "map correct MAP UPDATE": "grid.map(MAP).correct(WHERE, UPDATE)",
    "map drop MAP": "grid.drop_map(MAP)",
    "map erase MAP VALUE": "grid.map(MAP).erase(VALUE)",
    "map export MAP": "grid.map(MAP).query()",
    "map features MAP --from FILE": "grid.map(MAP).get_features(FRAME)",
    "map forget MAP": "grid.map(MAP).forget_idle(IDLE)",
    "map get MAP KEY": "grid.map(MAP).get(KEY)",
    "map load MAP": "grid.map(MAP).put_all(FRAME)",
    "map put MAP KEY": "grid.map(MAP).put(KEY, ROW)",
    "map query MAP --where WHERE": "grid.map(MAP).query(WHERE)",
    "map recall MAP": "grid.map(MAP).recall()",
    "map recall MAP KEY": "grid.map(MAP).recall([KEY])",
    "map recall MAP --list": "grid.map(MAP).failed_labels()",
    "map remove MAP KEY": "grid.map(MAP).remove(KEY)",
    "map remove MAP --where WHERE": "grid.map(MAP).remove_where(WHERE)",
    "map update MAP": "grid.map(MAP).update_all(FRAME)",
    "query cancel ID": "grid.cancel_query(ID)",
    "query list": "grid.queries()",
    "model alias NAME ALIAS VERSION": "grid.set_alias(NAME, ALIAS, VERSION)",
    "model deploy NAME": "grid.deploy(NAME, MODEL, sample=FRAME)",
    "model explain NAME": "grid.explain(NAME, FRAME)",
    "model remove NAME": "grid.remove_model(NAME)",
    "model show NAME": 'grid.get("model", NAME)',
    "binding apply": "grid.apply(SPECS)",
    "binding backtest NAME": "grid.binding(NAME).backtest()",
    "binding canary NAME --percent PERCENT": "grid.binding(NAME).canary(PERCENT)",
    "binding compare NAME": "grid.binding(NAME).compare()",
    "binding drift NAME --set-reference --where WHERE": "grid.binding(NAME).set_reference(WHERE)",
    "binding list": 'grid.resources("binding")',
    "binding promote NAME": "grid.binding(NAME).promote()",
    "binding revisions NAME": "grid.binding(NAME).revisions()",
    "binding revisions NAME --revision N": "grid.binding(NAME).revisions().spec[N]",
    "binding rollback NAME": "grid.binding(NAME).rollback()",
    "binding shadow NAME": "grid.binding(NAME).shadow(CANDIDATE)",
    "change approve ID": "grid.approve_change(ID)",
    "change list": "grid.changes()",
    "change reject ID": "grid.reject_change(ID)",
    "processor alias NAME": "grid.apply(embergrid.ProcessorSpec(NAME, aliases=ALIASES))",
    "processor deploy NAME": "grid.deploy_processor(NAME, MODULE)",
    "processor list": 'grid.resources("processor")',
    "processor remove NAME": "grid.remove_processor(NAME)",
    "connector list": "grid.connectors()",
    "connector reset NAME --to TO": "grid.reset_connector(NAME, to=TO)",
    "connector resume NAME": "grid.resume_connector(NAME)",
    "connector retry NAME": "grid.retry_connector(NAME)",
    "connector show NAME": "grid.connector(NAME)",
    "job backfill MAP": "grid.map(MAP).backfill()",
    "job cancel ID": "grid.cancel_job(ID)",
    "job list": "grid.jobs()",
    "job rebuild MAP": "grid.map(MAP).rebuild()",
    "job resume ID": "grid.resume_job(ID)",
    "job score MAP --binding BINDING": "grid.map(MAP).score(BINDING)",
    "job show ID": "grid.job(ID)",
    "job update MAP": "grid.map(MAP).execute_where(WHERE, UPDATE)",
    "job verify MAP": "grid.map(MAP).verify()",
    "cluster ca --renew": "grid.renew_authority()",
    "cluster ca --switch": "grid.switch_authority()",
    "cluster drain NODE": "grid.drain_node(NODE)",
    "cluster forget NODE": "grid.forget_node(NODE)",
    "cluster reset-lost": "grid.reset_lost()",
    "cluster reset-time": "grid.reset_time()",
    "cluster resolve": "grid.resolve(keep=SIDE)",
    "cluster status": "grid.status()",
    "user add NAME --can GRANT": "grid.apply(embergrid.UserSpec(NAME, grants=[GRANT]))",
    "user revoke NAME": "grid.revoke_user(NAME)",
    "user rotate NAME --overlap OVERLAP": "grid.rotate_token(NAME, overlap=OVERLAP)",
}

#: The argument for each flag that a message names apart from its command. `{}` is the flag's value.
ARGUMENTS = {
    "--dry-run": "dry_run=True",
    "--force": "force=True",
    "--history": "history=True",
    "--skip": "skip=True",
    "--to": "to={}",
    "--where": "where={}",
}

#: The remedies that Python has in another form.
PHRASES = {
    "the baseline `stable`": '`baseline="stable"`',
    "the option `reference`": "`reference=FRAME`",
    "the option `parameters`": "`parameters={NAME: VALUE}`",
    "with `labels` in the manifest": "with `classes=`",
    "send an access token in the header `authorization: Bearer TOKEN`": (
        "pass an access token to `connect` with `token=`, or set EMBERGRID_TOKEN"
    ),
}

#: The keys of resource files that messages advise as TOML, such as `nullable = true`. Specs have them as arguments.
SETTINGS = {
    "adverse",
    "affinity",
    "events",
    "features",
    "kind",
    "label",
    "nullable",
    "on_deadline",
    "outputs",
    "static",
}

#: The options that only choose a file, or the form of the output.
IGNORED_OPTIONS = {"-f", "--columns"}
#: An option in the neutral form, with its name and value.
OPTION = re.compile(r"the option `(\w+)(?:=([^`]*))?`")
PLACEHOLDER = re.compile(r"\b[A-Z]+\b")


def in_python(message: str) -> str:
    """The message with a Python call for each command in backticks. Commands for a node's own machine stay."""
    message = re.sub(r"`([^`]+)`", lambda quoted: f"`{_translate(quoted[1])}`", message)
    for phrase, replacement in PHRASES.items():
        message = message.replace(phrase, replacement)
    return OPTION.sub(lambda option: f"`{option[1]}={_value(option[2])}`", message)


def warn(message: str) -> None:
    """Issues a message of the grid as a warning."""
    warnings.warn(in_python(message), stacklevel=3)


@dataclass
class Command:
    """A command line: the words before its first option, and the value of each option, if it has one."""

    words: list[str]
    options: dict[str, str | None]

    @staticmethod
    def parse(text: str) -> Command:
        command = Command([], {})
        option = None
        for word in shlex.split(text):
            if word.startswith("-"):
                option = word
                command.options[option] = None
            elif option:
                command.options[option] = word
            else:
                command.words.append(word)
        return command


# A load may make the same error for a million rows.
@lru_cache(maxsize=1_024)
def _translate(text: str) -> str:
    # Most texts are one name or one value.
    if " " not in text and not text.startswith("--"):
        return text

    if text.partition(" = ")[0] in SETTINGS:
        return _setting(text)

    line = re.sub(r"^embergrid (--json )?", "", text)
    try:
        command = Command.parse(line)
    except ValueError:
        # An unmatched quote: this is a user's value, and no command.
        return text

    if not command.words:
        if command.options and command.options.keys() <= ARGUMENTS.keys():
            return ", ".join(_argument(option, value) for option, value in command.options.items())
        return text

    # Without `embergrid`, one word is more likely a name, such as that of a column `sql`.
    patterns = [each for each in _PATTERNS if _fits(command, _PATTERNS[each], least=2 if line == text else 1)]
    if not patterns:
        return text
    best = min(patterns, key=lambda each: _distance(command, _PATTERNS[each]))
    return _fill(CALLS[best], _PATTERNS[best], command)


def _setting(text: str) -> str:
    """A line of TOML as a keyword argument. Any other text, such as a SQL condition, stays."""
    try:
        [(key, value)] = tomllib.loads(text).items()
    except ValueError:
        return text
    return f"{key}={value if isinstance(value, bool) else json.dumps(value, ensure_ascii=False, default=str)}"


def _fits(command: Command, pattern: Command, least: int) -> bool:
    """Whether the command has the pattern's fixed words and options, of which there are at `least` so many."""
    words = [word for word in pattern.words if not word.isupper()]
    switches = [option for option, value in pattern.options.items() if value is None]
    if len(words) + len(switches) < least:
        return False
    return command.words[: len(words)] == words and all(option in command.options for option in switches)


def _distance(command: Command, pattern: Command) -> tuple[int, int]:
    """The numbers of options, and then of words, that only one of the two has."""
    return len(command.options.keys() ^ pattern.options.keys()), abs(len(command.words) - len(pattern.words))


def _fill(call: str, pattern: Command, command: Command) -> str:
    given = dict(zip(pattern.words, command.words, strict=False))
    keywords = []
    for option, value in command.options.items():
        if option not in pattern.options:
            if option not in IGNORED_OPTIONS:
                keywords.append(_argument(option, value))
        elif (placeholder := pattern.options[option]) and value:
            given[placeholder] = value

    call = PLACEHOLDER.sub(lambda name: _literal(given.get(name[0], name[0])), call)
    if not keywords:
        return call
    separator = "" if call.endswith("()") else ", "
    return f"{call.removesuffix(')')}{separator}{', '.join(keywords)})"


def _argument(option: str, value: str | None) -> str:
    if option in ARGUMENTS:
        return ARGUMENTS[option].format(_literal(value or ".."))
    name = option.removeprefix("--").replace("-", "_")
    return f"{name}={True if value is None else _literal(value)}"


def _value(text: str | None) -> str:
    """The value of an option in Python, or nothing if the message gives none."""
    if text in {"true", "false"}:
        return text.capitalize()
    return _literal(text) if text else ""


def _literal(word: str) -> str:
    """A word of a command in Python. Numbers and placeholders need no quotes."""
    if word == "..":
        return "..."
    if re.fullmatch(r"[A-Z]+|(0|[1-9]\d*)(\.\d+)?", word):
        return word
    return json.dumps(word, ensure_ascii=False)


_PATTERNS = {command: Command.parse(command) for command in CALLS}
