"""A message gives its remedy for one interface, and each advised command or option exists in Python."""

import ast
import inspect
import re
from pathlib import Path

import pytest

import embergrid
from embergrid._advice import ARGUMENTS, CALLS, OPTION, PHRASES, in_python

ROOT = Path(__file__).parents[2]
#: The code whose messages never reach Python: the command itself, its reader of files, and other clients.
OTHER_PROGRAMS = ("src/cli/", "src/row_files/", "src/burn/", "src/server/http/", "src/server/console/")
#: The commands that run on a node's machine, or work on local files without a cluster's catalog.
SHELL_COMMANDS = {"node", "init", "backup", "restore", "cluster ca", "cluster force-new"}
#: The flags that start or build a node.
SHELL_OPTIONS = {"--data-dir", "--listen", "--no-connectors", "--features", "--no-default-features"}
#: The options of `embergrid restore`, which has no Python call.
RESTORE_OPTIONS = {"as", "key_file", "map"}
#: The words by which a message addresses the callers of one interface.
INTERFACES = {
    "the command line": r"(?<![\w-])--[a-z]|command line",
    "HTTP": r"[Oo]ver HTTP|HTTP clients|\bcurl\b|`\?\w+=",
    "gRPC": r"\b[Ii]n gRPC|[Oo]ver gRPC",
    "Java": r"\bJava\b",
    "Python": r"\bPython\b",
    "Rust": r"\bRust\b",
    "any API": r"\bthe APIs\b|\bSDK\b",
}


def messages(without=OTHER_PROGRAMS):
    """The string literals of the Rust source, without comments and unit tests."""
    for file in [*ROOT.glob("src/**/*.rs"), *ROOT.glob("python/src/*.rs")]:
        path = file.relative_to(ROOT).as_posix()
        # `reference.rs` writes pages of the documentation.
        if path.startswith(without) or "test" in path or file.name == "reference.rs":
            continue
        code = file.read_text().partition("#[cfg(test)]\nmod tests {")[0]
        code = re.sub(r"^\s*//.*|\\\n\s*|'\\?\"'", "", code, flags=re.M)
        for literal in re.findall(r'"((?:[^"\\]|\\.)*)"', code):
            # `{flag}` is an option or nothing, and `{what}` a subcommand. Other placeholders are names.
            yield re.sub(r"\{[^{}]*\}", "x", literal.replace("{flag}", "").replace("{what}", "model"))


def advised():
    """The texts in backticks that are commands or options."""
    page = (ROOT / "src/docs/reference/commands.md").read_text()
    subcommands = "|".join(re.findall(r"^## `embergrid (\S+ \S+)`", page, re.M))
    quoted = {text for message in messages() for text in re.findall(r"`([^`]+)`", message)}
    return sorted(text for text in quoted if re.match(rf"embergrid [a-z-]|--?[a-z]|({subcommands})( |$)", text))


def check_call(node, classes):
    """Checks that a method of one of `classes`, by its receiver, takes the arguments of this call."""
    if not isinstance(node, ast.Call):
        return check_call(node.value, classes)
    receiver = node.func.value
    owner = classes[receiver.func.attr if isinstance(receiver, ast.Call) else receiver.id]
    inspect.signature(getattr(owner, node.func.attr)).bind(None, *node.args, **{each.arg: 0 for each in node.keywords})


def test_no_message_names_several_interfaces():
    def interfaces(message):
        # Neither a complete command nor a flag of another program is an option of the failed call.
        message = re.sub(r"`[a-z][^`]* --[^`]*`", "", message)
        return [name for name, words in INTERFACES.items() if re.search(words, message)]

    # Help texts and pages, which have several lines, may compare the interfaces.
    errors = [message for message in messages(without=()) if "\n" not in message]
    assert [message for message in errors if len(interfaces(message)) > 1] == []
    assert len(interfaces("pass `--affinity`, or `?affinity=` over HTTP, or `affinity=` in Python")) == 3


def test_shared_code_names_a_flag_only_with_its_command():
    def has_flag(message):
        return set(re.findall(r"`(--[a-z-]+)", message)) - SHELL_OPTIONS

    alone = [message for message in messages() if has_flag(message) and "`embergrid " not in message]
    assert alone == [], 'write "the option `name=value`", which each interface spells in its own way'


def test_each_rephrased_remedy_is_in_a_message():
    text = "\n".join(messages())
    assert [phrase for phrase in PHRASES if phrase not in text] == []


def test_each_advised_command_is_a_call_of_both_clients():
    blocking = {"grid": embergrid.Grid, "map": embergrid.Map, "binding": embergrid.Binding}
    asynchronous = {"grid": embergrid.AsyncGrid, "map": embergrid.AsyncMap, "binding": embergrid.AsyncBinding}
    commands = advised()
    assert "embergrid job score x --binding x" in commands

    untranslated = []
    for command in [*commands, *(f"embergrid {each}" for each in CALLS)]:
        words = command.removeprefix("embergrid ").split()
        call = in_python(f"`{command}`").strip("`")
        if call.startswith("grid."):
            for classes in blocking, asynchronous:
                check_call(ast.parse(call, mode="eval").body, classes)
        elif call == command and not {words[0], " ".join(words[:2])} & (SHELL_COMMANDS | SHELL_OPTIONS):
            untranslated.append(command)
    assert untranslated == [], "add them to `_advice.py`"


def test_each_advised_option_is_an_argument():
    methods = [
        each for kind in (embergrid.Grid, embergrid.Map) for _, each in inspect.getmembers(kind, inspect.isfunction)
    ]
    parameters = {name for method in [*methods, embergrid.connect] for name in inspect.signature(method).parameters}
    assert {argument.partition("=")[0] for argument in ARGUMENTS.values()} <= parameters
    options = {name for message in messages() for name, _ in OPTION.findall(message)}
    assert "force" in options and options - parameters == RESTORE_OPTIONS


def test_each_administrative_call_has_a_method():
    calls = set(re.findall(r"^    (\w+)\(\w*\) +->", (ROOT / "src/api/admin/table.rs").read_text(), re.M))
    source = "".join(file.read_text() for file in Path(embergrid.__file__).parent.rglob("*.py"))
    # The extension makes the first three. The last is for the console's editor: Python has `BindingSpec` instead.
    others = {"Apply", "StartBackfill", "DeployProcessor", "DraftRules"}
    assert {call for call in calls if f'"{call}"' not in source} == others


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("run `embergrid job score pay --binding fraud`", 'run `grid.map("pay").score("fraud")`'),
        ("`embergrid job resume 7`, or `embergrid job cancel`", "`grid.resume_job(7)`, or `grid.cancel_job(ID)`"),
        ("`embergrid connector resume in --skip`", '`grid.resume_connector("in", skip=True)`'),
        ("`embergrid map remove in-dead --where true`", '`grid.map("in-dead").remove_where("true")`'),
        ("`embergrid map archive m --continue`", '`grid.map("m").flush_archive(take_over=True)`'),
        ("`embergrid map archive m --discard events/a`", '`grid.map("m").flush_archive(discard="events/a")`'),
        ("`embergrid get map`, `embergrid get map m`", '`grid.resources("map")`, `grid.get("map", "m")`'),
        ("give it up with the option `force=true`", "give it up with `force=True`"),
        ("use the option `label_delay=7d` or the option `entity`", 'use `label_delay="7d"` or `entity=`'),
        ("declare it with `nullable = true`", "declare it with `nullable=True`"),
        ('say `outputs = { eta = "prediction" }`', 'say `outputs={"eta": "prediction"}`'),
        ("`kind = other` and `amount = 5` are SQL", "`kind = other` and `amount = 5` are SQL"),
        ("no column `sql`, `it's`, `-1` or `--x`", "no column `sql`, `it's`, `-1` or `--x`"),
    ],
)
def test_a_message_advises_python(message, expected):
    assert in_python(message) == expected


def test_the_advice_of_an_error_can_be_run(grid):
    with pytest.raises(embergrid.NotFoundError) as rejection:
        grid.job(4_000_000)
    assert rejection.value.hint.startswith("`grid.jobs()` shows")
    assert eval(rejection.value.hint.split("`")[1]) == grid.jobs()
